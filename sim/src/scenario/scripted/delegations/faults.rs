//! Scenarios in which a holder dies, is cut off, or has its queued changes refused.

use super::{
    HOLDER, NEW, PROMPTLY, create, defer_file, finish, in_both_modes, read, rename, start, write,
};
use crate::cluster::fault::FaultKind::{Crash, Unplug};
use crate::scenario::scripted::{ScriptedScenario, Stage, mib, milliseconds, scripted, seconds};
use crate::scenario::stage::Nodes::AllStorage;
use crate::scenario::stage::delegation::hostile::hoard_delegations;
use crate::scenario::stage::delegation::rival::{
    expect_stored, expect_stored_or_reported, fill_quota_with_copies, forbid_holder_to_write,
    store_text,
};
use crate::scenario::stage::{HOLDER_USER, Losses, return_time};
use crate::workload::mount::{Access, Call, LockCall, Program};
use dfs_core::limit::{BURST_REST, READ_LEASE_TERM, STOP_AFTER_REPORT};
use dfs_core::wire::metadata::DelegationMode::{self, WriteBack};
use dfs_core::wire::metadata::Quota;
use dfs_mount::{AttributeRequest, Errno, NewTime};
use tokio::time::{Instant, sleep};

pub(super) fn all() -> Vec<ScriptedScenario> {
    let pairs = [
        in_both_modes(
            ["delegation-rename-waits", "write-back-rename-waits"],
            1,
            rename_waits,
            "Neither a rename nor a marker in another directory overtakes a chunk.",
        ),
        in_both_modes(
            ["delegation-batch-retried", "write-back-batch-retried"],
            3,
            batch_retried,
            "An unlink that is retried after an election spares the next file of that name.",
        ),
        in_both_modes(
            ["delegation-election", "write-back-election"],
            3,
            election,
            "A new leader honours a delegation, and the holder keeps its queue.",
        ),
        in_both_modes(
            ["delegation-journal", "write-back-journal"],
            1,
            journal,
            "A journal that was removed before an unlock stays removed when the mount dies.",
        ),
        in_both_modes(
            ["delegation-killed", "write-back-killed"],
            1,
            killed,
            "A killed holder loses no closed file, or with write-back no synced one.",
        ),
        in_both_modes(
            ["delegation-quota-filled", "write-back-quota-filled"],
            1,
            quota_filled,
            "If others fill the quota, a queued file is stored, or its loss is reported.",
        ),
        in_both_modes(
            ["delegation-quota-shrinks", "write-back-quota-shrinks"],
            1,
            quota_shrinks,
            "A queued file that no longer fits its quota is stored, or its loss is reported.",
        ),
        in_both_modes(
            ["delegation-right-withdrawn", "write-back-right-withdrawn"],
            1,
            right_withdrawn,
            "Withdrawing a right waits for no store, and the holder reports its loss.",
        ),
        in_both_modes(
            ["delegation-lock-file", "write-back-lock-file"],
            1,
            lock_file,
            "Of two mounts that create and sync one lock file, only one succeeds.",
        ),
        in_both_modes(
            ["delegation-lock-directory", "write-back-lock-directory"],
            1,
            lock_directory,
            "Of two mounts that make and sync one directory, only one succeeds.",
        ),
        in_both_modes(
            ["delegation-holder-hears-nothing", "write-back-holder-hears-nothing"],
            1,
            hears_nothing,
            "A holder that is cut off stops deferring when its leases end.",
        ),
        in_both_modes(
            ["delegation-hoarded", "write-back-hoarded"],
            1,
            hoarded,
            "A live holder that returns nothing is revoked in time, and then barred.",
        ),
        in_both_modes(
            ["delegation-without-storage", "write-back-without-storage"],
            1,
            without_storage,
            "A holder that reaches no storage node delays others only until its revocation.",
        ),
        in_both_modes(
            ["delegation-revoked-untouched", "write-back-revoked-untouched"],
            1,
            revoked_untouched,
            "A revoked queue is still stored if others have only read its directories.",
        ),
    ];
    let write_back_only = scripted("write-back-stops", 1, 3, stops)
        .shows("A revoked queue stops if somebody has used one of its names, and reports that.");

    let default_only = scripted("delegation-lock-file-fails", 1, 3, lock_file_fails)
        .shows("An exclusive create that has failed does not leave its lock file later.");

    let passing = scripted("delegation-names-pass-uploads", 1, 3, names_pass_uploads)
        .shows("A new name does not wait for another program's bytes that cannot be stored.");

    pairs.into_iter().flatten().chain([write_back_only, default_only, passing]).collect()
}

