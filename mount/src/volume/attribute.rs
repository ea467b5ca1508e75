//! Shows and changes the attributes of files and directories.
//!
//! If other machines can change the inode too, a change is committed before its call returns. Otherwise it could undo their later changes.

use super::{OpenFile, Volume};
use crate::error::stale_errno;
use crate::inode::{Inode, WriteLock};
use crate::interface::{Attributes, FileKind};
use crate::limit::CACHE_TIME;
use crate::state::{Author, Draft, DraftOrigin, InodeState, Lifecycle, Naming};
use dfs_client::{ClientError, FileTarget, Right, SessionId};
use dfs_core::limit::LARGE_ATTRIBUTES_BYTES_MAX;
use dfs_core::wire::metadata::{ACCESS_ACL, Acl};
use dfs_core::wire::metadata::{AttributeChange, ChangeOwner, ExtendedChange, FileOwner, FileType, ListEntry};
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
        // It would also take the size of an older revision for the end of an open file.
        let may_change = state.has_set_id()
            || state.is_directory() && state.is_touched()
            || state.handles > 0 && state.has_gone_back();
        // A file without an owner seems to belong to the user of the mount, who has not agreed to lend any rights to it.
        // So its set-ID bits are hidden. In a personal mount, the same applies to the files of other users.
        let owner = attributes.owner.filter(|owner| !self.settings.is_personal || owner.user == self.stored_owner.user);
        let lends_nothing = owner.is_none() && !state.is_directory();
        let shown_mode = state.shown_mode().map(|mode| if lends_nothing { mode.without_set_id() } else { mode });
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
            links: state.links.max(matches!(state.lifecycle, Lifecycle::Draft(_)).into()),
            device,
            valid: if may_change || state.is_expired() { Duration::ZERO } else { CACHE_TIME },
            owner: owner.filter(|_| !self.settings.is_personal).unwrap_or(self.owner),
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
        let mut lock = self.lock_inode(inode).await;
        file.map_or(Ok(()), OpenFile::check)?;
        if let Some(size) = size {
            // The kernel changes no owner together with the size.
            let change = self.complete(&inode.state.lock(), update);
            return self.truncate(inode, lock, size, change, Author { session, clears_set_id: false }).await;
        } else if update == AttributeUpdate::default() {
            return Ok(());
        }
        let must_store = {
            let state = inode.state.lock();
            // Store pending writes first if their commit would undo this change: it sets the time again, and clears set-ID bits.
            let sets_id = update.change.mode.is_some_and(|mode| mode != mode.without_set_id());
            let is_undone_by_writes = update.change.modified.is_some() || sets_id;
            // Only the cluster changes an access control list.
            let changes_acl = update.change.mode.is_some() && state.extended.0.contains_key(ACCESS_ACL);
            if state.lifecycle.is_shared() {
                state.lifecycle.is_local() || is_undone_by_writes
            } else {
                state.is_frozen() || changes_acl
            }
        };
        if must_store {
            lock = self.store_early(inode, lock).await?;
        }
        let is_private = {
            let state = inode.state.lock();
            !state.lifecycle.is_shared() && state.has_changes()
        };
        if !is_private {
            return self.store_attributes(inode, &lock, update, None, session).await;
        }
        let owner = self.change_replaced_version(inode, update, session).await?;
        self.check_session(session)?;
        let mut state = inode.state.lock();
        let change = self.complete(&state, update);
        state.handle_attributes(
            AttributeChange { owner: change.owner.map(|own| owner.unwrap_or(own)), ..change },
            self.now(),
        );
        state.depend_on(session);
        Ok(())
    }

    /// Returns the request that changes the user or the group, or that gives the file an owner.
    fn owner_change(&self, target: FileTarget, update: AttributeUpdate) -> Option<ChangeOwner> {
        let AttributeUpdate { change, user, group, needs_owner } = update;
        (user.or(group).is_some() || needs_owner).then_some(ChangeOwner {
            target,
            user,
            group,
            default: self.stored_owner,
            change,
        })
    }

    /// Converts an update to a change. If the update sets only a part of the owner, the rest comes from the cached owner.
    fn complete(&self, state: &InodeState, update: AttributeUpdate) -> AttributeChange {
        let known = state.shown_attributes().owner;
        let update = AttributeUpdate { needs_owner: update.needs_owner && known.is_none(), ..update };
        self.owner_change(FileTarget::Inode(state.id), update).map_or(update.change, |request| request.completed(known))
    }

    async fn send_update(
        &self,
        target: FileTarget,
        update: AttributeUpdate,
        extended: Option<ExtendedChange>,
        session: Option<SessionId>,
    ) -> Result<ListEntry, ClientError> {
        let tree = self.client.tree().clone().in_session(session);
        match self.owner_change(target.clone(), update) {
            Some(whole) if update.user.and(update.group).is_some() => {
                tree.set_attributes(target, whole.completed(None), None).await
            }
            Some(partial) => tree.change_owner(partial).await,
            None => tree.set_attributes(target, update.change, extended).await,
        }
    }

    /// Gives a new mode or owner also to the version that a draft will replace, and returns the owner of that version. The draft
    /// takes both from there.
    async fn change_replaced_version(
        &self,
        inode: &Inode,
        update: AttributeUpdate,
        session: Option<SessionId>,
    ) -> Result<Option<FileOwner>, Errno> {
        let (path, origin) = match &inode.state.lock().lifecycle {
            Lifecycle::Draft(Draft { path, origin, .. }) => (FileTarget::Path(path.clone()), *origin),
            _ => return Ok(None),
        };
        let AttributeChange { mode, clears_set_id, .. } = update.change;
        if origin == DraftOrigin::CreatedExclusively || mode.is_none() && update.user.or(update.group).is_none() {
            return Ok(None);
        } else if origin != DraftOrigin::Changed {
            // Another machine may have created the name meanwhile.
            let found = self.client.tree().find(path.clone()).await.map_err(stale_errno)?;
            if !matches!(found, Some(ListEntry::File(_))) {
                inode.state.lock().lifecycle.set_draft_origin(DraftOrigin::CreatedAndAdjusted);
                return Ok(None);
            }
            inode.state.lock().lifecycle.set_draft_origin(DraftOrigin::Changed);
        }
        let change = AttributeChange { mode, clears_set_id, ..AttributeChange::default() };
        match self.send_update(path, AttributeUpdate { change, ..update }, None, session).await {
            Ok(entry) => Ok(entry.attributes().owner),
            Err(ClientError::NotFound { .. }) => Ok(None),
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
        // Treat an access control list without a mask as a change of mode. `cp -p` sets modes in this way, and a new file
        // need not be stored for that.
        let plain = change.value.as_deref().filter(|_| change.name == ACCESS_ACL).and_then(Acl::decode);
        let mode = plain.filter(|acl| acl.mask.is_none()).and_then(|acl| {
            let state = inode.state.lock();
            let special = u32::from(state.shown_mode()?) & 0o7000;
            (state.lifecycle.is_local() && state.extended.0.is_empty())
                .then(|| (special | u32::from(acl.permissions())).into())
        });
        if mode.is_some() {
            let update =
                AttributeUpdate { change: AttributeChange { mode, ..Default::default() }, ..Default::default() };
            return self.set_attributes(inode, update, None, None, session).await;
        }
        let mut lock = self.lock_inode(inode).await;
        if inode.state.lock().lifecycle.is_local() {
            lock = self.store_early(inode, lock).await?;
        }
        let exists = inode.state.lock().extended.0.contains_key(&change.name);
        if must_exist == Some(!exists) {
            return Err(if exists { Errno::EXIST } else { Errno::NODATA });
        }
        self.store_attributes(inode, &lock, AttributeUpdate::default(), Some(change), session).await
    }

    async fn store_attributes(
        &self,
        inode: &Inode,
        _: &WriteLock,
        update: AttributeUpdate,
        extended: Option<ExtendedChange>,
        session: Option<SessionId>,
    ) -> Result<(), Errno> {
        let id = {
            let mut state = inode.state.lock();
            let mut changed = (self.complete(&state, update).apply(state.attributes), state.extended.clone());
            if let Some(change) = &extended {
                change.apply(&mut changed.0, &mut changed.1).map_err(|_| Errno::INVAL)?;
                if changed.1.bytes() > LARGE_ATTRIBUTES_BYTES_MAX {
                    return Err(Errno::NOSPC);
                }
            }
            if state.lifecycle.naming() == Naming::Absent || state.is_directory() && state.links == 0 {
                (state.attributes, state.extended) = changed;
                return Ok(());
            }
            state.id
        };
        let entry = self.send_update(FileTarget::Inode(id), update, extended, session).await;
        let (entry, mut state) = (entry.map_err(stale_errno)?, inode.state.lock());
        state.handle_changed(&entry, Instant::now());
        if update.change.modified.is_some() {
            state.touched = None;
        }
        Ok(())
    }
}
