//! Scenarios about locks, sessions, and files that two mounts create or remove at the same time.

use super::space::minutes;
use super::{ScriptedScenario, Stage, milliseconds, scripted, seconds};
use crate::cluster::fault::FaultKind::{Crash, Pause, Unplug};
use crate::scenario::stage::Nodes::{AllMetadata, AllStorage, Leader, Metadata, User};
use crate::workload::mount::Call::{Close, Open, Read, ReadFile, Rename, Sync, Unlink, Write, WriteFile};
use crate::workload::mount::{Access, LockCall, Program};
use dfs_mount::Errno;
use std::time::Duration;

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("locked-counters", 1, 3, locked_counters)
            .shows("Programs in two mounts increment counters under locks, and no increment is lost."),
        scripted("lock-holder-paused", 1, 3, holder_paused)
            .shows("A program that has lost its lock cannot write, unlink or rename until it closes the file."),
        scripted("locks-return", 1, 3, locks_return)
            .shows("A program keeps its locks and its bytes across a cut network, if nobody else has used its files."),
        scripted("locks-stay-lost", 1, 3, locks_stay_lost).shows(
            "Expired locks do not return after another lock or a test for one, a change, a move, a failed call or an operator's word.",
        ),
        scripted("lock-lost-unnoticed", 1, 3, lost_unnoticed)
            .shows("A program has lost its lock also if it locks again or unlocks before its mount knows that."),
        scripted("lock-lost-during-write", 1, 3, lost_during_write).shows(
            "The next holder of a lock in the same mount reads nothing that the former one has written in vain.",
        ),
        scripted("lock-hands-over", 1, 3, hands_over)
            .shows("The next holder of a lock reads what the last one has written, although it had cached the file."),
        scripted("new-file-locked", 1, 3, new_file_locked)
            .shows("Two mounts that create the same name lock the same file."),
        scripted("created-exclusively", 1, 3, created_exclusively)
            .shows("Only one mount at a time creates a name with O_EXCL, even if it writes nothing."),
        scripted("log-created-twice", 1, 3, log_created_twice)
            .shows("Two mounts that create the same log append to one file, if their users may write it."),
        scripted("late-lock", 3, 3, late_lock)
            .shows("A request for a lock that was interrupted or arrives late leaves no lock behind."),
        scripted("recovery-ends-locks", 1, 3, recovery_ends_locks)
            .shows("A recovery of the metadata ends all locks, and mounts drop what they have cached."),
        scripted("unlinked-while-open", 1, 3, unlinked_while_open)
            .shows("An open file outlasts its unlink, a purge and a session, and its space returns when it is closed."),
        scripted("edited-while-open", 1, 3, edited_while_open).shows(
            "A file that another mount changes keeps its inode and its locks, and an open reader sees the change.",
        ),
        scripted("locks-outlive-leaders", 3, 3, outlive_leaders)
            .shows("Neither the death of the leader nor a minute without one ends a lock."),
        scripted("dead-mount-unlocks", 3, 3, dead_mount_unlocks).shows("The locks of a dead mount end within 30 s."),
        scripted("uncontended-lock", 3, 3, uncontended_lock).shows("An uncontended lock costs one round trip."),
    ]
}

const FLOCK: &LockCall = &LockCall::FLOCK;
const RECORD: &LockCall = &LockCall::record(0..100);

/// Starts a program in each mount. Both have the file `file` open as descriptor 1, and have cached its content `old`.
async fn open_twice<'s>(stage: &Stage<'s>) -> [Program<'s>; 2] {
    let mut programs = stage.start_programs().await;
    stage.execute(&mut programs[0], [WriteFile("file".into(), "old".into())]).await;
    for program in &mut programs {
        stage.execute(program, [Open(1, "file".into(), Access::UPDATE), Read(1, 0..100)]).await;
    }
    programs
}

async fn locked_counters(stage: &Stage<'_>) {
    stage.increment_counters(minutes(3)).await;
}

