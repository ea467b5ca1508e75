//! Steps on the [hot tree](crate::workload::mount::hot). Each of their reads must be fresh.

use super::{Stage, require};
use crate::check::verdict::Verdict;
use crate::workload::mount::Program;
use crate::workload::mount::hot::{
    ChangeKind, HotMachines, HotMount, HotTree, Misconduct, RawHolder, Reader, Subject, Writer,
};
use dfs_core::limit::READ_LEASE_TERM;
use dfs_core::settings::{SettingChange, SettingKey};
use dfs_core::types::id::MountId;
use dfs_core::wire::metadata::{BucketChange, Versioning};
use futures_util::future::try_join_all;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The read and the change of a race each begin within this many milliseconds.
const RACE_OFFSET_MS_MAX: u64 = 30;
/// The number of lookups that race one change. At one per millisecond, they outlast it.
const OVERLAPPING_LOOKUPS: u64 = 80;

/// Creates the hot tree. User 1 has [`HotMount::Holder`], and user 3 is the guest.
pub async fn create_hot_tree<'s>(stage: &Stage<'s>) -> HotTree<'s> {
    let create = async {
        let machines =
            HotMachines { holder: stage.users[0], admin: stage.users[1], guest: stage.users[2] };
        stage.observer().users().add(&machines.guest.user.client().identity().name, None).await?;

        let gateway = Rc::clone(&stage.cluster().cluster.gateways[0]);
        HotTree::create(machines, &gateway).await
    };

    stage.step("create the hot tree", create).await
}

/// Creates one subject of each of these kinds.
pub async fn add_subjects<'s, const N: usize>(
    stage: &Stage<'s>,
    tree: &HotTree<'s>,
    kinds: [ChangeKind; N],
) -> [Subject; N] {
    let mut subjects = Vec::new();
    for kind in kinds {
        subjects.push(
            stage.step(format_args!("add a subject: {kind:?}"), tree.add_subject(kind)).await,
        );
    }
    subjects.try_into().unwrap_or_else(|_| unreachable!("each kind has one subject"))
}

/// Starts a process in one of the tree's mounts.
pub async fn start_program_in<'s>(
    stage: &Stage<'s>,
    tree: &HotTree<'s>,
    mount: HotMount,
) -> Program<'s> {
    let start = async { Ok(tree.program(mount).await?) };
    stage.step(format_args!("start a program in {mount:?}"), start).await
}

/// Waits until all holders answer from their caches. [`HotMount::Holder`] has just listed then.
pub async fn warm_up<'s>(stage: &Stage<'s>, tree: &HotTree<'s>, subject: &Subject) {
    for mount in [HotMount::Guest, HotMount::Peer, HotMount::Holder] {
        stage.step(format_args!("{mount:?} caches {subject}"), tree.warm_up(mount, subject)).await;
    }
}

/// Reads a subject through a mount.
pub async fn read_subject<'s>(
    stage: &Stage<'s>,
    tree: &HotTree<'s>,
    mount: HotMount,
    subject: &Subject,
) {
    stage
        .step(format_args!("{mount:?} reads {subject}"), tree.read(Reader::Mount(mount), subject))
        .await;
}

/// Requires that [`HotMount::Holder`] gets no lease on a subject.
pub async fn expect_uncached<'s>(stage: &Stage<'s>, tree: &HotTree<'s>, subject: &Subject) {
    let check = async {
        tree.read(Reader::Mount(HotMount::Holder), subject).await?;
        let is_cached = tree.is_cached(HotMount::Holder, subject).await?;
        require(!is_cached, || "the mount answers from its cache".to_owned())
    };

    stage.step(format_args!("{subject} is not leased"), check).await;
}

/// Changes a subject while everybody reads it. The change must take a time within `times`.
pub async fn change_subject<'s>(
    stage: &Stage<'s>,
    tree: &HotTree<'s>,
    writer: Writer,
    subject: &Subject,
    times: Range<Duration>,
) {
    let change = async {
        let time = tree.change_among_readers(writer, subject).await?;
        require(times.contains(&time), || format!("took {time:?}, not {times:?}"))
    };

    stage.step(format_args!("{writer:?} changes {subject}"), change).await;
}

