//! Scenarios about when delegations begin and end, and about their limits.

use super::{
    DEFERRED, HOLDER, NEW, PROMPTLY, create, defer_file, finish, in_both_modes, read, start, write,
};
use crate::scenario::scripted::{ScriptedScenario, Stage, kib, scripted, seconds};
use crate::scenario::stage::Nodes::AllStorage;
use crate::scenario::stage::delegation::hostile::ask_for_forbidden_delegations;
use crate::scenario::stage::delegation::rival::{expect_stored, store_directory};
use crate::scenario::stage::lease::switch_leases;
use crate::scenario::stage::{HOLDER_USER, Losses};
use crate::workload::mount::Call;
use bytes::Bytes;
use dfs_core::limit::{
    BURST_CHANGES, BURST_REST, BUSY_LEASE_TIME, COMPONENT_BYTES_MAX, DEFERRED_BYTES_MAX,
    DEFERRED_CHANGES_MAX, DELEGATED_DIRECTORIES_MAX, DEPTH_MAX, NAME_BYTES_MAX,
};
use dfs_core::wire::metadata::DelegationMode::{self, WriteBack};
use dfs_core::wire::metadata::Quota;
use dfs_mount::Errno;

pub(super) fn all() -> Vec<ScriptedScenario> {
    let pairs = [
        in_both_modes(
            ["delegation-returned", "write-back-returned"],
            1,
            returned,
            "Only a burst gets a delegation, and a rest or an unmount returns it.",
        ),
        in_both_modes(
            ["delegation-open-for-an-hour", "write-back-open-for-an-hour"],
            1,
            open_for_an_hour,
            "A new file that stays open holds up neither its name nor later changes.",
        ),
        in_both_modes(
            ["delegation-forbidden", "write-back-forbidden"],
            1,
            forbidden,
            "Nothing is deferred with `sync`, little space, versioning, or leases turned off.",
        ),
        in_both_modes(
            ["delegation-declined", "write-back-declined"],
            1,
            declined,
            "Neither a read-only directory nor a mirror's target is delegated.",
        ),
        in_both_modes(
            ["delegation-many-directories", "write-back-many-directories"],
            1,
            many_directories,
            "A burst goes on beyond the number of directories that one delegation covers.",
        ),
        in_both_modes(
            ["delegation-long-paths", "write-back-long-paths"],
            1,
            long_paths,
            "A path that is too long or too deep is refused at once, and not from the queue.",
        ),
    ];
    let write_back_only = scripted("write-back-bounds", 1, 3, bounds)
        .shows("A full queue makes programs wait, and loses nothing.");

    pairs.into_iter().flatten().chain([write_back_only]).collect()
}

async fn returned(stage: &Stage<'_>, mode: DelegationMode) {
    let [mut holder, _peer] = start(stage, mode).await;

    // A rest separates two series of changes, each of which is too short for a burst.
    for series in 0..2 {
        let paths = (2..BURST_CHANGES).map(|number| format!("/d2/d{series}-{number}"));
        stage.execute_all(&mut holder, paths.map(Call::MakeDirectory).collect()).await;
        stage.expect_delegations(0).await;
        stage.wait(2 * BURST_REST).await;
    }

    stage.delegate(&mut holder, &["/d1"]).await;
    defer_file(stage, &mut holder, mode, "/d1/f").await;
    stage.execute(&mut holder, finish(mode)).await;
    stage.wait(2 * BURST_REST).await;
    stage.expect_queued(&holder, 0..=0).await;
    stage.expect_delegations(0).await;

    stage.delegate(&mut holder, &["/d1"]).await;
    defer_file(stage, &mut holder, mode, "/d1/last").await;
    stage.execute(&mut holder, finish(mode)).await;
    stage.within(PROMPTLY).stop_mount(holder, Losses::None).await;
    stage.expect_delegations(0).await;
    expect_stored(stage, "/d1/last", Some(NEW)).await;
}

/// The queue empties without a recall, while the file still has unstored bytes.
async fn open_for_an_hour(stage: &Stage<'_>, mode: DelegationMode) {
    let [mut holder, mut peer] = start(stage, mode).await;
    stage.delegate(&mut holder, &["/d1"]).await;
    stage.defer_creation(&mut holder, DEFERRED, "/d1/log").await;
    stage
        .execute(&mut holder, [write("/d1/next", NEW), Call::Write(DEFERRED, 0, "early".into())])
        .await;

    stage.wait(BURST_REST / 2).await;
    stage.expect_queued(&holder, 0..=0).await;
    stage.within(PROMPTLY).expect_names(&mut peer, "/d1", &["log", "next"]).await;

    stage.wait(seconds(3600)).await;
    stage.expect_delegations(0).await;
    stage.expect_same_file(&mut holder, "/d1/log", DEFERRED).await;
    stage
        .execute(&mut holder, [Call::Write(DEFERRED, 5, " late".into()), Call::Close(DEFERRED)])
        .await;
    stage.expect_text(&mut peer, read("/d1/log"), "early late").await;
}

