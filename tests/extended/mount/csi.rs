//! Guarantees 230 to 233: volumes for Kubernetes.

use dfs_csi::grpc::Code;
use dfs_csi::message::*;
use dfs_tests::cluster::{Cluster, bytes, suspend, two_clusters, wait_until};
use dfs_tests::csi::{delete_request, exercise_volume, start};
use dfs_tests::kubelet::{CallMode, Kubelet, PARTS, capability, size};
use rustix::process::{Signal, kill_process};
use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::MetadataExt;
use std::process::{Command, Stdio};
use std::sync::Arc;

/// Tests guarantee A230 (`docs/reference/guarantees.md`).
///
/// The CSI driver is killed during every call, and a retry must complete the call.
#[test]
fn each_call_completes_what_a_killed_one_has_begun() {
    let Some(kubelet) = start(Cluster::shared, "csi-killed") else { return };
    kubelet.call_mode.set(CallMode::Interrupted);
    exercise_volume(&kubelet);
}

/// Tests guarantee A231 (`docs/reference/guarantees.md`).
///
/// Pods keep writing when the CSI driver's processes die, and a killed mount process is replaced.
#[test]
fn a_writer_outlives_all_parts_and_a_killed_mount_comes_back() {
    let Some(kubelet) = start(Cluster::shared, "csi-restarts") else { return };
    let volume = kubelet.create("v", None);
    let writer = kubelet.start_pod(&volume, "writer");
    let reader = kubelet.path("kubelet/reader");
    kubelet
        .call(&NodePublishVolume { readonly: true, ..kubelet.publish_request(&volume, "reader") });

    let mut file = File::create(writer.join("file")).unwrap();
    for part in PARTS {
        kubelet.kill(part);
        file.write_all(b"x").and_then(|()| file.sync_all()).unwrap();
    }
    drop(file);

    // Kill the volume's mount process three times. The mounter, which restarts it, is itself down
    // the first time.
    for (round, signal) in [(1, Signal::KILL), (2, Signal::KILL), (3, Signal::TERM)] {
        kubelet.end_mount(&volume, signal);
        kubelet.start_parts();
        wait_until("both pods have the volume", || {
            [&writer, &reader]
                .iter()
                .all(|pod| fs::read(pod.join("file")).is_ok_and(|content| content == b"xxx"))
        });
        fs::write(writer.join("new"), "").unwrap();
        assert_eq!(
            fs::write(reader.join("new"), "").unwrap_err().kind(),
            ErrorKind::ReadOnlyFilesystem
        );

        // Poll, because the mounter removes its scratch mount only after the pod has the volume.
        let mount_count = 3 + 2 * round;
        wait_until(&format!("each target has one further mount, {mount_count} in all"), || {
            kubelet.mounts().len() == mount_count
        });
    }

    // A new pod cannot start while the mount hangs.
    let mount_process = kubelet.mount_process(&volume);
    suspend(mount_process);
    kubelet.fails(
        &kubelet.publish_request(&volume, "waiting"),
        Code::UNAVAILABLE,
        "is not responding",
    );
    kubelet.unpublish(&volume, "waiting");
    kill_process(mount_process, Signal::CONT).unwrap();

    // Pods can still be removed when both the mounter and the mount are dead.
    kubelet.kill("mounter");
    kubelet.end_mount(&volume, Signal::KILL);
    kubelet.fails(
        &kubelet.publish_request(&volume, "late"),
        Code::UNAVAILABLE,
        "the mounter on node oak is not running",
    );
    kubelet.unpublish(&volume, "reader");
    kubelet.end_pod(&volume, "writer");

    kubelet.start_parts();
    assert_eq!(kubelet.mounts(), [""; 0]);
    assert_eq!(fs::read_dir(kubelet.path("volumes")).unwrap().count(), 0);
}

