//! Shows the last known attributes of the root during an outage, so that `stat` of the mount point
//! does not hang.
//!
//! The kernel also checks permissions against these attributes. A request that it has admitted in
//! this way waits for the current ones, and makes the kernel check again if they differ.

use crate::inode::Inode;
use crate::interface::{Caller, InodeNumber};
use crate::state::permissions::SEARCH;
use crate::volume::Volume;
use parking_lot::Mutex;
use rustix::io::Errno;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// How long the kernel may take to repeat a failed lookup.
const REPEAT_TIME: Duration = Duration::from_secs(10);

/// Whether the root's attributes are current or only the last known ones.
pub struct RootAttributes {
    volume: Arc<Volume>,
    /// Held by the one refresh that continues during an outage.
    turn: Arc<tokio::sync::Mutex<()>>,
    /// True from a reply with the last known attributes until the next refresh.
    is_unconfirmed: AtomicBool,
    /// When the last known permissions last turned out to be outdated.
    changed_at: Mutex<Option<Instant>>,
}

impl RootAttributes {
    pub fn new(volume: &Arc<Volume>) -> RootAttributes {
        RootAttributes {
            volume: Arc::clone(volume),
            turn: Arc::default(),
            is_unconfirmed: AtomicBool::new(false),
            changed_at: Mutex::default(),
        }
    }

    /// Returns true if `number` is the root, and the kernel must not rely on its attributes.
    pub fn is_unconfirmed(&self, number: InodeNumber) -> bool {
        number == InodeNumber::ROOT && self.is_unconfirmed.load(Ordering::Relaxed)
    }

    /// Refreshes an inode's attributes for a reply. For the root, stops waiting in an outage.
    ///
    /// Attributes from before `since` count as expired.
    pub async fn update(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
        since: Option<Instant>,
    ) -> Result<(), Errno> {
        if inode.number() != InodeNumber::ROOT {
            return self.volume.reading.update_attributes_since(inode, since).await;
        }

        // The refresh outlives this call. Its retries show how long the outage lasts.
        let context = &self.volume.context;
        let refresh = async {
            let turn = Arc::clone(&self.turn).lock_owned().await;
            let this = Arc::clone(self);
            let root = Arc::clone(inode);
            let refresh = async move {
                let _turn = turn;
                this.refresh(&root, since).await
            };
            context.run_to_end(refresh).await
        };

        tokio::select! {
            biased;
            outcome = refresh => outcome,
            () = context.client.outage() => {
                self.is_unconfirmed.store(true, Ordering::Relaxed);
                Ok(())
            }
        }
    }

    /// Fails if the kernel may have admitted a request with outdated permissions of the root.
    pub async fn confirm(&self, inode: &Arc<Inode>, caller: Caller) -> Result<(), Errno> {
        if inode.number() != InodeNumber::ROOT || self.volume.context.settings.is_personal {
            return Ok(());
        }

        let permissions = || self.volume.names.permissions(inode);
        if self.is_unconfirmed(InodeNumber::ROOT) {
            let shown_permissions = permissions();
            Box::pin(self.refresh(inode, None)).await?;
            if permissions() != shown_permissions {
                *self.changed_at.lock() = Some(Instant::now());
                return Err(Errno::STALE);
            }
        }

        // If a lookup of a cached name fails, the kernel repeats it without a new check.
        let may_be_repeated = self.changed_at.lock().is_some_and(|at| at.elapsed() < REPEAT_TIME);
        if may_be_repeated && !permissions().allows(&self.volume.kernel.credentials(caller), SEARCH)
        {
            return Err(Errno::ACCESS);
        }
        Ok(())
    }

    async fn refresh(&self, root: &Arc<Inode>, since: Option<Instant>) -> Result<(), Errno> {
        self.volume.reading.update_attributes_since(root, since).await?;
        self.is_unconfirmed.store(false, Ordering::Relaxed);
        Ok(())
    }
}
