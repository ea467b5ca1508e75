//! Steps of mounts that hold delegations in the directory `shared`.
//!
//! Paths start at the mount point. The steps of other clients are in [`rival`].

pub mod hostile;
pub mod rival;

pub use rival::Witness;

use super::{POLL_INTERVAL, Stage, require};
use crate::check::verdict::{AnyError, Verdict};
use crate::workload::mount::{
    Access, Call, Descriptor, Program, Reply, mount_settings, mount_with,
};
use dfs_client::{FileName, Principal, Right};
use dfs_core::limit::{
    BURST_CHANGES, DELEGATED_DIRECTORIES_MAX, DELEGATION_RETURN_MAX, WRITE_BACK_RETURN_MAX,
};
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{DelegationInfo, DelegationMode, ListDelegations};
use dfs_mount::{AttributeRequest, Attributes, MountSettings, NewTime};
use std::fmt::Debug;
use std::ops::RangeBounds;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The number of the user whose mount is tested. It is no administrator.
pub const HOLDER_USER: usize = 3;

const ROOT: &str = "shared";
/// The memory for each mount's metadata. Every scenario's tree fits.
const CACHE_BYTES: usize = 16 << 20;
/// A descriptor that scenarios do not use.
const PROBE: Descriptor = Descriptor::MAX;

/// Returns the time from the recall of a delegation to its revocation.
pub fn return_time(mode: DelegationMode) -> Duration {
    match mode {
        DelegationMode::NewFiles => DELEGATION_RETURN_MAX,
        DelegationMode::WriteBack => WRITE_BACK_RETURN_MAX,
    }
}

/// Whether `umount` reports lost changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Losses {
    Reported,
    None,
}

impl<'s> Stage<'s> {
    /// Creates the directory to mount, and lets [`HOLDER_USER`] write in it.
    pub async fn admit_holder(&self) {
        let admit = async {
            let admin = self.observer();
            admin.tree().make_directory(full_name(""), FileTime(1)).await?;
            admin.users().add(&self.holder_name(), None).await?;

            let rights = Right::List.broad() | Right::Read.broad() | Right::Write.broad();
            admin
                .grants()
                .grant(full_name(""), Principal::User(self.holder_name()), rights)
                .await?;
            Ok(())
        };

        self.step("let the holder's user write", admit).await;
    }