async fn holder_paused(stage: &Stage<'_>) {
    let [mut a, mut b] = open_twice(stage).await;
    let mut bystander = a.spawn();
    stage.execute(&mut bystander, [Open(1, "other".into(), Access::CREATE), Write(1, 0, "one".into())]).await;
    stage.lock(&a, 1, RECORD).await;
    stage.execute(&mut a, [Write(1, 0, "lost".into())]).await;
    stage.inject(Pause, User(1)).await;
    stage.lock(&b, 1, &RECORD.waiting(seconds(30))).await;
    stage.execute(&mut b, [WriteFile("journal".into(), "old".into()), Write(1, 0, "new".into()), Sync(1)]).await;
    stage.recover(User(1)).await;

    let journal = || "journal".to_owned();
    let changes = [Unlink(journal()), Rename(journal(), "moved".into()), WriteFile(journal(), "lost".into())];
    for call in changes.into_iter().chain([Sync(1)]) {
        stage.expect_error(&mut a, [call], Errno::IO).await;
    }
    stage.lock(&bystander, 1, FLOCK).await;
    stage.execute(&mut bystander, [Write(1, 3, "two".into()), Close(1)]).await;
    // The new session of the mount does not bring the lock back.
    stage.expect_error(&mut a, [Write(1, 0, "lost".into())], Errno::IO).await;
    stage.expect_error(&mut a, [Unlink(journal())], Errno::IO).await;
    a.close_all().await;
    for (path, text) in [("file", "new"), ("journal", "old"), ("other", "onetwo")] {
        stage.expect_text(&mut b, ReadFile(path.into()), text).await;
    }
    stage.execute(&mut b, [Close(1)]).await;
    stage.execute(&mut a, [Open(1, "file".into(), Access::UPDATE)]).await;
    stage.lock(&a, 1, RECORD).await;
    stage.expect_text(&mut a, Read(1, 0..100), "new").await;
    stage.execute(&mut a, [Unlink(journal())]).await;
}

async fn locks_return(stage: &Stage<'_>) {
    let [mut a, mut b] = open_twice(stage).await;
    stage.lock(&a, 1, RECORD).await;
    let holder = stage.sessions().await;
    // Each kind of request can be the first to find the session expired.
    for first in [vec![Sync(1)], vec![WriteFile("journal".into(), "".into()), Unlink("journal".into())], vec![]] {
        stage.execute(&mut a, [Write(1, 0, "new".into())]).await;
        stage.inject(Pause, User(1)).await;
        stage.wait(minutes(1)).await;
        stage.expect_expired(&holder).await;
        stage.execute(&mut b, [ReadFile("file".into())]).await;
        stage.recover(User(1)).await;
        stage.execute(&mut a, first).await;
        stage.lock(&a, 1, FLOCK).await;
        stage.fail_to_lock(&b, 1, RECORD, Errno::AGAIN).await;
        stage.lock(&a, 1, &FLOCK.unlock()).await;
    }
    // A call waits while the network is cut.
    stage.inject(Unplug, User(1)).await;
    stage.execute(&mut a, [Write(1, 0, "NEW".into())]).await;
    stage.wait(seconds(20)).await;
    let heal = async {
        tokio::time::sleep(seconds(10)).await;
        stage.expect_expired(&holder).await;
        stage.recover(User(1)).await;
    };
    tokio::join!(biased; stage.execute(&mut a, [Sync(1)]), heal);
    stage.fail_to_lock(&b, 1, RECORD, Errno::AGAIN).await;
    stage.expect_text(&mut b, ReadFile("file".into()), "NEW").await;
}

async fn locks_stay_lost(stage: &Stage<'_>) {
    let [mut a, mut b] = open_twice(stage).await;
    for cause in 0..7 {
        stage.lock(&a, 1, RECORD).await;
        if cause == 5 {
            // Also take a flock. It must be lost together with the record lock, whose unlock fails below.
            stage.lock(&a, 1, FLOCK).await;
        }
        stage.execute(&mut a, [Write(1, 0, "mine".into()), Sync(1)]).await;
        let sessions = stage.sessions().await;
        stage.inject(Unplug, User(1)).await;
        stage.wait(seconds(40)).await;
        match cause {
            0 => stage.lock(&b, 1, &FLOCK.shared()).await,
            1 => stage.execute(&mut b, [Write(1, 0, "your".into()), Sync(1)]).await,
            2 => {
                stage
                    .execute(&mut b, [Rename("file".into(), "moved".into()), Rename("moved".into(), "file".into())])
                    .await
            }
            3 => stage.end_these_sessions(sessions).await,
            4 => stage.expect_free("shared/file").await,
            5 => stage.fail_to_lock(&a, 1, &RECORD.unlock(), Errno::IO).await,
            _ => stage.expect_error(&mut a, [Write(1, 0, "lost".into()), Sync(1)], Errno::IO).await,
        }
        stage.recover(User(1)).await;
        stage.expect_error(&mut a, [Write(1, 0, "lost".into()), Sync(1)], Errno::IO).await;
        a.close_all().await;
        stage.execute(&mut a, [Open(1, "file".into(), Access::UPDATE)]).await;
        stage.expect_text(&mut b, ReadFile("file".into()), if cause == 1 { "your" } else { "mine" }).await;
    }
}

