//! Keeps a storage node's revocation list up to date.
//!
//! The node fetches the list from the metadata leader, applies it to its endpoint, and saves it.
//! The saved list applies from the start of the process, even if no leader responds. An encrypted
//! disk saves no readable names, so its node learns of removed users before it uses its data key.
//!
//! After each registration, the node fetches the whole list again. If the node has entries that the
//! leader lacks, a metadata recovery lost them, and the node sends them back. It then reports that
//! the leader has all its entries, because clients wait for that report.
//! The node also fetches a page again if its signer is revoked.
//!
//! The `HeartbeatActor` runs the [`RevocationStore`], and passes it the length of the leader's
//! list. Heartbeats never wait for a fetch.

use dfs_core::limit::REVOCATIONS_PAGE_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::Incarnation;
use dfs_core::wire::membership::{
    FetchRevocations, HeartbeatReply, ReportRevocations, ReturnRevocations, SignedRevocations,
};
use dfs_engine::disk::Disk;
use dfs_engine::revocation_file;
use dfs_transport::endpoint::Endpoint;
use dfs_transport::exchange::CallError;
use dfs_transport::leader::MetadataLeader;
use dfs_transport::lock::Mutex;
use dfs_transport::world::{Killed, Scope};
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// The timeout of a request, including the search for the leader. The next heartbeat retries.
const CALL_WITHIN: Duration = Duration::from_secs(5);

/// The revocation list of a storage node.
pub struct RevocationStore {
    scope: Scope,
    endpoint: Endpoint,
    disk: Arc<dyn Disk>,
    list: Mutex<LocalList>,
    /// Wakes [`RevocationStore::follow`] after each heartbeat reply.
    heartbeat: Notify,
}

/// This node's copy of the revocation list.
#[derive(Default)]
struct LocalList {
    /// Older pages, such as those from before the last registration.
    ///
    /// Each is kept until `fetched` contains all of its entries.
    earlier: Vec<SignedRevocations>,
    /// The first pages of the leader's list. All but the last one are full.
    fetched: Vec<SignedRevocations>,
    /// The number of entries in the leader's list.
    leader_entries: u64,
    /// True if the pages changed since they were last saved.
    is_unsaved: bool,
}

impl LocalList {
    /// Returns the number of the next page to fetch, or `None` if the list is complete.
    fn next_page(&self) -> Option<usize> {
        let entries = self.fetched_entries();
        if (entries as u64) < self.leader_entries {
            Some(entries / REVOCATIONS_PAGE_MAX)
        } else {
            None
        }
    }

    fn fetched_entries(&self) -> usize {
        self.fetched.iter().map(|page| page.entries.len()).sum()
    }

    /// Returns the revocation pages with entries that the leader lost in a metadata recovery.
    ///
    /// It compares the pages that this node had before (`earlier`) with the leader's current list
    /// (`fetched`). Earlier pages that add nothing to that list are dropped.
    fn lost_pages(&mut self) -> Vec<SignedRevocations> {
        if !self.earlier.is_empty() {
            let current_entries: BTreeSet<_> =
                self.fetched.iter().flat_map(|page| &page.entries).collect();
            self.earlier
                .retain(|page| page.entries.iter().any(|entry| !current_entries.contains(entry)));
        }
        self.earlier.clone()
    }
}

