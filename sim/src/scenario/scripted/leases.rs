//! Scenarios about read leases. The rules' numbers are those in [`dfs_core::lease::read_lease`].
//!
//! The mount `Holder` runs on `User(1)`, and nothing else does. Every read is checked for staleness.

use super::{ScriptedScenario, Stage, milliseconds, scripted, seconds};
use crate::cluster::fault::FaultKind::{BadLink, Crash, CutOff, Pause, Unplug};
use crate::scenario::stage::Nodes::{AllStorage, Leader, Metadata, User};
use crate::scenario::stage::lease::{
    add_subjects, change_subject, create_hot_tree, expect_ban, expect_uncached, keep_versions_of,
    misbehave, race_first_read, race_lookups, read_subject, start_program_in, steal_holder_id,
    switch_leases, unmount_hot, warm_up,
};
use crate::scenario::stage::packets::set_link;
use crate::workload::mount::hot::ChangeKind::{Append, MoveDirectory, Recreate, Regrant, Rename};
use crate::workload::mount::hot::HotMount::{Guest, Holder, Peer, Plain};
use crate::workload::mount::hot::{
    CLOCK_RATES_PERCENT, ChangeKind, HotTree, Misconduct, Subject, Writer,
};
use crate::workload::mount::{Access, Call, LockCall};
use crate::world::network::Link;
use dfs_core::limit::{
    BUSY_LEASE_TIME, KERNEL_LEASE_MAX, KERNEL_LEASE_PAUSE, LEASE_BAN_TIME, LEASE_RENEWAL_WAIT,
    READ_LEASE_TERM,
};
use dfs_core::types::id::MountId;
use dfs_mount::Errno;
use std::ops::Range;
use std::time::Duration;

/// The time of a change whose holders all respond.
const PROMPTLY: Range<Duration> = Duration::ZERO..milliseconds(500);
/// The time of a change that also waits for the name of a directory in a kernel.
const AFTER_NAMES: Range<Duration> = Duration::ZERO..PROMPTLY.end.saturating_add(KERNEL_LEASE_MAX);
/// The time of a change that waits until a holder expires. The last renewal is up to a second old.
const AT_EXPIRY: Range<Duration> = seconds(2)..milliseconds(3_600);
const WITHIN_A_TERM: Range<Duration> = Duration::ZERO..AT_EXPIRY.end;

pub(super) fn all() -> Vec<ScriptedScenario> {
    let scenarios = [
        scripted("leases-are-recalled", 1, 3, recalled)
            .shows("No kind of change, through any interface, leaves a mount or its kernel stale."),
        scripted("lease-races", 1, 3, races)
            .shows("A mount does not cache a reply that has crossed a change."),
        scripted("lookups-overlap", 3, 3, lookups_overlap)
            .shows("The kernel does not keep the older reply to two overlapping lookups."),
        scripted("leases-recall-each-other", 1, 3, recall_each_other)
            .shows("Two holders that create files in one directory do not block each other."),
        scripted("lease-holder-cut-off", 1, 3, holder_cut_off).shows(
            "No read, retry or refusal shows a change while a silent holder may use its cache.",
        ),
        scripted("lease-renewal-is-late", 1, 3, renewal_is_late)
            .shows("A holder counts its term from sending a renewal, not from the reply."),
        scripted("lease-holder-frozen", 1, 3, holder_frozen).shows(
            "A frozen holder delays writers for one term, once, and delays no unrelated read.",
        ),
        scripted("lease-holders-hostile", 1, 3, holders_hostile).shows(
            "A hostile holder delays a change for one term at most, and cannot act for others.",
        ),
        scripted("lease-bans", 1, 3, bans).shows(
            "A mount, and then a user, that keeps delaying changes gets no leases for a while.",
        ),
        scripted("leases-failover", 3, 3, fail_over)
            .shows("A failover takes under 3 s with live holders, and 5 s with a silent one."),
        scripted("lease-leader-deposed", 3, 3, leader_deposed)
            .shows("A leader without a majority renews no lease."),
        scripted("leases-end", 1, 3, end)
            .shows("An unmount returns its leases at once, and those of a killed mount expire."),
        scripted("leases-follow-rights", 1, 3, follow_rights)
            .shows("A move across grants and versioning apply at once to cached files."),
        scripted("leases-after-recovery", 1, 3, after_recovery)
            .shows("Mounts drop cached changes that a recovery has undone."),
        scripted("leases-switched", 1, 3, switched).shows(
            "Running mounts lose their leases when leases are turned off, and get them back.",
        ),
        scripted("lease-clock-stopped", 1, 3, clock_stopped).shows(
            "A virtual machine that was paused reads nothing stale once it has taken a lock.",
        ),
    ];
    scenarios.into_iter().map(|scenario| scenario.with_tenants().with_gateways()).collect()
}

