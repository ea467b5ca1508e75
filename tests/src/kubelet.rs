//! Imitates Kubernetes: runs the CSI driver's processes, and calls them as the kubelet and the
//! sidecars do.

use crate::cluster::{Cluster, TIMEOUT, executable, wait_until, wait_within};
use dfs_csi::grpc::{self, Code, Status};
use dfs_csi::message::*;
use rustix::mount::{MountPropagationFlags, UnmountFlags};
use rustix::process::{Pid, Signal};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Child;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

/// The processes of the CSI driver.
pub const PARTS: [&str; 3] = ["controller", "mounter", "node"];
const MULTI_NODE_MULTI_WRITER: EnumValue = EnumValue { value: 5 };

/// How [`Kubelet::call`] sends a request.
#[derive(Clone, Copy, Debug)]
pub enum CallMode {
    Once,
    /// Sends the request twice at the same time, and then a third time.
    Repeated,
    /// Kills and restarts the driver during the call, a little later on each attempt.
    ///
    /// When an attempt finishes, restarts the driver again and repeats the request.
    Interrupted,
}

/// A Kubernetes node that runs all parts of the driver.
pub struct Kubelet {
    pub cluster: Arc<Cluster>,
    /// The directory of the StorageClass.
    pub class: String,
    pub call_mode: Cell<CallMode>,
    root: TempDir,
    /// The running processes, by their names in [`PARTS`].
    parts: RefCell<BTreeMap<&'static str, Child>>,
    runtime: tokio::runtime::Runtime,
}

/// Returns the capability of a volume that many nodes can write, mounted for `group`.
pub fn capability(group: &str) -> Option<VolumeCapability> {
    let mount = MountVolume { volume_mount_group: group.to_owned(), ..MountVolume::default() };
    Some(VolumeCapability {
        block: None,
        mount: Some(mount),
        access_mode: Some(MULTI_NODE_MULTI_WRITER),
    })
}

/// Returns a CSI capacity range of at least `bytes`. A limit of zero means no upper limit.
pub fn size(bytes: i64) -> Option<CapacityRange> {
    Some(CapacityRange { required_bytes: bytes, limit_bytes: 0 })
}

/// Returns true if the driver refused a call because another one for the same volume is running.
fn is_aborted<T>(outcome: &Result<T, Status>) -> bool {
    outcome.as_ref().is_err_and(|status| status.code == Code::ABORTED)
}

impl Kubelet {
    /// Runs `csi setup` for the StorageClass's directory `class`, and starts the CSI driver.
    pub fn start(cluster: Arc<Cluster>, class: &str) -> Kubelet {
        let root = TempDir::new().unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let kubelet = Kubelet {
            cluster,
            class: class.to_owned(),
            call_mode: Cell::new(CallMode::Once),
            root,
            parts: RefCell::default(),
            runtime,
        };

        for name in ["kubelet", "tmp"] {
            fs::create_dir(kubelet.path(name)).unwrap();
        }

        // Make the directory a shared mount, as that of a real kubelet is.
        rustix::mount::mount_bind(kubelet.path("kubelet"), kubelet.path("kubelet")).unwrap();
        rustix::mount::mount_change(kubelet.path("kubelet"), MountPropagationFlags::PRIVATE)
            .unwrap();
        rustix::mount::mount_change(kubelet.path("kubelet"), MountPropagationFlags::SHARED)
            .unwrap();

        kubelet.apply_secrets();
        kubelet.start_parts();
        kubelet
    }