impl RevocationStore {
    /// Loads the saved list, and applies it to the endpoint.
    ///
    /// If the list is unreadable, the node starts with an empty one until it has fetched the
    /// leader's.
    ///
    /// # Errors
    /// The node was killed. The inner error says that the list or the roster has an unknown
    /// version: the node must not start, because it would ignore that file and then replace it.
    pub async fn open(
        scope: Scope,
        endpoint: Endpoint,
        disk: Arc<dyn Disk>,
    ) -> Result<io::Result<RevocationStore>, Killed> {
        let source_disk = disk.clone();
        let load = move || match revocation_file::load_roster(&*source_disk) {
            Err(error) if error.kind() == io::ErrorKind::Unsupported => Err(error),
            _ => revocation_file::load(&*source_disk),
        };
        let earlier = match scope.blocking(load).await? {
            Ok(pages) => pages,
            Err(error) if error.kind() == io::ErrorKind::Unsupported => return Ok(Err(error)),
            Err(error) => {
                tracing::warn!(
                    %error,
                    "cannot read the saved revocation list; fetching it from the metadata leader"
                );
                Vec::new()
            }
        };

        for page in &earlier {
            endpoint.validator().revoke(&page.plain_entries());
        }

        let list = Mutex::new(LocalList { earlier, ..LocalList::default() });
        Ok(Ok(RevocationStore { scope, endpoint, disk, list, heartbeat: Notify::new() }))
    }

    /// Records a heartbeat reply's Raft members and revocation count, and triggers a list update.
    pub(crate) fn take_reply(&self, reply: &HeartbeatReply) {
        self.endpoint
            .validator()
            .set_members(reply.members.iter().map(|member| member.node).collect());

        self.list.lock().leader_entries = reply.revocations;
        self.heartbeat.notify_one();
    }

    /// Keeps the list in sync with the leader's. Call this after each registration; it never
    /// returns.
    pub(crate) async fn follow(&self, leader: &MetadataLeader, incarnation: Incarnation) -> ! {
        // Set all pages aside, so that the whole list is fetched again and compared with them.
        {
            let LocalList { earlier, fetched, .. } = &mut *self.list.lock();
            earlier.append(fetched);
        }

        let mut has_warned = false;
        // The number of saved entries that was last reported to the leader.
        let mut last_report = None;
        // The list's length when the signers of its pages were last checked.
        let mut checked_entries = 0;

        loop {
            self.heartbeat.notified().await;
            let mut outcome = self.update(leader, &mut checked_entries).await;

            // Save even after a failed update, which may have fetched some pages.
            match self.save().await {
                Ok(()) => has_warned = false,
                Err(_) if has_warned => {}
                Err(error) => {
                    has_warned = true;
                    tracing::warn!(%error, "cannot save the revocation list; trying again");
                }
            }

            if outcome.is_ok() {
                outcome = self.report(leader, incarnation, &mut last_report).await;
            }
            if let Err(error) = outcome {
                tracing::debug!(%error, "failed to update the revocation list; trying again");
            }
        }
    }

    /// Confirms to the leader that it has every revocation that this node knows.
    ///
    /// The report includes the number of entries that this node has saved. It is skipped if that
    /// number equals `last_report`.
    async fn report(
        &self,
        leader: &MetadataLeader,
        incarnation: Incarnation,
        last_report: &mut Option<u64>,
    ) -> Result<(), CallError> {
        let saved_entries = match &*self.list.lock() {
            // Report zero if the list could not be saved. After a recovery, clients wait for this
            // report, and a full disk must not block them.
            list if list.is_unsaved => 0,
            list => list.fetched_entries() as u64,
        };

        if *last_report != Some(saved_entries) {
            leader
                .call(&ReportRevocations { incarnation, saved: saved_entries }, |_| CALL_WITHIN)
                .await?;
            *last_report = Some(saved_entries);
        }
        Ok(())
    }

    /// Fetches new revocations from the leader, and sends back any that it lost in a recovery.
    ///
    /// `checked_entries` is the length that the list had when the signers of its pages were last
    /// checked.
    async fn update(
        &self,
        leader: &MetadataLeader,
        checked_entries: &mut usize,
    ) -> Result<(), CallError> {
        self.fetch(leader).await?;

        // A new entry may revoke the signer of an older page, so check the signers whenever the
        // length changes.
        let entries = self.list.lock().fetched_entries();
        if entries != *checked_entries {
            self.set_aside_invalid_pages();
            self.fetch(leader).await?;
            *checked_entries = entries;
        }

        self.return_lost(leader).await
    }

