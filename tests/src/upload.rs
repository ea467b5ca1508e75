//! Pauses and interrupts uploads.

use crate::cluster::{Cluster, CommandResult, signal, wait_until};
use rustix::process::Signal;
use std::path::Path;
use std::process::Child;

/// The number of chunks in the file that the tests upload.
pub const CHUNKS: usize = 200;

/// The chunk size that [`arguments`] selects, in bytes.
pub const CHUNK: usize = 256 * 1024;

/// Returns the arguments to upload a file one chunk at a time, so that the test can interrupt the
/// upload.
pub fn arguments(file: &Path, name: &str) -> Vec<String> {
    let file = file.to_str().expect("a path");
    ["upload", "-f", file, "-n", name, "--chunk-size", "256KiB", "--parallel", "1"]
        .map(str::to_owned)
        .to_vec()
}

/// Returns the number of bytes that a process has read from files. An upload reads only a few
/// chunks ahead.
pub fn bytes_read(child: &Child) -> u64 {
    let io = std::fs::read_to_string(format!("/proc/{}/io", child.id())).unwrap_or_default();
    let count = io.lines().find_map(|line| line.strip_prefix("rchar: "));
    count.and_then(|bytes| bytes.trim().parse().ok()).unwrap_or(0)
}

/// Starts an upload, pauses the process when half of the file is sent, calls `while_paused`, and
/// waits for the result.
pub fn upload_with_pause(
    cluster: &Cluster,
    file: &Path,
    name: &str,
    while_paused: impl FnOnce(&Child),
) -> CommandResult {
    let mut command = cluster.command(&arguments(file, name));
    let mut child = command.spawn().unwrap();

    wait_until("half of the file is sent", || {
        // Pause the process before checking it, so that the upload cannot finish meanwhile.
        signal(&child, Signal::STOP);
        assert!(
            child.try_wait().unwrap().is_none(),
            "the upload ended before it could be interrupted"
        );
        let is_half_sent = bytes_read(&child) >= (CHUNKS * CHUNK / 2) as u64;
        if !is_half_sent {
            signal(&child, Signal::CONT);
        }
        is_half_sent
    });

    while_paused(&child);
    signal(&child, Signal::CONT);
    CommandResult::wait(child)
}

/// Starts an upload, and sends it a signal when half of the file is sent.
pub fn interrupt_upload(
    cluster: &Cluster,
    file: &Path,
    name: &str,
    interruption: Signal,
) -> CommandResult {
    upload_with_pause(cluster, file, name, |child| signal(child, interruption))
}
