//! Steps that time large transfers over one kind of link, with large packets and without.

use super::{Nodes, Stage, eventually, require};
use crate::check::verdict::AnyError;
use crate::world::network::Link;
use bytes::Bytes;
use dfs_client::{Client, ClientSettings, DownloadRequest, Progress, UploadRequest};
use dfs_core::name::FileName;
use dfs_core::time::WallTime;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const MIB: f64 = 1024.0 * 1024.0;

/// The progress of a transfer: times, each with a number of bytes.
#[derive(Debug, Default)]
struct Timeline(Mutex<Vec<(Instant, u64)>>);

impl Progress for Timeline {
    fn started(&self, _: Option<u64>) {}

    fn advanced(&self, bytes: u64) {
        self.0.lock().push((Instant::now(), bytes));
    }
}

impl Timeline {
    /// Returns the bytes per second after the first third.
    fn later_speed(&self) -> f64 {
        let steps = self.0.lock();
        let (begin, later) = steps[steps.len() / 3..].split_first().expect("a transfer has steps");
        let (end, bytes) = later.iter().fold((begin.0, 0), |(_, sum), (time, bytes)| (*time, sum + bytes));
        bytes as f64 / (end - begin.0).as_secs_f64()
    }
}

/// A file that the oracle does not know. Its steps check and delete it.
struct TimedFile {
    name: FileName,
    content: Bytes,
}

impl TimedFile {
    fn new(name: &str, bytes: u64) -> Result<TimedFile, AnyError> {
        let content = Vec::from_iter((0..bytes / 8).flat_map(u64::to_le_bytes)).into();
        Ok(TimedFile { name: FileName::new(name)?, content })
    }

    async fn upload(&self, client: &Client, progress: &Timeline) -> Result<Duration, AnyError> {
        let (began, request) = (Instant::now(), UploadRequest::new(self.name.clone(), WallTime(1)));
        client.upload(self.content.clone(), UploadRequest { progress, ..request }).await?;
        Ok(began.elapsed())
    }

    /// Reads the file, and deletes it.
    async fn download(&self, client: &Client, progress: &Timeline) -> Result<Duration, AnyError> {
        let (began, mut rest) = (Instant::now(), &self.content[..]);
        let mut reader = client.open(self.name.clone(), &DownloadRequest::default()).await?;
        while let Some(bytes) = reader.next().await? {
            rest = rest.strip_prefix(&bytes[..]).ok_or("other bytes were read")?;
            progress.advanced(bytes.len() as u64);
        }
        let took = began.elapsed();
        require(rest.is_empty(), || "bytes are missing".to_owned())?;
        client.tree().delete(self.name.clone(), None).await?;
        Ok(took)
    }
}

fn large_packet_bytes(client: &Client) -> u64 {
    client.traffic().iter().map(|thread| thread.large_packet_bytes).sum()
}

fn ordinary_bytes(client: &Client) -> u64 {
    client.traffic().iter().map(|thread| thread.sent_bytes + thread.received_bytes - thread.large_packet_bytes).sum()
}

