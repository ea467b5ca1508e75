//! Remembers the path for which a mirror was set up.
//!
//! The clusters know the source only by its inode, which stays the same when the directory moves.
//! The file has the source's cluster and inode on its first line, followed by the path.

use crate::system::System;
use dfs_client::failure::Failure;
use dfs_client::{CheckMirrorSource, MirrorError};
use dfs_core::wire::metadata::MirrorStatus;
use std::path::PathBuf;
use std::sync::Arc;

/// The file with the path of one mirror's source.
pub(super) struct SourcePathFile {
    pub system: Arc<dyn System>,
    pub path: PathBuf,
}

impl SourcePathFile {
    /// Accepts the source's current path.
    pub fn record(&self, source: &MirrorStatus) -> Result<(), Failure> {
        let Some(directory) = &source.directory else { return Ok(()) };
        let bytes = [first_line(source).as_bytes(), &directory[..]].concat();
        self.system.replace(&self.path, &bytes, 0o600)
    }

    /// Returns the check that a runner applies before each round and verification.
    pub fn into_check(self) -> CheckMirrorSource {
        Arc::new(move |source: &MirrorStatus| self.check(source))
    }

    /// Fails if the source has another path than the recorded one.
    fn check(&self, source: &MirrorStatus) -> Result<(), MirrorError> {
        let local = |failure: Failure| MirrorError::Caller(failure.into());
        let Some(directory) = &source.directory else { return Ok(()) };
        let bytes = self
            .system
            .find(&self.path)
            .map_err(|cause| local(Failure::local_file("read", &self.path, &cause)))?
            .unwrap_or_default();

        match bytes.strip_prefix(first_line(source).as_bytes()) {
            Some(recorded) if recorded == &directory[..] => Ok(()),
            Some(recorded) => {
                Err(MirrorError::SourceMoved { from: recorded.into(), to: directory.clone() })
            }
            // 0.4.0 added the mirror, or another machine switched it to this source.
            None => self.record(source).map_err(local),
        }
    }
}

fn first_line(source: &MirrorStatus) -> String {
    format!("{} {}\n", source.place.cluster, source.place.root)
}
