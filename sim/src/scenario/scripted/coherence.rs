//! Scenarios about a mount, or one of its threads, that is held up while others change its files.
//!
//! The first program's mount runs on `User(1)`. The numbers in the calls are file descriptors.

use super::locks::open_twice;
use super::{ScriptedScenario, Stage, milliseconds, scripted, seconds};
use crate::cluster::fault::FaultKind::{Pause, Unplug};
use crate::scenario::stage::Nodes::User;
use crate::workload::mount::Call::{
    AppendFile, Close, List, MakeDirectory, Open, Read, ReadFile, Sync, Write, WriteFile,
};
use crate::workload::mount::{Access, Preemption, Program};
use dfs_mount::Errno;
use tokio::time::sleep;

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("retried-write-is-late", 1, 3, retried_write).shows(
            "A write that is retried after an outage overwrites no newer change, and is reported.",
        ),
        scripted("paused-write-is-late", 1, 3, paused_write)
            .shows("A write that a pause has held up is combined only with writes to other bytes."),
        scripted("retried-version-is-late", 1, 3, retried_version)
            .shows("A version that is retried after an outage does not replace a newer one."),
        scripted("stat-beside-stalled-thread", 1, 3, stalled_thread)
            .shows("`stat` shows a change, however late another thread handles an older reply."),
        scripted("machine-was-suspended", 1, 3, suspended)
            .shows("A mount trusts nothing that it has cached once its date shows a pause."),
    ]
}

/// Writes and closes descriptor 1 while the mount is cut off, so that the mount keeps the data.
async fn fail_to_close<'s>(stage: &Stage<'s>, program: &mut Program<'s>) {
    stage.execute(program, [Write(1, 0, "late".into())]).await;
    stage.inject(Unplug, User(1)).await;
    stage.expect_error(program, [Close(1)], Errno::IO).await;
}

/// Reconnects the mount, and waits until it has stored or dropped all changes.
async fn let_retry(stage: &Stage<'_>, program: &Program<'_>) {
    stage.recover(User(1)).await;
    while program.files().status().unstored_files > 0 {
        sleep(seconds(1)).await;
    }
}

async fn retried_write(stage: &Stage<'_>) {
    let [mut writer, mut rival] = open_twice(stage).await;

    // The rival overwrites the same bytes, creates the same name, truncates the file, or is idle.
    for (name, newer_text) in
        [("file", Some("NEW")), ("new", Some("NEW")), ("file", Some("")), ("file", None)]
    {
        writer.close_all().await;
        stage.execute(&mut writer, [Open(1, name.into(), Access::CREATE)]).await;
        fail_to_close(stage, &mut writer).await;
        if let Some(text) = newer_text {
            stage.execute(&mut rival, [WriteFile(name.into(), text.into())]).await;
        }

        let_retry(stage, &writer).await;
        for program in [&mut rival, &mut writer] {
            stage.expect_text(program, ReadFile(name.into()), newer_text.unwrap_or("late")).await;
        }
    }

    stage.expect_dropped_changes(&writer, 3).await;
}

async fn paused_write(stage: &Stage<'_>) {
    let [mut writer, mut rival] = open_twice(stage).await;

    for (offset, text) in [(2, "AlB"), (0, "BlB")] {
        stage.execute(&mut writer, [Write(1, 0, "A".into())]).await;
        stage.inject(Pause, User(1)).await;
        stage.wait(seconds(20)).await;
        stage.execute(&mut rival, [Write(1, offset, "B".into()), Sync(1)]).await;
        stage.recover(User(1)).await;

        if offset == 0 {
            stage.expect_error(&mut writer, [Sync(1)], Errno::IO).await;
        } else {
            stage.execute(&mut writer, [Sync(1)]).await;
        }
        stage.expect_text(&mut rival, ReadFile("file".into()), text).await;
    }
}

async fn retried_version(stage: &Stage<'_>) {
    let [mut writer, mut rival] = stage.start_programs().await;
    stage.keep_versions_of_programs().await;
    stage.execute(&mut writer, [WriteFile("file".into(), "old".into())]).await;

    for newer_text in [Some("NEW"), None] {
        stage.execute(&mut writer, [Open(1, "file".into(), Access::REWRITE)]).await;
        fail_to_close(stage, &mut writer).await;
        if let Some(text) = newer_text {
            stage.execute(&mut rival, [WriteFile("file".into(), text.into())]).await;
        }

        let_retry(stage, &writer).await;
        stage.expect_text(&mut rival, ReadFile("file".into()), newer_text.unwrap_or("late")).await;
    }
}

/// One thread handles its reply from before an append just before another handles its newer one.
async fn stalled_thread(stage: &Stage<'_>) {
    let [observer, mut writer] = stage.start_programs().await;
    let stalled = observer.spawn();
    let after_reply = |time| Some(Preemption { points_before: 1, time });

    // A listing of this directory makes the mount evict all other files.
    let mut lister = observer.spawn();
    let files = (0..30).map(|number| WriteFile(format!("d-many/{number}"), "".into()));
    stage.execute(&mut writer, [MakeDirectory("d-many".into())].into_iter().chain(files)).await;

    for (stall, is_known, is_evicted) in [
        (seconds(2), false, false),
        (seconds(3), true, false),
        (seconds(10), true, true),
        (seconds(30), true, false),
    ] {
        let name = format!("file-{}", stall.as_secs());
        stage.execute(&mut writer, [WriteFile(name.clone(), "old".into())]).await;
        if is_known {
            stage.expect_size(&stalled, &name, 3).await;
        }
        stalled.set_preemption(after_reply(stall));

        let append_and_stat = async {
            let append = async {
                sleep(milliseconds(200)).await;
                if is_evicted {
                    stage.execute(&mut lister, [List("d-many".into())]).await;
                }
                stage.execute(&mut writer, [AppendFile(name.clone(), "er".into())]).await;
            };
            tokio::join!(biased; append, sleep(stall - milliseconds(450)));

            observer.set_preemption(after_reply(milliseconds(500)));
            stage.expect_size(&observer, &name, 5).await;
        };
        let _ = tokio::join!(biased; stalled.size_at(&name), append_and_stat);
    }
}

/// The machine's clocks miss a pause, and only its date is set afterwards.
async fn suspended(stage: &Stage<'_>) {
    let [mut reader, mut writer] = open_twice(stage).await;
    stage.wait(seconds(20)).await;
    stage.expect_text(&mut reader, ReadFile("file".into()), "old").await;
    let clock = reader.machine().user.wall_clock();

    clock.set_rate_percent(0);
    stage.inject(Pause, User(1)).await;
    stage.inject(Unplug, User(1)).await;
    stage.execute(&mut writer, [Write(1, 0, "new".into()), Sync(1)]).await;

    // A simulated machine's timers run on, so make the date gain on them as it would.
    clock.set_rate_percent(100);
    clock.jump_ms(4_000);
    stage.undo(Pause, User(1)).await;

    let reconnect = async {
        sleep(seconds(1)).await;
        stage.recover(User(1)).await;
    };
    let read = async {
        stage.expect_text(&mut reader, ReadFile("file".into()), "new").await;
        stage.expect_text(&mut reader, Read(1, 0..100), "new").await;
    };
    tokio::join!(biased; read, reconnect);
    clock.set_skew_ms(0);
}
