//! Resolves each snapshot's name once, so that a command never mixes two snapshots.
//!
//! A name can pass to another snapshot: a mirror replaces `latest`, and a user can delete a
//! snapshot and take it again. A *pin* binds the name to the snapshot's number, which every entry
//! in a reply carries. A reply without entries counts only if the snapshot still has its name
//! afterwards. Requests follow a renamed snapshot, and fail once it is gone. See
//! docs/internals/mirrors.md.

mod renaming;

pub(crate) use renaming::{PathReply, PathRequest};

use super::ClientContext;
use crate::files::error::{ClientError, ErrorKind, Subject};
use dfs_core::types::id::{CommitNumber, Revision};
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::wire::metadata::{
    FileTarget, FindEntry, LATEST_SNAPSHOT, ListEntry, ListSnapshots, MIRROR_PREFIX,
    OpenInSnapshot, SNAPSHOTS_DIRECTORY,
};
use dfs_transport::lock::Mutex;
use renaming::Renaming;
use std::collections::BTreeMap;

/// Maximum number of tries for a request whose snapshots are renamed meanwhile.
pub(crate) const PINNED_TRIES_MAX: u32 = 4;

/// A client's pins, by [`SnapshotPin::path`].
#[derive(Debug, Default)]
pub(crate) struct SnapshotPins(Mutex<BTreeMap<NameBytes, SnapshotPin>>);

/// The snapshot that a path named when the client first used it.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotPin {
    /// `DIRECTORY/.snapshots/NAME`, as the caller spells it.
    path: FileName,
    /// The last known path of the snapshot.
    current_path: FileName,
    /// The snapshot's top directory.
    root: Revision,
}

impl SnapshotPin {
    /// Returns the last known name of the snapshot.
    pub(crate) fn name(&self) -> String {
        String::from_utf8_lossy(self.current_path.base()).into_owned()
    }

    /// Returns true if the snapshot may be a mirror's checkpoint, which needs keep-alives.
    fn may_be_checkpoint(&self) -> bool {
        let name = self.name();
        name == LATEST_SNAPSHOT || name.starts_with(MIRROR_PREFIX)
    }

    fn gone(&self) -> ClientError {
        ClientError::SnapshotGone { path: self.path.clone() }
    }
}

impl SnapshotPins {
    fn get(&self, path: &FileName) -> Option<SnapshotPin> {
        self.0.lock().get(&NameBytes::from(path)).cloned()
    }

    /// Adds a pin unless a concurrent request was first, and returns the path's pin.
    fn add(&self, pin: SnapshotPin) -> SnapshotPin {
        self.0.lock().entry(NameBytes::from(&pin.path)).or_insert(pin).clone()
    }

    pub(crate) fn checkpoints(&self) -> Vec<Revision> {
        self.0.lock().values().filter(|pin| pin.may_be_checkpoint()).map(|pin| pin.root).collect()
    }
}

impl ClientContext {
    /// Sends a request that reads a path. If that leads into a snapshot, reads the pinned one.
    pub(crate) async fn ask_by_path<R: PathRequest<Reply: PathReply>>(
        &self,
        request: &R,
        subject: Subject<'_>,
    ) -> Result<R::Reply, ClientError> {
        if self.snapshot_pins.is_some()
            && let Some(prefix) = request.prefix()
        {
            for path in snapshot_paths(&prefix) {
                if let Some(pin) = Box::pin(self.pin_snapshot(path)).await? {
                    return Box::pin(self.ask_pinned(request, subject, pin)).await;
                }
            }
        }
        self.leader.ask(request, subject).await
    }

    /// Sends a request with the snapshot's current name, and restores the caller's in the reply.
    async fn ask_pinned<R: PathRequest<Reply: PathReply>>(
        &self,
        request: &R,
        subject: Subject<'_>,
        mut pin: SnapshotPin,
    ) -> Result<R::Reply, ClientError> {
        for _ in 0..PINNED_TRIES_MAX {
            let mut request = request.clone();
            request.rename(Renaming { from: &pin.path, to: &pin.current_path })?;
            let result = self.leader.ask(&request, subject).await;

            let is_conclusive = match &result {
                Ok(reply) => reply.snapshot() == Some(pin.root.commit),
                Err(error) => error.kind() == ErrorKind::Unavailable,
            };
            if is_conclusive || !self.follow_rename(&mut pin).await? {
                let mut reply = result?;
                reply.rename(Renaming { from: &pin.current_path, to: &pin.path })?;
                return Ok(reply);
            }
        }
        Err(pin.gone())
    }

