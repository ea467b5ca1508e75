//! Checks that everyday work stays within its budget of calls to the leader and log entries.
//!
//! The mounts belong to a user who has rights only in a home directory. A missed budget does not
//! end a test, so one run reports all of them.
//!
//! Deliberately absent: faults, and CPU time, which the virtual clock does not count.

mod crowd;
mod git;
mod meter;
mod program;
mod scattered;
mod sqlite;
mod stream;
mod synced;
mod tree;
mod writer;

use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::cluster::User;
use crate::cluster::test_cluster::TestCluster;
use crate::workload::checked_user::CheckedUser;
use crate::workload::mount::{Access, Kernel, mount_settings};
use crate::world::offload::WorkDelays;
use bytes::Bytes;
use dfs_client::{Client, ClientError, ClientSettings, FileName, StageRequest};
use dfs_core::limit::{BURST_REST, BUSY_LEASE_TIME};
use dfs_core::model::Governance;
use dfs_core::settings::{SettingChange, SettingKey};
use dfs_core::types::id::InodeId;
use dfs_core::wire::metadata::{
    CommitTarget, CreateBucket, DelegationMode, DeleteObject, Home, NewObject, ObjectKey,
    OpenObject, Quota, UploadTarget,
};
use dfs_mount::{FileSystem, MountSettings};
use futures_util::future::{FutureExt, join_all, try_join_all};
use meter::{Budget, Cost, Meter};
use program::{BLOCK_BYTES, LARGE_FILE, Program};
use std::cell::Cell;
use std::time::Duration;
use tokio::time::sleep;
use tree::{CheckedThread, FileTree, TOP};
use writer::Writer;

/// Name of the guarantee that programs get correct results within their budgets.
const BUDGETS_HOLD: &str = "budgets-hold";

/// The size of the tree that the budgets are meant for. Smaller trees get some calls on top.
pub const FULL_TREE_FILES: usize = 2000;

const HOME: &str = "home/worker";
const MAIN_THREAD: u32 = 1;
/// The calls and entries by which two equal workloads can differ, such as a reservation of ids.
const NOISE_CALLS: u64 = 2;
/// How often a short workload is timed. Random delays make single runs differ by a quarter.
const TIMED_RUNS: usize = 10;

/// A user with an empty home directory, on a cluster that does nothing else.
pub struct BudgetTest<'c> {
    cluster: &'c TestCluster,
    admin: CheckedUser<'c>,
    user: &'c User,
    meter: Meter<'c>,
}

impl<'c> BudgetTest<'c> {
    /// Adds `user` to the cluster.
    pub async fn start(
        cluster: &'c TestCluster,
        admin: CheckedUser<'c>,
        user: &'c User,
    ) -> Result<BudgetTest<'c>, AnyError> {
        // Let each disk job take the same time, so that durations can be compared.
        for node in cluster.cluster.members() {
            node.machine().set_work_delays(WorkDelays {
                before_ms_min: 1,
                before_ms_max: 1,
                after_ms_max: 0,
                stall_ppm: 0,
                ..WorkDelays::default()
            });
        }

        let home = Home { directory: FileName::new(HOME)?, quota: Quota::default() };
        admin.user.client().users().add(&user.client().identity().name, Some(home)).await?;

