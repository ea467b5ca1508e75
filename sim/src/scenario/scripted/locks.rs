//! Scenarios about locks, sessions, and files that two mounts create or remove at the same time.

use super::space::minutes;
use super::{ScriptedScenario, Stage, milliseconds, scripted, seconds};
use crate::cluster::fault::FaultKind::{Crash, Pause, Unplug};
use crate::scenario::stage::Nodes::{AllMetadata, AllStorage, Leader, Metadata, User};
use crate::workload::mount::Call::{
    Close, Link, MakeDirectory, Open, Read, ReadFile, RemoveDirectory, Rename, Sync, Unlink, Write,
    WriteFile,
};
use crate::workload::mount::{Access, LockCall, Program};
use dfs_mount::Errno;
use std::time::Duration;

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("locked-counters", 1, 3, locked_counters).shows(
            "Programs in two mounts increment counters under locks, and no increment is lost.",
        ),
        scripted("lock-holder-paused", 1, 3, holder_paused).shows(
            "A program that has lost its lock cannot write, unlink or rename until it closes the \
             file.",
        ),
        scripted("locks-return", 1, 3, locks_return).shows(
            "A program keeps its locks and its bytes across a partition, if no other program used \
             its files.",
        ),
        scripted("locks-stay-lost", 1, 3, locks_stay_lost).shows(
            "Expired locks do not return after another lock or a test for one, a change, a move, \
             a failed call or an operator's command.",
        ),
        scripted("lock-lost-unnoticed", 1, 3, lost_unnoticed).shows(
            "A lost lock stays lost even if the program locks again or unlocks before its mount \
             notices.",
        ),
        scripted("lock-lost-during-write", 1, 3, lost_during_write).shows(
            "The next holder of a lock in the same mount reads none of the former holder's failed \
             writes.",
        ),
        scripted("lock-hands-over", 1, 3, hands_over).shows(
            "The next holder of a lock reads what the last one has written, although it had \
             cached the file.",
        ),
        scripted("new-file-locked", 1, 3, new_file_locked)
            .shows("Two mounts that create the same name lock the same file."),
        scripted("created-exclusively", 1, 3, created_exclusively).shows(
            "Only one mount at a time creates a name with O_EXCL, even if it writes nothing.",
        ),
        scripted("log-created-twice", 1, 3, log_created_twice)
            .shows("Two mounts that create the same log at once append to one file."),
        scripted("new-file-replaced", 1, 3, new_file_replaced)
            .shows("The writes to a new file never land in another file that takes its name."),
        scripted("lock-file-hands-over", 1, 3, lock_file_hands_over)
            .shows("The next holder of a lock file reads what the last one wrote to an open file."),
        scripted("late-lock", 3, 3, late_lock).shows(
            "A request for a lock that was interrupted or arrives late leaves no lock behind.",
        ),
        scripted("recovery-ends-locks", 1, 3, recovery_ends_locks).shows(
            "A recovery of the metadata ends all locks, and mounts drop what they have cached.",
        ),
        scripted("unlinked-while-open", 1, 3, unlinked_while_open).shows(
            "An open file outlasts its unlink, a purge and a session, and its space returns when \
             it is closed.",
        ),
        scripted("edited-while-open", 1, 3, edited_while_open).shows(
            "A file that another mount changes keeps its inode and its locks, and an open reader \
             sees the change.",
        ),
        scripted("locks-outlive-leaders", 3, 3, outlive_leaders)
            .shows("Neither the death of the leader nor a minute without one ends a lock."),
        scripted("dead-mount-unlocks", 3, 3, dead_mount_unlocks)
            .shows("The locks of a dead mount end within 30 s."),
        scripted("uncontended-lock", 3, 3, uncontended_lock)
            .shows("An uncontended lock costs one round trip."),
    ]
}

const FLOCK: &LockCall = &LockCall::FLOCK;
const RECORD: &LockCall = &LockCall::record(0..100);

