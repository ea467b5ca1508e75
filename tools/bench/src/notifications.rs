//! `dfs-bench notifications`: measures the delivery of events to a receiver in this process.

use crate::failed;
use crate::report::{Recorder, Report, Unit};
use crate::scale::phase::PhaseRunner;
use crate::synthetic::{self, SyntheticCluster};
use crate::testbed::workspace::Workspace;
use crate::testbed::{DiskCheck, Testbed};
use bytes::Bytes;
use clap::Args;
use dfs_client::failure::Failure;
use dfs_client::report::moment::parse_span;
use dfs_client::{Client, FileName};
use dfs_core::wire::metadata::{
    AddTarget, ChangeNotifications, Notification, NotificationList, TargetAddress, TargetSettings,
};
use dfs_lab::bench::repeat;
use dfs_machine::Program;
use dfs_transport::world::World;
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::cell::Cell;
use std::io;
use std::path::PathBuf;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// The number of small writes in flight.
const PARALLEL: u16 = 32;
/// The number of single writes whose events are timed.
const SAMPLES: usize = 100;
/// Writes with and without a notification alternate this often, so that a drift affects both.
const ROUNDS: u32 = 3;

/// What to measure.
#[derive(Args, Debug)]
pub struct NotificationBenchmark {
    /// Directory for the cluster: new, empty, or left by an earlier run
    #[arg(long = "dir", value_name = "DIR", default_value = "dfs-bench-scale")]
    directory: PathBuf,
    /// Duration of each rate measurement
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = parse_span)]
    duration: Duration,
    /// Time limit for the measurements
    #[arg(long, value_name = "TIME", default_value = "5min", value_parser = parse_span)]
    timeout: Duration,
}

impl NotificationBenchmark {
    /// Starts a cluster and measures it. Sends each result to the program's notes as it arrives.
    ///
    /// # Errors
    /// The directory cannot be used, or the cluster does not start. Later failures are in the
    /// report.
    pub async fn run(&self, world: &World, program: Program) -> Result<Report, Failure> {
        let size = SyntheticCluster { files: 100, hosts: 4, disks_per_host: 1 };
        Workspace::open(&self.directory)?.check_space(&[size], 0)?;
        let testbed = Testbed::prepare(world, &self.directory, size, program).await?;
        testbed.start_metadata().await?;

        let recorder = Recorder::new(size, program.notes);
        let listener = TcpListener::bind("127.0.0.1:0").await.map_err(failed)?;
        let run = NotificationRun {
            client: &testbed.client,
            recorder: &recorder,
            duration: self.duration,
            content: synthetic::content(0).into(),
            url: format!("http://{}/", listener.local_addr().map_err(failed)?),
            files: Cell::new(0),
            received: watch::Sender::new(0),
            is_open: watch::Sender::new(true),
        };
        let work = async {
            PhaseRunner::new(world, &testbed, &recorder, self.duration)
                .start(DiskCheck::Skip)
                .await?;
            tokio::select! {
                biased;
                result = run.measure() => result,
                error = run.receive(&listener) => Err(failed(error)),
            }
        };

        let outcome = timeout(self.timeout, Box::pin(work)).await;
        if let Err(failure) = outcome.unwrap_or_else(|_| Err(failed("timed out"))) {
            recorder.fail("notifications", &failure);
        }
        drop(run);
        Ok(Report::new(vec![recorder.finish()]))
    }
}

/// The measurements on a running cluster, and their receiver.
struct NotificationRun<'t> {
    client: &'t Client,
    recorder: &'t Recorder,
    duration: Duration,
    content: Bytes,
    url: String,
    /// The number of files that were written.
    files: Cell<u64>,
    /// The number of requests that the receiver has accepted. Each has one event.
    received: watch::Sender<u64>,
    /// False while the receiver holds its responses back.
    is_open: watch::Sender<bool>,
}