    /// Marks revocation pages for refetching, from the first one whose signer is no longer valid.
    ///
    /// The next fetch replaces them with newly signed pages. This is necessary because a leader
    /// would refuse to take the invalid page back after a recovery.
    fn set_aside_invalid_pages(&self) {
        let Some(cluster) = self.endpoint.cluster() else { return };
        let pages = self.list.lock().fetched.clone();
        // Skip the last page, which was just fetched.
        let Some((_, older_pages)) = pages.split_last() else { return };

        let is_invalid = |page: &SignedRevocations| {
            let message = SignedRevocations::message(cluster.id, &page.entries, &page.sealed);
            self.endpoint.signer(&message, &page.signature).is_none()
        };
        if let Some(first_invalid) = older_pages.iter().position(is_invalid) {
            let LocalList { earlier, fetched, .. } = &mut *self.list.lock();
            earlier.extend(fetched.drain(first_invalid..));
        }
    }

    /// Applies the leader's whole list to the endpoint, without saving it.
    pub(crate) async fn apply_all(&self, leader: &MetadataLeader) -> Result<(), CallError> {
        let mut page_number = 0;
        while self.apply_page(leader, page_number).await?.entries.len() == REVOCATIONS_PAGE_MAX {
            page_number += 1;
        }
        Ok(())
    }

    /// Fetches one page, applies it to the endpoint, and returns the form in which it is saved.
    async fn apply_page(
        &self,
        leader: &MetadataLeader,
        page_number: usize,
    ) -> Result<SignedRevocations, CallError> {
        let first = (page_number * REVOCATIONS_PAGE_MAX) as u64;
        let page = leader.call(&FetchRevocations { first }, |_| CALL_WITHIN).await?;
        self.endpoint.validator().revoke(&page.entries);
        Ok(page.signed)
    }

    /// Fetches all missing or incomplete pages, and applies their entries to the endpoint.
    async fn fetch(&self, leader: &MetadataLeader) -> Result<(), CallError> {
        let next_page = || self.list.lock().next_page();

        while let Some(page_number) = next_page() {
            let page = self.apply_page(leader, page_number).await?;

            let list = &mut *self.list.lock();
            let is_last = page.entries.len() < REVOCATIONS_PAGE_MAX;

            // Keep the replaced page unless the new one extends it. After a recovery, the new page
            // may lack some entries.
            let diverging_pages = list
                .fetched
                .drain(page_number..)
                .filter(|old| !page.entries.starts_with(&old.entries));
            list.earlier.extend(diverging_pages);
            list.fetched.push(page);
            list.is_unsaved = true;

            if is_last {
                break;
            }
        }

        Ok(())
    }

    /// Sends back the pages with entries that the leader lost in a recovery.
    async fn return_lost(&self, leader: &MetadataLeader) -> Result<(), CallError> {
        let lost_pages = self.list.lock().lost_pages();

        for page in lost_pages {
            match leader.call(&ReturnRevocations(page.clone()), |_| CALL_WITHIN).await {
                Err(CallError::Refused(Refusal::NotPermitted)) => {
                    let entries: Vec<String> =
                        page.entries.iter().map(ToString::to_string).collect();
                    tracing::warn!(
                        "a recovery lost revocations whose signer is no longer valid; revoke \
                         these again: {}",
                        entries.join(", ")
                    );

                    // Drop the page, because the leader will keep refusing it.
                    let mut list = self.list.lock();
                    list.earlier.retain(|earlier| *earlier != page);
                    list.is_unsaved = true;
                }
                outcome => outcome?,
            }
        }

        Ok(())
    }

    /// Writes all pages to disk if they changed.
    async fn save(&self) -> io::Result<()> {
        let pages = match &*self.list.lock() {
            LocalList { is_unsaved: false, .. } => return Ok(()),
            LocalList { earlier, fetched, .. } => [&earlier[..], fetched].concat(),
        };

        let disk = self.disk.clone();
        self.scope.blocking(move || revocation_file::save(&*disk, &pages)).await??;

        self.list.lock().is_unsaved = false;
        Ok(())
    }
}