    /// Returns the pin for `DIRECTORY/.snapshots/NAME`, and creates it on first use.
    ///
    /// Returns `None` if the caller sees no such snapshot, or if this client pins none.
    pub(crate) async fn pin_snapshot(
        &self,
        path: FileName,
    ) -> Result<Option<SnapshotPin>, ClientError> {
        let Some(pins) = &self.snapshot_pins else { return Ok(None) };
        if let Some(pin) = pins.get(&path) {
            return Ok(Some(pin));
        }

        for _ in 0..PINNED_TRIES_MAX {
            let Some(root) = self.find_snapshot(&path).await? else { return Ok(None) };
            let pin = SnapshotPin { path: path.clone(), current_path: path.clone(), root };

            // Send the first keep-alive. It finds nothing if a round has just ended.
            let keep_alive = OpenInSnapshot { start: root, name: None };
            if !pin.may_be_checkpoint()
                || self.leader.ask(&keep_alive, Subject::Cluster).await?.entry.is_some()
            {
                return Ok(Some(pins.add(pin)));
            }
        }
        Err(ClientError::SnapshotGone { path })
    }

    /// Updates a pin if its snapshot was renamed, and returns true in that case.
    ///
    /// Fails if the snapshot was deleted, or its directory was moved.
    pub(crate) async fn follow_rename(&self, pin: &mut SnapshotPin) -> Result<bool, ClientError> {
        if self.find_snapshot(&pin.current_path).await? == Some(pin.root) {
            return Ok(false);
        }

        let number = pin.root.commit;
        let request = ListSnapshots {
            directory: FileTarget::Inode(pin.root.inode.original()),
            after: number.0.checked_sub(1).map(CommitNumber),
        };
        let snapshots = match self.leader.ask(&request, Subject::Cluster).await {
            Err(error) if error.kind() == ErrorKind::Unavailable => return Err(error),
            result => result.unwrap_or_default(),
        };
        let info = snapshots
            .first()
            .filter(|info| info.number == number && info.name != pin.name())
            .ok_or_else(|| pin.gone())?;

        let parent = pin.path.as_bytes().strip_suffix(pin.path.base()).unwrap_or_default();
        pin.current_path = FileName::new(NameBytes::concat(&[parent, info.name.as_bytes()]))?;
        if let Some(pins) = &self.snapshot_pins {
            pins.0.lock().insert(NameBytes::from(&pin.path), pin.clone());
        }
        Ok(true)
    }

    /// Returns the top directory of the snapshot that has this path now, if the caller can see it.
    async fn find_snapshot(&self, path: &FileName) -> Result<Option<Revision>, ClientError> {
        let request = FindEntry { target: path.clone().into() };
        match self.leader.ask(&request, Subject::File(&request.target)).await {
            Ok(reply) => Ok(reply.entry.as_ref().and_then(ListEntry::in_snapshot)),
            Err(error) if error.kind() == ErrorKind::Unavailable => Err(error),
            Err(_) => Ok(None),
        }
    }
}

/// Returns the ancestors of a prefix that have the form `DIRECTORY/.snapshots/NAME`.
///
/// There can be several, because `.snapshots` is an ordinary name in a directory without snapshots.
fn snapshot_paths(prefix: &[u8]) -> Vec<FileName> {
    let mut paths = Vec::new();
    let mut previous: &[u8] = b"";
    let mut start = 0;

    for component in prefix.split(|byte| *byte == b'/') {
        let end = start + component.len();
        if previous == SNAPSHOTS_DIRECTORY.as_bytes() && end < prefix.len() {
            paths.extend(FileName::new(&prefix[..end]));
        }
        previous = component;
        start = end + 1;
    }
    paths
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_name_after_the_snapshots_directory_is_pinned() {
        let paths = |prefix: &str| {
            Vec::from_iter(snapshot_paths(prefix.as_bytes()).iter().map(ToString::to_string))
        };

        assert_eq!(
            paths(".snapshots/a/.snapshots/b/c"),
            [".snapshots/a", ".snapshots/a/.snapshots/b"]
        );
        for prefix in ["", "p/.snapshots/", "p/.snapshots/lat", "p/my.snapshots/a/"] {
            assert!(paths(prefix).is_empty(), "{prefix}");
        }
    }
}
