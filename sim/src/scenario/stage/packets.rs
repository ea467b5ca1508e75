//! Steps that time large transfers over one kind of link, with large packets and without.

use super::{Nodes, Stage, eventually, require};
use crate::check::verdict::AnyError;
use crate::world::network::Link;
use bytes::Bytes;
use dfs_client::{Client, ClientSettings, DownloadRequest, Progress, UploadRequest};
use dfs_core::types::name::FileName;
use dfs_core::types::time::WallTime;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const MIB: f64 = 1024.0 * 1024.0;

/// The number of bytes that a transfer moves in large packets before its link is degraded.
///
/// By then, the first chunks, which use ordinary packets, have been transferred.
const LARGE_BYTES_BEFORE_FAULT: u64 = 12 << 20;

/// A transfer has fallen back once it has moved this many more bytes in ordinary packets.
const FALLBACK_BYTES: u64 = 512 << 10;

/// The time that an upload gets to claim its share of a busy link.
const CONVERGENCE_TIME: Duration = Duration::from_secs(3);

/// The total time of the uploads and downloads with one kind of packets.
#[derive(Default)]
struct TransferTimes {
    upload: Duration,
    download: Duration,
}

/// Records when a transfer advanced, and by how many bytes.
#[derive(Debug, Default)]
struct Timeline(Mutex<Vec<(Instant, u64)>>);

impl Progress for Timeline {
    fn started(&self, _: Option<u64>) {}

    fn advanced(&self, bytes: u64) {
        self.0.lock().push((Instant::now(), bytes));
    }
}

impl Timeline {
    /// Returns the speed in bytes per second, ignoring the first third of the transfer as warm-up.
    fn steady_speed(&self) -> f64 {
        let steps = self.0.lock();
        let (&(start, _), later_steps) =
            steps[steps.len() / 3..].split_first().expect("a transfer has steps");

        let end = later_steps.last().map_or(start, |(time, _)| *time);
        let bytes: u64 = later_steps.iter().map(|(_, bytes)| bytes).sum();
        bytes as f64 / (end - start).as_secs_f64()
    }
}

/// A file for timing transfers. The oracle does not track it, so `download` checks and deletes it.
struct TimedFile {
    name: FileName,
    content: Bytes,
}

impl TimedFile {
    /// Creates a file of `bytes` bytes that consists of consecutive 64-bit numbers.
    fn new(name: &str, bytes: u64) -> Result<TimedFile, AnyError> {
        let content: Vec<u8> = (0..bytes / 8).flat_map(u64::to_le_bytes).collect();
        Ok(TimedFile { name: FileName::new(name)?, content: content.into() })
    }

    /// Uploads the file, and returns how long that took.
    async fn upload(&self, client: &Client, progress: &Timeline) -> Result<Duration, AnyError> {
        let start = Instant::now();
        let request = UploadRequest::new(self.name.clone(), WallTime(1));
        client.upload(self.content.clone(), UploadRequest { progress, ..request }).await?;
        Ok(start.elapsed())
    }

    /// Downloads, checks and deletes the file. Returns how long the download took.
    async fn download(&self, client: &Client, progress: &Timeline) -> Result<Duration, AnyError> {
        let start = Instant::now();
        let mut rest = &self.content[..];
        let mut reader = client.open(self.name.clone(), &DownloadRequest::default()).await?;
        while let Some(bytes) = reader.next().await? {
            rest = rest.strip_prefix(&bytes[..]).ok_or("other bytes were read")?;
            progress.advanced(bytes.len() as u64);
        }
        let elapsed = start.elapsed();

        require(rest.is_empty(), || "bytes are missing".to_owned())?;
        client.tree().delete(self.name.clone(), None).await?;
        Ok(elapsed)
    }
}

/// Returns the number of bytes that a client has transferred in large packets.
fn large_packet_bytes(client: &Client) -> u64 {
    client.traffic().iter().map(|thread| thread.large_packet_bytes).sum()
}

/// Returns the number of bytes that a client has transferred in ordinary packets.
fn ordinary_bytes(client: &Client) -> u64 {
    client
        .traffic()
        .iter()
        .map(|thread| thread.sent_bytes + thread.received_bytes - thread.large_packet_bytes)
        .sum()
}

/// The size of the packets that a connection uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Packets {
    Large,
    Small,
}