/// Tests guarantee A231 (`docs/reference/guarantees.md`).
///
/// A Kubernetes `subPath` bind mount survives restarts of the mount process, and unmounts cleanly.
#[test]
fn a_pod_with_a_sub_path_ends_after_its_mount_has_come_back() {
    let Some(kubelet) = start(Cluster::shared, "csi-sub-path") else { return };
    let volume = kubelet.create("v", None);
    let sub_path = kubelet.path("kubelet/sub-path");
    let part = kubelet.start_pod(&volume, "pod").join("part");
    fs::create_dir(&part).unwrap();
    fs::create_dir(&sub_path).unwrap();
    rustix::mount::mount_bind(&part, &sub_path).unwrap();

    for round in 0..3 {
        kubelet.end_mount(&volume, Signal::KILL);
        wait_until("the pod has its part of the volume", || {
            fs::write(sub_path.join(round.to_string()), "").is_ok()
        });
    }

    // One unmount must be enough, because the kubelet unmounts only once per attempt, and backs off
    // between attempts.
    rustix::mount::unmount(&sub_path, rustix::mount::UnmountFlags::DETACH).unwrap();
    wait_until("the directory can be removed", || fs::remove_dir(&sub_path).is_ok());

    kubelet.end_pod(&volume, "pod");
    assert_eq!(kubelet.mounts(), [""; 0]);
}

/// After a mount process dies, a `subPath` bind mount is detached if its source no longer exists.
#[test]
fn the_dead_mount_of_a_sub_path_that_was_replaced_or_removed_is_detached() {
    let Some(kubelet) = start(Cluster::shared, "csi-replaced") else { return };
    let volume = kubelet.create("v", None);
    let pod = kubelet.start_pod(&volume, "pod");
    let file = kubelet.path("kubelet/file");
    let directory = kubelet.path("kubelet/directory");
    for root in [&pod, &kubelet.path("kubelet")] {
        fs::write(root.join("file"), "old")
            .and_then(|()| fs::create_dir(root.join("directory")))
            .unwrap();
    }
    rustix::mount::mount_bind(pod.join("file"), &file).unwrap();
    rustix::mount::mount_bind(pod.join("directory"), &directory).unwrap();

    // Replace the file and remove the directory, and then kill the mount process.
    fs::write(pod.join("new"), "new")
        .and_then(|()| fs::rename(pod.join("new"), pod.join("file")))
        .unwrap();
    fs::remove_dir(pod.join("directory")).unwrap();
    kubelet.end_mount(&volume, Signal::KILL);

    wait_until("the file is no mount point", || fs::remove_file(&file).is_ok());
    wait_until("the directory is no mount point", || fs::remove_dir(&directory).is_ok());
    wait_until("the pod has the new file", || {
        fs::read(pod.join("file")).is_ok_and(|content| content == b"new")
    });
}

/// Tests guarantee A232 (`docs/reference/guarantees.md`).
///
/// A deleted volume's id does not affect a new volume of the same name.
#[test]
fn a_stale_id_and_a_static_volume_delete_nothing() {
    let Some(kubelet) = start(Cluster::shared, "csi-ids") else { return };
    let stale_id = kubelet.create("v", None);
    let cluster = &kubelet.cluster;
    kubelet.call(&delete_request(&stale_id));
    let volume = kubelet.create("v", None);
    cluster.put("csi-ids/v/file", b"new");

    kubelet.call(&delete_request(&stale_id));
    kubelet.fails(&kubelet.stage_request(&stale_id), Code::NOT_FOUND, "was deleted or moved");
    kubelet.fails(
        &ControllerExpandVolume { volume_id: stale_id.clone(), capacity_range: size(1 << 30) },
        Code::NOT_FOUND,
        "was deleted",
    );
    kubelet.fails(
        &CreateSnapshot { source_volume_id: stale_id, name: "s".to_owned() },
        Code::NOT_FOUND,
        "was deleted",
    );

    // The driver refuses the ids of an unrelated cluster, whether or not their names exist here.
    let (cluster_id, rest) = volume.split_once(':').unwrap();
    for suffix in ["", "-missing"] {
        let foreign_id = format!("{}:{rest}{suffix}", "1".repeat(cluster_id.len()));
        let snapshot_id = format!("{foreign_id}@s");
        let reason = "but the Secret is for";
        kubelet.fails(&delete_request(&foreign_id), Code::FAILED_PRECONDITION, reason);
        kubelet.fails(&DeleteSnapshot { snapshot_id }, Code::FAILED_PRECONDITION, reason);
    }
    assert_eq!(cluster.get("csi-ids/v/file"), b"new");

    // A deleted volume comes back from the trash under its old id.
    kubelet.call(&delete_request(&volume));
    cluster.run(&["undelete", "-r", "csi-ids/v"]).succeeds();
    assert_eq!(fs::read(kubelet.start_pod(&volume, "undeleted").join("file")).unwrap(), b"new");

    // The driver neither claims nor deletes an existing directory that serves as a static volume.
    cluster.put("csi-ids/shared/file", b"old");
    kubelet.fails(&kubelet.claim("shared", None), Code::ALREADY_EXISTS, "is not this volume");
    kubelet.call(&NodePublishVolume {
        volume_capability: capability("2000"),
        ..kubelet.publish_request("dfs:csi-ids/shared", "static")
    });
    assert_eq!(kubelet.path("kubelet/static").metadata().unwrap().gid(), 0);
    kubelet.fails(
        &kubelet.publish_request(&volume, "static"),
        Code::ALREADY_EXISTS,
        "another volume",
    );
    kubelet.call(&delete_request("dfs:csi-ids/shared"));
    assert_eq!(fs::read(kubelet.path("kubelet/static/file")).unwrap(), b"old");
}

