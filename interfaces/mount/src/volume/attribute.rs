//! Shows and changes the attributes of files and directories.
//!
//! If other machines can change the inode too, a change is committed, or deferred under a
//! delegation, before its call returns. Otherwise it could undo their later changes.

use super::{OpenFile, Requester, Volume};
use crate::error::stale_errno;
use crate::inode::{Inode, WriteLock};
use crate::interface::Attributes;
use crate::permissions::ROOT_USER;
use crate::state::{AttributeUpdate, Author, Draft, DraftName, DraftOrigin, Lifecycle};
use dfs_client::{ClientError, FileTarget, Right, Tree};
use dfs_core::wire::metadata::{
    ACCESS_ACL, Acl, AttributeChange, CAPABILITY_ATTRIBUTE, Change, ChangeResult, ExtendedChange,
    FileOwner, ListEntry, SetAttributes,
};
use rustix::io::Errno;
use std::sync::Arc;
use tokio::time::Instant;

impl Volume {
    /// Returns the attributes for the kernel, with the changes that are not stored yet.
    pub fn attributes(&self, inode: &Inode) -> Attributes {
        let mut attributes =
            inode.state.lock().show(inode.number(), self.ownership, Instant::now());
        attributes.generation += self.live.first_generation(inode.id);
        attributes
    }

    /// Changes attributes and the size. `file` is the handle of `ftruncate`.
    ///
    /// `user` is the caller, or `None` if a writable handle is enough for the change.
    pub async fn set_attributes(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
        update: AttributeUpdate,
        size: Option<u64>,
        file: Option<&OpenFile>,
        user: Option<u32>,
        requester: Requester,
    ) -> Result<(), Errno> {
        let session = requester.session;

        // truncate(2) has no handle, so make the checks that `open` would have made.
        if size.is_some() && file.is_none() {
            self.confirm(inode).await?;
            self.require(inode, Right::Write.into()).await?;
            if inode.is_sealed() {
                return Err(Errno::PERM);
            }
        }

        let mut lock = self.lock_inode(inode).await;
        if let Some(file) = file {
            file.check()?;
        }

        // Store a new file before the check, because that can lead to another machine's file.
        let must_store = match size {
            Some(_) => user.is_some() && inode.is_local() && inode.is_shared(),
            None if update == AttributeUpdate::default() => return Ok(()),
            None => inode.state.lock().must_store_before(update.change),
        };
        if must_store {
            lock = self.store_early(inode, lock).await?;
        }
        if let Some(user) = user {
            self.check_user(inode, user)?;
        }

        if let Some(size) = size {
            self.assign_subqueue(inode, file.map_or(requester.subqueue, |file| file.subqueue));
            // The cached owner is good enough here, because the kernel never changes the owner and
            // the size together.
            let change = inode.state.lock().complete_update(update, self.ownership.stored());
            return self
                .truncate(inode, lock, size, change, Author { session, clears_set_id: false })
                .await;
        }
        if !inode.state.lock().has_private_changes() {
            return self.store_attributes(inode, &lock, update, None, requester).await;
        }

        // No other machine can change this file, so add the update to its pending changes.
        let inherited_owner = self.change_replaced_version(inode, update, user, requester).await?;
        self.session.check(session)?;

        let mut state = inode.state.lock();
        let change = state.complete_update(update, self.ownership.stored());
        let owner = change.owner.map(|owner| inherited_owner.unwrap_or(owner));
        state.handle_attributes(AttributeChange { owner, ..change }, self.now());
        state.depend_on(session);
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
        match update.owner_change(self.ownership.stored()) {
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
        if origin == DraftOrigin::CreatedExclusively || !changes_mode_or_owner {
            return Ok(None);
        }

        // Another machine may have taken, replaced or removed the name since the draft was opened.
        let entry = self.client.tree().find(path).await.map_err(stale_errno)?;
        let Some(ListEntry::File(version)) = entry else {
            if origin != DraftOrigin::Changed {
                inode.state.lock().handle_draft_adjusted(DraftName::Free);
            }
            return Ok(None);
        };

        // The kernel has checked only the draft's owner.
        let owner = self.ownership.shown_owner(version.attributes.owner);
        if user.is_some_and(|user| user != ROOT_USER && user != owner.user) {
            return Err(Errno::PERM);
        }
        inode.state.lock().handle_draft_adjusted(DraftName::Taken);

        let target = FileTarget::Inode(version.inode);
        let change = AttributeChange { mode, clears_set_id, ..AttributeChange::default() };
        let request = self.plan_update(target, AttributeUpdate { change, ..update }, None);
        match send_update(&self.tree_for(requester)?, request).await {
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
        self: &Arc<Self>,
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
        let mode = acl.and_then(|acl| inode.state.lock().mode_for_acl(&acl));
        if mode.is_some() {
            let update = AttributeUpdate {
                change: AttributeChange { mode, ..Default::default() },
                ..Default::default()
            };
            return self.set_attributes(inode, update, None, None, Some(user), requester).await;
        }

        let mut lock = self.lock_inode(inode).await;

        // A commit drops capabilities, so earlier writes must be stored first. A draft always has
        // another commit ahead.
        let is_capability = change.name == CAPABILITY_ATTRIBUTE;
        if is_capability && change.value.is_some() && inode.is_draft() {
            return Err(Errno::NOTSUP);
        }
        if inode.is_local() || is_capability {
            lock = self.store_early(inode, lock).await?;
        }
        self.check_user(inode, user)?;

        let exists = inode.state.lock().attributes().has_extended(&change.name);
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
        self: &Arc<Self>,
        inode: &Arc<Inode>,
        _: &WriteLock,
        update: AttributeUpdate,
        extended: Option<ExtendedChange>,
        requester: Requester,
    ) -> Result<(), Errno> {
        let Some(id) =
            inode.state.lock().begin_update(update, extended.as_ref(), self.ownership.stored())?
        else {
            return Ok(());
        };

        let change = self.plan_update(FileTarget::Inode(id), update, extended);
        let requester =
            Requester { subqueue: self.subqueue_for(inode, requester.subqueue), ..requester };
        let entry = match self.defer(change.clone(), vec![Arc::clone(inode)], requester).await {
            Some(ChangeResult::SetAttributes(entry)) => entry,
            _ => send_update(&self.tree_for(requester)?, change).await.map_err(stale_errno)?,
        };
        inode.state.lock().handle_updated(update, &entry, Instant::now());
        Ok(())
    }
}

/// Sends a change from [`Volume::plan_update`] to the cluster.
async fn send_update(tree: &Tree, change: Change<()>) -> Result<ListEntry, ClientError> {
    match change {
        Change::SetAttributes(request) => tree.update(request).await,
        _ => unreachable!("an update changes only attributes"),
    }
}
