//! Scenarios in which a mount's task panics while a program has a lock and dirty data.

use super::{ScriptedScenario, Stage, mib, milliseconds, scripted, seconds};
use crate::cluster::fault::FaultKind::Crash;
use crate::scenario::stage::Nodes::{AllMetadata, AllStorage};
use crate::scenario::stage::mount_panic::{
    panic_in_mount, restart_in_mount, stop_failed_mount, until_mount_fails,
};
use crate::workload::mount::Call::{Close, Idle, Open, ReadFile, Sync, Write, WriteFile};
use crate::workload::mount::{Access, Descriptor, LockCall, Program};
use dfs_core::types::task::TaskName;
use dfs_mount::Errno;
use dfs_transport::world::Intensity;

/// The tasks into which these scenarios inject panics.
///
/// [`TaskName::Fuse`] is missing because it needs a real kernel. An integration test covers it.
pub const MOUNT_TASKS: &[TaskName] = &[
    TaskName::SessionRenewal,
    TaskName::LeaseRenewal,
    TaskName::ChangeQueue,
    TaskName::QueueRescue,
    TaskName::ClaimRetry,
    TaskName::WriteReport,
    TaskName::CachedFileCheck,
    TaskName::MountTimer,
    TaskName::FileStore,
    TaskName::FileJournal,
    TaskName::StreamUpload,
    TaskName::Spill,
    TaskName::FileRelease,
    TaskName::FinalStore,
];

/// The tasks whose first panic fails the mount. Each has its own scenario.
const FATAL_TASKS: &[TaskName] = &[
    TaskName::FileStore,
    TaskName::FileJournal,
    TaskName::StreamUpload,
    TaskName::Spill,
    TaskName::FileRelease,
    TaskName::FinalStore,
];

const FLOCK: &LockCall = &LockCall::FLOCK;
/// The descriptor of the file `locked`, which the panic must not harm.
const LOCKED: Descriptor = 1;
/// The descriptor of the file `victim`, on which the panicking task works.
const VICTIM: Descriptor = 2;

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("mount-loops-panic", 1, 3, loops_panic)
            .shows("A mount restarts each of its loops, keeps its locks, and stores its bytes."),
        scripted("mount-jobs-panic", 1, 3, jobs_panic).shows(
            "A restarted loop resumes the store and the unlock that its panic has interrupted.",
        ),
        scripted("mount-renewal-keeps-panicking", 1, 3, renewal_keeps_panicking)
            .shows("A mount that cannot renew its session stores its bytes and fails."),
        scripted("mount-store-panics", 1, 3, write_back_panics)
            .shows("A mount fails if a store panics during its commit, and does not append twice."),
        scripted("mount-journal-panics", 1, 3, journal_panics)
            .shows("A mount fails if the task of a journal panics, and stores its bytes."),
        scripted("mount-upload-panics", 1, 3, upload_panics)
            .shows("A mount fails if a running upload panics, and stores its other files."),
        scripted("mount-spill-panics", 1, 3, spill_panics).shows(
            "A mount fails if the worker for temporary files panics, and stores the bytes in its \
             memory.",
        ),
        scripted("mount-release-panics", 1, 3, release_panics).shows(
            "A mount fails if it cannot release a closed file, so that the file does not stay \
             locked.",
        ),
        scripted("mount-stop-panics", 1, 3, stop_panics)
            .shows("A mount that panics while it stops reports that, and still stores its bytes."),
        scripted("mount-fails-with-draft", 1, 3, fails_with_draft)
            .shows("A failed mount does not publish a half-written version."),
    ]
}

/// Starts a writer in one mount and an observer in the other.
///
/// The writer holds a lock on `locked`, has written `new` to it without syncing, and has `victim`
/// open.
async fn start_with_dirty_data<'s>(stage: &Stage<'s>) -> [Program<'s>; 2] {
    let [mut writer, mut observer] = stage.start_programs().await;
    stage
        .execute(&mut writer, ["locked", "victim"].map(|name| WriteFile(name.into(), "old".into())))
        .await;
    for program in [&mut writer, &mut observer] {
        stage.execute(program, [Open(LOCKED, "locked".into(), Access::UPDATE)]).await;
    }

    stage.lock(&writer, LOCKED, FLOCK).await;
    stage
        .execute(
            &mut writer,
            [Open(VICTIM, "victim".into(), Access::APPEND), Write(LOCKED, 0, "new".into())],
        )
        .await;
    [writer, observer]
}