    /// Runs `csi setup`, and saves the client file of each Secret under the Secret's name.
    pub fn apply_secrets(&self) {
        let list: serde_json::Value = serde_json::from_str(
            &self.cluster.run(&["csi", "setup", &self.class]).succeeds().stdout,
        )
        .unwrap();

        for secret in
            list["items"].as_array().unwrap().iter().filter(|item| item["kind"] == "Secret")
        {
            let name = secret["metadata"]["name"].as_str().unwrap();
            let client_file = secret["stringData"]["client.toml"].as_str().unwrap();
            fs::write(self.path(name), client_file).unwrap();
        }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    /// Starts each missing process (`part`) of the CSI driver, and waits until all of them respond.
    pub fn start_parts(&self) {
        for part in PARTS.into_iter().filter(|part| !self.parts.borrow().contains_key(part)) {
            let mut command = executable();
            command
                .args(["csi", part, "--socket"])
                .arg(self.socket(part))
                .env("TMPDIR", self.path("tmp"));
            // The node plugin delegates to the mounter. The other two need the cluster's
            // credentials.
            if part == "node" {
                command.args(["--name", "oak", "--mounter"]).arg(self.socket("mounter"));
            } else {
                command.arg("--secret").arg(self.path(&format!("dfs-csi-{part}")));
                command.arg("--state-dir").arg(self.path(part));
            }
            if part == "mounter" {
                command.arg("--volumes-dir").arg(self.path("volumes"));
            }

            let log = File::options().create(true).append(true).open(self.path("log")).unwrap();
            self.parts.borrow_mut().insert(part, command.stderr(log).spawn().unwrap());
        }

        for part in PARTS {
            wait_until("the part serves", || {
                self.runtime.block_on(grpc::call(&self.socket(part), &Probe {})).is_ok()
            });
        }
    }

    /// Returns true if a part of the driver answers `Probe` with "ready".
    pub fn is_ready(&self, part: &str) -> bool {
        let result = self.runtime.block_on(grpc::call(&self.socket(part), &Probe {})).unwrap();
        result.ready.is_none_or(|ready| ready.value)
    }

    /// Kills one of the driver's processes (`controller`, `mounter` or `node`), if it is running.
    pub fn kill(&self, part: &str) {
        if let Some(mut child) = self.parts.borrow_mut().remove(part) {
            child.kill().and_then(|()| child.wait()).unwrap();
        }
    }

    /// Kills all of the driver's processes.
    fn kill_parts(&self) {
        for part in PARTS {
            self.kill(part);
        }
    }

    /// Returns the process that mounts a volume. Its id is the first word of the mount's status.
    pub fn mount_process(&self, volume: &str) -> Pid {
        let mut status = [0; 4096];
        let length =
            rustix::fs::getxattr(self.staging(volume), "system.dfs.status", &mut status).unwrap();
        let pid =
            str::from_utf8(&status[..length]).unwrap().split(' ').next().unwrap().parse().unwrap();
        Pid::from_raw(pid).unwrap()
    }

    /// Sends a signal to a volume's mount process, and waits until it exits.
    pub fn end_mount(&self, volume: &str, signal: Signal) {
        let pid = self.mount_process(volume);
        rustix::process::kill_process(pid, signal).unwrap();

        // Look for open files, because a process stays in `/proc` until its parent reaps it.
        wait_until("the process has gone", || {
            fs::read_dir(format!("/proc/{pid}/fd"))
                .map_or(true, |mut open_files| open_files.next().is_none())
        });
    }

    fn socket(&self, part: &str) -> PathBuf {
        self.path(&format!("{part}.sock"))
    }

    /// Returns the socket of the driver process that serves the gRPC method `M`.
    fn socket_of<M: Method>(&self) -> PathBuf {
        self.socket(if M::PATH.contains("Controller/") { "controller" } else { "node" })
    }

    /// Sends a request. Retries only while another call for the same volume is running.
    pub fn try_call<M: Method>(&self, request: &M) -> Result<M::Response, Status> {
        let mut outcome = None;
        wait_within(3 * TIMEOUT, "the earlier call ends", || {
            let result =
                outcome.insert(self.runtime.block_on(grpc::call(&self.socket_of::<M>(), request)));
            !is_aborted(result)
        });
        outcome.unwrap()
    }

    /// Panics unless a request fails with `code` and a one-line message that contains `text`.
    #[track_caller]
    pub fn fails<M: Method<Response: std::fmt::Debug>>(&self, request: &M, code: Code, text: &str) {
        let status = self.try_call(request).unwrap_err();
        assert!(
            status.code == code && status.message.contains(text) && !status.message.contains('\n'),
            "{status:?}"
        );
    }

    /// Makes a CSI call that must succeed, and returns its response.
    ///
    /// To test idempotency, it can first send duplicates or restart the driver during the call. All
    /// responses must be equal, except `ABORTED` for a concurrent duplicate.
    #[track_caller]
    pub fn call<M: Method<Response: PartialEq + std::fmt::Debug>>(
        &self,
        request: &M,
    ) -> M::Response {
        let earlier_outcomes = match self.call_mode.get() {
            CallMode::Once => Vec::new(),
            CallMode::Repeated => self.call_twice_at_once(request),
            CallMode::Interrupted => vec![self.call_with_restarts(request)],
        };

        let response =
            self.try_call(request).unwrap_or_else(|status| panic!("{}: {status}", M::PATH));
        for outcome in earlier_outcomes {
            if !is_aborted(&outcome) {
                assert_eq!(outcome.as_ref(), Ok(&response), "{}", M::PATH);
            }
        }

        response
    }

    fn call_twice_at_once<M: Method>(&self, request: &M) -> Vec<Result<M::Response, Status>> {
        let socket = self.socket_of::<M>();
        let calls =
            async { tokio::join!(grpc::call(&socket, request), grpc::call(&socket, request)) };

        let (first, second) = self.runtime.block_on(calls);
        vec![first, second]
    }

    /// Retries a call with a growing timeout until it finishes. Restarts the driver after each
    /// attempt.
    #[track_caller]
    fn call_with_restarts<M: Method>(&self, request: &M) -> Result<M::Response, Status> {
        let socket = self.socket_of::<M>();
        let mut timeout = Duration::from_millis(2);

        loop {
            let attempt = self.runtime.block_on(async {
                tokio::time::timeout(timeout, grpc::call(&socket, request)).await
            });
            self.kill_parts();
            self.start_parts();

            assert!(timeout < TIMEOUT, "{} never ends", M::PATH);
            if let Ok(outcome) = attempt {
                return outcome;
            }
            timeout = timeout * 3 / 2;
        }
    }

    /// Returns the request for a volume of 8 MiB.
    pub fn claim(&self, name: &str, source: Option<ContentSource>) -> CreateVolume {
        CreateVolume {
            name: name.to_owned(),
            capacity_range: size(8 << 20),
            volume_capabilities: Vec::from_iter(capability("")),
            parameters: [("directory".to_owned(), self.class.clone())].into(),
            volume_content_source: source,
        }
    }

    /// Creates a volume, and returns its id.
    pub fn create(&self, name: &str, source: Option<ContentSource>) -> String {
        self.call(&self.claim(name, source)).volume.volume_id
    }

    /// Returns the path at which a volume is staged.
    fn staging(&self, volume: &str) -> String {
        self.path(&format!("kubelet/staging-{}", volume.replace([':', '/'], "-")))
            .display()
            .to_string()
    }

    /// Returns the path at which a pod's volume is published.
    fn target(&self, pod: &str) -> String {
        self.path(&format!("kubelet/{pod}")).display().to_string()
    }

    /// Returns the request that stages a volume, which mounts it on the node.
    pub fn stage_request(&self, volume: &str) -> NodeStageVolume {
        NodeStageVolume {
            volume_id: volume.to_owned(),
            staging_target_path: self.staging(volume),
            volume_capability: capability(""),
        }
    }

    /// Returns the request that unstages a volume, which unmounts it from the node.
    pub fn unstage_request(&self, volume: &str) -> NodeUnstageVolume {
        NodeUnstageVolume {
            volume_id: volume.to_owned(),
            staging_target_path: self.staging(volume),
        }
    }

    /// Returns the request that makes a staged volume available to a pod.
    pub fn publish_request(&self, volume: &str, pod: &str) -> NodePublishVolume {
        let NodeStageVolume { volume_id, staging_target_path, volume_capability } =
            self.stage_request(volume);
        NodePublishVolume {
            volume_id,
            staging_target_path,
            target_path: self.target(pod),
            volume_capability,
            readonly: false,
        }
    }

    /// Stages and publishes a volume, and returns the directory that the pod gets.
    pub fn start_pod(&self, volume: &str, pod: &str) -> PathBuf {
        self.call(&self.stage_request(volume));
        self.call(&self.publish_request(volume, pod));
        self.target(pod).into()
    }

    /// Unmounts a volume from a pod, and checks that the driver removes the mount point.
    pub fn unpublish(&self, volume: &str, pod: &str) {
        self.call(&NodeUnpublishVolume {
            volume_id: volume.to_owned(),
            target_path: self.target(pod),
        });
        assert!(!Path::new(&self.target(pod)).exists());
    }

    /// Unpublishes and unstages a volume, as the kubelet does when its last pod exits.
    pub fn end_pod(&self, volume: &str, pod: &str) {
        self.unpublish(volume, pod);
        self.call(&self.unstage_request(volume));
    }

    /// Returns the mount points of all volumes. A path appears once for each mount on it.
    pub fn mounts(&self) -> Vec<String> {
        let table = fs::read_to_string("/proc/self/mounts").unwrap();
        let paths = table
            .lines()
            .filter(|line| line.contains(" fuse.dfs "))
            .filter_map(|line| line.split(' ').nth(1));
        paths
            .filter(|path| Path::new(path).starts_with(self.root.path()))
            .map(str::to_owned)
            .collect()
    }
}

impl Drop for Kubelet {
    fn drop(&mut self) {
        self.kill_parts();

        // Unmount the volumes, newest first, and then the kubelet's directory that contains them.
        for path in self.mounts().into_iter().rev().map(PathBuf::from).chain([self.path("kubelet")])
        {
            let _ = rustix::mount::unmount(path, UnmountFlags::DETACH);
        }

        if std::thread::panicking() {
            eprintln!("{}", fs::read_to_string(self.path("log")).unwrap_or_default());
        }
    }
}