/// A restore brings back no quotas, so the controller sets them again.
#[test]
fn a_volume_that_is_restored_from_a_snapshot_has_its_quota() {
    let Some(kubelet) = start(Cluster::shared, "csi-restored") else { return };
    let cluster = &kubelet.cluster;
    let has_quota = |name: &str| {
        cluster.run(&["quota", &format!("csi-restored/{name}")]).stdout.contains("of 8 MiB")
    };

    let volume = kubelet.create("v", None);
    let snapshot = CreateSnapshot { source_volume_id: volume.clone(), name: "sized".to_owned() };
    let id = kubelet.call(&snapshot).snapshot.snapshot_id;
    let source = ContentSource { snapshot: Some(SourceId { id }), volume: None };
    let copy = kubelet.create("copy", Some(source));
    assert!(has_quota("copy"));

    kubelet.call(&delete_request(&copy));
    cluster.run(&["undelete", "-r", "csi-restored/copy"]).succeeds();
    assert!(has_quota("copy"));

    cluster.run(&["snapshot", "create", "csi-restored", "all"]).succeeds();
    kubelet.call(&delete_request(&copy));
    cluster.run(&["snapshot", "restore", "csi-restored", "all", "copy", "--yes"]).succeeds();
    wait_until("the volume has its quota", || has_quota("copy"));

    // The controller would undo these changes too, so they are refused.
    for size in ["1MiB", "none"] {
        cluster.run(&["quota", "csi-restored/v", "--bytes", size]).fails(6, "Kubernetes volume");
    }
    cluster.run(&["quota", "csi-restored/v", "--bytes", "9MiB"]).succeeds();
}