/// Checks that the writer's mount stops because `task` panicked.
///
/// The mount must write back and unlock the file `locked`, and refuse further changes.
async fn expect_failure<'s>(
    stage: &Stage<'s>,
    writer: &mut Program<'s>,
    observer: &mut Program<'s>,
    task: TaskName,
) {
    stop_failed_mount(stage, writer, task).await;
    stage.lock(observer, LOCKED, FLOCK).await;
    stage.expect_text(observer, ReadFile("locked".into()), "new").await;

    // A new program in the failed mount can open a file, but neither write nor lock it.
    let mut newcomer = writer.spawn();
    stage.execute(&mut newcomer, [Open(VICTIM, "victim".into(), Access::UPDATE)]).await;
    stage.expect_error(&mut newcomer, [Write(VICTIM, 0, "late".into())], Errno::IO).await;
    stage.fail_to_lock(&newcomer, VICTIM, FLOCK, Errno::IO).await;
}

/// A mount restarts each background loop that panics, keeps its lock, and writes its data back.
async fn loops_panic(stage: &Stage<'_>) {
    let [mut writer, mut observer] = start_with_dirty_data(stage).await;
    let loops = MOUNT_TASKS.iter().filter(|task| !FATAL_TASKS.contains(task));

    // Alternate the text, so that each iteration proves a new write-back.
    for (task, text) in loops.zip(["one", "two"].into_iter().cycle()) {
        stage.execute(&mut writer, [Write(LOCKED, 0, text.into())]).await;
        restart_in_mount(stage, &writer, *task).await;

        // Wait longer than the session's lease, to show that the mount still renews it.
        stage.wait(seconds(40)).await;
        stage.fail_to_lock(&observer, LOCKED, FLOCK, Errno::AGAIN).await;
        stage.expect_text(&mut observer, ReadFile("locked".into()), text).await;
    }
    stage.execute(&mut writer, [Close(LOCKED)]).await;
}

/// A write-back and an unlock that a panic interrupted finish after their tasks restart.
async fn jobs_panic(stage: &Stage<'_>) {
    let [mut writer, mut observer] = start_with_dirty_data(stage).await;

    // Crash the storage nodes, so that the mount can neither write the file back nor unlock it.
    stage.inject(Crash, AllStorage).await;
    stage.fail_to_lock(&writer, LOCKED, &FLOCK.unlock(), Errno::IO).await;
    stage.wait(seconds(5)).await;
    restart_in_mount(stage, &writer, TaskName::MountTimer).await;
    restart_in_mount(stage, &writer, TaskName::ClaimRetry).await;

    stage.recover(AllStorage).await;
    stage.lock(&observer, LOCKED, &FLOCK.waiting(seconds(120))).await;
    stage.expect_text(&mut observer, ReadFile("locked".into()), "new").await;

    // The restarted task must also write back later data, without an fsync.
    stage.execute(&mut writer, [Write(LOCKED, 0, "end".into()), Idle]).await;
    stage.expect_text(&mut observer, ReadFile("locked".into()), "end").await;
}

/// A mount writes back its data and fails once session renewal exceeds its restart limit.
async fn renewal_keeps_panicking(stage: &Stage<'_>) {
    let [mut writer, mut observer] = start_with_dirty_data(stage).await;
    // Use up the allowed restarts, so that the next panic is fatal.
    for _ in 0..Intensity::DEFAULT.restarts {
        restart_in_mount(stage, &writer, TaskName::SessionRenewal).await;
    }

    panic_in_mount(stage, &writer, TaskName::SessionRenewal).await;
    until_mount_fails(stage, &writer).await;
    expect_failure(stage, &mut writer, &mut observer, TaskName::SessionRenewal).await;
}

/// A mount fails if a write-back panics during its commit, and does not append the data twice.
///
/// The file `victim` contains `old`, and is open for appending.
async fn write_back_panics(stage: &Stage<'_>) {
    let [mut writer, mut observer] = start_with_dirty_data(stage).await;
    let bystander = writer.spawn();
    stage.execute(&mut writer, [Write(VICTIM, 0, "er".into())]).await;

    // Stall the upload until the leader's replies are dropped. The commit then succeeds without the
    // mount knowing, and the task panics while it waits.
    stage.lose_replies(AllStorage).await;
    let panic_after_commit = async {
        stage.wait(milliseconds(100)).await;
        stage.lose_replies(AllMetadata).await;
        stage.deliver_replies(AllStorage).await;
        stage.wait(seconds(3)).await;
        stage.expect_text(&mut observer, ReadFile("victim".into()), "older").await;
        panic_in_mount(stage, &bystander, TaskName::FileStore).await;
    };
    tokio::join!(biased; stage.expect_error(&mut writer, [Sync(VICTIM)], Errno::IO), panic_after_commit);
    stage.deliver_replies(AllMetadata).await;

    expect_failure(stage, &mut writer, &mut observer, TaskName::FileStore).await;
    stage.expect_text(&mut observer, ReadFile("victim".into()), "older").await;
    stage.expect_error(&mut writer, [Close(VICTIM)], Errno::IO).await;
}