    /// Mounts the directory as the stage's user, and returns the first program on that mount.
    pub async fn mount_in_mode(&self, delegations: Option<DelegationMode>) -> Program<'s> {
        self.mount_root(delegations, CACHE_BYTES).await
    }

    /// Mounts the same directory without delegations, and with this much memory for metadata.
    pub async fn mount_with_cache(&self, bytes: usize) -> Program<'s> {
        self.mount_root(None, bytes).await
    }

    async fn mount_root(
        &self,
        delegations: Option<DelegationMode>,
        inode_cache_bytes: usize,
    ) -> Program<'s> {
        let settings =
            MountSettings { delegations, inode_cache_bytes, ..mount_settings(&full_name("")) };
        let mount =
            async { Ok(Program::first_on(self.user, mount_with(self.user.user, settings).await?)) };

        self.step(format_args!("mount with delegations {delegations:?}"), mount).await
    }

    /// Works in these directories until the mount defers changes there. Its queue is empty then.
    pub async fn delegate(&self, program: &mut Program<'s>, directories: &[&str]) {
        let check = async {
            let defers = burst(program, directories).await?;
            let delegations = self.delegations().await?;
            require(defers && !delegations.is_empty(), || {
                format!("the mount defers: {defers}, and the cluster has {delegations:?}")
            })?;

            let is_bounded =
                |info: &DelegationInfo| info.directories as usize <= DELEGATED_DIRECTORIES_MAX;
            require(delegations.iter().all(is_bounded), || format!("too large: {delegations:?}"))
        };

        self.step(format_args!("a burst gets a delegation of {directories:?}"), check).await;
    }

    /// Creates an empty file that stays open, and requires that its creation is queued.
    pub async fn defer_creation(
        &self,
        program: &mut Program<'s>,
        descriptor: Descriptor,
        path: &str,
    ) {
        self.step(format_args!("create {path}"), create_with_time(program, descriptor, path)).await;
        self.expect_queued(program, 1..).await;
    }

    /// Requires that a burst in a directory succeeds, and that the mount defers none of it.
    pub async fn expect_direct_burst(&self, program: &mut Program<'s>, directory: &str) {
        let check = async {
            let defers = burst(program, &[directory]).await?;
            require(!defers, || "the mount deferred a creation".to_owned())
        };

        self.step(format_args!("a burst in {directory} defers nothing"), check).await;
    }

    /// Requires that this many delegations are in force.
    pub async fn expect_delegations(&self, count: usize) {
        let check = async {
            let delegations = self.delegations().await?;
            require(delegations.len() == count, || format!("it has {delegations:?}"))
        };

        self.step(format_args!("the cluster has {count} delegations"), check).await;
    }

    /// Requires that the number of changes in a mount's queue is within `counts`.
    pub async fn expect_queued(
        &self,
        program: &Program<'s>,
        counts: impl RangeBounds<usize> + Debug,
    ) {
        let check = async {
            let status = program.files().status();
            require(counts.contains(&status.queued_changes), || format!("{status:?}"))
        };

        self.step(format_args!("{counts:?} changes are queued"), check).await;
    }

    /// Watches a mount's queue for `duration`. Requires that its greatest length is in `counts`.
    pub async fn expect_queue_peak(
        &self,
        program: &Program<'s>,
        duration: Duration,
        counts: impl RangeBounds<usize> + Debug,
    ) {
        let check = async {
            let end = Instant::now() + duration;
            let mut peak = 0;
            while Instant::now() < end {
                peak = peak.max(program.files().status().queued_changes);
                sleep(POLL_INTERVAL).await;
            }
            require(counts.contains(&peak), || format!("the peak was {peak}"))
        };

        self.step(format_args!("the queue peaks at {counts:?} changes"), check).await;
    }

    /// Makes calls that must succeed, in a single step.
    pub async fn execute_all(&self, program: &mut Program<'s>, calls: Vec<Call>) {
        self.step(describe(&calls), call_all(program, &calls)).await;
    }

    /// Makes calls, and then syncs the mount point. All of that must succeed.
    pub async fn execute_durably(&self, program: &mut Program<'s>, calls: Vec<Call>) {
        self.step(format!("{}, and fsync", describe(&calls)), call_durably(program, &calls)).await;
    }

    /// Makes calls, and then syncs the mount point. Some of that must fail.
    pub async fn expect_not_durable(&self, program: &mut Program<'s>, calls: Vec<Call>) {
        let check = async {
            let result = call_durably(program, &calls).await;
            require(result.is_err(), || format!("all succeeded: {:?}", program.files().status()))
        };

        self.step(format!("{}, or fsync, fails", describe(&calls)), check).await;
    }

    /// Makes calls until a signal interrupts them after `time`. None may fail.
    pub async fn execute_for(&self, time: Duration, program: &mut Program<'s>, calls: Vec<Call>) {
        let attempt = async { timeout(time, call_all(program, &calls)).await.unwrap_or(Ok(())) };
        self.step(format!("{}, for {time:?} at most", describe(&calls)), attempt).await;
    }

    /// Requires that a call is still waiting after `time`, and interrupts it then.
    pub async fn expect_blocked(&self, time: Duration, program: &mut Program<'s>, call: Call) {
        let check = async {
            let result = timeout(time, program.call(call.clone())).await;
            require(result.is_err(), || format!("it returned {result:?}"))
        };

        self.step(format_args!("{call} blocks"), check).await;
    }

    /// Requires that a directory has exactly these names.
    pub async fn expect_names(&self, program: &mut Program<'s>, directory: &str, names: &[&str]) {
        let check = async {
            let result = program.call(Call::List(directory.to_owned())).await;
            let expected = Reply::Names(names.iter().map(|name| name.to_string()).collect());
            require(result == Ok(expected), || format!("{result:?}"))
        };

        self.step(format_args!("{directory} lists {names:?}"), check).await;
    }

    /// Requires that a directory has this many names.
    pub async fn expect_name_count(
        &self,
        program: &mut Program<'s>,
        directory: &str,
        count: usize,
    ) {
        let check = async {
            match program.call(Call::List(directory.to_owned())).await? {
                Reply::Names(names) => {
                    require(names.len() == count, || format!("it has {}", names.len()))
                }
                reply => unreachable!("a listing returned {reply:?}"),
            }
        };

        self.step(format_args!("{directory} has {count} names"), check).await;
    }

    /// Returns what stat(2) shows for a path.
    pub async fn stat_in_mount(&self, program: &Program<'s>, path: &str) -> Attributes {
        self.step(format_args!("stat {path}"), async { Ok(program.attributes_at(path).await?) })
            .await
    }

    /// Requires that the attributes which git keeps in its index are still those in `earlier`.
    pub async fn expect_same_stat(&self, program: &Program<'s>, path: &str, earlier: Attributes) {
        let check = async {
            let current = program.attributes_at(path).await?;
            let Attributes { accessed, stored_bytes, valid, .. } = current;
            let expected = Attributes { accessed, stored_bytes, valid, ..earlier };
            require(current == expected, || format!("{current:?} instead of {expected:?}"))
        };

        self.step(format_args!("{path} keeps its attributes"), check).await;
    }

    /// Stops a mount as `umount` does. That must fail if, and only if, it has lost changes.
    pub async fn stop_mount(&self, program: Program<'s>, losses: Losses) {
        let check = async {
            let result = program.files().stop().await;
            require(result.is_err() == (losses == Losses::Reported), || format!("{result:?}"))
        };

        self.step(format_args!("umount reports losses: {losses:?}"), check).await;
    }

    /// Returns the delegations that are not revoked.
    async fn delegations(&self) -> Result<Vec<DelegationInfo>, AnyError> {
        let reply = self.users[1].user.ask(&ListDelegations { after: None }).await;
        let mut delegations = reply.map_err(|rejection| rejection.error)?;
        delegations.retain(|info| !info.is_revoked);
        Ok(delegations)
    }

    fn holder_name(&self) -> String {
        self.users[HOLDER_USER - 1].user.client().identity().name.clone()
    }
}