/// Returns a new client on the user's machine.
fn client_with(stage: &Stage<'_>, packets: Packets, threads: usize) -> Result<Client, AnyError> {
    stage.user.user.new_client(ClientSettings {
        large_packets: packets == Packets::Large,
        threads: Some(threads),
        ..ClientSettings::default()
    })
}

/// Sets the network link of each of these nodes, until all faults are undone.
pub async fn set_link(stage: &Stage<'_>, nodes: Nodes, link: Link) {
    stage
        .change("set the link of", nodes, async |cluster, node| cluster.set_link(node, link))
        .await;
}

/// Requires that allowing large packets slows down uploads and downloads by at most 10 %.
///
/// Large packets must carry over 40 % of the bytes if `expected` is `Large`, and under 10 %
/// otherwise. Each transfer runs `rounds` times, with a new client.
pub async fn compare_packets(
    stage: &Stage<'_>,
    link: &str,
    bytes: u64,
    rounds: u32,
    expected: Packets,
) {
    let compare = async {
        let file = TimedFile::new("timed", bytes)?;
        let mut ordinary_times = TransferTimes::default();
        let mut large_times = TransferTimes::default();
        let mut large_bytes = 0;

        for allows_large in [false, true].repeat(rounds as usize) {
            let threads = 1;
            let packets = if allows_large { Packets::Large } else { Packets::Small };
            let writer = client_with(stage, packets, threads)?;
            let reader = client_with(stage, packets, threads)?;

            let times = if allows_large { &mut large_times } else { &mut ordinary_times };
            times.upload += file.upload(&writer, &Timeline::default()).await?;
            times.download += file.download(&reader, &Timeline::default()).await?;
            large_bytes += large_packet_bytes(&writer) + large_packet_bytes(&reader);

            tokio::join!(writer.close(), reader.close());
        }

        let up_ratio = large_times.upload.div_duration_f64(ordinary_times.upload);
        let down_ratio = large_times.download.div_duration_f64(ordinary_times.download);
        // In each round, the clients that allow large packets move the file twice: up and down.
        let share = large_bytes as f64 / (2 * u64::from(rounds) * bytes) as f64;
        let figures = format!(
            "{link}: times × {up_ratio:.2} up and × {down_ratio:.2} down, {share:.2} in large \
             packets"
        );
        stage.user.shared.trace.record("measured", format_args!("{figures}"));

        let is_fast_enough = up_ratio <= 1.1 && down_ratio <= 1.1;
        let has_expected_share = if expected == Packets::Large { share > 0.4 } else { share < 0.1 };
        require(is_fast_enough && has_expected_share, || figures)
    };

    stage.step(format_args!("compare the packets over a link with {link}"), compare).await;
}

/// Switches `nodes` from `good_link` to `bad_link` during an upload, and again during a
/// download.
///
/// Both transfers must fall back from large to ordinary packets within `limit`, and succeed.
pub async fn degrade_link_during_transfers(
    stage: &Stage<'_>,
    nodes: Nodes,
    good_link: Link,
    bad_link: Link,
    bytes: u64,
    limit: Duration,
) {
    let check = async {
        let file = TimedFile::new("timed", bytes)?;
        let nodes = stage.find(nodes).await?;
        let set_links =
            |link| nodes.iter().try_for_each(|node| stage.cluster().set_link(*node, link));

        for is_upload in [true, false] {
            let threads = 1;
            let client = client_with(stage, Packets::Large, threads)?;
            let progress = Timeline::default();
            set_links(good_link)?;

            let transfer = async {
                if is_upload {
                    file.upload(&client, &progress).await
                } else {
                    file.download(&client, &progress).await
                }
            };

            // Wait until the transfer uses large packets, degrade the link, and wait for
            // ordinary ones.
            let degrade = async {
                let start = Instant::now();
                while large_packet_bytes(&client) < LARGE_BYTES_BEFORE_FAULT {
                    require(start.elapsed() < Duration::from_secs(10), || {
                        "no large packets".to_owned()
                    })?;
                    sleep(Duration::from_millis(1)).await;
                }

                set_links(bad_link)?;
                let start = Instant::now();
                let initial_bytes = ordinary_bytes(&client);
                while ordinary_bytes(&client) < initial_bytes + FALLBACK_BYTES {
                    require(start.elapsed() < limit, || {
                        format!("no ordinary packets; upload: {is_upload}")
                    })?;
                    sleep(Duration::from_millis(10)).await;
                }
                Ok(())
            };

            tokio::try_join!(transfer, degrade)?;
            client.close().await;
        }

        set_links(good_link)
    };

    stage.step(format_args!("the link of {nodes:?} goes bad during transfers"), check).await;
}

