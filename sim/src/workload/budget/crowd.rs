//! Many mounts and clients of one user, which share all limits that apply to that user.

use super::meter::Budget;
use super::{BudgetTest, HOME, MAIN_THREAD, NOISE_CALLS, ensure};
use crate::check::verdict::Verdict;
use crate::cluster::NodeName;
use crate::workload::content::Content;
use crate::workload::mount::{Access, Kernel};
use crate::world::offload::WorkDelays;
use dfs_client::{ClientSettings, FileName, ReaderSource, UploadRequest};
use dfs_core::limit::{BURST_CHANGES, CHUNK_BYTES_MIN, QUIET_LEASE_TIME};
use dfs_core::types::unit::ChunkSize;
use dfs_core::wire::metadata::{DelegationMode, LockMode, WhoLeads};
use futures_util::future::{FutureExt, try_join_all};
use std::time::Duration;
use tokio::time::sleep;

/// The number of files with which a mount gets a delegation, and uses it.
const BURST_FILES: u64 = BURST_CHANGES as u64 + 2;
/// Mounts return their delegations and cached locks within this time.
const REST_TIME: Duration = Duration::from_secs(4);
const IDLE_SECONDS: u64 = 5;
/// Covers the renewals of a mount's leases and session, its keep-alives to three metadata nodes,
/// all acknowledgements, and a share of Raft's packets.
const IDLE_PACKETS_PER_SECOND_MAX: u64 = 18;
/// How long the leader hangs. The other members elect a new one meanwhile.
const LEADER_PAUSE: Duration = Duration::from_secs(4);
/// An unused mount returns its leases and closes its connections within this time.
const UNUSED_TIME: Duration = Duration::from_secs(17 * 60);

/// The size of the file that all clients read: more chunks than one of them reads at once.
const STORM_FILE_BYTES: u64 = 8 * CHUNK_BYTES_MIN as u64;
/// The time of one disk job. It lets small chunks occupy a node like large ones on a busy HDD.
const STORM_JOB_MS: u64 = 1000;
/// How long all reads may take. Two disks that are never idle need 17 s for 200 clients.
const STORM_MS_MAX: u64 = 30_000;