/// A volume gets the requested quota and replication, and the group id of its first pod.
///
/// Invalid requests get the matching gRPC errors.
#[test]
fn a_volume_has_the_size_the_copies_and_the_first_group_that_were_asked_for() {
    let Some(kubelet) = start(Cluster::shared, "csi-limits") else { return };
    let mut claim = CreateVolume { capacity_range: size(1 << 20), ..kubelet.claim("v", None) };
    claim.parameters.extend(
        [("copies", "2"), ("files", "10")].map(|(key, value)| (key.to_owned(), value.to_owned())),
    );
    let volume_id = kubelet.call(&claim).volume.volume_id;

    for (pod, group) in [("first", "2000"), ("second", "3000")] {
        kubelet.call(&NodePublishVolume {
            volume_capability: capability(group),
            ..kubelet.publish_request(&volume_id, pod)
        });
    }
    let pod = kubelet.path("kubelet/second");
    fs::write(pod.join("file"), bytes(1 << 20, 1)).unwrap();
    assert_eq!(pod.join("file").metadata().unwrap().gid(), 2000);
    assert_eq!(kubelet.cluster.json(&["stat", "csi-limits/v/file"])["replication"], 2);

    // The file has filled the volume, so one more byte exceeds its quota.
    let write_more = || {
        File::create(pod.join("more"))
            .and_then(|mut file| file.write_all(b"x").and_then(|()| file.sync_all()))
    };
    assert_eq!(write_more().unwrap_err().kind(), ErrorKind::QuotaExceeded);
    let request =
        NodeGetVolumeStats { volume_id: volume_id.clone(), volume_path: pod.display().to_string() };
    wait_until("the volume is reported as full", || {
        kubelet.call(&request).volume_condition.message.contains("is full")
    });
    let totals: Vec<_> = kubelet.call(&request).usage.iter().map(|usage| usage.total).collect();
    assert_eq!(totals, [1 << 20, 10]);

    // A clone must not be smaller than its source.
    let source = ContentSource { snapshot: None, volume: Some(SourceId { id: volume_id.clone() }) };
    kubelet.fails(
        &CreateVolume { capacity_range: size(1000), ..kubelet.claim("small", Some(source)) },
        Code::OUT_OF_RANGE,
        "at least that size",
    );

    kubelet.call(&ControllerExpandVolume { volume_id, capacity_range: size(2 << 20) });
    wait_until("the pod has more space", || write_more().is_ok());

    // The driver refuses a directory that it has no rights on, and a misspelt parameter.
    kubelet.fails(
        &CreateVolume {
            parameters: [("directory".into(), "csi-other".into())].into(),
            ..claim.clone()
        },
        Code::PERMISSION_DENIED,
        "permission on",
    );
    kubelet.fails(
        &CreateVolume { parameters: [("copy".into(), "2".into())].into(), ..claim.clone() },
        Code::INVALID_ARGUMENT,
        "the parameters are",
    );

    // Access mode 6 is SINGLE_NODE_SINGLE_WRITER, which Kubernetes calls ReadWriteOncePod.
    let exclusive_volume = kubelet.create("single", None);
    let mut exclusive_capability = capability("");
    exclusive_capability.as_mut().unwrap().access_mode = Some(EnumValue { value: 6 });
    let exclusive_publishing = |pod| NodePublishVolume {
        volume_capability: exclusive_capability.clone(),
        ..kubelet.publish_request(&exclusive_volume, pod)
    };
    kubelet.call(&exclusive_publishing("one"));
    kubelet.fails(&exclusive_publishing("other"), Code::FAILED_PRECONDITION, "ReadWriteOncePod");

    claim.volume_capabilities[0].block = Some(());
    kubelet.fails(&claim, Code::INVALID_ARGUMENT, "block volumes");

    // Corrupt the controller's Secret. The same request succeeds once the Secret is restored.
    fs::write(kubelet.path("dfs-csi-controller"), "wrong").unwrap();
    kubelet.fails(
        &kubelet.claim("w", None),
        Code::FAILED_PRECONDITION,
        "the driver's Secret is invalid",
    );
    kubelet.apply_secrets();
    kubelet.create("w", None);
}

/// Tests guarantee A233 (`docs/reference/guarantees.md`).
#[test]
fn unstaging_without_a_quorum_names_the_files_that_are_not_stored() {
    let Some(kubelet) = start(|| Cluster::start(1, 3).into(), "csi") else { return };
    let busy_volume = kubelet.create("busy", None);
    let idle_volume = kubelet.create("idle", None);
    kubelet.start_pod(&idle_volume, "idle");
    let path = kubelet.start_pod(&busy_volume, "busy").join("report");

    // Write through `tee`. If this process opened the file, other tests' child processes would
    // inherit it, and block when they close it.
    let mut writer =
        Command::new("tee").arg(&path).stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
    let mut input = writer.stdin.take().unwrap();
    let leader = kubelet.cluster.process("metadata-1");
    input.write_all(b"o").unwrap();
    wait_until("the file is open", || path.metadata().is_ok_and(|file| file.len() == 1));

    // Suspend the only metadata node, so that the mount cannot write the file back.
    wait_until("the driver is ready", || {
        kubelet.is_ready("controller") && kubelet.is_ready("node")
    });
    suspend(leader);
    input.write_all(b"ne").unwrap();
    assert!(!kubelet.is_ready("controller") && !kubelet.is_ready("node"));
    wait_until("a further pod is told why it cannot start", || {
        let outcome = kubelet.try_call(&kubelet.publish_request(&idle_volume, "further"));
        kubelet.unpublish(&idle_volume, "further");
        outcome
            .is_err_and(|status| status.to_string().contains("the storage cluster is unavailable"))
    });

    // The idle volume can be unmounted, but the one with buffered writes cannot.
    kubelet.end_pod(&idle_volume, "idle");
    kubelet.unpublish(&busy_volume, "busy");
    kubelet.fails(
        &kubelet.unstage_request(&busy_volume),
        Code::UNAVAILABLE,
        "report is not stored",
    );

    // Once the cluster is back, the mount writes the file back, and unstaging succeeds.
    kill_process(leader, Signal::CONT).unwrap();
    drop(input);
    assert!(writer.wait().unwrap().success());
    wait_until("the volume is unstaged", || {
        kubelet.try_call(&kubelet.unstage_request(&busy_volume)).is_ok()
    });
    assert_eq!(
        (kubelet.cluster.get("csi/busy/report"), kubelet.mounts()),
        (b"one".to_vec(), Vec::new())
    );
}