/// Starts a program in each mount, with the same file open.
///
/// Both have `file` open as descriptor 1, and have cached its content `old`.
pub(super) async fn open_twice<'s>(stage: &Stage<'s>) -> [Program<'s>; 2] {
    let mut programs = stage.start_programs().await;
    stage.execute(&mut programs[0], [WriteFile("file".into(), "old".into())]).await;
    for program in &mut programs {
        stage.execute(program, [Open(1, "file".into(), Access::UPDATE), Read(1, 0..100)]).await;
    }
    programs
}

/// Programs in two mounts increment counters under locks, and no increment is lost.
async fn locked_counters(stage: &Stage<'_>) {
    stage.increment_counters(minutes(3)).await;
}

/// A program that has lost its lock can change nothing until it closes the file.
///
/// The `1` in each call is a file descriptor. The holder's mount runs on `User(1)`.
async fn holder_paused(stage: &Stage<'_>) {
    let [mut holder, mut rival] = open_twice(stage).await;
    let mut bystander = holder.spawn();
    stage
        .execute(
            &mut bystander,
            [Open(1, "other".into(), Access::CREATE), Write(1, 0, "one".into())],
        )
        .await;

    stage.lock(&holder, 1, RECORD).await;
    stage.execute(&mut holder, [Write(1, 0, "lost".into())]).await;

    // Pause the holder's machine until its session expires and the rival gets the lock.
    stage.inject(Pause, User(1)).await;
    stage.lock(&rival, 1, &RECORD.waiting(seconds(30))).await;
    stage
        .execute(
            &mut rival,
            [WriteFile("journal".into(), "old".into()), Write(1, 0, "new".into()), Sync(1)],
        )
        .await;
    stage.recover(User(1)).await;

    // Every change by the former holder must fail, even to other files.
    let journal = || "journal".to_owned();
    let changes =
        [Unlink(journal()), Rename(journal(), "moved".into()), WriteFile(journal(), "lost".into())];
    for call in changes.into_iter().chain([Sync(1)]) {
        stage.expect_error(&mut holder, [call], Errno::IO).await;
    }

    // Another program in the same mount is not affected.
    stage.lock(&bystander, 1, FLOCK).await;
    stage.execute(&mut bystander, [Write(1, 3, "two".into()), Close(1)]).await;

    // The mount now has a new session, but that must not restore the lost lock.
    stage.expect_error(&mut holder, [Write(1, 0, "lost".into())], Errno::IO).await;
    stage.expect_error(&mut holder, [Unlink(journal())], Errno::IO).await;

    holder.close_all().await;
    for (path, text) in [("file", "new"), ("journal", "old"), ("other", "onetwo")] {
        stage.expect_text(&mut rival, ReadFile(path.into()), text).await;
    }

    // After reopening the file, the former holder works normally again.
    stage.execute(&mut rival, [Close(1)]).await;
    stage.execute(&mut holder, [Open(1, "file".into(), Access::UPDATE)]).await;
    stage.lock(&holder, 1, RECORD).await;
    stage.expect_text(&mut holder, Read(1, 0..100), "new").await;
    stage.execute(&mut holder, [Unlink(journal())]).await;
}

/// A mount regains its locks after its session expired, if no one else locked or changed the file.
///
/// Both programs have `file` open as descriptor 1. The holder's mount runs on `User(1)`.
async fn locks_return(stage: &Stage<'_>) {
    let [mut holder, mut rival] = open_twice(stage).await;
    stage.lock(&holder, 1, RECORD).await;
    let holder_sessions = stage.sessions().await;

    // Vary which kind of request is the first to find that the session has expired.
    for first_calls in [
        vec![Sync(1)],
        vec![WriteFile("journal".into(), "".into()), Unlink("journal".into())],
        vec![],
    ] {
        stage.execute(&mut holder, [Write(1, 0, "new".into())]).await;
        stage.inject(Pause, User(1)).await;
        stage.wait(minutes(1)).await;
        stage.expect_expired(&holder_sessions).await;
        stage.execute(&mut rival, [ReadFile("file".into())]).await;

        // Reading did not disturb the lock, so the holder regains it, and the rival is refused.
        stage.recover(User(1)).await;
        stage.execute(&mut holder, first_calls).await;
        stage.lock(&holder, 1, FLOCK).await;
        stage.fail_to_lock(&rival, 1, RECORD, Errno::AGAIN).await;
        stage.lock(&holder, 1, &FLOCK.unlock()).await;
    }

    // An fsync during a partition must wait, and succeed when the network heals.
    stage.inject(Unplug, User(1)).await;
    stage.execute(&mut holder, [Write(1, 0, "NEW".into())]).await;
    stage.wait(seconds(20)).await;

    let heal = async {
        tokio::time::sleep(seconds(10)).await;
        stage.expect_expired(&holder_sessions).await;
        stage.recover(User(1)).await;
    };
    tokio::join!(biased; stage.execute(&mut holder, [Sync(1)]), heal);

    stage.fail_to_lock(&rival, 1, RECORD, Errno::AGAIN).await;
    stage.expect_text(&mut rival, ReadFile("file".into()), "NEW").await;
}