async fn lost_unnoticed(stage: &Stage<'_>) {
    let [mut a, mut b] = open_twice(stage).await;
    for (lock, unlocks) in [(FLOCK, true), (FLOCK, false), (RECORD, true), (RECORD, false)] {
        stage.lock(&a, 1, lock).await;
        stage.end_sessions().await;
        match unlocks {
            true => stage.lock(&a, 1, &lock.unlock()).await,
            false => stage.fail_to_lock(&a, 1, lock, Errno::IO).await,
        }
        stage.expect_error(&mut a, [Write(1, 0, "lost".into())], Errno::IO).await;
        stage.expect_error(&mut a, [Unlink("file".into())], Errno::IO).await;
        a.close_all().await;
        stage.execute(&mut a, [Open(1, "file".into(), Access::UPDATE)]).await;
    }
    // A `close` that meets the end of the session leaves no loss behind.
    for lock in [FLOCK, RECORD] {
        stage.lock(&a, 1, lock).await;
        stage.end_sessions().await;
        a.close_all().await;
        stage.execute(&mut a, [WriteFile("other".into(), "new".into()), Open(1, "file".into(), Access::UPDATE)]).await;
    }
    stage.expect_text(&mut b, ReadFile("file".into()), "old").await;
}

async fn lost_during_write(stage: &Stage<'_>) {
    let [mut former, _] = open_twice(stage).await;
    let mut next = former.spawn();
    stage.execute(&mut next, [WriteFile("lock".into(), "".into()), Open(1, "lock".into(), Access::UPDATE)]).await;
    // The mount learns of the end of its session before, during or after the write, which first asks for room.
    for delay_us in (0..40).map(|step| step * 250) {
        stage.execute(&mut former, [Open(2, "file".into(), Access::UPDATE)]).await;
        stage.lock(&former, 2, RECORD).await;
        stage.end_sessions().await;
        let write = async {
            tokio::time::sleep(Duration::from_micros(delay_us)).await;
            drop(former.call(Write(2, 0, "lost".into())).await);
        };
        tokio::join!(biased; stage.lock(&next, 1, FLOCK), write);
        stage.execute(&mut next, [Open(3, "file".into(), Access::UPDATE)]).await;
        stage.expect_text(&mut next, Read(3, 0..100), "old").await;
        former.close_all().await;
        next.close_all().await;
        stage.execute(&mut next, [Open(1, "lock".into(), Access::UPDATE)]).await;
    }
}

async fn hands_over(stage: &Stage<'_>) {
    let [mut a, mut b] = open_twice(stage).await;
    for (lock, text) in [(FLOCK, "new"), (RECORD, "NEW"), (FLOCK, "longer"), (RECORD, "much longer")] {
        stage.lock(&a, 1, lock).await;
        stage.fail_to_lock(&b, 1, &lock.shared(), Errno::AGAIN).await;
        stage.execute(&mut a, [Write(1, 0, text.into())]).await;
        // A shared lock lets readers in, too.
        stage.lock(&a, 1, &if text == "NEW" { lock.shared() } else { lock.unlock() }).await;
        stage.lock(&b, 1, &lock.shared()).await;
        stage.expect_text(&mut b, Read(1, 0..100), text).await;
        stage.lock(&b, 1, &lock.unlock()).await;
    }
}