impl NotificationRun<'_> {
    async fn measure(&self) -> Result<(), Failure> {
        let settings = TargetSettings {
            name: "bench".into(),
            users: Default::default(),
            authorities: Vec::new(),
            allows_http: true,
            batch: 1,
            alerts: None,
        };
        let address = TargetAddress { url: self.url.clone(), token: None };
        let target = AddTarget { settings, address, renews_secret: false };
        self.client.notifications().add_target(&target).await?;
        self.write("plain").await?;
        self.write("watched").await?;

        // The receiver waits during the writes, because it shares this machine's cores.
        let [mut plain, mut watched, mut delivered] = [0.0; 3];
        for _ in 0..ROUNDS {
            self.notify(false).await?;
            plain += self.write("plain").await?.1;

            self.notify(true).await?;
            self.is_open.send_replace(false);
            let before = *self.received.borrow();
            let (files, rate) = self.write("watched").await?;
            watched += rate;

            let start = Instant::now();
            self.is_open.send_replace(true);
            self.until_received(before + files).await;
            delivered += files as f64 / start.elapsed().as_secs_f64();
        }

        let rounds = f64::from(ROUNDS);
        self.recorder.record("small write", plain / rounds, Unit::PerSecond);
        self.recorder.record("small write with a notification", watched / plain, Unit::Ratio);
        self.recorder.record("events to one target", delivered / rounds, Unit::PerSecond);
        self.measure_latency().await
    }

    /// Measures the time from the start of a write until its event arrives.
    async fn measure_latency(&self) -> Result<(), Failure> {
        let mut latencies = Vec::new();
        for _ in 0..SAMPLES {
            let before = *self.received.borrow();
            let start = Instant::now();
            self.put("watched").await?;
            self.until_received(before + 1).await;
            latencies.push(start.elapsed());
        }

        latencies.sort();
        self.recorder.time("write until event, median", latencies[SAMPLES / 2]);
        self.recorder.time("write until event, slowest", latencies[SAMPLES - 1]);
        Ok(())
    }

    async fn notify(&self, is_on: bool) -> Result<(), Failure> {
        let notification = Notification {
            id: "bench".into(),
            list: NotificationList::Queue,
            arn: Notification::arn_of("bench"),
            events: vec!["s3:ObjectCreated:*".into()],
            prefix: String::new(),
            suffix: String::new(),
        };
        let directory = Some(FileName::new("watched").map_err(failed)?);
        let added = Vec::from_iter(is_on.then_some(notification));
        let change = ChangeNotifications { directory, removed: None, added };
        Ok(self.client.notifications().change(&change).await?)
    }

    /// Writes small files in parallel. Returns their number and their rate.
    async fn write(&self, directory: &str) -> Result<(u64, f64), Failure> {
        let run =
            repeat(PARALLEL, u64::MAX, self.duration, async |_| self.put(directory).await).await?;
        let files = run.latencies.len();
        Ok((files, files as f64 / run.elapsed.as_secs_f64()))
    }

    async fn put(&self, directory: &str) -> Result<u64, Failure> {
        let name = format!("{directory}/small-{}", self.files.replace(self.files.get() + 1));
        Ok(self.client.put(&name, &self.content[..]).await?.size)
    }

    async fn until_received(&self, requests: u64) {
        let _ = self.received.subscribe().wait_for(|received| *received >= requests).await;
    }

    /// Serves connections until the listener fails.
    async fn receive(&self, listener: &TcpListener) -> io::Error {
        let mut connections = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                Some(_) = connections.next() => {}
                accepted = listener.accept() => match accepted {
                    Ok((stream, _)) => connections.push(self.serve(stream)),
                    Err(error) => return error,
                },
            }
        }
    }

    /// Accepts the requests on one connection.
    async fn serve(&self, stream: TcpStream) -> io::Result<()> {
        let mut stream = BufReader::new(stream);
        let mut body = Vec::new();
        let mut line = String::new();

        while stream.read_line(&mut line).await? > 0 {
            if let Some(length) = line.strip_prefix("content-length: ") {
                body.resize(length.trim().parse().map_err(io::Error::other)?, 0);
            } else if line == "\r\n" {
                stream.read_exact(&mut body).await?;
                let _ = self.is_open.subscribe().wait_for(|is_open| *is_open).await;
                stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await?;
                self.received.send_modify(|received| *received += 1);
            }
            line.clear();
        }
        Ok(())
    }
}