/// Creates the tree with a file to rename, which all holders have cached.
///
/// The clock of `Holder` is as slow as leases allow.
async fn start_warm<'s>(stage: &Stage<'s>) -> (HotTree<'s>, Subject) {
    let tree = create_hot_tree(stage).await;
    let [subject] = add_subjects(stage, &tree, [Rename]).await;

    tree.set_clock_rate(Holder, *CLOCK_RATES_PERCENT.start());
    warm_up(stage, &tree, &subject).await;
    (tree, subject)
}

/// Makes each change with each writer, just after a listing has filled a kernel (rules 2, 5, 8).
async fn recalled(stage: &Stage<'_>) {
    // Writers often reconnect to storage nodes here, and a lost handshake would cost them 300 ms.
    set_link(stage, AllStorage, Link::default()).await;

    let tree = create_hot_tree(stage).await;
    let subjects = add_subjects(stage, &tree, ChangeKind::ALL).await;
    // A fast clock shortens the holder's wait for its kernel.
    tree.set_clock_rate(Holder, *CLOCK_RATES_PERCENT.end());

    // A rename has the most writers.
    for turn in 0..Rename.writers().len() {
        for subject in &subjects {
            let writers = subject.kind.writers();
            warm_up(stage, &tree, subject).await;
            let recalls_names = matches!(subject.kind, MoveDirectory | Regrant);
            let times = if recalls_names { AFTER_NAMES } else { PROMPTLY };
            change_subject(stage, &tree, writers[turn % writers.len()], subject, times).await;
            stage.wait(KERNEL_LEASE_PAUSE).await;
        }
        stage.wait(BUSY_LEASE_TIME).await;
    }
}

/// Lets changes overtake reads in the leader, and recalls overtake lost replies (rules 1, 5).
async fn races(stage: &Stage<'_>) {
    let tree = create_hot_tree(stage).await;
    let subjects = add_subjects(stage, &tree, [Rename; 60]).await;

    for (index, subject) in subjects.iter().enumerate() {
        if index == subjects.len() / 3 {
            stage.inject(BadLink, Leader).await;
        }
        race_first_read(stage, &tree, subject).await;
    }
}

/// Starts lookups after a change is acknowledged, while earlier ones still wait for their replies.
async fn lookups_overlap(stage: &Stage<'_>) {
    let tree = create_hot_tree(stage).await;
    let [subject] = add_subjects(stage, &tree, [Append]).await;
    read_subject(stage, &tree, Plain, &subject).await;

    for _ in 0..20 {
        race_lookups(stage, &tree, &subject).await;
    }
}

/// Each creation waits for the other mount, whose kernel has names of the same directory.
async fn recall_each_other(stage: &Stage<'_>) {
    let (tree, subject) = start_warm(stage).await;
    let mut first = start_program_in(stage, &tree, Holder).await;
    let mut second = start_program_in(stage, &tree, Peer).await;
    let path = |name: &str| format!("{}/{name}", subject.directory);
    let create = |name: &str| {
        [
            Call::List(subject.directory.clone()),
            Call::Open(1, path(name), Access::EXCLUSIVE),
            Call::Close(1),
        ]
    };

    let timed_stage = stage.within(PROMPTLY.end);
    tokio::join!(
        biased;
        timed_stage.execute(&mut first, create("first")),
        timed_stage.execute(&mut second, create("second")),
    );

    stage.execute(&mut first, [Call::Identify(path("second"))]).await;
    stage.execute(&mut second, [Call::Identify(path("first"))]).await;
}

/// The holder keeps reading its cache while a change waits for it, and later returns (rules 2-4).
async fn holder_cut_off(stage: &Stage<'_>) {
    let (tree, subject) = start_warm(stage).await;

    for writer in [Writer::Retry, Writer::Rival, Writer::Mount(Peer)] {
        stage.inject(Unplug, User(1)).await;
        change_subject(stage, &tree, writer, &subject, AT_EXPIRY).await;
        stage.recover(User(1)).await;
        stage.wait(BUSY_LEASE_TIME).await;
        warm_up(stage, &tree, &subject).await;

        // Continue with a new mount, because a second delay would get this one banned.
        unmount_hot(stage, &tree, Holder).await;
        warm_up(stage, &tree, &subject).await;
    }
}