/// Lets a random writer change a subject at about the time at which a holder first reads it.
pub async fn race_first_read<'s>(stage: &Stage<'s>, tree: &HotTree<'s>, subject: &Subject) {
    let mut random = stage.cluster().fork_random();
    let writers = subject.kind.writers();
    let writer = writers[random.index(writers.len())];
    let read_delay = Duration::from_millis(random.within(0..=RACE_OFFSET_MS_MAX));
    let change_delay = Duration::from_millis(random.within(0..=RACE_OFFSET_MS_MAX));

    let reader = Reader::Mount(HotMount::Holder);
    let read = async {
        sleep(read_delay).await;
        tree.read(reader, subject).await
    };
    let change = async {
        sleep(change_delay).await;
        tree.change(writer, subject).await
    };
    let race = async {
        tokio::try_join!(biased; read, change)?;
        tree.read(reader, subject).await
    };

    stage.step(format_args!("{writer:?} races the first read of {subject}"), race).await;
}

/// Changes a file while a new program calls `stat` on it every millisecond, without a lease.
pub async fn race_lookups<'s>(stage: &Stage<'s>, tree: &HotTree<'s>, subject: &Subject) {
    let lookups = try_join_all((0..OVERLAPPING_LOOKUPS).map(async |index| {
        sleep(Duration::from_millis(index)).await;
        tree.stat(HotMount::Plain, subject).await
    }));
    let race = async {
        tokio::try_join!(biased; tree.change(Writer::Client, subject), lookups)?;
        Verdict::Ok(())
    };

    stage.step(format_args!("lookups race a change of {subject}"), race).await;
}

/// Lets a hostile mount of the guest lease a subject, and misbehave for two terms.
pub async fn misbehave<'s>(
    stage: &Stage<'s>,
    tree: &HotTree<'s>,
    mount: MountId,
    subject: &Subject,
    misconduct: Misconduct,
) {
    let attack = async {
        let holder = RawHolder::start(tree.machines.guest.user, mount).await;
        let mut holder = holder.ok_or("the holder is not admitted")?;
        require(holder.lease(subject).await, || "the holder gets no lease".to_owned())?;

        let _ = timeout(2 * READ_LEASE_TERM, holder.misbehave(misconduct)).await;
        holder.end().await;
        Verdict::Ok(())
    };

    stage.step(format_args!("{mount:?} leases {subject}: {misconduct:?}"), attack).await;
}

/// Requires that a mount of the guest is banned from leases, or that it is not.
pub async fn expect_ban<'s>(
    stage: &Stage<'s>,
    tree: &HotTree<'s>,
    mount: MountId,
    is_banned: bool,
) {
    let check = async {
        let holder = RawHolder::start(tree.machines.guest.user, mount).await;
        require(holder.is_none() == is_banned, || "the opposite is true".to_owned())
    };

    stage.step(format_args!("{mount:?} is banned: {is_banned}"), check).await;
}

/// Requires that the guest can neither use nor end the holder of another user.
pub async fn steal_holder_id<'s>(stage: &Stage<'s>, tree: &HotTree<'s>, subject: &Subject) {
    let check = async {
        let victim = RawHolder::start(tree.machines.admin.user, MountId(1)).await;
        let victim = victim.ok_or("the victim is not admitted")?;
        victim.impersonate(tree.machines.guest.user, subject).await?;

        require(victim.renew().await.is_some(), || "the victim's epoch has ended".to_owned())
    };

    stage.step("the guest uses another user's holder id", check).await;
}

/// Stops one of the tree's mounts, as `umount` does.
pub async fn unmount_hot<'s>(stage: &Stage<'s>, tree: &HotTree<'s>, mount: HotMount) {
    stage.step(format_args!("unmount {mount:?}"), tree.unmount(mount)).await;
}

/// Turns read leases on or off.
pub async fn switch_leases(stage: &Stage<'_>, is_on: bool) {
    let change = SettingChange { key: SettingKey::ReadLeases, value: is_on.into() };
    let switch =
        async { Ok(stage.observer().admin().change_settings(vec![change]).await.map(drop)?) };
    stage.step(format_args!("leases are on: {is_on}"), switch).await;
}

/// Turns on versioning in the tree's bucket.
pub async fn keep_versions_of<'s>(stage: &Stage<'s>, tree: &HotTree<'s>) {
    let change = BucketChange::Versioning(Versioning::Enabled);
    let enable =
        async { Ok(stage.observer().buckets().change(tree.bucket, change).await.map(drop)?) };
    stage.step("turn on versioning", enable).await;
}