/// An event that prevents a mount from reclaiming its locks after its session expired.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LossCause {
    RivalLocks,
    RivalWrites,
    RivalRenames,
    OperatorEndsSession,
    LockIsTested,
    UnlockFails,
    SyncFails,
}

/// After each [`LossCause`], an expired lock stays lost and its former holder's writes fail.
///
/// Both programs have `file` open as descriptor 1. The holder's mount runs on `User(1)`.
async fn locks_stay_lost(stage: &Stage<'_>) {
    let [mut holder, mut rival] = open_twice(stage).await;
    let causes = [
        LossCause::RivalLocks,
        LossCause::RivalWrites,
        LossCause::RivalRenames,
        LossCause::OperatorEndsSession,
        LossCause::LockIsTested,
        LossCause::UnlockFails,
        LossCause::SyncFails,
    ];

    for cause in causes {
        stage.lock(&holder, 1, RECORD).await;
        if cause == LossCause::UnlockFails {
            // Also take a flock. It must be lost together with the record lock, whose unlock fails
            // below.
            stage.lock(&holder, 1, FLOCK).await;
        }

        // Disconnect the holder until its session has expired.
        stage.execute(&mut holder, [Write(1, 0, "mine".into()), Sync(1)]).await;
        let sessions = stage.sessions().await;
        stage.inject(Unplug, User(1)).await;
        stage.wait(seconds(40)).await;

        match cause {
            LossCause::RivalLocks => stage.lock(&rival, 1, &FLOCK.shared()).await,
            LossCause::RivalWrites => {
                stage.execute(&mut rival, [Write(1, 0, "your".into()), Sync(1)]).await
            }
            LossCause::RivalRenames => {
                let renames =
                    [Rename("file".into(), "moved".into()), Rename("moved".into(), "file".into())];
                stage.execute(&mut rival, renames).await
            }
            LossCause::OperatorEndsSession => stage.end_these_sessions(sessions).await,
            LossCause::LockIsTested => stage.expect_free("shared/file").await,
            LossCause::UnlockFails => {
                stage.fail_to_lock(&holder, 1, &RECORD.unlock(), Errno::IO).await
            }
            LossCause::SyncFails => {
                stage
                    .expect_error(&mut holder, [Write(1, 0, "lost".into()), Sync(1)], Errno::IO)
                    .await
            }
        }

        stage.recover(User(1)).await;
        stage.expect_error(&mut holder, [Write(1, 0, "lost".into()), Sync(1)], Errno::IO).await;

        holder.close_all().await;
        stage.execute(&mut holder, [Open(1, "file".into(), Access::UPDATE)]).await;
        let text = if cause == LossCause::RivalWrites { "your" } else { "mine" };
        stage.expect_text(&mut rival, ReadFile("file".into()), text).await;
    }
}