/// Requires that an upload with large packets shares a link fairly with an ordinary upload.
///
/// User 1 starts with large packets, and user 2 joins with ordinary ones. During `time`, user 1
/// must send between 0.2 and 1.5 times as many bytes as user 2.
pub async fn expect_fair_shares(stage: &Stage<'_>, bytes: u64, time: Duration) {
    let check = async {
        // Both clients have one thread, and only the first may use large packets.
        let large_client = client_with(stage, Packets::Large, 1)?;
        let ordinary_client = client_with(&stage.by_user(2), Packets::Small, 1)?;
        let first_file = TimedFile::new("a", bytes)?;
        let second_file =
            TimedFile { name: FileName::new("b")?, content: first_file.content.clone() };
        let progress = Timeline::default();

        // The second upload starts once the first has sent 4 MiB in large packets.
        let until_large = async || {
            eventually(async || (large_packet_bytes(&large_client) > 4 << 20).then_some(())).await
        };
        let second_upload = async {
            until_large().await?;
            second_file.upload(&ordinary_client, &progress).await
        };

        // Let the two rates stabilize, and then compare the bytes that each upload sends in
        // `time`.
        let measurement = async {
            until_large().await?;
            sleep(CONVERGENCE_TIME).await;

            let large_at_start = large_packet_bytes(&large_client) as f64;
            let ordinary_at_start = ordinary_client.sent_bytes() as f64;
            sleep(time).await;

            let large_share = large_packet_bytes(&large_client) as f64 - large_at_start;
            let ordinary_share = ordinary_client.sent_bytes() as f64 - ordinary_at_start;
            Ok::<_, AnyError>(large_share / ordinary_share)
        };

        // Both uploads must outlast the measurement.
        let ratio = tokio::select! {
            biased;
            ratio = measurement => ratio?,
            result = first_file.upload(&large_client, &progress) => {
                return Err(format!("too early: {result:?}").into());
            }
            result = second_upload => return Err(format!("too early: {result:?}").into()),
        };
        tokio::join!(large_client.close(), ordinary_client.close());

        let figures = format!("large packets got {ratio:.2} times the bytes");
        stage.user.shared.trace.record("measured", format_args!("{figures}"));
        require((0.2..=1.5).contains(&ratio), || figures)
    };

    stage.step("two uploads share a link", check).await;
}

/// Requires that an upload and a download of `bytes` each reach `mib_per_second`.
///
/// Their clients have two threads, and each thread must transfer at least `thread_bytes_min`.
pub async fn expect_speed(
    stage: &Stage<'_>,
    bytes: u64,
    mib_per_second: f64,
    thread_bytes_min: u64,
) {
    let check = async {
        let file = TimedFile::new("timed", bytes)?;
        let upload_progress = Timeline::default();
        let download_progress = Timeline::default();
        let thread_count = 2;
        let writer = client_with(stage, Packets::Large, thread_count)?;
        let reader = client_with(stage, Packets::Large, thread_count)?;

        let times = [
            file.upload(&writer, &upload_progress).await?,
            file.download(&reader, &download_progress).await?,
        ];
        let up_speed = upload_progress.steady_speed() / MIB;
        let down_speed = download_progress.steady_speed() / MIB;

        let threads = [writer.traffic(), reader.traffic()].concat();
        let thread_bytes: Vec<u64> =
            threads.iter().map(|thread| thread.sent_bytes.max(thread.received_bytes)).collect();
        tokio::join!(writer.close(), reader.close());

        let figures = format!(
            "{up_speed:.0} MiB/s up and {down_speed:.0} down, in {times:?}; threads: \
             {thread_bytes:?}"
        );
        stage.user.shared.trace.record("measured", format_args!("{figures}"));

        // The two clients have four threads in total.
        let is_spread =
            thread_bytes.len() == 4 && thread_bytes.iter().all(|bytes| *bytes >= thread_bytes_min);
        require(up_speed.min(down_speed) >= mib_per_second && is_spread, || figures)
    };

    stage.step(format_args!("transfers reach {mib_per_second} MiB/s"), check).await;
}