impl BudgetTest<'_> {
    /// Lets many mounts write at once, rest, and read each other's files during an election.
    pub async fn share_client_file(&self, count: u64) -> Verdict {
        let starts = (0..count).map(|_| self.mount_holder(Some(DelegationMode::WriteBack)));
        let mounts = try_join_all(starts).await?;

        let writes = mounts.iter().zip(0..).map(|(mount, number)| write_own_files(mount, number));
        let writing = async { try_join_all(writes).await.map(drop) };
        let cost = self.meter.measure("all mounts write", writing.boxed_local()).await?;
        // All mounts have just changed the parent of their directories, so each path costs a call.
        let calls = 42.0 + (BURST_FILES + 2) as f64;
        self.meter.expect_within(&cost, Budget::writing(mounts.len(), calls, 27.5));

        sleep(REST_TIME).await;
        let rest = sleep(Duration::from_secs(IDLE_SECONDS)).map(Ok);
        let cost = self.meter.measure("all mounts rest", rest.boxed_local()).await?;
        let renewals_max = count * (IDLE_SECONDS + 1);
        let packets_max = count * IDLE_SECONDS * IDLE_PACKETS_PER_SECOND_MAX;
        self.meter.expect_within(&cost, Budget { calls: NOISE_CALLS, entries: Some(NOISE_CALLS) });
        self.meter.expect_at_most(&cost, cost.count("renew_leases"), renewals_max, "renewals");
        self.meter.expect_at_most(&cost, cost.packets, packets_max, "packets");

        let election = async {
            let reads =
                mounts.iter().zip(1..).map(|(mount, next)| read_files_of(mount, next % count));
            self.while_leader_hangs(async { try_join_all(reads).await.map(drop) }).await
        };
        let cost = self.meter.measure("an election", election.boxed_local()).await?;
        self.meter.expect_within(&cost, Budget::writing(mounts.len(), 25.0, 1.5));
        self.meter.expect_at_most(&cost, cost.time_ms, 6000, "ms");

        self.unmount(&mounts).await;
        Ok(())
    }

    /// Lets mounts work in their own directories, which they have just created in one parent.
    ///
    /// Once the parent stops changing, paths through it must cost no calls.
    pub async fn share_parent(&self, count: u64) -> Verdict {
        const STATS: u32 = 50;

        let mounts = try_join_all((0..count).map(|_| self.mount_holder(None))).await?;
        let threads: Vec<_> = mounts.iter().map(|mount| mount.thread(MAIN_THREAD)).collect();
        for (number, thread) in threads.iter().enumerate() {
            thread.make_directory(&format!("/{number}")).await?;
            thread.write_file(&format!("/{number}/file"), b"own").await?;
        }

        let stat_all = async || -> Verdict {
            for (number, thread) in threads.iter().enumerate() {
                thread.stat(&format!("/{number}/file")).await?;
            }
            Ok(())
        };
        sleep(QUIET_LEASE_TIME).await;
        stat_all().await?;

        let work = async {
            for _ in 0..STATS {
                sleep(QUIET_LEASE_TIME / 16).await;
                stat_all().await?;
            }
            Ok(())
        };
        let cost = self.meter.measure("paths through a quiet parent", work.boxed_local()).await?;
        self.meter.expect_within(&cost, Budget { calls: NOISE_CALLS, entries: None });

        self.unmount(&mounts).await;
        Ok(())
    }

    /// Checks that an unused mount is mostly silent, and works again afterwards.
    pub async fn leave_mount_unused(&self) -> Verdict {
        let mount = self.mount_holder(Some(DelegationMode::NewFiles)).await?;
        let thread = mount.thread(MAIN_THREAD);
        thread.write_file("/before", b"before").await?;
        sleep(UNUSED_TIME).await;

        // The mount still asks for the metadata nodes every five minutes, which keeps a connection
        // open for a minute.
        let mut silent_minutes = 0;
        for _ in 0..5 {
            let rest = sleep(Duration::from_secs(60)).map(Ok);
            let cost = self.meter.measure("an unused mount", rest.boxed_local()).await?;
            self.meter.expect_at_most(&cost, cost.calls(), 0, "calls");
            silent_minutes += u32::from(cost.bytes == 0);
        }
        ensure((2..5).contains(&silent_minutes), || {
            format!("an unused mount was silent in {silent_minutes} of 5 minutes")
        })?;

        thread.write_file("/after", b"after").await?;
        Ok(mount.files().stop().await?)
    }

    /// Lets many clients read one file from storage nodes that must refuse most of their requests.
    pub async fn read_all_at_once(&self, count: usize) -> Verdict {
        let name = &format!("{HOME}/popular");
        let mut content = vec![0; STORM_FILE_BYTES as usize];
        Content::new(0, STORM_FILE_BYTES).fill(0, &mut content);

        let now = self.user.world().wall_clock.now();
        let mut request = UploadRequest::new(FileName::new(name)?, now);
        request.chunk_size = Some(ChunkSize::try_from(CHUNK_BYTES_MIN)?);
        self.user.client().upload(ReaderSource(&content[..]), request).await?;

        let read = async |_| -> Verdict {
            let client = self.user.new_client(ClientSettings::default())?;
            let bytes = Box::pin(client.get(name)).await?;
            ensure(bytes == content, || format!("{name} has the wrong content"))
        };
        let reading = async {
            self.set_disk_delays(WorkDelays {
                before_ms_min: STORM_JOB_MS,
                before_ms_max: STORM_JOB_MS,
                ..WorkDelays::default()
            });
            let result = try_join_all((0..count).map(&read)).await;
            self.set_disk_delays(WorkDelays::default());
            result.map(drop)
        };
        let cost = self.meter.measure("all clients read", reading.boxed_local()).await?;

        // The clients' retries must not reach the leader.
        self.meter.expect_within(&cost, Budget::reading(count, 2.5));
        self.meter.expect_at_most(&cost, cost.time_ms, STORM_MS_MAX, "ms");
        if Duration::from_millis(cost.time_ms) < ClientSettings::default().read_timeout {
            self.meter.record_failure(format!("the nodes were not overloaded in {cost}"));
        }
        Ok(())
    }

    fn set_disk_delays(&self, delays: WorkDelays) {
        for node in &self.cluster.cluster.storage {
            node.machine().set_work_delays(delays);
        }
    }

    /// Runs `work` while the leader is suspended, which lasts at least until it has been replaced.
    async fn while_leader_hangs(&self, work: impl Future<Output = Verdict>) -> Verdict {
        let cluster = &self.cluster.cluster;
        let leadership = self.admin.user.call(&cluster.metadata[0], &WhoLeads {}).await?;
        let leader = leadership.leader.ok_or("the cluster has no leader")?;
        let machine = cluster.member(NodeName::metadata(leader.node))?.machine();

        machine.pause();
        let (result, ()) = tokio::join!(biased; work, sleep(LEADER_PAUSE));
        machine.resume();
        result
    }
}

/// Writes a burst of files into a new directory, and a last one under a lock.
async fn write_own_files(mount: &Kernel, number: u64) -> Verdict {
    let thread = mount.thread(MAIN_THREAD);
    let directory = format!("/{number}");
    thread.make_directory(&directory).await?;
    for file in 0..BURST_FILES {
        thread.write_file(&format!("{directory}/{file}"), b"burst").await?;
    }

    let file = thread.open(&format!("{directory}/locked"), Access::CREATE).await?;
    file.lock(Some(LockMode::Exclusive), 0..1).await?;
    file.write(0, directory.as_bytes()).await?;
    file.close().await?;
    Ok(thread.sync_directory(&directory).await?)
}

/// Checks the files that the mount with this number wrote.
async fn read_files_of(mount: &Kernel, number: u64) -> Verdict {
    let thread = mount.thread(MAIN_THREAD);
    let directory = format!("/{number}");
    let names = thread.list(&directory).await?;
    let content = thread.read_file(&format!("{directory}/locked")).await?;

    let is_complete = names.len() as u64 == BURST_FILES + 1 && content == directory;
    ensure(is_complete, || format!("{directory} has {names:?}, and the content {content:?}"))
}