/// Returns a stage whose steps may wait for one revocation.
pub(super) fn until_revoked<'s>(stage: &Stage<'s>, mode: DelegationMode) -> Stage<'s> {
    stage.within(return_time(mode) + PROMPTLY)
}

/// Kills the holder's mount, whose last program this must be. Nothing more leaves its machine.
async fn kill(stage: &Stage<'_>, holder: Program<'_>) {
    stage.inject(Unplug, HOLDER).await;
    drop(holder);
}

/// The holder reaches the leader but no storage node, and dies. By default its `close` blocks.
async fn rename_waits(stage: &Stage<'_>, mode: DelegationMode) {
    let [mut holder, mut peer] = start(stage, mode).await;
    store_text(stage, "/d1/f", "old").await;
    stage.delegate(&mut holder, &["/d1", "/d2"]).await;

    stage.mute(HOLDER, AllStorage).await;
    defer_file(stage, &mut holder, mode, "/d1/tmp").await;
    let mut calls = finish(mode);
    calls.extend([rename("/d1/tmp", "/d1/f"), write("/d2/done", "")]);
    stage.execute_for(seconds(1), &mut holder, calls).await;
    if mode == WriteBack {
        stage.expect_text(&mut holder, read("/d1/f"), NEW).await;
        stage.expect_names(&mut holder, "/d2", &["done"]).await;

        // A marker outside the delegation is not queued, and must wait too.
        stage.expect_blocked(seconds(1), &mut holder, Call::MakeDirectory("/d-done".into())).await;
    }
    kill(stage, holder).await;

    until_revoked(stage, mode).expect_text(&mut peer, read("/d1/f"), "old").await;
    stage.expect_names(&mut peer, "/d2", &[]).await;
    stage.expect_names(&mut peer, "/", &["d1", "d2"]).await;
}

/// The leader applies the batch with the unlink, and crashes before the holder has the reply.
async fn batch_retried(stage: &Stage<'_>, mode: DelegationMode) {
    let [mut holder, mut peer] = start(stage, mode).await;
    let bystander = holder.spawn();
    let leader = stage.leader().await;
    store_text(stage, "/d1/f", "old").await;
    stage.delegate(&mut holder, &["/d1"]).await;

    stage.by_user(HOLDER_USER).lose_replies(leader).await;
    stage.defer_creation(&mut holder, 2, "/d1/first").await;
    let calls = vec![Call::Unlink("/d1/f".into()), write("/d1/f", NEW), Call::Close(2)];
    let crash = async {
        sleep(milliseconds(300)).await;
        stage.expect_queued(&bystander, 1..).await;
        stage.inject(Crash, leader).await;
    };
    tokio::join!(biased; stage.execute_durably(&mut holder, calls), crash);

    for program in [&mut peer, &mut holder] {
        stage.expect_names(program, "/d1", &["f", "first"]).await;
        stage.expect_text(program, read("/d1/f"), NEW).await;
    }
}

/// The old leader never sees the queued file. The peer asks the new one for it.
async fn election(stage: &Stage<'_>, mode: DelegationMode) {
    let [mut holder, mut peer] = start(stage, mode).await;
    let leader = stage.leader().await;
    stage.delegate(&mut holder, &["/d1"]).await;
    defer_file(stage, &mut holder, mode, "/d1/f").await;

    stage.inject(Unplug, HOLDER).await;
    stage.inject(Crash, leader).await;
    stage.expect_other_leader(leader).await;
    stage.expect_queued(&holder, 1..).await;

    stage.recover(HOLDER).await;
    stage.expect_names(&mut peer, "/d1", &["f"]).await;
    stage.execute_durably(&mut holder, finish(mode)).await;
    stage.expect_text(&mut peer, read("/d1/f"), NEW).await;
}

