//! Steps of programs that use two mounts and the plain client on one tree.

use super::{Stage, require};
use crate::workload::Faults;
use crate::workload::mount::{
    Call, Descriptor, Interface, Program, Reply, SharedTree, change_one_file,
};
use dfs_client::{FileName, InodeId};
use dfs_core::wire::metadata::{BucketChange, CreateBucket, KeySelection, Quota, Versioning};
use dfs_mount::{AttributeRequest, Errno};

impl<'s> Stage<'s> {
    /// Mounts a directory for users 1 and 2. Any unexpected error in it fails the scenario, even
    /// during a fault.
    pub async fn mount(&self) -> SharedTree<'s> {
        self.step("mount a directory twice", SharedTree::start(self.users, Faults::None)).await
    }

    /// Makes calls one after the other, and checks each result against the model.
    pub async fn call(
        &self,
        tree: &mut SharedTree<'s>,
        interface: Interface,
        calls: impl IntoIterator<Item = Call>,
    ) {
        for call in calls {
            self.step(format!("{interface:?}: {call}"), tree.call(interface, call)).await;
        }
    }

    /// Makes a call that bypasses the model, and requires the `expected` result.
    pub async fn call_expecting(
        &self,
        tree: &mut SharedTree<'s>,
        interface: Interface,
        call: Call,
        expected: Result<Reply, Errno>,
    ) {
        self.step(format!("{interface:?}: {call}"), tree.call_expecting(interface, call, expected))
            .await;
    }

    /// Makes this many random calls.
    pub async fn call_at_random(&self, tree: &mut SharedTree<'s>, count: u64) {
        let mut random = self.cluster().fork_random();
        let calls = async {
            for _ in 0..count {
                tree.step(&mut random).await?;
            }
            Ok(())
        };

        self.step(format_args!("{count} random calls"), calls).await;
    }

    /// Makes this many random calls, with a random snapshot operation after every third one.
    pub async fn use_snapshots_at_random(&self, tree: &mut SharedTree<'s>, count: u64) {
        let mut random = self.cluster().fork_random();
        let steps = async {
            for number in 0..count {
                tree.step(&mut random).await?;
                if number % 3 == 0 {
                    Box::pin(tree.snapshot_step(&mut random)).await?;
                }
            }
            Ok(())
        };

        self.step(format_args!("{count} random calls beside snapshots"), steps).await;
    }

    /// Changes `files` files, each in `turns` random turns by programs in two mounts.
    pub async fn change_files_in_turns(&self, files: u64, turns: u64) {
        let mut programs = self.start_programs().await;
        let mut random = self.cluster().fork_random();

        for name in (0..files).map(|number| format!("file-{number}")) {
            let changes = change_one_file(&mut programs, &name, turns, &mut random);
            self.step(format_args!("two mounts change {name}"), changes).await;
        }
    }

    /// Sets the quota of the directory that programs have mounted.
    pub async fn set_mount_quota(&self, quota: Quota) {
        let set =
            async { Ok(self.observer().tree().set_quota(FileName::new("shared")?, quota).await?) };
        self.step(format_args!("set {quota:?}"), set).await;
    }

    /// Turns the programs' directory into a bucket with versioning, and returns its id.
    pub async fn keep_versions_of_programs(&self) -> InodeId {
        let enable = async {
            let client = self.observer();
            let owner = "owner";
            client.users().add(owner, None).await?;
            client.buckets().set_limit(owner, 1).await?;

            let name = "shared".parse()?;
            let owner = Some(owner.to_owned());
            let acl = Default::default();
            let request = CreateBucket { name, owner, adopts: true, has_locking: false, acl };
            let bucket = client.buckets().create(&request).await?.directory;

            client.buckets().change(bucket, BucketChange::Versioning(Versioning::Enabled)).await?;
            Ok(bucket)
        };

        self.step("make the mounted directory a bucket with versioning", enable).await
    }

    /// Requires that a bucket has this many versions and delete markers.
    pub async fn expect_versions(&self, bucket: InodeId, count: usize) {
        let check = async {
            let keys = KeySelection {
                bucket,
                prefix: String::new(),
                delimiter: String::new(),
                after: String::new(),
                limit: 100,
            };
            let actual_count =
                self.observer().objects().list_versions(keys, None).await?.items.len();
            require(actual_count == count, || format!("{actual_count} versions"))
        };

        self.step(format_args!("the bucket has {count} versions"), check).await;
    }

    /// Sets the mode of an open file.
    pub async fn change_mode(&self, program: &Program<'s>, descriptor: Descriptor, mode: u32) {
        let request = AttributeRequest { mode: Some(mode), ..AttributeRequest::default() };
        let change = async { Ok(program.set_attributes(descriptor, request).await?) };
        self.step(format_args!("chmod {mode:o}"), change).await;
    }

    /// Requires that a file has this mode.
    pub async fn expect_mode(&self, program: &Program<'s>, name: &str, mode: u16) {
        let check = async {
            let actual_mode = program.stat(name).await?.mode;
            require(actual_mode == mode, || format!("{actual_mode:o}"))
        };

        self.step(format_args!("{name} has the mode {mode:o}"), check).await;
    }

    /// Requires that stat(2) shows this size, which may come from the kernel's cache.
    pub async fn expect_size(&self, program: &Program<'s>, name: &str, size: u64) {
        let check = async {
            let actual_size = program.size_at(name).await?;
            require(actual_size == size, || format!("{actual_size} bytes"))
        };

        self.step(format_args!("{name} has {size} bytes"), check).await;
    }

    /// Requires that a mount has dropped this many changes, which `umount` would report.
    pub async fn expect_dropped_changes(&self, program: &Program<'s>, count: u64) {
        let actual_count = program.files().status().dropped_changes;
        let check = async { require(actual_count == count, || format!("{actual_count} changes")) };
        self.step(format_args!("the mount reports {count} dropped changes"), check).await;
    }

    /// Reads the whole tree through every interface, and unmounts it.
    pub async fn unmount(&self, tree: SharedTree<'s>) {
        self.step("read everything, and unmount", tree.finish()).await;
    }
}
