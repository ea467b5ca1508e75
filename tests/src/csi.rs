//! Takes a volume through all calls of the CSI driver.

use crate::cluster::{Cluster, bytes};
use crate::kubelet::{CallMode, Kubelet, size};
use crate::mount::{is_skipped, lacks_root};
use dfs_csi::grpc::Code;
use dfs_csi::message::*;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;

/// Starts a kubelet with the CSI driver. Returns `None` if the test cannot mount as root.
///
/// `cluster` is called only if the test can run. `class` is the directory of the StorageClass.
pub fn start(cluster: impl FnOnce() -> Arc<Cluster>, class: &str) -> Option<Kubelet> {
    if lacks_root() || is_skipped(&[]) {
        return None;
    }

    Some(Kubelet::start(cluster(), class))
}

pub fn delete_request(volume: &str) -> DeleteVolume {
    DeleteVolume { volume_id: volume.to_owned() }
}

/// Creates, uses, expands, snapshots, clones and deletes a volume.
pub fn exercise_volume(kubelet: &Kubelet) {
    let volume = kubelet.create("first", None);
    let content = bytes(300_000, 1);
    let pod = kubelet.start_pod(&volume, "pod");
    assert_eq!(pod.metadata().unwrap().mode() & 0o7777, 0o2777);
    fs::create_dir(pod.join("d")).and_then(|()| fs::write(pod.join("d/file"), &content)).unwrap();
    fs::hard_link(pod.join("d/file"), pod.join("link")).unwrap();

    let expansion = kubelet.call(&ControllerExpandVolume {
        volume_id: volume.clone(),
        capacity_range: size(16 << 20),
    });
    assert_eq!(expansion.capacity_bytes, 16 << 20);

    let snapshot_id = kubelet
        .call(&CreateSnapshot {
            source_volume_id: volume.clone(),
            name: format!("of-{}", kubelet.class),
        })
        .snapshot
        .snapshot_id;
    fs::write(pod.join("later"), "later").unwrap();

    // Create one volume from the snapshot, and one from the volume. Only the second has the file
    // `later`.
    let snapshot_source =
        ContentSource { snapshot: Some(SourceId { id: snapshot_id.clone() }), volume: None };
    let volume_source =
        ContentSource { snapshot: None, volume: Some(SourceId { id: volume.clone() }) };
    for (name, source) in [("restored", snapshot_source), ("cloned", volume_source)] {
        let copy = kubelet.create(name, Some(source));
        // Send this pod's CSI calls only once, without duplicates or driver restarts.
        let previous_mode = kubelet.call_mode.replace(CallMode::Once);
        let root = kubelet.start_pod(&copy, name);
        assert!(fs::read(root.join("link")).unwrap() == content);
        assert_eq!(
            (root.join("d/file").metadata().unwrap().nlink(), root.join("later").exists()),
            (2, name == "cloned")
        );

        kubelet.end_pod(&copy, name);
        kubelet.call(&delete_request(&copy));
        kubelet.call_mode.set(previous_mode);
    }

    // The volume can be deleted only after its snapshot.
    kubelet.end_pod(&volume, "pod");
    kubelet.fails(
        &delete_request(&volume),
        Code::FAILED_PRECONDITION,
        "delete its snapshots first",
    );
    kubelet.call(&DeleteSnapshot { snapshot_id });
    kubelet.call(&delete_request(&volume));
    assert_eq!(
        kubelet.cluster.json(&["stat", &kubelet.class])["entries"],
        0,
        "a draft or a volume is left"
    );
    assert_eq!(kubelet.mounts(), [""; 0]);
}