/// A journal that came back would make SQLite undo a committed transaction.
async fn journal(stage: &Stage<'_>, mode: DelegationMode) {
    let [mut holder, mut peer] = start(stage, mode).await;
    let lock = LockCall::record(0..1);
    store_text(stage, "/d1/db", "old").await;
    stage.execute(&mut holder, [Call::Open(2, "/d1/db".into(), Access::UPDATE)]).await;
    stage.lock(&holder, 2, &lock).await;
    stage.delegate(&mut holder, &["/d1"]).await;

    defer_file(stage, &mut holder, mode, "/d1/journal").await;
    stage.execute_durably(&mut holder, finish(mode)).await;
    let commit = [Call::Write(2, 0, NEW.into()), Call::Sync(2), Call::Unlink("/d1/journal".into())];
    stage.execute(&mut holder, commit).await;
    if mode == WriteBack {
        stage.expect_queued(&holder, 1..).await;
    }
    stage.lock(&holder, 2, &lock.unlock()).await;
    kill(stage, holder).await;

    until_revoked(stage, mode).expect_names(&mut peer, "/d1", &["db"]).await;
    stage.expect_text(&mut peer, read("/d1/db"), NEW).await;
}

/// With write-back, the `fsync` of an unchanged file in another directory covers the whole queue.
async fn killed(stage: &Stage<'_>, mode: DelegationMode) {
    let [mut holder, mut peer] = start(stage, mode).await;
    store_text(stage, "/d2/other", "old").await;
    stage.execute(&mut holder, [Call::Open(3, "/d2/other".into(), Access::READ)]).await;
    stage.delegate(&mut holder, &["/d1"]).await;

    defer_file(stage, &mut holder, mode, "/d1/f").await;
    stage.execute(&mut holder, finish(mode)).await;
    stage.execute(&mut holder, [create(2, "/d1/empty"), Call::Close(2)]).await;
    if mode == WriteBack {
        stage.execute(&mut holder, [Call::Sync(3)]).await;
    }
    kill(stage, holder).await;

    until_revoked(stage, mode).expect_names(&mut peer, "/d1", &["empty", "f"]).await;
    stage.expect_text(&mut peer, read("/d1/f"), NEW).await;
}

/// The quota has enough free space for a delegation until the holder's upload is held up.
async fn quota_filled(stage: &Stage<'_>, mode: DelegationMode) {
    let [mut holder, _peer] = start(stage, mode).await;
    let quota_bytes = mib(40);
    stage.set_mount_quota(Quota { bytes: Some(quota_bytes), files: None }).await;
    stage.delegate(&mut holder, &["/d1"]).await;
    stage.mute(HOLDER, AllStorage).await;
    defer_file(stage, &mut holder, mode, "/d1/f").await;

    fill_quota_with_copies(stage, "/d2", quota_bytes).await;
    stage.recover(HOLDER).await;
    expect_stored_or_reported(stage, &mut holder, finish(mode), "/d1/f", NEW).await;
}

/// Another client's file takes all of a new quota while the holder's upload is held up.
async fn quota_shrinks(stage: &Stage<'_>, mode: DelegationMode) {
    let [mut holder, _peer] = start(stage, mode).await;
    stage.delegate(&mut holder, &["/d1"]).await;
    stage.mute(HOLDER, AllStorage).await;
    defer_file(stage, &mut holder, mode, "/d1/f").await;

    store_text(stage, "/d2/filler", "x").await;
    until_revoked(stage, mode).set_mount_quota(Quota { bytes: Some(1), files: None }).await;
    stage.recover(HOLDER).await;
    expect_stored_or_reported(stage, &mut holder, finish(mode), "/d1/f", NEW).await;

    stage.wait(2 * BURST_REST).await;
    stage.expect_error(&mut holder, [write("/d1/later", NEW)], Errno::DQUOT).await;
}

async fn right_withdrawn(stage: &Stage<'_>, mode: DelegationMode) {
    let [mut holder, _peer] = start(stage, mode).await;
    stage.delegate(&mut holder, &["/d1"]).await;
    stage.mute(HOLDER, AllStorage).await;
    defer_file(stage, &mut holder, mode, "/d1/f").await;

    forbid_holder_to_write(&stage.within(PROMPTLY)).await;
    stage.recover(HOLDER).await;
    stage.expect_not_durable(&mut holder, finish(mode)).await;

    // The holder defers no more, and can still return its delegation.
    stage.wait(2 * BURST_REST).await;
    stage.expect_error(&mut holder, [create(2, "/d1/later")], Errno::ACCESS).await;
    expect_stored(&stage.within(PROMPTLY), "/d1/later", None).await;
}

