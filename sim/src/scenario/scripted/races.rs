//! Scenarios in which the calls of two mounts on one name overlap.

use super::{ScriptedScenario, Stage, milliseconds, scripted, seconds};
use crate::cluster::fault::FaultKind::Unplug;
use crate::scenario::stage::delegation::rival::store_directory;
use crate::scenario::stage::race::{
    prepare_locker, race_lock_files, race_old_paths, race_renames, start_races,
};
use crate::scenario::stage::{Nodes, return_time};
use crate::workload::mount::Call::{
    ChangeDirectory, Identify, List, MakeDirectory, Rename, Unlink, WriteFile,
};
use crate::workload::mount::race::{Habit, MountOptions};
use crate::workload::mount::{Preemption, Program};
use dfs_mount::{Errno, InodeNumber};

const VICTIM: Nodes = Nodes::User(1);

pub(super) fn all() -> Vec<ScriptedScenario> {
    let groups = [
        with_all_options(
            ["old-path-is-gone", "old-path-is-gone-write-back", "old-path-is-gone-no-leases"],
            old_path_is_gone,
            "Once a rename or a removal of a directory has returned, no mount finds its old path.",
        ),
        with_all_options(
            ["one-rename-wins", "one-rename-wins-write-back", "one-rename-wins-no-leases"],
            one_rename_wins,
            "Of two mounts that make the same rename at the same time, one gets ENOENT.",
        ),
        with_all_options(
            ["one-lock-file-wins", "one-lock-file-wins-write-back", "one-lock-file-wins-no-leases"],
            one_lock_file_wins,
            "Only one of two mounts creates a lock file, even if one is cut off during a burst.",
        ),
    ];
    let in_containers = scripted("one-rename-wins-in-containers", 1, 3, renames_in_containers)
        .shows("Only one of two equal renames succeeds, even if the mounts know no thread ids.");

    let after_eviction = scripted("one-rename-wins-after-eviction", 1, 3, renames_after_eviction)
        .shows("Only one of two equal renames succeeds, even if a mount has evicted their names.");

    let after_late_reply = scripted("old-path-is-gone-after-late-reply", 1, 3, late_mkdir_reply)
        .shows("The late reply to a mkdir does not bring back a path that was renamed since.");

    let after_move = scripted("one-rename-wins-after-unseen-move", 1, 3, renames_after_unseen_move)
        .shows(
            "Only one of two equal renames succeeds, even if the kernel missed a directory's move.",
        );

    let evicted_name = scripted("evicted-name-is-reused", 1, 3, evicted_name_is_reused)
        .shows("A program finds a file that was renamed to a name which its mount had evicted.");

    let others = [in_containers, after_eviction, after_late_reply, after_move, evicted_name];
    groups.into_iter().flatten().chain(others).collect()
}

