//! Pauses and interrupts uploads.

use crate::cluster::{Cluster, CommandResult, signal, wait_until};
use rustix::process::Signal;
use std::path::Path;
use std::process::Child;

pub const CHUNKS: usize = 200;

pub const CHUNK: usize = 256 * 1024;

/// Returns the arguments to upload a file one chunk at a time, so that the test can interrupt the upload.
pub fn arguments(file: &Path, name: &str) -> Vec<String> {
    let file = file.to_str().expect("a path");
    ["upload", "-f", file, "-n", name, "--chunk-size", "256KiB", "--parallel", "1"].map(str::to_owned).to_vec()
}

/// Returns the number of bytes that a process has read from files. An upload reads only a few chunks ahead.
pub fn bytes_read(child: &Child) -> u64 {
    let io = std::fs::read_to_string(format!("/proc/{}/io", child.id())).unwrap_or_default();
    let read = io.lines().find_map(|line| line.strip_prefix("rchar: "));
    read.and_then(|bytes| bytes.trim().parse().ok()).unwrap_or(0)
}

/// Starts an upload, pauses the process when half of the file is sent, calls `then`, and waits for the result.
pub fn upload_with_pause(cluster: &Cluster, file: &Path, name: &str, then: impl FnOnce(&Child)) -> CommandResult {
    let mut command = cluster.command(&arguments(file, name));
    let mut child = command.spawn().unwrap();
    wait_until("half of the file is sent", || {
        // The process is paused while the test checks it, so that the upload cannot finish in the meantime.
        signal(&child, Signal::STOP);
        assert!(child.try_wait().unwrap().is_none(), "the upload ended before it could be interrupted");
        let enough = bytes_read(&child) >= (CHUNKS * CHUNK / 2) as u64;
        if !enough {
            signal(&child, Signal::CONT);
        }
        enough
    });
    then(&child);
    signal(&child, Signal::CONT);
    CommandResult::wait(child)
}

/// Starts an upload and sends the signal `with` to the process when half of the file is sent.
pub fn interrupt_upload(cluster: &Cluster, file: &Path, name: &str, with: Signal) -> CommandResult {
    upload_with_pause(cluster, file, name, |child| signal(child, with))
}