/// A volume with `write_back` stores its queue before it is unstaged.
#[test]
fn a_volume_that_writes_back_loses_nothing_when_its_pod_ends() {
    let Some(kubelet) = start(Cluster::shared, "csi-write-back") else { return };
    let claim = CreateVolume { capacity_range: size(1 << 40), ..kubelet.claim("v", None) };
    let volume = kubelet.call(&claim).volume.volume_id;
    let mut request = kubelet.publish_request(&volume, "pod");
    let mount = request.volume_capability.as_mut().unwrap().mount.as_mut().unwrap();
    mount.mount_flags.push("write_back".to_owned());
    kubelet.call(&request);

    let process = kubelet.mount_process(&volume);
    let command_line = fs::read_to_string(format!("/proc/{process}/cmdline")).unwrap();
    assert!(command_line.contains("--write-back"));

    let directory = kubelet.path("kubelet/pod/build");
    fs::create_dir(&directory).unwrap();
    for number in 0..30 {
        fs::write(directory.join(number.to_string()), "object").unwrap();
    }
    kubelet.end_pod(&volume, "pod");

    assert_eq!(kubelet.cluster.json(&["stat", "csi-write-back/v/build"])["entries"], 30);
    assert_eq!(kubelet.cluster.get("csi-write-back/v/build/29"), b"object");
}

#[test]
fn a_pod_can_neither_relabel_its_volume_nor_prevent_its_snapshots() {
    let Some(kubelet) = start(Cluster::shared, "csi-hostile") else { return };
    let volume = kubelet.create("v", None);
    let pod = kubelet.start_pod(&volume, "pod");
    for name in ["csi.volume", "csi.quota", "csi.source"] {
        rustix::fs::setxattr(&pod, name, b"x", rustix::fs::XattrFlags::empty()).unwrap_err();
        rustix::fs::removexattr(&pod, name).unwrap_err();
    }

    let reserved_name = pod.join(".snapshots");
    fs::write(pod.join("file"), "").unwrap();
    for outcome in [
        fs::create_dir(&reserved_name),
        fs::write(&reserved_name, ""),
        std::os::unix::fs::symlink("file", &reserved_name),
        fs::hard_link(pod.join("file"), &reserved_name),
        fs::rename(pod.join("file"), &reserved_name),
    ] {
        assert_eq!(outcome.unwrap_err().kind(), ErrorKind::ReadOnlyFilesystem);
    }

    // Another client's directory of that name is removed only if it is empty.
    let snapshot = CreateSnapshot { source_volume_id: volume, name: "hostile".to_owned() };
    kubelet.cluster.run(&["mkdir", "csi-hostile/v/.snapshots"]).succeeds();
    kubelet.cluster.put("csi-hostile/v/.snapshots/file", b"kept");
    kubelet.fails(&snapshot, Code::FAILED_PRECONDITION, "rename it");
    kubelet.cluster.run(&["mv", "csi-hostile/v/.snapshots/file", "csi-hostile/v/kept"]).succeeds();
    kubelet.call(&snapshot);
}

#[test]
fn a_running_volume_gets_a_new_key_and_is_not_full_while_a_node_is_offline() {
    let Some(kubelet) = start(|| Cluster::start(1, 1).into(), "csi") else { return };
    let claim = CreateVolume { capacity_range: size(1 << 60), ..kubelet.claim("v", None) };
    let volume = kubelet.call(&claim).volume.volume_id;
    let pod = kubelet.start_pod(&volume, "pod");
    let process = kubelet.mount_process(&volume);

    let mut open_file = File::create(pod.join("file")).unwrap();
    let old_key = kubelet.path("old.toml");
    fs::copy(kubelet.path("dfs-csi-mounter"), &old_key).unwrap();
    kubelet.apply_secrets();
    wait_until("the mount has the new key", || {
        fs::read_to_string(kubelet.path("log")).unwrap().contains("and its new key")
    });
    kubelet.cluster.run(&["certs", "revoke", old_key.to_str().unwrap()]).succeeds();
    open_file.write_all(b"x").and_then(|()| open_file.sync_all()).unwrap();
    assert_eq!(kubelet.mount_process(&volume), process);

    let node = kubelet.cluster.process("storage-1");
    suspend(node);
    wait_until("the node is offline", || {
        let nodes = kubelet.cluster.run(&["nodes"]).stdout;
        nodes.contains("suspect") || nodes.contains("dead")
    });
    let stats = kubelet
        .call(&NodeGetVolumeStats { volume_id: volume, volume_path: pod.display().to_string() });
    kill_process(node, Signal::CONT).unwrap();

    // The free space is still the disk's, and not the much larger quota.
    assert!((1..1 << 50).contains(&stats.usage[0].available), "{stats:?}");
    assert!(!stats.volume_condition.abnormal);
}