/// Keeps creating and removing a file in each directory. Returns true once all defer the creation.
async fn burst(program: &mut Program<'_>, directories: &[&str]) -> Result<bool, AnyError> {
    for _ in 0..2 * BURST_CHANGES {
        let mut defers_all = true;
        for directory in directories {
            let path = format!("{directory}/probe");
            call_all(program, &[Call::List(directory.to_string())]).await?;
            create_with_time(program, PROBE, &path).await?;
            defers_all &= program.files().status().queued_changes > 0;

            let write = Call::Write(PROBE, 0, "probe".into());
            call_durably(program, &[write, Call::Close(PROBE), Call::Unlink(path)]).await?;
        }

        if defers_all {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Creates a file and sets its time. Unlike `O_EXCL`, that is deferred for any thread in any mode.
async fn create_with_time(
    program: &mut Program<'_>,
    descriptor: Descriptor,
    path: &str,
) -> Verdict {
    call_all(program, &[Call::Open(descriptor, path.to_owned(), Access::CREATE)]).await?;
    let request = AttributeRequest { modified: Some(NewTime::Now), ..Default::default() };
    Ok(program.set_attributes(descriptor, request).await?)
}

async fn call_all(program: &mut Program<'_>, calls: &[Call]) -> Verdict {
    for call in calls {
        let result = program.call(call.clone()).await;
        require(result.is_ok(), || format!("{call}: {result:?}, {:?}", program.files().status()))?;
    }
    Ok(())
}

async fn call_durably(program: &mut Program<'_>, calls: &[Call]) -> Verdict {
    call_all(program, calls).await?;
    let result = program.sync_directory("/").await;
    require(result.is_ok(), || format!("fsync: {result:?}, {:?}", program.files().status()))
}

fn describe(calls: &[Call]) -> String {
    match calls {
        [] => "no call".to_owned(),
        [call] => call.to_string(),
        [first, .., last] => format!("{first} to {last}"),
    }
}

/// Converts an absolute path in the mounts to a name in the cluster.
fn full_name(path: &str) -> FileName {
    FileName::new(format!("{ROOT}{path}")).expect("the name is valid")
}