        let meter = Meter::new(cluster, &admin.shared.trace, user.address());
        Ok(BudgetTest { cluster, admin, user, meter })
    }

    /// Fails with all workloads that failed or missed a budget, if there are any.
    pub fn verdict(&self) -> Verdict {
        self.meter.verdict()
    }

    /// Runs each reading program on a new mount, and again after each pause.
    pub async fn read_project(&self, files: usize, pauses: &[Duration]) -> Verdict {
        let mut tree = FileTree::project(files);
        tree.add(LARGE_FILE, files as u64 * BLOCK_BYTES);
        tree.upload(self.user.client(), HOME).await?;

        for program in Program::READERS {
            let mount = self.mount(default_settings()?).await?;
            let cost = self.run(program, "cold", &mount, &tree).await?;
            self.meter.expect_within(&cost, first_budget(program, files));

            for pause in pauses {
                sleep(*pause).await;
                let cost = self.run(program, &format!("after {pause:?}"), &mount, &tree).await?;

                // No lease covers the free space.
                let calls = cost.count("show_space").min(u64::from(program.asks_for_space()));
                self.meter.expect_within(&cost, Budget { calls, entries: None });
            }
            mount.files().stop().await?;
        }
        Ok(())
    }

    /// Runs each writing program in a mount that has rested, and checks what the cluster has then.
    pub async fn write_project(&self, files: usize, mode: DelegationMode) -> Verdict {
        let tree = FileTree::sources(files);
        let mount = self.mount_holder(Some(mode)).await?;

        for writer in Writer::ALL {
            let cost = self.write(writer, &format!("{mode:?}"), &mount, &tree).await?;
            self.meter.expect_within(&cost, writer.budget(files, mode));

            sleep(2 * BURST_REST).await;
            if let Err(error) = writer.check_stored(self.user.client(), &tree).await {
                self.meter.record_failure(format!("after {writer:?}: {error}"));
            }
        }
        self.unmount(&[mount]).await;
        Ok(())
    }

    /// Writes in a lone mount without delegations. Leases must cause no recalls or further calls.
    pub async fn write_alone(&self, files: usize) -> Verdict {
        let tree = FileTree::sources(files);
        let writers = [Writer::Untar, Writer::Remove];

        let mount = self.mount(MountSettings { uses_leases: false, ..default_settings()? }).await?;
        let mut baselines = Vec::new();
        for writer in writers {
            baselines.push(self.write(writer, "without leases", &mount, &tree).await?);
        }
        mount.files().stop().await?;

        let mount = self.mount_holder(None).await?;
        for (writer, baseline) in writers.into_iter().zip(&baselines) {
            let cost = self.write(writer, "with leases", &mount, &tree).await?;
            self.meter.expect_within(&cost, Budget::like(baseline).plus(NOISE_CALLS));
            self.meter.expect_at_most(&cost, cost.recalls, 0, "recalls");
        }
        Ok(mount.files().stop().await?)
    }

    /// Lets two mounts take turns: one replaces a file `writes` times, and the other reads it.
    ///
    /// Delegations must not make that slower.
    pub async fn take_turns(&self, turns: usize, writes: usize) -> Verdict {
        let baseline = self.measure_turns(turns, writes, None).await?;
        ensure(baseline.recalls > 0, || format!("no recall in {baseline}"))?;

        for mode in [DelegationMode::NewFiles, DelegationMode::WriteBack] {
            // Wait until the directory no longer counts as busy.
            sleep(2 * BUSY_LEASE_TIME).await;

            let cost = self.measure_turns(turns, writes, Some(mode)).await?;
            self.meter.expect_within(&cost, Budget::writing(turns * writes, 16.0, 3.1));

            // Random delays make the baseline itself vary by 9 % between runs.
            self.meter.expect_at_most(&cost, cost.time_ms, baseline.time_ms * 110 / 100, "ms");
        }
        Ok(())
    }

    async fn measure_turns(
        &self,
        turns: usize,
        writes: usize,
        mode: Option<DelegationMode>,
    ) -> Result<Cost, AnyError> {
        let mounts = [self.mount_holder(mode).await?, self.mount_holder(mode).await?];
        let work = async {
            for turn in 0..turns {
                let writer = mounts[turn % 2].thread(MAIN_THREAD);
                let reader = mounts[1 - turn % 2].thread(MAIN_THREAD);

                let path = format!("/new-{turn}");
                for _ in 0..writes {
                    writer.write_file(&path, path.as_bytes()).await?;
                    writer.rename(&path, "/baton").await?;
                }

                let content = reader.read_file("/baton").await?;
                ensure(content == path, || format!("turn {turn} read {content:?}"))?;
            }
            Ok::<(), AnyError>(())
        };

        let workload = format!("two mounts in turn, delegations {mode:?}");
        let cost = self.meter.measure(&workload, work.boxed_local()).await?;
        self.unmount(&mounts).await;
        Ok(cost)
    }

    /// Rewrites a file while many mounts read its directory. That may take twice as long as alone.
    ///
    /// All readers hold the lease at the start, so the writer pays for recalls in a short run.
    pub async fn write_among_readers(&self, reader_count: u32) -> Verdict {
        const WRITES: u64 = 100;
        const READER_PAUSE: Duration = Duration::from_millis(500);

        let input = &format!("{TOP}/input");
        let output = &format!("{TOP}/output");
        let mut tree = FileTree::default();
        tree.add(input, 1);
        tree.add(output, 1);
        tree.upload(self.user.client(), HOME).await?;

        let mut mounts = vec![self.mount_holder(Some(DelegationMode::NewFiles)).await?];
        let writer = mounts[0].thread(MAIN_THREAD);
        let write = async || -> Verdict {
            for number in 0..WRITES {
                writer.write_file(output, &number.to_le_bytes()).await?;
            }
            Ok(())
        };
        let baseline = self.meter.measure("a writer alone", write().boxed_local()).await?;

        let mut readers = Vec::new();
        for _ in 0..reader_count {
            let mount = self.mount(default_settings()?).await?;
            let reader = CheckedThread::new(mount.thread(MAIN_THREAD), &tree);
            reader.list(TOP).await?;
            readers.push(reader);
            mounts.push(mount);
        }

        let is_writing = &Cell::new(true);
        let reading = readers.iter().zip(0..reader_count).map(|(reader, index)| async move {
            sleep(READER_PAUSE * index / reader_count).await;
            while is_writing.get() {
                reader.list(TOP).await?;
                reader.stat(input).await?;
                sleep(READER_PAUSE).await;
            }
            Ok::<(), AnyError>(())
        });
        let writing = async {
            let result = self.meter.measure("a writer among readers", write().boxed_local()).await;
            is_writing.set(false);
            result
        };
        let (cost, _) = tokio::try_join!(writing, try_join_all(reading))?;

        self.meter.expect_at_most(&cost, cost.time_ms, 2 * baseline.time_ms, "ms");
        ensure(cost.recalls >= u64::from(reader_count), || format!("too few recalls in {cost}"))?;
        self.unmount(&mounts).await;
        Ok(())
    }

    /// Reads a data set far larger than the caches in a random order, with and without leases.
    pub async fn read_beyond_caches(&self) -> Verdict {
        const FILES: u64 = 800;
        const DIRECTORIES: u64 = 40;
        const SAMPLE_BYTES: u64 = 4096;

        let mut tree = FileTree::default();
        for number in 0..FILES {
            tree.add(&format!("{TOP}/{:02}/{number}", number % DIRECTORIES), SAMPLE_BYTES);
        }
        tree.upload(self.user.client(), HOME).await?;

        let settings = MountSettings { block_cache_bytes: 256 * 1024, ..default_settings()? };

        // Cached names invite useless prefetches, and evicted names invite useless listings.
        for inode_cache_bytes in [settings.inode_cache_bytes, 64 * 1024] {
            let measure = async |uses_leases: bool| -> Result<Cost, AnyError> {
                let settings = MountSettings { inode_cache_bytes, uses_leases, ..settings.clone() };
                let mount = self.mount(settings).await?;
                let condition = format!("leases {uses_leases}, {inode_cache_bytes} bytes of cache");
                let cost = self.run(Program::DataLoader, &condition, &mount, &tree).await?;
                mount.files().stop().await?;
                Ok(cost)
            };
            let baseline = measure(false).await?;
            let cost = measure(true).await?;

            self.meter.expect_at_most(&cost, cost.calls(), baseline.calls() + NOISE_CALLS, "calls");
            self.meter.expect_at_most(&cost, cost.bytes, baseline.bytes * 5 / 4, "bytes");
        }
        Ok(())
    }

    /// Reads one page in each 64 KiB block of a file, and counts the bytes that arrive.
    pub async fn read_scattered_pages(&self) -> Verdict {
        const READS: u64 = 64;
        /// A page, fifteen digests, headers, and a share of the locations and block digests.
        const BYTES_PER_READ_MAX: u64 = 5500;

        let mut tree = FileTree::default();
        tree.add(LARGE_FILE, READS * 16 * BLOCK_BYTES);
        tree.upload(self.user.client(), HOME).await?;
        let mount = self.mount(default_settings()?).await?;
        let thread = mount.thread(MAIN_THREAD);
        let file = thread.open(LARGE_FILE, Access::READ).await?;

        let work = async {
            for number in (0..READS).rev() {
                let offset = (16 * number + 1 + number % 15) * BLOCK_BYTES;
                let bytes = file.read(offset..offset + BLOCK_BYTES).await?;
                let expected = &tree.files[LARGE_FILE][offset as usize..][..BLOCK_BYTES as usize];
                ensure(bytes[..] == *expected, || format!("wrong content at {offset}"))?;
            }
            Ok(())
        };
        let cost = self.meter.measure("scattered pages", work.boxed_local()).await?;
        self.meter.expect_at_most(&cost, cost.bytes, READS * BYTES_PER_READ_MAX, "bytes");

        file.close().await?;
        Ok(mount.files().stop().await?)
    }

    /// Compares the client and S3 with leases switched off and on, while nobody holds any.
    pub async fn work_without_holders(&self) -> Verdict {
        let admin = self.admin.user.client();
        let owner = &self.user.client().identity().name;
        admin.buckets().set_limit(owner, 1).await?;
        let request = CreateBucket {
            name: "bucket".parse()?,
            owner: Some(owner.clone()),
            adopts: false,
            has_locking: false,
            acl: Default::default(),
        };
        let bucket = admin.buckets().create(&request).await?.directory;
        let signer = admin.access_keys().create(Some(owner.as_str())).await?.info.signer();
        let gateway = self.cluster.cluster.gateways[0].signed_by(&signer);

        let measure = async |has_leases: bool| -> Result<[Cost; 2], AnyError> {
            let change = SettingChange { key: SettingKey::ReadLeases, value: has_leases.into() };
            self.admin.change_settings(&[change]).await??;

            let files = use_files(self.user.client()).boxed_local();
            let objects = use_objects(&gateway, bucket).boxed_local();
            Ok([
                self.meter.measure(&format!("the client, leases {has_leases}"), files).await?,
                self.meter.measure(&format!("S3, leases {has_leases}"), objects).await?,
            ])
        };

        // The first round only opens the connections.
        measure(true).await?;
        let baselines = measure(false).await?;
        let mut fastest_runs = measure(true).await?;
        for _ in 1..TIMED_RUNS {
            for (fastest, cost) in fastest_runs.iter_mut().zip(measure(true).await?) {
                if cost.time_ms < fastest.time_ms {
                    *fastest = cost;
                }
            }
        }

        for (cost, baseline) in fastest_runs.iter().zip(&baselines) {
            self.meter.expect_within(cost, Budget::like(baseline).plus(NOISE_CALLS));
            self.meter.expect_at_most(cost, cost.time_ms, baseline.time_ms * 103 / 100, "ms");
        }
        Ok(())
    }

    /// Measures one run of a program. `condition` describes the run in the trace.
    async fn run(
        &self,
        program: Program,
        condition: &str,
        mount: &Kernel,
        tree: &FileTree,
    ) -> Result<Cost, AnyError> {
        let main = CheckedThread::new(mount.thread(MAIN_THREAD), tree);
        self.meter.measure(&format!("{program:?}, {condition}"), program.run(&main)).await
    }

    /// Measures one run of a writer, and an `fsync`, so that deferred changes count too.
    async fn write(
        &self,
        writer: Writer,
        condition: &str,
        mount: &Kernel,
        tree: &FileTree,
    ) -> Result<Cost, AnyError> {
        let main = CheckedThread::new(mount.thread(MAIN_THREAD), tree);
        let work = async {
            writer.run(&main).await?;
            Verdict::Ok(main.thread.sync_directory("/").await?)
        };
        self.meter.measure(&format!("{writer:?}, {condition}"), work.boxed_local()).await
    }

    /// Starts a mount with its own client, so that it shares no cache or connection.
    async fn mount(&self, settings: MountSettings) -> Result<Kernel, AnyError> {
        let client = self.user.new_client(ClientSettings::default())?;
        let world = self.user.world().with_scope(self.user.world().scope.with_new_owner());
        Ok(Kernel::new(Box::pin(FileSystem::start(&world, client, settings)).await?))
    }

    /// Starts a mount that holds a lease on the home directory.
    async fn mount_holder(&self, delegations: Option<DelegationMode>) -> Result<Kernel, AnyError> {
        let mount = self.mount(MountSettings { delegations, ..default_settings()? }).await?;
        mount.thread(MAIN_THREAD).list("/").await?;
        Ok(mount)
    }

    /// Stops mounts. The verdict reports their errors together with the missed budgets.
    async fn unmount(&self, mounts: &[Kernel]) {
        let results = join_all(mounts.iter().map(|mount| mount.files().stop())).await;
        for error in results.into_iter().filter_map(Result::err) {
            self.meter.record_failure(format!("umount failed: {error}"));
        }
    }
}