/// Each obstacle appears while the holder has a delegation, so it must end that one too.
async fn forbidden(stage: &Stage<'_>, mode: DelegationMode) {
    let [mut holder, _peer] = start(stage, mode).await;
    let mut synchronous = stage.by_user(HOLDER_USER).mount_in_mode(None).await;
    stage.expect_direct_burst(&mut synchronous, "/d2").await;
    stage.expect_delegations(0).await;

    stage.delegate(&mut holder, &["/d1"]).await;
    stage.set_mount_quota(Quota { bytes: Some(kib(512)), files: None }).await;
    stage.expect_direct_burst(&mut holder, "/d1").await;
    stage.set_mount_quota(Quota::default()).await;
    stage.wait(2 * BUSY_LEASE_TIME).await;

    stage.delegate(&mut holder, &["/d2"]).await;
    switch_leases(stage, false).await;
    stage.wait(BUSY_LEASE_TIME).await;
    stage.expect_direct_burst(&mut holder, "/d2").await;
    switch_leases(stage, true).await;
    stage.wait(seconds(60)).await;

    store_directory(stage, "/d-versioned").await;
    stage.delegate(&mut holder, &["/d-versioned"]).await;
    stage.keep_versions_of_programs().await;
    stage.expect_direct_burst(&mut holder, "/d-versioned").await;
    stage.wait(2 * BUSY_LEASE_TIME).await;
    stage.expect_direct_burst(&mut holder, "/d-versioned").await;
}

async fn declined(stage: &Stage<'_>, mode: DelegationMode) {
    stage.admit_holder().await;
    ask_for_forbidden_delegations(stage, mode).await;
}

async fn many_directories(stage: &Stage<'_>, mode: DelegationMode) {
    const COUNT: usize = DELEGATED_DIRECTORIES_MAX + 100;

    let [mut holder, mut peer] = start(stage, mode).await;
    stage.delegate(&mut holder, &["/d1"]).await;
    let calls = (1..=COUNT).map(|number| Call::MakeDirectory(format!("/d1/d{number}")));
    stage.execute_durably(&mut holder, calls.collect()).await;

    // The last directory has inherited a new delegation.
    let path = format!("/d1/d{COUNT}/f");
    defer_file(stage, &mut holder, mode, &path).await;
    stage.execute_durably(&mut holder, finish(mode)).await;
    stage.delegate(&mut holder, &["/d1/d1"]).await;

    stage.expect_text(&mut peer, read(&path), NEW).await;
    stage.expect_name_count(&mut peer, "/d1", COUNT).await;
}

/// The holder starts a few levels above each limit, and descends through its own new directories.
async fn long_paths(stage: &Stage<'_>, mode: DelegationMode) {
    const MARGIN: usize = 5;

    let [mut holder, _peer] = start(stage, mode).await;
    for name in ["d".to_owned(), "d".repeat(COMPONENT_BYTES_MAX)] {
        let levels_max = DEPTH_MAX.min(NAME_BYTES_MAX / (name.len() + 1));
        let directory = format!("/{name}").repeat(levels_max - MARGIN);
        store_directory(stage, &directory).await;
        stage.execute(&mut holder, [Call::ChangeDirectory(directory)]).await;
        stage.delegate(&mut holder, &["."]).await;

        let descent = (0..=MARGIN)
            .flat_map(|_| [Call::MakeDirectory(name.clone()), Call::ChangeDirectory(name.clone())]);
        stage.expect_error(&mut holder, descent, Errno::NAMETOOLONG).await;
        stage.expect_error(&mut holder, [create(1, &name)], Errno::NAMETOOLONG).await;
        stage.execute_durably(&mut holder, Vec::new()).await;
    }
}

/// Uploads fail for a while. Small files reach the limit on changes, large ones that on bytes.
async fn bounds(stage: &Stage<'_>) {
    let [mut holder, mut peer] = start(stage, WriteBack).await;
    let bystander = holder.spawn();

    for (directory, file_bytes) in [("/d1", 1), ("/d2", kib(512))] {
        // One more file can have its name queued, without its content.
        let changes_max = DEFERRED_CHANGES_MAX.min((DEFERRED_BYTES_MAX / file_bytes) as usize + 1);
        let file_count = changes_max + 8;
        let content = Bytes::from(vec![1; file_bytes as usize]);
        let calls = (0..file_count)
            .map(|number| Call::WriteFile(format!("{directory}/{number}"), content.clone()));

        // Show the mount that its link is fast, so that only the fixed limits apply.
        let sample = Bytes::from(vec![1; changes_max * (file_bytes + kib(1)) as usize * 3 / 2]);
        stage.execute(&mut holder, [Call::WriteFile("/sample".into(), sample)]).await;
        stage.delegate(&mut holder, &[directory]).await;
        stage.mute(HOLDER, AllStorage).await;
        let check = async {
            stage.wait(BURST_REST).await;
            stage.expect_queued(&bystander, changes_max / 2..=changes_max).await;
            stage.recover(HOLDER).await;
        };
        tokio::join!(biased; stage.execute_durably(&mut holder, calls.collect()), check);

        stage.wait(2 * BURST_REST).await;
        stage.expect_name_count(&mut peer, directory, file_count).await;
    }
}
