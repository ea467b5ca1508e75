//! Looks up, creates, removes and renames files and directories.

use super::Volume;
use crate::error::errno;
use crate::inode::Inode;
use crate::state::{InodeState, StoredEntry, Validity};
use dfs_client::FileTarget;
use dfs_core::wire::metadata::{AttributeChange, FileAttributes, ListEntry};
use rustix::io::Errno;
use std::sync::Arc;
use tokio::time::Instant;

impl Volume {
    pub async fn look_up(&self, parent: &Arc<Inode>, name: &str) -> Result<Arc<Inode>, Errno> {
        let _paths = self.renames.read().await;
        if let Some(new) = parent.child(name).filter(|child| child.state.lock().is_new()) {
            return Ok(new);
        }
        let asked = Instant::now();
        let entry = self.client.tree().find(self.child_name(parent, name)?).await.map_err(errno)?;
        self.enter(parent, name, entry.as_ref(), asked).ok_or(Errno::NOENT)
    }

    /// Returns the inode for what a request from the time `asked` has found under a name.
    pub(super) fn enter(
        &self,
        parent: &Arc<Inode>,
        name: &str,
        entry: Option<&ListEntry>,
        asked: Instant,
    ) -> Option<Arc<Inode>> {
        if let Some(known) = parent.child(name) {
            if known.state.lock().handle_found(entry, asked, false) != Validity::Superseded {
                return Some(known);
            }
            known.detach();
        }
        let inode = self.inodes.lock().create(InodeState::found(entry?, self.default_attributes, asked));
        inode.attach(parent, name);
        Some(inode)
    }

    /// Asks the cluster what has the name of an inode now.
    pub(super) async fn refresh(&self, inode: &Inode, is_opening: bool) -> Result<Validity, Errno> {
        let _paths = self.renames.read().await;
        let asked = Instant::now();
        let entry = self.client.tree().find(self.name(inode)?).await.map_err(errno)?;
        Ok(inode.state.lock().handle_found(entry.as_ref(), asked, is_opening))
    }

    /// Adds an inode that this mount has created.
    pub(super) fn add(&self, parent: &Arc<Inode>, name: &str, state: InodeState) -> Arc<Inode> {
        let inode = self.inodes.lock().create(state);
        inode.attach(parent, name);
        self.touch(parent);
        inode
    }

    /// Records that a directory has other names. Only this mount shows its new modification time.
    fn touch(&self, directory: &Inode) {
        let mut state = directory.state.lock();
        state.pending.attributes.modified = Some(self.now());
        state.entry_changed = Some(Instant::now());
    }

    pub async fn make_directory(
        &self,
        parent: &Arc<Inode>,
        name: &str,
        attributes: FileAttributes,
    ) -> Result<Arc<Inode>, Errno> {
        let _paths = self.renames.read().await;
        self.client.tree().make_new_directory(self.child_name(parent, name)?, attributes).await.map_err(errno)?;
        Ok(self.add(
            parent,
            name,
            InodeState::new(StoredEntry::Directory { is_kept: true }, attributes, Instant::now()),
        ))
    }

    /// Makes a directory stay when it loses its last entry.
    async fn keep(&self, directory: &Inode) -> Result<(), Errno> {
        if matches!(directory.state.lock().stored, StoredEntry::Directory { is_kept: false }) {
            self.store_attributes(directory, &directory.lock().await, AttributeChange::default(), None).await?;
        }
        Ok(())
    }

    /// Removes a file, or an empty directory. Handles keep the content of the file.
    pub async fn remove(&self, parent: &Inode, name: &str, is_directory: bool) -> Result<(), Errno> {
        let inode = parent.child(name).ok_or(Errno::STALE)?;
        self.keep(parent).await?;
        let (_lock, _paths) = (inode.lock().await, self.renames.read().await);
        let name = self.child_name(parent, name)?;
        if !inode.new_files().is_empty() {
            return Err(Errno::NOTEMPTY);
        } else if is_directory {
            self.client.tree().remove_directory(name, false).await.map_err(errno)?;
        } else if !inode.state.lock().is_new() {
            self.client.tree().delete(FileTarget::Name(name)).await.map_err(errno)?;
        }
        inode.state.lock().is_unlinked = true;
        inode.detach();
        self.touch(parent);
        Ok(())
    }

    /// Renames a file or directory. A file is stored first, so that it never replaces another one without its content.
    pub async fn rename(
        self: &Arc<Self>,
        from: (&Arc<Inode>, &str),
        to: (&Arc<Inode>, &str),
        replaces: bool,
    ) -> Result<(), Errno> {
        let inode = from.0.child(from.1).ok_or(Errno::STALE)?;
        self.keep(from.0).await?;
        let losses = inode.state.lock().losses;
        let _lock = self.store(&inode, inode.lock().await).await?;
        inode.state.lock().check_losses(losses.0)?;
        let _paths = self.renames.write().await;
        let replaced = to.0.child(to.1);
        if replaced.as_ref().is_some_and(|replaced| !replaced.new_files().is_empty()) {
            return Err(Errno::NOTEMPTY);
        }
        let (old, new) = (self.child_name(from.0, from.1)?, self.child_name(to.0, to.1)?);
        self.client.tree().rename(old, new, replaces).await.map_err(errno)?;
        replaced.inspect(|replaced| replaced.state.lock().is_unlinked = true);
        inode.attach(to.0, to.1);
        inode.mark_changed();
        self.touch(from.0);
        self.touch(to.0);
        Ok(())
    }
}
