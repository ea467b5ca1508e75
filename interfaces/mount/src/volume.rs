//! Wires the modules of a mount together, and starts and stops it.

mod supervision;
mod timer;

pub use supervision::Supervision;

use crate::context::{Context, Phase};
use crate::error::{MountError, WriteBackError};
use crate::inode::Inode;
use crate::kernel::Kernel;
use crate::limit::{LAST_REPORT_WAIT, MAPPINGS_WAIT_MAX, MetadataMemory};
use crate::locks::{Claims, Locks};
use crate::names::{ListableTrees, Listings, Names};
use crate::reading::Reading;
use crate::settings::MountSettings;
use crate::state::ownership::Ownership;
use crate::writing::Writing;
use dfs_client::{Client, ClientError, FileTarget, InodeId, Right, World};
use dfs_core::wire::metadata::{FoundEntry, ListEntry};
use futures_util::future::join_all;
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::{Instant, timeout};

/// The modules of a mount. Each uses only those before it.
pub struct Volume {
    pub context: Arc<Context>,
    pub kernel: Arc<Kernel>,
    pub names: Arc<Names>,
    pub listings: Arc<Listings>,
    pub writing: Arc<Writing>,
    pub reading: Arc<Reading>,
    pub locks: Arc<Locks>,
}

impl Volume {
    /// Looks up the directory to mount, and creates the mount's state.
    pub async fn new(
        world: &World,
        client: Client,
        settings: MountSettings,
    ) -> Result<Arc<Volume>, MountError> {
        let metadata_memory =
            MetadataMemory::divide(settings.inode_cache_bytes, settings.uses_leases);
        let mut context = Context::new(world, client, settings, metadata_memory.lease_bytes);
        let Context { client, settings, .. } = &context;

        // Fail early if the cluster does not respond.
        client.admin().who_leads().await?;

        let target = settings.prefix.clone().map_or(FileTarget::Inode(InodeId::ROOT), Into::into);
        let asked_at = Instant::now();
        let found = client.tree().find_with_rights(target.clone()).await?;

        let can_change = found.rights.has(Right::Write) && !settings.is_read_only;
        let entry = match (found.entry, &settings.prefix) {
            // Make an implied directory permanent by setting its attributes. Otherwise it would
            // vanish with its last file.
            (Some(ListEntry::Directory(directory)), _) if !directory.is_kept && can_change => {
                client
                    .tree()
                    .set_attributes(FileTarget::Inode(directory.inode), Default::default(), None)
                    .await?
            }
            (Some(entry @ ListEntry::Directory(_)), _) => entry,
            (_, Some(prefix)) => return Err(MountError::NoPrefix(prefix.clone())),
            (_, None) => return Err(ClientError::NotFound { target }.into()),
        };

        // Learn what the user may list, so that a later revocation fails listings of any of it.
        let mut listable_trees = ListableTrees::default();
        listable_trees.add_rights(entry.inode(), found.rights);
        if !found.rights.has(Right::List) {
            for grant in client.grants().own().await? {
                listable_trees.add_rights(grant.directory, grant.rights);
            }
        }

        if settings.is_personal {
            let stored_owner = client.users().who_am_i().await?.user.settings.owner;
            context.ownership = Ownership::of_process(settings.is_personal, stored_owner);
        }

        let context = Arc::new(context);
        let kernel = Kernel::new(&context);
        let root = FoundEntry { entry: Some(entry), ..found };
        let names =
            Names::new(&context, &kernel, &root, asked_at, listable_trees, &metadata_memory);
        let listings = Listings::new(&context, &kernel, &names);

        let claims = Arc::new(Claims::new());
        let locked_files = Arc::clone(&claims);
        let is_locked = Box::new(move |id| locked_files.is_tracked(id));
        let writing = Writing::new(&context, &kernel, &names, is_locked);
        let reading = Reading::new(&context, &kernel, &names, &writing);
        let locks = Locks::new(&context, &kernel, &names, &writing, &reading, claims);

        Ok(Arc::new(Volume { context, kernel, names, listings, writing, reading, locks }))
    }

    /// Writes back the changes of all files, and the queue.
    async fn store_all(self: Arc<Self>) -> Result<(), MountError> {
        let Writing { losses, write_back, merges, .. } = &*self.writing;
        let context = &self.context;

        self.kernel.flush_mappings().await;
        context.enter(Phase::Stopping);

        // Returns true if the file was written back without losing any changes.
        let store = async |inode: Arc<Inode>| {
            let known_losses = inode.loss_count();
            let lock = losses.lock_inode(&inode).await;
            write_back.store(&inode, lock).await.is_ok() && inode.loss_count() == known_losses
        };
        let outcomes = join_all(losses.changed_files().into_iter().map(store)).await;
        let failed_files = outcomes.into_iter().filter(|is_stored| !is_stored).count();

        write_back.end_journals().await;
        let queued_changes = context.queue.len();
        let lost_changes = if context.queue.end().await.is_ok() { 0 } else { queued_changes };
        losses.abandon_unstored_files();
        losses.rescue_stopped_subqueues().await;
        _ = tokio::time::timeout(LAST_REPORT_WAIT, self.writing.open_files.send()).await;

        tokio::join!(biased; context.leases.end(), context.session.end(&context.client));
        self.writing.reporter.withdraw().await;
        merges.finish_merges().await;

        let changes = losses.dropped_count();
        match failed_files.max(lost_changes) {
            _ if changes > 0 => Err(MountError::QueueStopped { changes }),
            0 => Ok(()),
            files => Err(MountError::NotStored { files }),
        }
    }

    /// Drops all changes that are not stored yet, and saves their files locally.
    pub async fn abandon(&self) {
        if !self.context.is_stopping() {
            self.context.enter(Phase::Stopping);
        }

        self.context.queue.abandon(&Arc::new(ClientError::Stopped));
        self.writing.losses.abandon_unstored_files();
        self.writing.losses.save_stopped_subqueues().await;
    }

    /// Writes back as many files as possible after a task has failed, and ends the session.
    ///
    /// Each step has a timeout, because it may depend on the failed task.
    async fn store_intact_files(self: Arc<Self>) {
        let Writing { losses, write_back, .. } = &*self.writing;
        let context = &self.context;

        let _ = timeout(MAPPINGS_WAIT_MAX, self.kernel.flush_mappings()).await;
        context.enter(Phase::Failed);

        // Include the open files without changes, because their first write may be running.
        let mut files: BTreeMap<_, _> =
            losses.changed_files().into_iter().map(|inode| (inode.id, inode)).collect();
        for file in self.kernel.open_files() {
            files.insert(file.inode.id, Arc::clone(&file.inode));
        }

        let store = async |inode: Arc<Inode>| {
            let mut lock = losses.lock_inode(&inode).await;
            let is_open_draft = inode.state.lock().is_open_draft();
            if is_open_draft && inode.has_changes() {
                // Drop the unfinished version. Otherwise it would be published without the refused
                // writes.
                losses.drop_changes_as_lost(&inode, &mut lock, WriteBackError::Final(Errno::IO));
            } else {
                drop(write_back.store(&inode, lock).await);
            }
        };
        let _ = timeout(context.settings.timeout, join_all(files.into_values().map(store))).await;

        // The queue times out by itself first, and then drops its changes for the rescue.
        let _ = timeout(2 * context.settings.timeout, context.queue.end()).await;
        losses.abandon_unstored_files();
        let _ = timeout(context.settings.timeout, losses.rescue_stopped_subqueues()).await;

        tokio::join!(biased; context.leases.end(), context.session.end(&context.client));
    }
}
