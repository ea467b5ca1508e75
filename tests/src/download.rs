//! Pauses downloads, and finds their temporary files.

use crate::cluster::{Cluster, signal, wait_until};
use rustix::process::Signal;
use std::path::{Path, PathBuf};
use std::process::Child;

/// Returns the temporary files that downloads have created in a directory.
pub fn partial_files(directory: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|extension| extension == "part")).collect()
}

/// Starts a download and pauses its process when the temporary file has at least `min_bytes` bytes.
pub fn pause_download_at(
    cluster: &Cluster,
    name: &str,
    out: &Path,
    min_bytes: u64,
    flags: &[&str],
) -> Child {
    let arguments = ["download", "-n", name, "-o", out.to_str().unwrap()];
    let mut command = cluster.command(&[&arguments, flags].concat());
    let child = command.spawn().unwrap();

    let directory = out.parent().unwrap();
    wait_until("the download is in progress", || {
        // Pause the process before checking the file, so that the download cannot finish meanwhile.
        signal(&child, Signal::STOP);
        let has_enough = partial_files(directory)
            .first()
            .is_some_and(|part| part.metadata().is_ok_and(|part| part.len() >= min_bytes));
        if !has_enough {
            signal(&child, Signal::CONT);
        }
        has_enough
    });

    child
}
