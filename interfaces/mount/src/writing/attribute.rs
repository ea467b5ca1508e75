//! Changes the attributes of files and directories.
//!
//! If other machines can change the inode too, a change is committed, or deferred under a
//! delegation, before its call returns. Otherwise it could undo their later changes.

use super::{Requester, Writing};
use crate::error::stale_errno;
use crate::inode::{Inode, WriteLock};
use crate::interface::{AttributeRequest, Caller, NewTime};
use crate::kernel::OpenFile;
use crate::state::permissions::ROOT_USER;
use crate::state::{AttributeUpdate, Author, Draft, DraftName, DraftOrigin, Lifecycle};
use dfs_client::{ClientError, FileTarget, Tree};
use dfs_core::wire::metadata::{
    ACCESS_ACL, Acl, AttributeChange, CAPABILITY_ATTRIBUTE, Change, ChangeResult, ExtendedChange,
    FileMode, FileOwner, ListEntry, SetAttributes,
};
use rustix::io::Errno;
use std::sync::Arc;
use tokio::time::Instant;

impl Writing {
    /// Converts the kernel's `setattr` request to an update, which may also clear the set-ID bits.
    pub fn plan_attribute_update(
        &self,
        inode: &Inode,
        request: AttributeRequest,
        caller: Caller,
    ) -> AttributeUpdate {
        let AttributeRequest { mode, user, group, size, modified, accessed, .. } = request;

        let now = self.context.now();
        let resolve = |time: NewTime| match time {
            NewTime::At(time) => time,
            NewTime::Now => now,
        };
        let modified = modified.map(resolve);
        let accessed = accessed.map(resolve);

        let state = inode.state.lock();
        let has_set_id = state.shown().has_set_id();
        let is_file = !state.is_directory();
        drop(state);

        // As on a local file system, a change of owner or an unprivileged modification clears a
        // file's set-ID bits, unless the request sets the mode itself.
        let is_unprivileged_change = caller.clears_set_id && (has_set_id || size.is_some());
        let changes_owner = user.is_some() || group.is_some();
        let clears_set_id = is_file && mode.is_none() && (is_unprivileged_change || changes_owner);

        // Store an owner together with set-ID bits, because mounts ignore them on a file without an
        // owner.
        let mode = mode.map(FileMode::from);
        let needs_owner = is_file && mode.is_some_and(|mode| mode != mode.without_set_id());

        let change = AttributeChange { modified, accessed, mode, owner: None, clears_set_id };
        AttributeUpdate { change, user, group, needs_owner }
    }

    /// Changes attributes and the size. `file` is the handle of `ftruncate`.
    ///
    /// `user` is the caller, or `None` if a writable handle is enough for the change.
    pub async fn set_attributes(
        &self,
        inode: &Arc<Inode>,
        update: AttributeUpdate,
        size: Option<u64>,
        file: Option<&OpenFile>,
        user: Option<u32>,
        requester: Requester,
    ) -> Result<(), Errno> {
        let session = requester.session;

        let mut lock = self.write_back.fold(inode, self.losses.lock_inode(inode).await).await?;
        if let Some((file, size)) = file.zip(size) {
            file.check()?;

            // Many programs truncate a file that they have just created. Skip the commit, unless
            // another machine has written to the file since.
            let is_empty = || inode.state.lock().plan().is_left_empty_by(file.writer);
            if size == 0
                && update.change.mode.is_none()
                && is_empty()
                && Box::pin(self.names.refresh(inode)).await.is_ok()
                && is_empty()
            {
                return self.context.session.check(session);
            }
            inode.state.lock().edit().resize_file(file.writer, size);
        }

        // Store a new file before the check, because that can lead to another machine's file.
        let must_store = match size {
            Some(_) => user.is_some() && inode.is_local() && inode.is_shared(),
            None if update == AttributeUpdate::default() => return Ok(()),
            None => inode.state.lock().plan().must_store_before(update.change),
        };
        if must_store {
            lock = self.write_back.store_early(inode, lock).await?;
        }
        if let Some(user) = user {
            self.names.check_user(inode, user)?;
        }

        if let Some(size) = size {
            self.deferred
                .assign_subqueue(inode, file.map_or(requester.subqueue, |file| file.subqueue));
            // The cached owner is good enough here, because the kernel never changes the owner and
            // the size together.
            let change =
                inode.state.lock().shown().complete_update(update, self.context.ownership.stored());
            return self
                .truncate(
                    inode,
                    lock,
                    size,
                    change,
                    Author {
                        session,
                        uid: requester.uid,
                        process: requester.process,
                        clears_set_id: false,
                    },
                )
                .await;
        }
        if !inode.state.lock().has_private_changes() {
            return self.store_attributes(inode, &lock, update, None, requester).await;
        }

        // No other machine can change this file, so add the update to its pending changes.
        let inherited_owner = self.change_replaced_version(inode, update, user, requester).await?;
        self.context.session.check(session)?;

        let mut state = inode.state.lock();
        let change = state.shown().complete_update(update, self.context.ownership.stored());
        let owner = change.owner.map(|owner| inherited_owner.unwrap_or(owner));
        state.edit().handle_attributes(AttributeChange { owner, ..change }, self.context.now());
        state.edit().depend_on(session);
        Ok(())
    }

    /// Returns the change that makes an attribute update.
    ///
    /// If it sets only the user or only the group, the cluster keeps the other one unchanged.
    fn plan_update(
        &self,
        target: FileTarget,
        update: AttributeUpdate,
        extended: Option<ExtendedChange>,
    ) -> Change<()> {
        let mut request = SetAttributes { target, change: update.change, owner: None, extended };
        match update.owner_change(self.context.ownership.stored()) {
            // With both user and group given, the old owner is irrelevant.
            Some(owner) if update.user.is_some() && update.group.is_some() => {
                request.change.owner = Some(owner.apply(None));
            }
            owner => request.owner = owner,
        }
        Change::SetAttributes(request)
    }

