//! Shows and changes the attributes of files and directories.

use super::{OpenFile, Volume};
use crate::error::stale_errno;
use crate::inode::{Inode, WriteLock};
use crate::interface::{Attributes, FileKind};
use crate::limit::CACHE_TIME;
use crate::state::StoredEntry;
use dfs_client::{ClientError, FileTarget};
use dfs_core::wire::metadata::{AttributeChange, ExtendedChange};
use rustix::io::Errno;
use std::sync::Arc;

impl Volume {
    /// Returns the attributes for the kernel, with the changes that are not stored yet.
    pub fn attributes(&self, inode: &Inode) -> Attributes {
        let state = inode.state.lock();
        let (attributes, size) = (state.shown_attributes(), state.size());
        let (kind, mode) = match (state.is_directory(), attributes.is_link) {
            (true, _) => (FileKind::Directory, 0o755),
            (false, true) => (FileKind::Link, 0o777),
            (false, false) => (FileKind::File, 0o644),
        };
        let stored = state.file().filter(|_| !state.has_changes()).map_or(size, |file| file.info.stored_bytes);
        Attributes {
            number: inode.number,
            kind,
            size,
            stored_bytes: stored.min(size),
            modified: attributes.modified,
            mode: attributes.mode.map_or(mode, u32::from) as u16,
            links: u32::from(!state.is_unlinked),
            owner: attributes.owner.unwrap_or(self.owner),
        }
    }

    /// Asks the cluster for the attributes if they are too old.
    pub async fn update_attributes(&self, inode: &Inode) -> Result<(), Errno> {
        let is_old = {
            let state = inode.state.lock();
            state.known_since.elapsed() >= CACHE_TIME && !state.has_changes() && !state.is_unlinked
        };
        if is_old && !self.is_cluster_root(inode) {
            self.refresh(inode, false).await?;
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
    ) -> Result<(), Errno> {
        let mut lock = inode.lock().await;
        file.map_or(Ok(()), OpenFile::check)?;
        if let Some(size) = size {
            lock = self.truncate(inode, lock, size).await?;
        } else if change == AttributeChange::default() {
            return Ok(());
        } else if inode.state.lock().conflicts_with(false) {
            lock = self.store(inode, lock).await?;
        }
        if !inode.state.lock().has_changes() {
            return self.store_attributes(inode, &lock, change, None).await;
        }
        {
            let pending = &mut inode.state.lock().pending;
            pending.attributes = pending.attributes.then(change);
        }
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
    ) -> Result<(), Errno> {
        if self.is_cluster_root(inode) {
            return Err(Errno::NOTSUP);
        }
        let mut lock = inode.lock().await;
        if inode.state.lock().is_new() {
            lock = self.store(inode, lock).await?;
        }
        let exists = inode.state.lock().extended.0.contains_key(&change.name);
        if must_exist == Some(!exists) {
            return Err(if exists { Errno::EXIST } else { Errno::NODATA });
        }
        self.store_attributes(inode, &lock, AttributeChange::default(), Some(change)).await
    }

    pub(super) async fn store_attributes(
        &self,
        inode: &Inode,
        _: &WriteLock,
        mut change: AttributeChange,
        extended: Option<ExtendedChange>,
    ) -> Result<(), Errno> {
        let _paths = self.renames.read().await;
        let (file, changed, is_local) = {
            let state = inode.state.lock();
            if state.is_directory() {
                change.modified.get_or_insert(state.shown_attributes().modified);
            }
            let changed = state.extended.clone().changed(extended.as_ref()).map_err(|_| Errno::NOSPC)?;
            (state.file().cloned(), changed, state.is_unlinked || self.is_cluster_root(inode))
        };
        if !is_local {
            let name = self.name(inode)?;
            let set = |target| self.client.tree().set_attributes(target, change, extended.clone());
            let mut outcome =
                set(file.as_ref().map_or(FileTarget::Name(name.clone()), |file| FileTarget::Id(file.info.file))).await;
            if let (Err(ClientError::NotFound { .. }), Some(file)) = (&outcome, file)
                && let Some(latest) = self.find_latest(&file.info, name).await.map_err(stale_errno)?
            {
                outcome = set(FileTarget::Id(latest.file)).await;
            }
            outcome.map_err(stale_errno)?;
        }
        inode.mark_changed();
        let mut state = inode.state.lock();
        (state.attributes, state.extended) = (change.apply(state.attributes), changed);
        if state.is_directory() {
            (state.stored, state.pending.attributes.modified) = (StoredEntry::Directory { is_kept: true }, None);
        }
        Ok(())
    }
}