/// Mirrors the volumes to `target`, switches the sites, and gives the driver the new Secrets.
fn switch_sites(kubelet: &mut Kubelet, target: Arc<Cluster>, site: &str) {
    let source = std::mem::replace(&mut kubelet.cluster, target);
    let target = &kubelet.cluster;
    let invitation = source.run(&["mirror", "allow", "k8s", site]).succeeds().stdout;
    target.run(&["mirror", "add", "k8s", "--from", invitation.trim(), "--every", "1s"]).succeeds();
    wait_until("a round is complete", || target.run(&["stat", "k8s/.snapshots/latest"]).code == 0);

    source.run(&["mirror", "demote", "k8s", "--yes"]).succeeds();
    target.run(&["mirror", "promote", "k8s"]).succeeds();
    kubelet.apply_secrets();
}

#[test]
fn volumes_keep_their_ids_and_sizes_at_a_second_site_and_back() {
    let [first, second] = two_clusters().map(Arc::new);
    let Some(mut kubelet) = start(|| first.clone(), "k8s") else { return };
    let volume = kubelet.create("v", None);
    let stale_id = kubelet.create("again", None);
    let snapshot = CreateSnapshot { source_volume_id: stale_id.clone(), name: "old".to_owned() };
    let snapshot_id = kubelet.call(&snapshot).snapshot.snapshot_id;
    let pod = kubelet.start_pod(&volume, "pod");
    let stats =
        NodeGetVolumeStats { volume_id: volume.clone(), volume_path: pod.display().to_string() };
    fs::write(pod.join("first"), "1").unwrap();

    switch_sites(&mut kubelet, second.clone(), "site-b");
    wait_until("the pod writes at the second site", || fs::create_dir(pod.join("second")).is_ok());
    assert_eq!(kubelet.call(&stats).usage[0].total, 8 << 20);
    assert_eq!(kubelet.create("v", None), volume);

    // A restore does not undo the expansion.
    kubelet.call(&CreateSnapshot { source_volume_id: volume.clone(), name: "s".to_owned() });
    let capacity_range = size(16 << 20);
    kubelet.call(&ControllerExpandVolume { volume_id: volume.clone(), capacity_range });
    second.run(&["snapshot", "restore", "k8s/v", "s", "--yes"]).succeeds();

    let source = ContentSource { snapshot: None, volume: Some(SourceId { id: volume.clone() }) };
    let clone = kubelet.create("clone", Some(source));
    kubelet.call(&delete_request(&stale_id));
    let new_id = kubelet.create("again", None);

    switch_sites(&mut kubelet, first.clone(), "site-a");
    wait_until("the pod writes at the first site", || fs::create_dir(pod.join("back")).is_ok());
    assert_eq!(kubelet.call(&stats).usage[0].total, 16 << 20);
    assert_eq!(fs::read(kubelet.start_pod(&clone, "clone").join("first")).unwrap(), b"1");

    // The snapshot of the volume that was deleted at the second site can still be deleted.
    let inode = stale_id.split(':').nth(1).unwrap();
    let kept_snapshot = format!("k8s/.mirror-kept/again-{inode}/.snapshots/old");
    first.run(&["stat", &kept_snapshot]).succeeds();
    kubelet.call(&DeleteSnapshot { snapshot_id });
    first.run(&["stat", &kept_snapshot]).fails(3, "no such");

    kubelet.call(&delete_request(&stale_id));
    first.run(&["stat", "k8s/again"]).succeeds();
    kubelet.call(&delete_request(&new_id));
    first.run(&["stat", "k8s/again"]).fails(3, "no such");

    // A read-only site cannot tell whether a volume is gone.
    kubelet.cluster = second;
    kubelet.apply_secrets();
    kubelet.fails(&delete_request(&stale_id), Code::FAILED_PRECONDITION, "read-only");
}