    /// Applies a chmod or chown of a draft (unpublished version) to the version that it replaces.
    ///
    /// The draft inherits that version's mode and owner when it is published. Returns the version's
    /// owner, or `None` if no version was changed. Fails with `EPERM` if `user` does not own it.
    async fn change_replaced_version(
        &self,
        inode: &Inode,
        update: AttributeUpdate,
        user: Option<u32>,
        requester: Requester,
    ) -> Result<Option<FileOwner>, Errno> {
        let (path, origin) = match inode.state.lock().lifecycle() {
            Lifecycle::Draft(Draft { path, origin, .. }) => {
                (FileTarget::Path(path.clone()), *origin)
            }
            _ => return Ok(None),
        };

        let AttributeChange { mode, clears_set_id, .. } = update.change;
        let changes_mode_or_owner =
            mode.is_some() || update.user.is_some() || update.group.is_some();
        if matches!(origin, DraftOrigin::CreatedExclusively(_)) || !changes_mode_or_owner {
            return Ok(None);
        }

        // Another machine may have taken, replaced or removed the name since the draft was opened.
        let entry = self.context.client.tree().find(path).await.map_err(stale_errno)?;
        let Some(ListEntry::File(version)) = entry else {
            if origin != DraftOrigin::Changed {
                inode.state.lock().edit().handle_draft_adjusted(DraftName::Free);
            }
            return Ok(None);
        };

        // The kernel has checked only the draft's owner.
        let owner = self.context.ownership.shown_owner(version.attributes.owner);
        if user.is_some_and(|user| user != ROOT_USER && user != owner.user) {
            return Err(Errno::PERM);
        }
        inode.state.lock().edit().handle_draft_adjusted(DraftName::Taken);

        let target = FileTarget::Inode(version.inode);
        let change = AttributeChange { mode, clears_set_id, ..AttributeChange::default() };
        let request = self.plan_update(target, AttributeUpdate { change, ..update }, None);
        match send_update(&self.deferred.tree_for(requester)?, request).await {
            Ok(entry) => Ok(entry.attributes().owner),
            Err(ClientError::NotFound { .. }) => Ok(None),
            Err(error) => Err(stale_errno(error)),
        }
    }

    /// Sets or removes an extended attribute.
    ///
    /// `must_exist` is `Some(true)` if the attribute must already exist, and `Some(false)` if it
    /// must not.
    pub async fn set_extended(
        &self,
        inode: &Arc<Inode>,
        change: ExtendedChange,
        must_exist: Option<bool>,
        user: u32,
        requester: Requester,
    ) -> Result<(), Errno> {
        // Treat an access control list without a mask as a change of mode. `cp -p` sets modes in
        // this way, and a new file need not be stored for that.
        let acl = if change.name == ACCESS_ACL {
            change.value.as_deref().and_then(Acl::decode)
        } else {
            None
        };
        let mode = acl.and_then(|acl| inode.state.lock().shown().mode_for_acl(&acl));
        if mode.is_some() {
            let update = AttributeUpdate {
                change: AttributeChange { mode, ..Default::default() },
                ..Default::default()
            };
            return self.set_attributes(inode, update, None, None, Some(user), requester).await;
        }

        let mut lock = self.losses.lock_inode(inode).await;

        // A commit drops capabilities, so earlier writes must be stored first. A draft always has
        // another commit ahead.
        let is_capability = change.name == CAPABILITY_ATTRIBUTE;
        if is_capability && change.value.is_some() && inode.is_draft() {
            return Err(Errno::NOTSUP);
        }
        if inode.is_local() || is_capability {
            lock = self.write_back.store_early(inode, lock).await?;
        }
        self.names.check_user(inode, user)?;

        let exists = inode.state.lock().has_extended(&change.name);
        match must_exist {
            Some(true) if !exists => return Err(Errno::NODATA),
            Some(false) if exists => return Err(Errno::EXIST),
            _ => {}
        }

        self.store_attributes(inode, &lock, AttributeUpdate::default(), Some(change), requester)
            .await
    }

    /// Commits or defers an attribute update, and caches the result.
    ///
    /// An inode that only this mount can reach is updated locally instead.
    async fn store_attributes(
        &self,
        inode: &Arc<Inode>,
        _: &WriteLock,
        update: AttributeUpdate,
        extended: Option<ExtendedChange>,
        requester: Requester,
    ) -> Result<(), Errno> {
        let Some(id) = inode.state.lock().edit().begin_update(
            update,
            extended.as_ref(),
            self.context.ownership.stored(),
        )?
        else {
            return Ok(());
        };

        let change = self.plan_update(FileTarget::Inode(id), update, extended);
        let requester = Requester {
            subqueue: self.deferred.subqueue_for(inode, requester.subqueue),
            ..requester
        };
        let entry =
            match self.deferred.defer(change.clone(), vec![Arc::clone(inode)], requester).await {
                Some(ChangeResult::SetAttributes(entry)) => entry,
                _ => send_update(&self.deferred.tree_for(requester)?, change)
                    .await
                    .map_err(stale_errno)?,
            };
        inode.state.lock().commits().handle_updated(update, &entry, Instant::now());
        Ok(())
    }
}

/// Sends a change from [`Writing::plan_update`] to the cluster.
async fn send_update(tree: &Tree, change: Change<()>) -> Result<ListEntry, ClientError> {
    match change {
        Change::SetAttributes(request) => tree.update(request).await,
        _ => unreachable!("an update changes only attributes"),
    }
}