async fn new_file_locked(stage: &Stage<'_>) {
    let [mut a, mut b] = stage.start_programs().await;
    for program in [&mut a, &mut b] {
        stage.execute(program, [Open(1, "lock".into(), Access::CREATE)]).await;
    }
    stage.lock(&a, 1, FLOCK).await;
    stage.fail_to_lock(&b, 1, FLOCK, Errno::AGAIN).await;
    stage.execute(&mut a, [Write(1, 0, "first".into()), Close(1)]).await;
    stage.lock(&b, 1, FLOCK).await;
    stage.expect_text(&mut b, Read(1, 0..100), "first").await;
    // A further program in the second mount meets the same lock.
    let mut late = b.spawn();
    stage.execute(&mut late, [Open(1, "lock".into(), Access::CREATE)]).await;
    stage.fail_to_lock(&late, 1, FLOCK, Errno::AGAIN).await;
}

async fn created_exclusively(stage: &Stage<'_>) {
    let [mut first, mut second] = stage.start_programs().await;
    let create = || Open(1, "lock".into(), Access(Access::CREATE.0 | libc::O_EXCL));
    for _ in 0..4 {
        stage.execute(&mut first, [create()]).await;
        stage.expect_error(&mut second, [create()], Errno::EXIST).await;
        stage.execute(&mut first, [Unlink("lock".into()), Close(1)]).await;
        (first, second) = (second, first);
    }
}

async fn log_created_twice(stage: &Stage<'_>) {
    let [mut a, mut b] = stage.start_programs().await;
    let append = |text: &'static str| [Write(1, 0, text.into()), Close(1)];
    a.set_user(1000);
    for (name, user, text) in [("log", 1000, "first second"), ("private", 1001, "first ")] {
        b.set_user(user);
        for program in [&mut a, &mut b] {
            stage.execute(program, [Open(1, name.into(), Access::APPEND)]).await;
        }
        stage.execute(&mut a, append("first ")).await;
        match user {
            1000 => stage.execute(&mut b, append("second")).await,
            _ => stage.expect_error(&mut b, append("second"), Errno::ACCESS).await,
        }
        for program in [&mut a, &mut b] {
            stage.expect_text(program, ReadFile(name.into()), text).await;
        }
    }
}

async fn late_lock(stage: &Stage<'_>) {
    let [a, b] = open_twice(stage).await;
    stage.repeat_lock_after_unlock("shared/file").await;
    stage.lock(&b, 1, FLOCK).await;
    stage.fail_to_lock(&a, 1, &FLOCK.waiting(seconds(5)), Errno::INTR).await;
    stage.lock(&b, 1, &FLOCK.unlock()).await;
    // The cluster grants the lock, and the program gives up before the reply arrives.
    stage.lose_replies(AllMetadata).await;
    stage.fail_to_lock(&a, 1, &FLOCK.waiting(milliseconds(300)), Errno::INTR).await;
    stage.deliver_replies(AllMetadata).await;
    stage.lock(&b, 1, &FLOCK.waiting(seconds(5))).await;
}

async fn recovery_ends_locks(stage: &Stage<'_>) {
    let [mut a, mut b] = open_twice(stage).await;
    let mut reader = a.spawn();
    stage.execute(&mut reader, [WriteFile("read".into(), "old".into())]).await;
    stage.lock(&a, 1, FLOCK).await;
    let backup = stage.read_backup().await;
    stage.execute(&mut a, [Close(1)]).await;
    stage.lock(&b, 1, FLOCK).await;
    stage.execute(&mut b, [Write(1, 0, "new".into()), Sync(1), WriteFile("read".into(), "new".into())]).await;
    stage.execute(&mut reader, [Open(1, "read".into(), Access::READ)]).await;
    stage.expect_text(&mut reader, Read(1, 0..3), "new").await;
    stage.recover_backup(Metadata(1), &backup).await;

    // The backup has the lock of the first mount, and lacks that of the second.
    stage.expect_error(&mut b, [Write(1, 0, "lost".into()), Sync(1)], Errno::IO).await;
    b.close_all().await;
    stage.execute(&mut b, [Open(1, "file".into(), Access::UPDATE)]).await;
    stage.lock(&b, 1, FLOCK).await;
    stage.expect_text(&mut b, Read(1, 0..100), "old").await;
    stage.wait(seconds(25)).await;
    // Reads must fail instead of returning different bytes, until the reader opens the file again.
    stage.expect_error(&mut reader, [Read(1, 0..3)], Errno::IO).await;
    stage.execute(&mut reader, [Open(2, "read".into(), Access::READ)]).await;
    stage.expect_text(&mut reader, Read(2, 0..3), "old").await;
}