/// Returns settings that mount the home directory with the command line's cache sizes.
fn default_settings() -> Result<MountSettings, AnyError> {
    Ok(MountSettings {
        uses_leases: true,
        inode_cache_bytes: 56 * 1024 * 1024,
        ..mount_settings(&FileName::new(HOME)?)
    })
}

/// Returns the budget for a program's first run, with an allowance if the tree is small.
fn first_budget(program: Program, files: usize) -> Budget {
    let allowance = if files < FULL_TREE_FILES { program.fixed_calls() } else { 0 };
    program.budget(files).plus(allowance)
}

/// Stores, reads and deletes some files, one request at a time.
async fn use_files(client: &Client) -> Verdict {
    for number in 0..10 {
        let name = format!("{HOME}/{number}");
        client.put(&name, name.as_bytes()).await?;

        let content = client.get(&name).await?;
        ensure(content == name.as_bytes(), || format!("{name} has the wrong content"))?;
        client.tree().delete(FileName::new(&name)?, None).await?;
    }
    Ok(())
}

/// Stores, opens and deletes some objects, with the requests that a gateway sends.
async fn use_objects(gateway: &Client, bucket: InodeId) -> Verdict {
    for number in 0..10 {
        let key = ObjectKey::new(bucket, format!("key-{number}").as_str())?;
        let request = StageRequest::new(UploadTarget::Replace(key.path()));
        let object = NewObject {
            key: key.clone(),
            condition: Default::default(),
            digests: None,
            properties: Default::default(),
        };
        let target = CommitTarget::Object(object.into());
        let content = Bytes::from_static(b"object");
        gateway.objects().put(content, request, |_| async { Ok::<_, ClientError>(target) }).await?;

        let parts = Default::default();
        let open = OpenObject { key: key.clone(), version: None, parts, locates: true };
        gateway.objects().open(&open).await?;

        let deletion = DeleteObject { key, version: None, condition: Default::default() };
        gateway.objects().delete(&[deletion], Governance::Enforce).await?.remove(0)?;
    }
    Ok(())
}

/// Fails with `detail` if `condition` is false.
fn ensure(condition: bool, detail: impl FnOnce() -> String) -> Verdict {
    if condition { Ok(()) } else { Err(Failure::correctness(BUDGETS_HOLD, detail()).into()) }
}