/// The last thing that the holder hears is the reply to a renewal that is a second old (rule 6).
async fn renewal_is_late(stage: &Stage<'_>) {
    let (tree, subject) = start_warm(stage).await;
    stage.wait(READ_LEASE_TERM).await;

    stage.mute(User(1), Metadata(1)).await;
    stage.wait(LEASE_RENEWAL_WAIT + milliseconds(50)).await;
    stage.inject(Unplug, User(1)).await;
    change_subject(stage, &tree, Writer::Client, &subject, seconds(1)..AT_EXPIRY.end).await;
}

/// Only the first change waits for a frozen holder, whose first reads afterwards are fresh.
async fn holder_frozen(stage: &Stage<'_>) {
    let tree = create_hot_tree(stage).await;
    let [first, second] = add_subjects(stage, &tree, [Recreate, Append]).await;
    warm_up(stage, &tree, &first).await;
    warm_up(stage, &tree, &second).await;

    stage.inject(Pause, User(1)).await;
    let unrelated_read = async {
        stage.wait(milliseconds(200)).await;
        read_subject(&stage.within(PROMPTLY.end), &tree, Plain, &second).await;
    };
    let change = change_subject(stage, &tree, Writer::Client, &first, AT_EXPIRY);
    tokio::join!(biased; change, unrelated_read);
    change_subject(stage, &tree, Writer::Client, &second, PROMPTLY).await;

    stage.recover(User(1)).await;
    read_subject(stage, &tree, Holder, &second).await;
    read_subject(stage, &tree, Holder, &first).await;
}

/// Changes a new subject that a hostile mount has leased. That must take one term at most.
async fn change_despite<'s>(
    stage: &Stage<'s>,
    tree: &HotTree<'s>,
    mount: MountId,
    misconduct: Misconduct,
) {
    let [subject] = add_subjects(stage, tree, [Rename]).await;
    let change = async {
        stage.wait(milliseconds(500)).await;
        change_subject(stage, tree, Writer::Client, &subject, WITHIN_A_TERM).await;
    };
    tokio::join!(biased; misbehave(stage, tree, mount, &subject, misconduct), change);
}

/// No renewal postpones a recall (rule 4).
async fn holders_hostile(stage: &Stage<'_>) {
    let (tree, subject) = start_warm(stage).await;
    steal_holder_id(stage, &tree, &subject).await;

    for (misconduct, number) in Misconduct::ALL.into_iter().zip(1..) {
        change_despite(stage, &tree, MountId(number), misconduct).await;
    }
}

/// Two ignored recalls ban a mount, and four ban its user. Its mounts keep working.
async fn bans(stage: &Stage<'_>) {
    let tree = create_hot_tree(stage).await;
    let [subject] = add_subjects(stage, &tree, [Rename]).await;

    for mount in [MountId(1), MountId(2)] {
        for is_banned in [false, true] {
            change_despite(stage, &tree, mount, Misconduct::NeverAcknowledges).await;
            expect_ban(stage, &tree, mount, is_banned).await;
        }
    }

    // Each ban has cut a wait short, so the user reaches its own limit only with a third mount.
    expect_ban(stage, &tree, MountId(3), false).await;
    change_despite(stage, &tree, MountId(3), Misconduct::NeverAcknowledges).await;

    let new_mount = MountId(4);
    expect_ban(stage, &tree, new_mount, true).await;
    stage.expect_events(&["were denied read leases"]).await;
    read_subject(stage, &tree, Guest, &subject).await;

    stage.wait(LEASE_BAN_TIME).await;
    expect_ban(stage, &tree, new_mount, false).await;
    warm_up(stage, &tree, &subject).await;
}

/// A new leader waits for the holders of the old one, but no longer than it must (rule 7).
async fn fail_over(stage: &Stage<'_>) {
    let (tree, subject) = start_warm(stage).await;
    stage.inject(Crash, Leader).await;
    let time_max = seconds(2) + KERNEL_LEASE_MAX;
    change_subject(stage, &tree, Writer::Client, &subject, Duration::ZERO..time_max).await;

    stage.recover_all().await;
    stage.until_healthy().await;
    warm_up(stage, &tree, &subject).await;

    stage.inject(Unplug, User(1)).await;
    stage.inject(Crash, Leader).await;
    change_subject(stage, &tree, Writer::Client, &subject, READ_LEASE_TERM..seconds(5)).await;
}

/// The holder reaches only the old leader, while the others elect a new one (rule 6).
async fn leader_deposed(stage: &Stage<'_>) {
    let (tree, subject) = start_warm(stage).await;
    let old_leader = stage.leader().await;
    for node in (1..=3).map(Metadata).filter(|node| *node != old_leader) {
        stage.mute(User(1), node).await;
    }

    stage.inject(CutOff, old_leader).await;
    stage.mute(User(2), old_leader).await;
    change_subject(stage, &tree, Writer::Client, &subject, READ_LEASE_TERM..seconds(10)).await;
}