/// A lost lock stays lost, even if the program locks or unlocks before its mount notices.
///
/// Both programs have `file`, which contains `old`, open as descriptor 1.
async fn lost_unnoticed(stage: &Stage<'_>) {
    let [mut holder, mut observer] = open_twice(stage).await;

    for (lock, unlocks) in [(FLOCK, true), (FLOCK, false), (RECORD, true), (RECORD, false)] {
        stage.lock(&holder, 1, lock).await;
        // End the session behind the mount's back. An unlock then succeeds, but locking again
        // fails.
        stage.end_sessions().await;
        if unlocks {
            stage.lock(&holder, 1, &lock.unlock()).await;
        } else {
            stage.fail_to_lock(&holder, 1, lock, Errno::IO).await;
        }

        stage.expect_error(&mut holder, [Write(1, 0, "lost".into())], Errno::IO).await;
        stage.expect_error(&mut holder, [Unlink("file".into())], Errno::IO).await;

        holder.close_all().await;
        stage.execute(&mut holder, [Open(1, "file".into(), Access::UPDATE)]).await;
    }

    // If `close` is the first call to notice that the session has ended, later calls must succeed.
    for lock in [FLOCK, RECORD] {
        stage.lock(&holder, 1, lock).await;
        stage.end_sessions().await;
        holder.close_all().await;
        stage
            .execute(
                &mut holder,
                [WriteFile("other".into(), "new".into()), Open(1, "file".into(), Access::UPDATE)],
            )
            .await;
    }

    stage.expect_text(&mut observer, ReadFile("file".into()), "old").await;
}

/// A write that fails because its lock was lost is invisible to other programs in the same mount.
///
/// `file` contains `old`. The numbers 1 to 3 in the calls are file descriptors.
async fn lost_during_write(stage: &Stage<'_>) {
    let [mut old_holder, _] = open_twice(stage).await;
    let mut new_holder = old_holder.spawn();
    stage
        .execute(
            &mut new_holder,
            [WriteFile("lock".into(), "".into()), Open(1, "lock".into(), Access::UPDATE)],
        )
        .await;

    // Vary the delay, so that the mount notices the end of its session before, during or after the
    // write. The write takes a while, because it first asks the cluster for space.
    for delay_us in (0..40).map(|step| step * 250) {
        stage.execute(&mut old_holder, [Open(2, "file".into(), Access::UPDATE)]).await;
        stage.lock(&old_holder, 2, RECORD).await;
        stage.end_sessions().await;

        let write = async {
            tokio::time::sleep(Duration::from_micros(delay_us)).await;
            drop(old_holder.call(Write(2, 0, "lost".into())).await);
        };
        tokio::join!(biased; stage.lock(&new_holder, 1, FLOCK), write);

        stage.execute(&mut new_holder, [Open(3, "file".into(), Access::UPDATE)]).await;
        stage.expect_text(&mut new_holder, Read(3, 0..100), "old").await;

        old_holder.close_all().await;
        new_holder.close_all().await;
        stage.execute(&mut new_holder, [Open(1, "lock".into(), Access::UPDATE)]).await;
    }
}

/// The next holder of a lock reads the previous holder's writes, although it had cached the file.
///
/// The programs run in different mounts, and have the file open as descriptor 1.
async fn hands_over(stage: &Stage<'_>) {
    let [mut writer, mut reader] = open_twice(stage).await;

    for (lock, text) in
        [(FLOCK, "new"), (RECORD, "NEW"), (FLOCK, "longer"), (RECORD, "much longer")]
    {
        stage.lock(&writer, 1, lock).await;
        stage.fail_to_lock(&reader, 1, &lock.shared(), Errno::AGAIN).await;
        stage.execute(&mut writer, [Write(1, 0, text.into())]).await;

        // In one round, downgrade to a shared lock instead of unlocking. That also admits the
        // reader.
        let handover = if text == "NEW" { lock.shared() } else { lock.unlock() };
        stage.lock(&writer, 1, &handover).await;
        stage.lock(&reader, 1, &lock.shared()).await;
        stage.expect_text(&mut reader, Read(1, 0..100), text).await;
        stage.lock(&reader, 1, &lock.unlock()).await;
    }
}