/// Creates a scenario for each of [`MountOptions::ALL`].
fn with_all_options(
    names: [&'static str; 3],
    script: impl AsyncFn(&Stage<'_>, MountOptions) + Copy + 'static,
    sentence: &'static str,
) -> [ScriptedScenario; 3] {
    std::array::from_fn(|index| {
        let options = MountOptions::ALL[index];
        scripted(names[index], 1, 3, async move |stage: &Stage<'_>| script(stage, options).await)
            .shows(sentence)
    })
}

async fn old_path_is_gone(stage: &Stage<'_>, options: MountOptions) {
    let mut races = start_races(stage, options).await;
    race_old_paths(stage, &races, 60).await;

    // A mount that hears no recall must stop using the name before the rename returns.
    let list = || List("/d-old".into());
    stage.execute(&mut races.victim, [MakeDirectory("/d-old".into())]).await;
    stage.execute(&mut races.rival, [list()]).await;
    stage.execute(&mut races.victim, [list()]).await;
    stage.inject(Unplug, VICTIM).await;
    stage.execute(&mut races.rival, [Rename("/d-old".into(), "/d-new".into())]).await;

    stage.expect_blocked(seconds(1), &mut races.victim, list()).await;
    stage.recover(VICTIM).await;
    stage.expect_error(&mut races.victim, [list()], Errno::NOENT).await;
}

/// The victim gets the reply to its `mkdir` while a lookup from after the rename is in flight.
async fn late_mkdir_reply(stage: &Stage<'_>) {
    for round in 1..=6 {
        let mut races = start_races(stage, MountOptions::NoLeases).await;
        let path = format!("/d-{round}");
        let mut maker = races.victim.spawn();

        // An earlier change saves the next one its request for the cluster's time.
        stage.execute(&mut maker, [MakeDirectory(format!("{path}-earlier"))]).await;

        // Pause between the lookup and the creation.
        maker.set_preemption(Some(Preemption { points_before: 1, time: milliseconds(200) }));
        let rename_and_check = async {
            stage.wait(milliseconds(150)).await;
            stage.lose_replies(Nodes::AllMetadata).await;
            stage.wait(milliseconds(150)).await;
            let rename = Rename(path.clone(), format!("{path}-moved"));

            // Now and then, the mkdir needs the reply to another request first.
            if races.rival.call(rename).await.is_err() {
                stage.deliver_replies(Nodes::AllMetadata).await;
                return;
            }

            let deliver = async {
                stage.wait(milliseconds(10 * round)).await;
                stage.deliver_replies(Nodes::AllMetadata).await;
            };
            let walk = [ChangeDirectory(path.clone())];
            tokio::join!(biased; stage.expect_error(&mut races.victim, walk, Errno::NOENT), deliver);
        };
        tokio::join!(biased; stage.execute(&mut maker, [MakeDirectory(path.clone())]), rename_and_check);
        races.unmount().await;
    }
}

async fn one_rename_wins(stage: &Stage<'_>, options: MountOptions) {
    let mut races = start_races(stage, options).await;
    race_renames(stage, &mut races, 80).await;
}

async fn renames_in_containers(stage: &Stage<'_>) {
    let mut races = start_races(stage, MountOptions::Default).await;
    races.victim = races.victim.spawn_in_container();
    races.rival = races.rival.spawn_in_container();
    race_renames(stage, &mut races, 80).await;
}

/// The victim's kernel has an entry for one of the names, and its mount has evicted the inode.
async fn renames_after_eviction(stage: &Stage<'_>) {
    store_directory(stage, "").await;
    let mut victim = stage.mount_with_cache(128 * 1024).await;
    let mut rival = stage.by_user(2).mount_in_mode(None).await;
    let create = |path: &str| WriteFile(path.into(), "".into());
    let files = (0..80).map(|number| create(&format!("/d-many/{number}")));
    stage.execute(&mut rival, [MakeDirectory("/d-many".into())].into_iter().chain(files)).await;
    stage.execute(&mut rival, ["/first", "/second", "/taken"].map(create)).await;

    // A listing lets the rename use the old name without a lookup.
    let cases = [
        ("/first", "/free", List("/".into()), 0),
        ("/second", "/taken", Identify("/taken".into()), 2),
    ];
    for (old_path, new_path, discovery, points_before) in cases {
        let rename = || [Rename(old_path.into(), new_path.into())];
        let evict = List("/d-many".into());
        stage.wait(seconds(11)).await;
        stage.execute(&mut victim, [evict.clone(), discovery, evict]).await;

        victim.set_preemption(Some(Preemption { points_before, time: seconds(2) }));
        let rival_rename = async {
            stage.wait(milliseconds(200)).await;
            stage.execute(&mut rival, rename()).await;
        };
        tokio::join!(biased; stage.expect_error(&mut victim, rename(), Errno::NOENT), rival_rename);
    }
}

/// The victim's kernel still has the new name, as that of a directory which its mount saw move.
async fn renames_after_unseen_move(stage: &Stage<'_>) {
    store_directory(stage, "").await;
    let mut victim = stage.mount_in_mode(None).await;
    let mut rival = stage.by_user(2).mount_in_mode(None).await;
    let calls = [MakeDirectory("/d-old".into()), WriteFile("/job".into(), "".into())];
    stage.execute(&mut rival, calls).await;

    stage.execute(&mut victim, [List("/d-old".into())]).await;
    stage.execute(&mut rival, [Rename("/d-old".into(), "/d-new".into())]).await;
    abandon_listing(&victim, "d-new").await.expect("the cluster is healthy");

    let rename = || [Rename("/job".into(), "/d-old".into())];
    victim.set_preemption(Some(Preemption { points_before: 2, time: seconds(2) }));
    let rival_rename = async {
        stage.wait(milliseconds(200)).await;
        stage.execute(&mut rival, rename()).await;
    };
    tokio::join!(biased; stage.expect_error(&mut victim, rename(), Errno::NOENT), rival_rename);
}

/// Lists the root until the kernel's buffer has no space for the entry `name`.
async fn abandon_listing(program: &Program<'_>, name: &str) -> Result<(), Errno> {
    let files = program.files();
    let listing = async {
        let handle = files.open_directory(InodeNumber::ROOT).await?;
        let mut offset = Some(0);
        while let Some(start) = offset.take() {
            files.read_directory(handle, start).await?.fill(|next, listed_name, _| {
                offset = (listed_name != name).then_some(next);
                offset.is_none()
            });
        }

        files.release_directory(handle);
        Ok(())
    };
    program.machine().user.process().run(Box::pin(listing)).await
}

/// The mount cannot know that the kernel has no entry for the new name, and refuses its lookup.
async fn evicted_name_is_reused(stage: &Stage<'_>) {
    store_directory(stage, "").await;
    let mut follower = stage.mount_with_cache(32 * 1024).await;
    let mut renamer = stage.by_user(2).mount_in_mode(None).await;
    let create = |path: &str| WriteFile(path.into(), "text".into());
    let files = (0..30).map(|number| create(&format!("/d-many/{number}")));
    stage.execute(&mut renamer, [MakeDirectory("/d-many".into())].into_iter().chain(files)).await;
    stage.execute(&mut renamer, ["/old", "/new"].map(create)).await;

    let calls = [Identify("/new".into()), List("/d-many".into()), Unlink("/new".into())];
    stage.execute(&mut follower, calls).await;

    stage.expect_size(&follower, "/old", 4).await;
    stage.execute(&mut renamer, [Rename("/old".into(), "/new".into())]).await;
    stage.expect_size(&follower, "/new", 4).await;
}

/// The victim stays cut off until it has lost its delegation, and the rival has the lock.
async fn one_lock_file_wins(stage: &Stage<'_>, options: MountOptions) {
    let cut_time = options.delegations().map_or(seconds(0), return_time) + seconds(1);

    for habit in Habit::ALL {
        // Use new mounts, because one that has lost a delegation may get no other.
        let races = start_races(stage, options).await;
        let locker = prepare_locker(stage, &races, habit).await;
        stage.expect_delegations(options.delegations().iter().count()).await;

        stage.inject(Unplug, VICTIM).await;
        let reconnect = async {
            stage.wait(cut_time).await;
            stage.recover(VICTIM).await;
        };
        tokio::join!(biased; race_lock_files(stage, &races, locker, milliseconds(300)), reconnect);
        races.unmount().await;
    }
}