/// A change waits for a killed mount, but not for one that was unmounted.
async fn end(stage: &Stage<'_>) {
    let (tree, subject) = start_warm(stage).await;
    unmount_hot(stage, &tree, Holder).await;
    change_subject(stage, &tree, Writer::Client, &subject, PROMPTLY).await;

    warm_up(stage, &tree, &subject).await;
    tree.kill(Holder);
    change_subject(stage, &tree, Writer::Client, &subject, AT_EXPIRY).await;
}

/// Changes above a leased directory decide whether its files can be opened.
async fn follow_rights(stage: &Stage<'_>) {
    let tree = create_hot_tree(stage).await;
    let [readable, other] = add_subjects(stage, &tree, [Regrant, Append]).await;
    let mut admin = start_program_in(stage, &tree, Plain).await;
    let mut guest = start_program_in(stage, &tree, Guest).await;
    warm_up(stage, &tree, &readable).await;

    // The guest works two levels below its grant, and the upper level moves away.
    let upper = format!("{}/d-upper", readable.directory);
    let lower = format!("{upper}/d-lower");
    let setup = [
        Call::MakeDirectory(upper.clone()),
        Call::MakeDirectory(lower.clone()),
        Call::WriteFile(format!("{lower}/f"), "secret".into()),
    ];
    stage.execute(&mut admin, setup).await;

    let read = || Call::ReadFile("f".into());
    stage.execute(&mut guest, [Call::ChangeDirectory(lower), read(), Call::List(".".into())]).await;
    stage.execute(&mut admin, [Call::Rename(upper, "/d-private".into())]).await;
    stage.expect_error(&mut guest, [read()], Errno::ACCESS).await;

    // Versioning forbids changes in place.
    let mut editor = start_program_in(stage, &tree, Holder).await;
    warm_up(stage, &tree, &other).await;
    keep_versions_of(stage, &tree).await;
    stage
        .expect_error(&mut editor, [Call::Open(1, other.path(1), Access::UPDATE)], Errno::PERM)
        .await;
}

/// The holders cache a rename that the backup lacks.
async fn after_recovery(stage: &Stage<'_>) {
    let (tree, subject) = start_warm(stage).await;
    let backup = stage.read_backup().await;
    change_subject(stage, &tree, Writer::Client, &subject, PROMPTLY).await;
    warm_up(stage, &tree, &subject).await;

    stage.recover_backup(Metadata(1), &backup).await;
    subject.rewind();
    for mount in [Holder, Peer, Plain] {
        read_subject(stage, &tree, mount, &subject).await;
    }

    warm_up(stage, &tree, &subject).await;
    change_subject(stage, &tree, Writer::Client, &subject, PROMPTLY).await;
}

/// Leases that exist still count after the setting is turned off.
async fn switched(stage: &Stage<'_>) {
    let tree = create_hot_tree(stage).await;
    let [subject] = add_subjects(stage, &tree, [Rename]).await;
    warm_up(stage, &tree, &subject).await;

    stage.inject(Unplug, User(1)).await;
    switch_leases(stage, false).await;
    change_subject(stage, &tree, Writer::Client, &subject, WITHIN_A_TERM).await;
    stage.recover(User(1)).await;
    stage.wait(BUSY_LEASE_TIME).await;
    expect_uncached(stage, &tree, &subject).await;

    switch_leases(stage, true).await;
    warm_up(stage, &tree, &subject).await;
}

/// The holder's clock misses a pause, so only the reply to its lock can end its leases in time.
async fn clock_stopped(stage: &Stage<'_>) {
    let (tree, subject) = start_warm(stage).await;
    let mut program = start_program_in(stage, &tree, Holder).await;
    stage.execute(&mut program, [Call::Open(1, "/lock".into(), Access::CREATE)]).await;
    stage.lock(&program, 1, &LockCall::FLOCK).await;
    stage.lock(&program, 1, &LockCall::FLOCK.unlock()).await;
    warm_up(stage, &tree, &subject).await;

    tree.set_clock_rate(Holder, 0);
    stage.inject(Pause, User(1)).await;
    stage.inject(Unplug, User(1)).await;
    change_subject(stage, &tree, Writer::Client, &subject, AT_EXPIRY).await;

    tree.set_clock_rate(Holder, 100);
    stage.recover(User(1)).await;
    stage.lock(&program, 1, &LockCall::FLOCK).await;
    read_subject(stage, &tree, Holder, &subject).await;
}