/// Two mounts that both create the name `lock` (as descriptor 1) lock the same file.
async fn new_file_locked(stage: &Stage<'_>) {
    let [mut first, mut second] = stage.start_programs().await;
    for program in [&mut first, &mut second] {
        stage.execute(program, [Open(1, "lock".into(), Access::CREATE)]).await;
    }

    stage.lock(&first, 1, FLOCK).await;
    stage.fail_to_lock(&second, 1, FLOCK, Errno::AGAIN).await;

    // Closing the file releases the lock, so the second mount now gets it.
    stage.execute(&mut first, [Write(1, 0, "first".into()), Close(1)]).await;
    stage.lock(&second, 1, FLOCK).await;
    stage.expect_text(&mut second, Read(1, 0..100), "first").await;

    // Another program in the second mount must conflict with the same lock.
    let mut newcomer = second.spawn();
    stage.execute(&mut newcomer, [Open(1, "lock".into(), Access::CREATE)]).await;
    stage.fail_to_lock(&newcomer, 1, FLOCK, Errno::AGAIN).await;
}

/// Only one mount at a time can create a name with `O_EXCL`, even if it writes nothing.
async fn created_exclusively(stage: &Stage<'_>) {
    let [mut first, mut second] = stage.start_programs().await;
    let create = || Open(1, "lock".into(), Access(Access::CREATE.0 | libc::O_EXCL));

    for _ in 0..4 {
        stage.execute(&mut first, [create()]).await;
        stage.expect_error(&mut second, [create()], Errno::EXIST).await;
        stage.execute(&mut first, [Unlink("lock".into()), Close(1)]).await;
        std::mem::swap(&mut first, &mut second);
    }
}

/// Two mounts that create the same log at once append to one file.
async fn log_created_twice(stage: &Stage<'_>) {
    let [mut first, mut second] = stage.start_programs().await;
    let open = || [Open(1, "log".into(), Access::APPEND)];
    let append = |text: &'static str| [Write(1, 0, text.into()), Close(1)];

    tokio::join!(biased; stage.execute(&mut first, open()), stage.execute(&mut second, open()));
    stage.execute(&mut first, append("first ")).await;
    stage.execute(&mut second, append("second")).await;

    for program in [&mut first, &mut second] {
        stage.expect_text(program, ReadFile("log".into()), "first second").await;
    }
}

/// A new file has its name once `open` returns, so its writes never land in another file.
async fn new_file_replaced(stage: &Stage<'_>) {
    let [mut writer, mut rival] = stage.start_programs().await;

    for (name, access) in
        [("cut", Access::REWRITE), ("plain", Access::CREATE), ("log", Access::APPEND)]
    {
        stage.execute(&mut rival, [WriteFile("source".into(), "precious".into())]).await;
        stage
            .execute(&mut writer, [Open(1, name.into(), access), Write(1, 0, "junk".into())])
            .await;

        stage.expect_error(&mut rival, [Link("source".into(), name.into())], Errno::EXIST).await;
        stage.execute(&mut rival, [Rename("source".into(), name.into())]).await;
        stage.execute(&mut writer, [Close(1)]).await;
        stage.expect_text(&mut rival, ReadFile(name.into()), "precious").await;
    }
}

/// Each way to release a lock file stores the holder's writes to descriptor 1, which stays open.
///
/// An unrelated process releases it.
async fn lock_file_hands_over(stage: &Stage<'_>) {
    let [mut holder, mut rival] = open_twice(stage).await;
    let create = || vec![Open(2, "lock".into(), Access::EXCLUSIVE), Close(2)];
    let take_token = || vec![Rename("released".into(), "taken".into())];
    let return_token = || Rename("taken".into(), "released".into());
    let mut old_text = "old";

    for (lock, unlock, text) in [
        (vec![MakeDirectory("d-lock".into())], RemoveDirectory("d-lock".into()), "one"),
        (create(), Unlink("lock".into()), "two"),
        (create(), Rename("lock".into(), "released".into()), "six"),
        (create(), Unlink("lock".into()), "ten"),
        (take_token(), return_token(), "red"),
        (take_token(), return_token(), "tan"),
        (take_token(), return_token(), "sky"),
    ] {
        stage.execute(&mut holder, lock).await;
        stage.expect_text(&mut holder, Read(1, 0..100), old_text).await;
        stage.execute(&mut holder, [Write(1, 0, text.into())]).await;
        stage.execute(&mut holder.spawn(), [unlock]).await;

        old_text = text;
        std::mem::swap(&mut holder, &mut rival);
    }
}