async fn unlinked_while_open(stage: &Stage<'_>) {
    let [mut a, mut b] = stage.start_programs().await;
    let files = [(1, "here"), (2, "there")];
    for (descriptor, name) in files {
        stage
            .execute(&mut a, [WriteFile(name.into(), "old".into()), Open(descriptor, name.into(), Access::UPDATE)])
            .await;
    }
    stage.execute(&mut a, [Unlink("here".into())]).await;
    stage.execute(&mut b, [Unlink("there".into())]).await;
    stage.purge("shared/here").await;
    stage.purge("shared/there").await;
    // The session ends just before the purge takes effect. The mount then holds the files in a new one.
    stage.wait(seconds(25)).await;
    stage.inject(Pause, User(1)).await;
    stage.wait(seconds(45)).await;
    stage.recover(User(1)).await;
    stage.wait(minutes(3)).await;
    for (descriptor, _) in files {
        stage.execute(&mut a, [Write(descriptor, 3, " and new".into()), Sync(descriptor)]).await;
        a.drop_pages(descriptor);
        stage.expect_text(&mut a, Read(descriptor, 0..100), "old and new").await;
    }
    stage.execute(&mut a, [Close(1), Close(2)]).await;
    stage.wait(minutes(4)).await;
    stage.expect_stored(AllStorage, 0).await;
}

async fn edited_while_open(stage: &Stage<'_>) {
    let [mut a, mut b] = open_twice(stage).await;
    let mut late = a.spawn();
    stage.lock(&a, 1, FLOCK).await;
    for (change, text) in [(Write(1, 0, "new".into()), "new"), (WriteFile("file".into(), "anew".into()), "anew")] {
        stage.execute(&mut b, [change, Sync(1)]).await;
        stage.wait(seconds(2)).await;
        // Like `tail -f`, this read asks for the attributes, because it reaches beyond the end.
        stage.execute(&mut a, [Read(1, 0..100)]).await;
        stage.wait(seconds(2)).await;
        stage.expect_text(&mut a, Read(1, 0..100), text).await;
        stage.expect_same_file(&mut a, "file", 1).await;
        stage.execute(&mut late, [Open(1, "file".into(), Access::READ)]).await;
        stage.fail_to_lock(&late, 1, FLOCK, Errno::AGAIN).await;
        stage.execute(&mut late, [Close(1)]).await;
    }
}

async fn outlive_leaders(stage: &Stage<'_>) {
    let [mut a, b] = open_twice(stage).await;
    stage.lock(&a, 1, FLOCK).await;
    for nodes in [Leader, AllMetadata] {
        let crashed = stage.inject(Crash, nodes).await;
        stage.wait(minutes(1)).await;
        stage.recover(crashed).await;
        stage.fail_to_lock(&b, 1, &FLOCK.waiting(seconds(40)), Errno::INTR).await;
        stage.execute(&mut a, [Write(1, 0, "new".into()), Sync(1)]).await;
    }
}

async fn dead_mount_unlocks(stage: &Stage<'_>) {
    let [a, b] = open_twice(stage).await;
    stage.lock(&a, 1, FLOCK).await;
    stage.lock(&a, 1, RECORD).await;
    drop(a);
    stage.fail_to_lock(&b, 1, &FLOCK.waiting(seconds(20)), Errno::INTR).await;
    stage.lock(&b, 1, &FLOCK.waiting(seconds(10))).await;
    stage.lock(&b, 1, RECORD).await;
}

async fn uncontended_lock(stage: &Stage<'_>) {
    let [a, _] = open_twice(stage).await;
    // The first lock of a mount also opens its session.
    stage.lock(&a, 1, FLOCK).await;
    for call in [&FLOCK.unlock(), FLOCK, RECORD, &RECORD.unlock(), &RECORD.waiting(seconds(1))] {
        stage.lock_with_one_request(&a, 1, call).await;
    }
}