/// A mount fails if a streaming upload panics. That file keeps its old content.
async fn upload_panics(stage: &Stage<'_>) {
    let [mut writer, mut observer] = start_with_dirty_data(stage).await;
    // Write enough data to start a streaming upload.
    stage.execute(&mut writer, [Write(VICTIM, 0, vec![1; mib(5) as usize].into())]).await;

    panic_in_mount(stage, &writer, TaskName::StreamUpload).await;
    until_mount_fails(stage, &writer).await;

    expect_failure(stage, &mut writer, &mut observer, TaskName::StreamUpload).await;
    stage.expect_text(&mut observer, ReadFile("victim".into()), "old").await;
    stage.expect_error(&mut writer, [Close(VICTIM)], Errno::IO).await;
}

/// A mount fails if the task that spills dirty data to temporary files panics.
async fn spill_panics(stage: &Stage<'_>) {
    let [mut writer, mut observer] = start_with_dirty_data(stage).await;
    stage
        .execute(&mut writer, [Close(VICTIM), Open(VICTIM, "victim".into(), Access::UPDATE)])
        .await;
    panic_in_mount(stage, &writer, TaskName::Spill).await;

    // Leave gaps, so that the bytes fill the memory instead of starting an upload.
    let writes =
        (0..32).map(|index| Write(VICTIM, mib(2 * index), vec![1; mib(1) as usize].into()));
    stage.expect_error(&mut writer, writes, Errno::IO).await;

    expect_failure(stage, &mut writer, &mut observer, TaskName::Spill).await;
    stage.execute(&mut writer, [Close(VICTIM)]).await;
}

/// A mount fails if the cleanup of a closed file panics, so that the file does not stay locked.
async fn release_panics(stage: &Stage<'_>) {
    let [mut writer, mut observer] = start_with_dirty_data(stage).await;

    // `close` fails here because, unlike Linux, the simulated kernel reports errors from FUSE
    // release.
    panic_in_mount(stage, &writer, TaskName::FileRelease).await;
    stage.expect_error(&mut writer, [Close(LOCKED)], Errno::IO).await;

    expect_failure(stage, &mut writer, &mut observer, TaskName::FileRelease).await;
}

/// Without its task, nothing would fold or return a journal.
async fn journal_panics(stage: &Stage<'_>) {
    let [mut writer, mut observer] = start_with_dirty_data(stage).await;
    stage.execute(&mut writer, [Open(3, "synced".into(), Access::CREATE)]).await;

    panic_in_mount(stage, &writer, TaskName::FileJournal).await;
    for _ in 0..20 {
        let _ = writer.call(Write(3, 0, "new".into())).await;
        let _ = writer.call(Sync(3)).await;
    }

    until_mount_fails(stage, &writer).await;
    expect_failure(stage, &mut writer, &mut observer, TaskName::FileJournal).await;
}

/// A mount that panics in its final write-back reports the panic, and still saves its data.
async fn stop_panics(stage: &Stage<'_>) {
    let [mut writer, mut observer] = start_with_dirty_data(stage).await;

    // Arm the panic. It fires when `expect_failure` stops the mount.
    panic_in_mount(stage, &writer, TaskName::FinalStore).await;
    expect_failure(stage, &mut writer, &mut observer, TaskName::FinalStore).await;
}

/// In a versioned bucket, a failed mount does not publish a half-written file as a version.
async fn fails_with_draft(stage: &Stage<'_>) {
    let [mut writer, _] = stage.start_programs().await;
    let bucket = stage.keep_versions_of_programs().await;
    let calls =
        [Idle, Open(VICTIM, "draft".into(), Access::REWRITE), Write(VICTIM, 0, "half".into())];
    stage.execute(&mut writer, calls).await;

    panic_in_mount(stage, &writer, TaskName::FinalStore).await;
    stop_failed_mount(stage, &writer, TaskName::FinalStore).await;

    stage.expect_error(&mut writer, [Write(VICTIM, 4, "rest".into())], Errno::IO).await;
    stage.expect_error(&mut writer, [Close(VICTIM)], Errno::IO).await;
    stage.expect_versions(bucket, 0).await;
}