/// A lock request that is interrupted or arrives late leaves no lock behind.
///
/// The programs run in different mounts, and have the file open as descriptor 1.
async fn late_lock(stage: &Stage<'_>) {
    let [waiter, rival] = open_twice(stage).await;
    // A duplicate lock request that arrives after the unlock must be refused.
    stage.repeat_lock_after_unlock("shared/file").await;

    // The waiter times out (`INTR`) while the rival holds the lock.
    stage.lock(&rival, 1, FLOCK).await;
    stage.fail_to_lock(&waiter, 1, &FLOCK.waiting(seconds(5)), Errno::INTR).await;
    stage.lock(&rival, 1, &FLOCK.unlock()).await;

    // The cluster grants the lock, but the program times out before the reply arrives. The lock
    // must become free again.
    stage.lose_replies(AllMetadata).await;
    stage.fail_to_lock(&waiter, 1, &FLOCK.waiting(milliseconds(300)), Errno::INTR).await;
    stage.deliver_replies(AllMetadata).await;
    stage.lock(&rival, 1, &FLOCK.waiting(seconds(5))).await;
}

/// Recovering the metadata from a backup ends all locks, and invalidates the mounts' caches.
///
/// Both holders start with `file`, which contains `old`, open as descriptor 1.
async fn recovery_ends_locks(stage: &Stage<'_>) {
    let [mut old_holder, mut new_holder] = open_twice(stage).await;
    let mut reader = old_holder.spawn();
    stage.execute(&mut reader, [WriteFile("read".into(), "old".into())]).await;

    stage.lock(&old_holder, 1, FLOCK).await;
    let backup = stage.read_backup().await;

    // After the backup, the lock moves to the second mount, which changes both files.
    stage.execute(&mut old_holder, [Close(1)]).await;
    stage.lock(&new_holder, 1, FLOCK).await;
    stage
        .execute(
            &mut new_holder,
            [Write(1, 0, "new".into()), Sync(1), WriteFile("read".into(), "new".into())],
        )
        .await;
    stage.execute(&mut reader, [Open(1, "read".into(), Access::READ)]).await;
    stage.expect_text(&mut reader, Read(1, 0..3), "new").await;

    stage.recover_backup(Metadata(1), &backup).await;

    // The backup contains the first mount's lock, but not the second mount's. Both must be gone.
    stage.expect_error(&mut new_holder, [Write(1, 0, "lost".into()), Sync(1)], Errno::IO).await;
    new_holder.close_all().await;
    stage.execute(&mut new_holder, [Open(1, "file".into(), Access::UPDATE)]).await;
    stage.lock(&new_holder, 1, FLOCK).await;
    stage.expect_text(&mut new_holder, Read(1, 0..100), "old").await;

    stage.wait(seconds(25)).await;
    // Reads must fail instead of returning different bytes, until the reader opens the file again.
    stage.expect_error(&mut reader, [Read(1, 0..3)], Errno::IO).await;
    stage.execute(&mut reader, [Open(2, "read".into(), Access::READ)]).await;
    stage.expect_text(&mut reader, Read(2, 0..3), "old").await;
}

/// An open file survives its unlink, a purge from the trash, and the expiry of its session.
///
/// Its chunks are freed once it is closed.
async fn unlinked_while_open(stage: &Stage<'_>) {
    let [mut holder, mut remote_program] = stage.start_programs().await;
    let files = [(1, "here"), (2, "there")];
    for (descriptor, name) in files {
        let calls =
            [WriteFile(name.into(), "old".into()), Open(descriptor, name.into(), Access::UPDATE)];
        stage.execute(&mut holder, calls).await;
    }

    // Unlink one file in the holder's own mount, and the other in another mount.
    stage.execute(&mut holder, [Unlink("here".into())]).await;
    stage.execute(&mut remote_program, [Unlink("there".into())]).await;
    stage.purge("shared/here").await;
    stage.purge("shared/there").await;

    // Let the session expire just before the purge takes effect. The mount must register the open
    // files again in its new session.
    stage.wait(seconds(25)).await;
    stage.inject(Pause, User(1)).await;
    stage.wait(seconds(45)).await;
    stage.recover(User(1)).await;
    stage.wait(minutes(3)).await;

    // Both files must still work. Drop the page cache, so that it cannot answer the reads.
    for (descriptor, _) in files {
        stage
            .execute(&mut holder, [Write(descriptor, 3, " and new".into()), Sync(descriptor)])
            .await;
        holder.drop_pages(descriptor);
        stage.expect_text(&mut holder, Read(descriptor, 0..100), "old and new").await;
    }

    stage.execute(&mut holder, [Close(1), Close(2)]).await;
    stage.wait(minutes(4)).await;
    stage.expect_chunk_count(AllStorage, 0).await;
}

