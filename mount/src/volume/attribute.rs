//! Shows and changes the attributes of files and directories.
//!
//! A change that other machines could meet is committed before its call returns. Otherwise it could undo a later one of theirs.

use super::{OpenFile, Volume};
use crate::error::stale_errno;
use crate::inode::{Inode, WriteLock};
use crate::interface::{Attributes, FileKind};
use crate::limit::CACHE_TIME;
use crate::state::{Author, Draft, DraftOrigin, Life, Naming};
use dfs_client::{ClientError, FileTarget, Right, SessionId};
use dfs_core::wire::metadata::{AttributeChange, ExtendedChange, FileOwner, FileType, ListEntry};
use rustix::io::Errno;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The attributes that one call changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AttributeUpdate {
    /// Everything but the owner.
    pub change: AttributeChange,
    pub user: Option<u32>,
    pub group: Option<u32>,
    /// True if the file must have a stored owner afterwards.
    pub needs_owner: bool,
}

impl Volume {
    /// Returns the attributes for the kernel, with the changes that are not stored yet.
    pub fn attributes(&self, inode: &Inode) -> Attributes {
        let mut state = inode.state.lock();
        state.handle_shown(Instant::now());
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
            valid: if may_change || state.is_expired() { Duration::ZERO } else { CACHE_TIME },
            owner: attributes.owner.unwrap_or(self.owner),
        }
    }

    /// Changes attributes and the size. `file` is the handle of `ftruncate`.
    pub async fn set_attributes(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
        update: AttributeUpdate,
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
            let change = self.complete(inode, update).await?;
            return self.truncate(inode, lock, size, change, Author { session, clears_set_id: false }).await;
        } else if update == AttributeUpdate::default() {
            return Ok(());
        }
        let must_store = {
            let state = inode.state.lock();
            // The commit of written bytes would set the time again, and clear set-ID bits.
            let sets_id = update.change.mode.is_some_and(|mode| mode != mode.without_set_id());
            let is_undone_by_writes = update.change.modified.is_some() || sets_id;
            if state.life.is_shared() { state.life.is_local() || is_undone_by_writes } else { state.is_frozen() }
        };
        if must_store {
            lock = self.store_early(inode, lock).await?;
        }
        let change = self.complete(inode, update).await?;
        let is_private = {
            let state = inode.state.lock();
            !state.life.is_shared() && state.has_changes()
        };
        if !is_private {
            return self.store_attributes(inode, &lock, change, None, session).await;
        }
        self.change_replaced_version(inode, change, session).await?;
        inode.state.lock().handle_attributes(change, self.now());
        inode.state.lock().depend_on(session);
        Ok(())
    }

    /// Returns the change for the cluster, which takes the user and the group together. The one that the call leaves as it is
    /// comes from a request of its own, because the known one may be outdated.
    async fn complete(&self, inode: &Inode, update: AttributeUpdate) -> Result<AttributeChange, Errno> {
        let AttributeUpdate { change, user, group, needs_owner } = update;
        let (mut stored, target) = {
            let state = inode.state.lock();
            let target = match &state.life {
                Life::Directory | Life::Stored(_) | Life::Published(..) => Some(FileTarget::Inode(state.id)),
                Life::Draft(Draft { path, origin: DraftOrigin::Changed, .. }) => Some(FileTarget::Path(path.clone())),
                Life::New(_) | Life::Nameless | Life::Draft(_) | Life::Abandoned(_) => None,
            };
            (state.shown_attributes().owner, target)
        };
        let is_partial = user.is_some() != group.is_some() || needs_owner && stored.is_none();
        if let Some(target) = target.filter(|_| is_partial) {
            match self.client.tree().find(target).await.map_err(stale_errno)? {
                Some(ListEntry::File(file)) => stored = file.attributes.owner,
                Some(ListEntry::Directory(directory)) => stored = directory.attributes.owner,
                None => {}
            }
        }
        let old = stored.unwrap_or(self.owner);
        let owner = FileOwner { user: user.unwrap_or(old.user), group: group.unwrap_or(old.group) };
        let changes_owner = user.or(group).is_some() || needs_owner && stored.is_none();
        Ok(AttributeChange { owner: changes_owner.then_some(owner), ..change })
    }

    /// Gives a new mode or owner also to the version that a draft will replace. The draft takes both from there.
    async fn change_replaced_version(
        &self,
        inode: &Inode,
        AttributeChange { mode, owner, clears_set_id, .. }: AttributeChange,
        session: Option<SessionId>,
    ) -> Result<(), Errno> {
        let path = inode.state.lock().life.replaced_path().cloned();
        let Some(path) = path.filter(|_| mode.is_some() || owner.is_some()) else { return Ok(()) };
        let change = AttributeChange { mode, owner, clears_set_id, ..AttributeChange::default() };
        match self.client.tree().clone().in_session(session).set_attributes(FileTarget::Path(path), change, None).await
        {
            Ok(_) | Err(ClientError::NotFound { .. }) => Ok(()),
            Err(error) => Err(stale_errno(error)),
        }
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