impl Stage<'_> {
    /// Returns a new client on the user's machine.
    fn client_with(&self, large_packets: bool, threads: usize) -> Result<Client, AnyError> {
        self.user.user.new_client(ClientSettings { large_packets, threads: Some(threads), ..ClientSettings::default() })
    }

    /// Gives each of these nodes this link, until all faults are undone.
    pub async fn set_link(&self, nodes: Nodes, link: Link) {
        self.change("set the link of", nodes, async |cluster, node| cluster.set_link(node, link)).await;
    }

    /// Requires that an upload and a download of `bytes` take at most a tenth longer if large packets are allowed. Large packets
    /// must carry over 40 % of the bytes if `are_used`, or else under 10 %. Each transfer runs `rounds` times, with a new client.
    pub async fn compare_packets(&self, link: &str, bytes: u64, rounds: u32, are_used: bool) {
        let compared = async {
            let (file, mut times, mut in_large) = (TimedFile::new("timed", bytes)?, [[Duration::ZERO; 2]; 2], 0);
            for is_large in [false, true].repeat(rounds as usize) {
                let [writer, reader] = [self.client_with(is_large, 1)?, self.client_with(is_large, 1)?];
                times[0][usize::from(is_large)] += file.upload(&writer, &Timeline::default()).await?;
                times[1][usize::from(is_large)] += file.download(&reader, &Timeline::default()).await?;
                in_large += large_packet_bytes(&writer) + large_packet_bytes(&reader);
                tokio::join!(writer.close(), reader.close());
            }
            let [up, down] = times.map(|[ordinary, large]| large.div_duration_f64(ordinary));
            let share = in_large as f64 / (2 * u64::from(rounds) * bytes) as f64;
            let figures = format!("{link}: times × {up:.2} up and × {down:.2} down, {share:.2} in large packets");
            self.user.shared.trace.record("measured", format_args!("{figures}"));
            require(up <= 1.1 && down <= 1.1 && if are_used { share > 0.4 } else { share < 0.1 }, || figures)
        };
        self.step(format_args!("compare the packets over a link with {link}"), compared).await;
    }

    /// Uploads and downloads a file. While each uses large packets, the links of `nodes` change from `good` to `bad`. Requires
    /// that both transfers succeed, and that they go on with ordinary packets within `limit`.
    pub async fn spoil_link_during_transfers(
        &self,
        nodes: Nodes,
        (good, bad): (Link, Link),
        bytes: u64,
        limit: Duration,
    ) {
        let spoiled = async {
            let (file, nodes) = (TimedFile::new("timed", bytes)?, self.find(nodes).await?);
            let set = |link| nodes.iter().try_for_each(|node| self.cluster().set_link(*node, link));
            for is_upload in [true, false] {
                let (client, progress) = (self.client_with(true, 1)?, Timeline::default());
                set(good)?;
                let transfer = async {
                    if is_upload {
                        file.upload(&client, &progress).await
                    } else {
                        file.download(&client, &progress).await
                    }
                };
                let spoil = async {
                    let began = Instant::now();
                    // Wait for 12 MiB in large packets. By then, the first chunks have left the ordinary connection.
                    while large_packet_bytes(&client) < 12 << 20 {
                        require(began.elapsed() < Duration::from_secs(10), || "no large packets".to_owned())?;
                        sleep(Duration::from_millis(1)).await;
                    }
                    set(bad)?;
                    let (began, before) = (Instant::now(), ordinary_bytes(&client));
                    while ordinary_bytes(&client) < before + (1 << 20) / 2 {
                        require(began.elapsed() < limit, || format!("no ordinary packets; upload: {is_upload}"))?;
                        sleep(Duration::from_millis(10)).await;
                    }
                    Ok(())
                };
                tokio::try_join!(transfer, spoil)?;
                client.close().await;
            }
            set(good)
        };
        self.step(format_args!("the link of {nodes:?} goes bad during transfers"), spoiled).await;
    }

    /// Lets user 1 upload with large packets, and user 2 join with ordinary ones. Requires that for `time` the first gets at
    /// most 1.5 times the bytes of the second, and does not starve.
    pub async fn expect_fair_shares(&self, bytes: u64, time: Duration) {
        let shared = async {
            let clients = [self.client_with(true, 1)?, self.by_user(2).client_with(false, 1)?];
            let (files, progress) = ([TimedFile::new("a", bytes)?, TimedFile::new("b", bytes)?], Timeline::default());
            let until_large =
                async || eventually(async || (large_packet_bytes(&clients[0]) > 4 << 20).then_some(())).await;
            let joining = async {
                until_large().await?;
                files[1].upload(&clients[1], &progress).await
            };
            let measuring = async {
                until_large().await?;
                sleep(time / 2).await;
                let counts = || [large_packet_bytes(&clients[0]), clients[1].sent_bytes()].map(|bytes| bytes as f64);
                let before = counts();
                sleep(time).await;
                Ok::<_, AnyError>((counts()[0] - before[0]) / (counts()[1] - before[1]))
            };
            let ratio = tokio::select! {
                biased;
                ratio = measuring => ratio?,
                ended = files[0].upload(&clients[0], &progress) => return Err(format!("too early: {ended:?}").into()),
                ended = joining => return Err(format!("too early: {ended:?}").into()),
            };
            tokio::join!(clients[0].close(), clients[1].close());
            let figures = format!("large packets got {ratio:.2} times the bytes");
            self.user.shared.trace.record("measured", format_args!("{figures}"));
            require((0.2..=1.5).contains(&ratio), || figures)
        };
        self.step("two uploads share a link", shared).await;
    }

    /// Requires that one upload and one download of `bytes` reach this many MiB/s, and that each of two threads of their client
    /// moves at least `thread_bytes_min`.
    pub async fn expect_speed(&self, bytes: u64, mib_per_second: f64, thread_bytes_min: u64) {
        let timed = async {
            let (file, [up, down]) = (TimedFile::new("timed", bytes)?, [Timeline::default(), Timeline::default()]);
            let [writer, reader] = [self.client_with(true, 2)?, self.client_with(true, 2)?];
            let times = [file.upload(&writer, &up).await?, file.download(&reader, &down).await?];
            let [up, down] = [up, down].map(|timeline| timeline.later_speed() / MIB);
            let threads = [writer.traffic(), reader.traffic()].concat();
            let thread_bytes = Vec::from_iter(threads.iter().map(|it| it.sent_bytes.max(it.received_bytes)));
            tokio::join!(writer.close(), reader.close());
            let figures = format!("{up:.0} MiB/s up and {down:.0} down, in {times:?}; threads: {thread_bytes:?}");
            self.user.shared.trace.record("measured", format_args!("{figures}"));
            let is_spread = thread_bytes.len() == 4 && thread_bytes.iter().all(|moved| *moved >= thread_bytes_min);
            require(up.min(down) >= mib_per_second && is_spread, || figures)
        };
        self.step(format_args!("transfers reach {mib_per_second} MiB/s"), timed).await;
    }
}