/// A file that another mount changes keeps its inode and locks, and open readers see the change.
///
/// The reader and the editor have the file open as descriptor 1.
async fn edited_while_open(stage: &Stage<'_>) {
    let [mut reader, mut editor] = open_twice(stage).await;
    let mut newcomer = reader.spawn();
    stage.lock(&reader, 1, FLOCK).await;

    for (change, text) in
        [(Write(1, 0, "new".into()), "new"), (WriteFile("file".into(), "anew".into()), "anew")]
    {
        stage.execute(&mut editor, [change, Sync(1)]).await;
        stage.wait(seconds(2)).await;

        // Read beyond the end, as `tail -f` does, so that the kernel asks for the attributes.
        stage.execute(&mut reader, [Read(1, 0..100)]).await;
        stage.wait(seconds(2)).await;
        stage.expect_text(&mut reader, Read(1, 0..100), text).await;
        stage.expect_same_file(&mut reader, "file", 1).await;

        stage.execute(&mut newcomer, [Open(1, "file".into(), Access::READ)]).await;
        stage.fail_to_lock(&newcomer, 1, FLOCK, Errno::AGAIN).await;
        stage.execute(&mut newcomer, [Close(1)]).await;
    }
}

/// A lock survives the leader's crash, and a minute without any metadata node.
///
/// Both programs have the file open as descriptor 1. `INTR` means that the rival's wait timed out.
async fn outlive_leaders(stage: &Stage<'_>) {
    let [mut holder, rival] = open_twice(stage).await;
    stage.lock(&holder, 1, FLOCK).await;

    for nodes in [Leader, AllMetadata] {
        let crashed_nodes = stage.inject(Crash, nodes).await;
        stage.wait(minutes(1)).await;
        stage.recover(crashed_nodes).await;
        stage.fail_to_lock(&rival, 1, &FLOCK.waiting(seconds(40)), Errno::INTR).await;
        stage.execute(&mut holder, [Write(1, 0, "new".into()), Sync(1)]).await;
    }
}

/// The locks of a killed mount are released after 20 to 30 s.
///
/// Both programs have the file open as descriptor 1. `INTR` means that the rival's wait timed out.
async fn dead_mount_unlocks(stage: &Stage<'_>) {
    let [holder, rival] = open_twice(stage).await;
    stage.lock(&holder, 1, FLOCK).await;
    stage.lock(&holder, 1, RECORD).await;

    // Kill the holder's mount. Its locks must last until its session expires.
    drop(holder);
    stage.fail_to_lock(&rival, 1, &FLOCK.waiting(seconds(20)), Errno::INTR).await;
    stage.lock(&rival, 1, &FLOCK.waiting(seconds(10))).await;
    stage.lock(&rival, 1, RECORD).await;
}

/// Each uncontended lock or unlock of an open file (descriptor 1) costs one request.
async fn uncontended_lock(stage: &Stage<'_>) {
    let [program, _] = open_twice(stage).await;

    // Take one lock before counting requests, because a mount's first lock also opens its session.
    stage.lock(&program, 1, FLOCK).await;
    for call in [&FLOCK.unlock(), FLOCK, RECORD, &RECORD.unlock(), &RECORD.waiting(seconds(1))] {
        stage.lock_with_one_request(&program, 1, call).await;
    }
}