/// By default the holder's `open` fails, even after it has copied files. With write-back, its
/// `fsync` does.
async fn lock_file(stage: &Stage<'_>, mode: DelegationMode) {
    let [mut holder, mut peer] = start(stage, mode).await;
    let lock = || [create(1, "/d1/lock")];
    let copy = |number| {
        [create(1, &format!("/d2/{number}")), Call::Write(1, 0, NEW.into()), Call::Close(1)]
    };
    stage.delegate(&mut holder, &["/d1", "/d2"]).await;
    stage.execute_durably(&mut holder, (0..20).flat_map(copy).collect()).await;
    stage.inject(Unplug, HOLDER).await;

    let rival = async {
        until_revoked(stage, mode).execute(&mut peer, lock()).await;
        let calls = vec![Call::Write(1, 0, "peer".into()), Call::Close(1)];
        stage.execute_durably(&mut peer, calls).await;
        stage.recover(HOLDER).await;
    };
    if mode == WriteBack {
        stage.execute(&mut holder, lock()).await;
        stage.expect_queued(&holder, 1..).await;
        rival.await;
        stage.expect_not_durable(&mut holder, vec![Call::Close(1)]).await;
    } else {
        tokio::join!(biased; stage.expect_error(&mut holder, lock(), Errno::EXIST), rival);
    }
    expect_stored(stage, "/d1/lock", Some("peer")).await;
}

/// The holder's create waits until the mount times out.
async fn lock_file_fails(stage: &Stage<'_>) {
    let [mut holder, _peer] = start(stage, DelegationMode::NewFiles).await;
    stage.delegate(&mut holder, &["/d1"]).await;
    stage.inject(Unplug, HOLDER).await;
    stage.expect_error(&mut holder, [create(1, "/d1/lock")], Errno::IO).await;

    stage.recover(HOLDER).await;
    stage.wait(seconds(60)).await;
    expect_stored(stage, "/d1/lock", None).await;
    stage.execute(&mut holder, [create(1, "/d1/lock")]).await;
}

/// By default the holder's `mkdir` fails. With write-back, its `fsync` does.
async fn lock_directory(stage: &Stage<'_>, mode: DelegationMode) {
    let [mut holder, mut peer] = start(stage, mode).await;
    let lock = || vec![Call::MakeDirectory("/d1/d-lock".into())];
    stage.delegate(&mut holder, &["/d1"]).await;
    stage.inject(Unplug, HOLDER).await;

    let rival = async {
        until_revoked(stage, mode).execute_durably(&mut peer, lock()).await;
        stage.recover(HOLDER).await;
    };
    if mode == WriteBack {
        stage.execute(&mut holder, lock()).await;
        stage.expect_queued(&holder, 1..).await;
        rival.await;
        stage.expect_not_durable(&mut holder, Vec::new()).await;
    } else {
        tokio::join!(biased; stage.expect_error(&mut holder, lock(), Errno::EXIST), rival);
    }
}

/// The holder keeps creating files, so that no rest ends its burst.
async fn hears_nothing(stage: &Stage<'_>, mode: DelegationMode) {
    let [mut holder, _peer] = start(stage, mode).await;
    let pause = BURST_REST / 4;
    stage.delegate(&mut holder, &["/d1"]).await;
    defer_file(stage, &mut holder, mode, "/d1/f").await;
    stage.inject(Unplug, HOLDER).await;

    let term_end = Instant::now() + READ_LEASE_TERM;
    for descriptor in (2..).take_while(|_| Instant::now() < term_end) {
        // A truncation commits the new file, so the mount defers it in both modes.
        let calls = vec![
            Call::Open(descriptor, format!("/d1/{descriptor}"), Access::CREATE),
            Call::Write(descriptor, 0, NEW.into()),
            Call::Truncate(descriptor, 1),
        ];
        stage.execute_for(pause, &mut holder, calls).await;
        stage.wait(pause).await;
    }
    stage.expect_blocked(pause, &mut holder, create(0, "/d1/late")).await;

    stage.recover(HOLDER).await;
    stage.execute_durably(&mut holder, finish(mode)).await;
    expect_stored(stage, "/d1/f", Some(NEW)).await;
}

async fn hoarded(stage: &Stage<'_>, mode: DelegationMode) {
    stage.admit_holder().await;
    hoard_delegations(stage, mode).await;
}

