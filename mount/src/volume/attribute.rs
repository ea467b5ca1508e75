//! Shows and changes the attributes of files and directories.

use super::{OpenFile, Volume};
use crate::error::stale_errno;
use crate::inode::{Inode, WriteLock};
use crate::interface::{Attributes, FileKind};
use crate::limit::CACHE_TIME;
use crate::state::{Life, Naming, Validity};
use dfs_client::{FileTarget, Right, SessionId};
use dfs_core::wire::metadata::{AttributeChange, ExtendedChange, FileType};
use rustix::io::Errno;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

impl Volume {
    /// Returns the attributes for the kernel, with the changes that are not stored yet.
    pub fn attributes(&self, inode: &Inode) -> Attributes {
        let state = inode.state.lock();
        let (attributes, size) = (state.shown_attributes(), state.size());
        let (kind, mode, device) = match attributes.file_type {
            _ if state.is_directory() => (FileKind::Directory, 0o755, 0),
            FileType::Regular => (FileKind::File, 0o644, 0),
            FileType::Symlink => (FileKind::Link, 0o777, 0),
            FileType::Fifo => (FileKind::Fifo, 0o644, 0),
            FileType::Socket => (FileKind::Socket, 0o644, 0),
            FileType::CharacterDevice(device) => (FileKind::CharacterDevice, 0o600, device),
            FileType::BlockDevice(device) => (FileKind::BlockDevice, 0o600, device),
        };
        let stored = state.base().map_or(0, |base| base.info.data_bytes) + state.pending.dirty.data_bytes();
        // The kernel does not notice that a write clears set-ID bits, or that a commit changes the times of a directory.
        let may_change = state.has_set_id() || state.is_directory() && state.is_touched();
        // A file without an owner seems to belong to the user of the mount, who has not agreed to lend any rights to it.
        let lends_nothing = attributes.owner.is_none() && !state.is_directory();
        let shown_mode = attributes.mode.map(|mode| if lends_nothing { mode.without_set_id() } else { mode });
        Attributes {
            generation: state.removals,
            number: inode.number(),
            kind,
            size,
            stored_bytes: stored.min(size),
            modified: attributes.modified,
            accessed: attributes.accessed.unwrap_or(attributes.modified),
            changed: state.shown_changed(),
            mode: shown_mode.map_or(mode, u32::from) as u16,
            links: state.links.max(matches!(state.life, Life::Draft(_)).into()),
            device,
            valid: if may_change { Duration::ZERO } else { CACHE_TIME },
            owner: attributes.owner.unwrap_or(self.owner),
        }
    }

    /// Asks the cluster for the attributes if they are too old. The mount point keeps its attributes if its directory is gone.
    pub async fn update_attributes(&self, inode: &Inode) -> Result<(), Errno> {
        let is_old = inode.state.lock().needs_refresh(Instant::now());
        if is_old && self.refresh(inode).await? == Validity::Gone && inode.id != self.live.root {
            return Err(Errno::STALE);
        }
        Ok(())
    }

    /// Changes attributes and the size. While a file has pending changes, these are stored with them. `file` is the handle of
    /// `ftruncate`, which a `close` will follow.
    pub async fn set_attributes(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
        change: AttributeChange,
        size: Option<u64>,
        file: Option<&OpenFile>,
        session: Option<SessionId>,
    ) -> Result<(), Errno> {
        if size.is_some() && file.is_none() {
            self.confirm(inode).await?;
            self.require(inode, Right::Write.into()).await?;
            if inode.state.lock().is_sealed {
                return Err(Errno::PERM);
            }
        }
        let mut lock = inode.lock().await;
        file.map_or(Ok(()), OpenFile::check)?;
        if let Some(size) = size {
            lock = self.truncate(inode, lock, size).await?;
        } else if change == AttributeChange::default() {
            return Ok(());
        } else if inode.state.lock().conflicts_with(false) {
            lock = self.store_early(inode, lock).await?;
        }
        if !inode.state.lock().has_changes() {
            return self.store_attributes(inode, &lock, change, None, session).await;
        }
        inode.state.lock().handle_attributes(change, self.now());
        inode.state.lock().depend_on(session);
        if size.is_some() && file.is_none() {
            self.store(inode, lock).await?;
        }
        Ok(())
    }

    /// Sets or removes an extended attribute. `must_exist` says whether it must exist before, or must not.
    pub async fn set_extended(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
        change: ExtendedChange,
        must_exist: Option<bool>,
        session: Option<SessionId>,
    ) -> Result<(), Errno> {
        let mut lock = inode.lock().await;
        if inode.state.lock().life.is_local() {
            lock = self.store_early(inode, lock).await?;
        }
        let exists = inode.state.lock().extended.0.contains_key(&change.name);
        if must_exist == Some(!exists) {
            return Err(if exists { Errno::EXIST } else { Errno::NODATA });
        }
        self.store_attributes(inode, &lock, AttributeChange::default(), Some(change), session).await
    }

    async fn store_attributes(
        &self,
        inode: &Inode,
        _: &WriteLock,
        change: AttributeChange,
        extended: Option<ExtendedChange>,
        session: Option<SessionId>,
    ) -> Result<(), Errno> {
        let id = {
            let mut state = inode.state.lock();
            let changed = state.extended.clone().changed(extended.as_ref()).map_err(|_| Errno::NOSPC)?;
            if state.life.naming() == Naming::Absent || state.is_directory() && state.links == 0 {
                (state.attributes, state.extended) = (change.apply(state.attributes), changed);
                return Ok(());
            }
            state.id
        };
        let tree = self.client.tree().clone().in_session(session);
        let entry = tree.set_attributes(FileTarget::Inode(id), change, extended).await;
        let (entry, mut state) = (entry.map_err(stale_errno)?, inode.state.lock());
        state.handle_changed(&entry, Instant::now());
        if change.modified.is_some() {
            state.touched = None;
        }
        Ok(())
    }
}