/// The holder cannot drain, but still acknowledges the recall of a read lease at once.
async fn without_storage(stage: &Stage<'_>, mode: DelegationMode) {
    let [mut holder, mut peer] = start(stage, mode).await;
    stage.delegate(&mut holder, &["/d1"]).await;
    stage.expect_names(&mut holder, "/d2", &[]).await;
    stage.mute(HOLDER, AllStorage).await;
    defer_file(stage, &mut holder, mode, "/d1/f").await;

    let reader = async {
        until_revoked(stage, mode).execute(&mut peer, [Call::List("/d1".into())]).await;
        stage.recover(HOLDER).await;
    };
    let unrelated_writer = async {
        stage.wait(milliseconds(500)).await;
        store_text(&stage.within(PROMPTLY), "/d2/f", NEW).await;
    };
    tokio::join!(biased; stage.execute(&mut holder, finish(mode)), reader, unrelated_writer);

    stage.execute_durably(&mut holder, Vec::new()).await;
    stage.expect_text(&mut peer, read("/d1/f"), NEW).await;
}

/// The peer caches that the file is absent, so the late batch must recall that lease.
async fn revoked_untouched(stage: &Stage<'_>, mode: DelegationMode) {
    let [mut holder, mut peer] = start(stage, mode).await;
    stage.delegate(&mut holder, &["/d1"]).await;
    defer_file(stage, &mut holder, mode, "/d1/f").await;
    stage.inject(Unplug, HOLDER).await;

    until_revoked(stage, mode).expect_names(&mut peer, "/d1", &[]).await;
    stage.expect_delegations(0).await;
    stage.execute(&mut peer, [write("/d2/unrelated", NEW)]).await;

    stage.recover(HOLDER).await;
    stage.execute_durably(&mut holder, finish(mode)).await;
    stage.expect_text(&mut peer, read("/d1/f"), NEW).await;
}

/// The later change is in an untouched directory, but must be dropped too, to leave a prefix.
async fn stops(stage: &Stage<'_>) {
    let [mut holder, mut peer] = start(stage, WriteBack).await;
    stage.delegate(&mut holder, &["/d1", "/d2"]).await;
    stage.execute(&mut holder, [write("/d1/f", NEW), write("/d2/done", "")]).await;
    stage.inject(Unplug, HOLDER).await;
    stage.expect_queued(&holder, 2..).await;

    until_revoked(stage, WriteBack).execute(&mut peer, [write("/d1/f", "peer")]).await;
    stage.recover(HOLDER).await;
    stage
        .expect_events(&["did not return its delegation", "could not store changes made by uid 0"])
        .await;

    // Only the user whose changes were lost gets the error, and only once.
    let mut other_user = holder.spawn_as(1000);
    stage.execute_durably(&mut other_user, Vec::new()).await;
    stage.expect_not_durable(&mut holder, Vec::new()).await;
    stage.wait(STOP_AFTER_REPORT).await;
    stage.execute_durably(&mut holder, vec![write("/d2/later", NEW)]).await;

    for program in [&mut peer, &mut holder] {
        stage.expect_text(program, read("/d1/f"), "peer").await;
        stage.expect_names(program, "/d2", &["later"]).await;
    }
    stage.stop_mount(holder, Losses::Reported).await;
}

async fn names_pass_uploads(stage: &Stage<'_>) {
    let [mut holder, mut peer] = start(stage, DelegationMode::NewFiles).await;
    let mut neighbour = holder.spawn();
    stage.delegate(&mut holder, &["/d1"]).await;

    // Setting the time queues the file's bytes together with its name.
    stage.inject(Unplug, AllStorage).await;
    let calls = [Call::Open(1, "/d1/f".into(), Access::CREATE), Call::Write(1, 0, NEW.into())];
    stage.execute(&mut holder, calls).await;
    let request = AttributeRequest { modified: Some(NewTime::Now), ..Default::default() };
    holder.set_attributes(1, request).await.expect("the change is queued");
    stage.expect_queued(&holder, 1..).await;

    let before = stage.stat_in_mount(&neighbour, "/d1").await;
    let calls = [Call::MakeDirectory("/d1/d".into()), create(2, "/d1/lock"), Call::Close(2)];
    stage.within(PROMPTLY).execute(&mut neighbour, calls).await;
    stage.expect_queued(&holder, 1..).await;
    let after = stage.stat_in_mount(&neighbour, "/d1").await;
    assert!(after.links == before.links + 1 && after.modified > before.modified);

    stage.recover(AllStorage).await;
    stage.execute(&mut holder, [Call::Close(1)]).await;
    stage.expect_text(&mut peer, read("/d1/f"), NEW).await;
}
