//! Serves the holders of [read leases](dfs_core::lease::read_lease).
//!
//! The Raft engine recalls leases and delays replies, for all requests alike. These handlers only
//! start, renew, grant and end leases. Another user's holder counts as unknown.

use super::FileServer;
use crate::metadata::namespace::PendingReply;
use dfs_core::lease::read_lease::{JournalMark, LeaseKind};
use dfs_core::limit::{LEASE_FACTS_BYTES_MAX, MESSAGE_BYTES_MAX, READ_LEASE_TERM};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{HolderId, RequestId};
use dfs_core::wire::metadata::{
    CachedItem, EndLeases, HolderHeader, HolderReply, LeaseAnswer, LeaseGrants, LeaseQuery,
    LeaseRenewal, LeasedRead, ReadLeased, Recalls, RenewLeases, StartLeases, WriteIntent,
};
use dfs_engine::raft::TermLeases;
use dfs_metadata::lease::renewal_wait;
use dfs_metadata::{
    self as meta, Access, AddLeaseHolder, Caller, CandidateMode, LeaseCandidate, LeasedResult,
    StateReader,
};
use dfs_transport::endpoint::HolderEnvelope;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// A larger enclosed reply gets no facts, which could exceed the size of a message.
const DESCRIBED_REPLY_BYTES_MAX: usize = MESSAGE_BYTES_MAX - 2 * LEASE_FACTS_BYTES_MAX;

/// A holder that belongs to the caller, in the table of one term.
struct OwnHolder {
    leases: Arc<TermLeases>,
    header: HolderHeader,
}

/// Withdraws a write intent when its request ends or is cancelled.
struct IntentGuard<'h> {
    holder: &'h OwnHolder,
    request: RequestId,
}

impl FileServer<'_> {
    /// Makes the caller a holder. Returns `None` if it gets no leases at present.
    pub(crate) async fn start_leases(
        &self,
        request: StartLeases,
        client: &Caller,
    ) -> Result<Option<HolderId>, Refusal> {
        let user = self.leader.look_up(client, |access| Ok(access.user().to_owned())).await?;
        let leases = self.raft.leases()?;
        let holder = HolderId(self.entropy.number());
        if !self.raft.grants_leases() || !leases.add_holder(holder, &user, request.mount)? {
            return Ok(None);
        }

        // Reveal the id only once every later leader will wait for this holder. After a failure,
        // the holder simply expires.
        self.raft.write(AddLeaseHolder { holder, user }).await?;
        leases.inspect(|table| table.user_of(holder).map(|_| holder))
    }

    /// Renews a holder's leases, and replies when it has recalls or must renew again.
    pub(crate) async fn renew_leases(
        &self,
        request: RenewLeases,
        client: &Caller,
    ) -> Result<LeaseRenewal, Refusal> {
        let reply_at = Instant::now() + renewal_wait(self.raft.cluster_time());
        let Some(holder) = self.own_holder(request.holder, client)? else {
            // The holder may belong to a newer leader, which the client must then look for.
            self.raft.read_index().await?;
            return Ok(LeaseRenewal { term: Duration::ZERO, recalls: Recalls::Ended });
        };

        // Take the acknowledgements first: writers wait for them.
        let term = holder.leases.update(|table, now| table.handle_renewal(holder.header, now))?;
        self.raft.read_index().await?;

        // A shortened term must be renewed without delay.
        if term == READ_LEASE_TERM {
            let _ = timeout_at(reply_at, holder.leases.wait_for_recalls(holder.header.id)).await;
        }
        Ok(LeaseRenewal { term, recalls: holder.recalls()? })
    }

    /// Ends a holder that has dropped its leases.
    pub(crate) async fn end_leases(
        &self,
        request: EndLeases,
        client: &Caller,
    ) -> Result<(), Refusal> {
        self.raft.leases()?.update(|table, _| {
            if table.user_of(request.holder) == Some(client.name()) {
                table.handle_end(request.holder);
            }
        })?;

        // If there is a newer leader, it waits for this holder too.
        self.raft.read_index().await
    }

    /// Answers a query, and grants leases on the parts that have not changed meanwhile.
    pub(crate) async fn read_leased(
        &self,
        request: ReadLeased,
        client: &Caller,
    ) -> Result<LeasedRead, Refusal> {
        let mut query = request.query;
        let holder = self.own_holder(request.holder, client)?.filter(|_| self.raft.grants_leases());
        let mark = holder.as_ref().map(OwnHolder::begin_read).transpose()?;
        if holder.as_ref().is_some_and(|holder| holder.is_in_busy_directory(&query)) {
            stop_listing_ahead(&mut query);
        }

        let LeasedResult { mut answer, groups, candidates } =
            self.answer_query(query, holder.is_some(), client).await?;
        if let LeaseAnswer::Entry(entry) = &mut answer {
            entry.locations = self.with_tokens(groups, client)?;
        }
        let grants = holder.zip(mark).map(|(holder, mark)| holder.grant(mark, candidates));
        Ok(LeasedRead { answer, grants: grants.unwrap_or_default() })
    }

    /// Answers a query. Omits the candidates if they would need a recall, or a wait for a holder.
    ///
    /// Candidates cover more rows than the answer, and must not make it wait for an unrelated change.
    async fn answer_query(
        &self,
        query: LeaseQuery,
        wants_candidates: bool,
        client: &Caller,
    ) -> Result<LeasedResult, Refusal> {
        let mut plain_query = query.clone();
        stop_listing_ahead(&mut plain_query);

        if wants_candidates {
            // The obstacle may be in a directory ahead, so that this one can still be leased.
            let fallback = (query != plain_query).then(|| plain_query.clone());
            for query in std::iter::once(query).chain(fallback) {
                if let Some(result) = self.try_with_candidates(query, client.clone()).await? {
                    return Ok(result);
                }
            }
        }

        let is_scan = lists_entries(&plain_query);
        let read =
            move |access: &Access<'_>| meta::read_leased(access, &plain_query, CandidateMode::Skip);
        if is_scan {
            self.leader.read(client, read).await
        } else {
            self.leader.look_up(client, read).await
        }
    }

    /// Answers a query with candidates, unless some holder is in the way.
    async fn try_with_candidates(
        &self,
        query: LeaseQuery,
        caller: Caller,
    ) -> Result<Option<LeasedResult>, Refusal> {
        let is_scan = lists_entries(&query);
        let mount = self.raft.mount().map(|origin| origin.mount);
        let read = move |view: &dyn StateReader| {
            meta::read_leased(
                &Access::of(view, &caller)?.through_mount(mount),
                &query,
                CandidateMode::Collect,
            )
        };

        if is_scan {
            self.raft.try_read(move |view| read(view)).await
        } else {
            self.raft.try_look_up(read).await
        }
    }

    /// Runs a holder's enclosed request, and adds the new state of the items that it has announced.
    pub(crate) async fn serve_holder(
        &self,
        envelope: HolderEnvelope,
        enclosed: PendingReply<'_>,
        client: &Caller,
    ) -> Result<HolderReply, Refusal> {
        // A diagnostic request has not waited for a new leader's table yet.
        self.raft.settle().await?;
        let holder = envelope.holder.map(|header| self.own_holder(header, client)).transpose()?;
        let Some(holder) = holder.flatten() else {
            let (reply, level) = enclosed.await?.into_content();
            let grants = LeaseGrants::default();
            let changes = self.raft.history().position.changes.into();
            return Ok(HolderReply { reply, level, grants, recalls: Recalls::Ended, changes });
        };

        let guard = holder.record_intent(envelope.intent.clone())?;
        let (reply, level) = enclosed.await?.into_content();
        drop(guard);

        // The request has succeeded, so nothing below may fail it.
        let intent = envelope.intent.filter(|_| reply.len() <= DESCRIBED_REPLY_BYTES_MAX);
        let items = intent.map_or_default(|intent| intent.items);
        let grants = self.describe_items(&holder, items, client).await.unwrap_or_default();
        let recalls = holder.recalls().unwrap_or(Recalls::Ended);
        let changes = self.raft.history().position.changes.into();
        Ok(HolderReply { reply, level, grants, recalls, changes })
    }

    /// Returns the state of `items`, as far as the holder gets leases on them.
    ///
    /// This needs no majority: a newer leader reveals no change while the holder's term lasts.
    async fn describe_items(
        &self,
        holder: &OwnHolder,
        items: Vec<CachedItem>,
        client: &Caller,
    ) -> Result<LeaseGrants, Refusal> {
        if items.is_empty() || !self.raft.grants_leases() {
            return Ok(LeaseGrants::default());
        }

        let mark = holder.begin_read()?;
        let caller = client.clone();
        let mount = self.raft.mount().map(|origin| origin.mount);
        let candidates = self
            .raft
            .try_look_up_unconfirmed(move |view| {
                meta::describe_items(&Access::of(view, &caller)?.through_mount(mount), &items)
            })
            .await?;
        Ok(holder.grant(mark, candidates.unwrap_or_default()))
    }

    /// Returns the holder that `header` names, if this leader knows it as one of `client`'s.
    fn own_holder(
        &self,
        header: HolderHeader,
        client: &Caller,
    ) -> Result<Option<OwnHolder>, Refusal> {
        let leases = self.raft.leases()?;
        let is_own = leases.inspect(|table| table.user_of(header.id) == Some(client.name()))?;
        Ok(is_own.then_some(OwnHolder { leases, header }))
    }
}

impl OwnHolder {
    fn recalls(&self) -> Result<Recalls, Refusal> {
        self.leases.inspect(|table| table.recalls(self.header.id))
    }

    fn begin_read(&self) -> Result<JournalMark, Refusal> {
        self.leases.update(|table, _| table.begin_read(self.header))
    }

    /// Returns true if the query reads a directory that changes too often to be leased.
    fn is_in_busy_directory(&self, query: &LeaseQuery) -> bool {
        match query {
            LeaseQuery::Inode(_) | LeaseQuery::Alone(_) => false,
            LeaseQuery::Name { directory, .. } | LeaseQuery::Page { directory, .. } => {
                self.leases.update(|table, now| table.is_busy(*directory, now)) == Ok(true)
            }
        }
    }

    /// Asks for the leases of a read that began at `mark`, and returns the facts of those granted.
    fn grant(&self, mark: JournalMark, candidates: Vec<LeaseCandidate>) -> LeaseGrants {
        let id = self.header.id;
        let paths = candidates.iter().map(|candidate| &candidate.path);
        let named = candidates.iter().filter(|candidate| candidate.name.is_some());
        let leases = self.leases.update(|table, now| {
            let names =
                table.grant(LeaseKind::Name, id, mark, named.map(|candidate| &candidate.path), now);
            (names, table.grant(LeaseKind::Content, id, mark, paths, now))
        });
        let (names, inodes) = leases.unwrap_or_default();

        let mut grants = LeaseGrants::default();
        for LeaseCandidate { path, facts, name } in candidates {
            grants.names.extend(name.filter(|_| names.contains(&path.inode)));
            grants.facts.extend(inodes.contains(&path.inode).then_some(facts));
        }
        grants
    }

    /// Takes the holder's acknowledgements, and records its write intent until the guard is dropped.
    fn record_intent(
        &self,
        intent: Option<WriteIntent>,
    ) -> Result<Option<IntentGuard<'_>>, Refusal> {
        let request = intent.as_ref().map(|intent| intent.request);
        self.leases.update(|table, _| match intent {
            Some(intent) => table.record_intent(self.header, intent),
            None => table.handle_header(self.header),
        })?;
        Ok(request.map(|request| IntentGuard { holder: self, request }))
    }
}

impl Drop for IntentGuard<'_> {
    fn drop(&mut self) {
        let OwnHolder { leases, header } = self.holder;
        // This fails only if the table is gone, with all its write intents.
        let _ = leases.update(|table, _| table.forget_intent(header.id, self.request));
    }
}

/// Returns true if a query needs a permit for scans.
fn lists_entries(query: &LeaseQuery) -> bool {
    matches!(query, LeaseQuery::Page { .. } | LeaseQuery::Name { listing: Some(_), .. })
}

/// Reduces a query to its answer, because the holder could not cache anything further.
fn stop_listing_ahead(query: &mut LeaseQuery) {
    match query {
        LeaseQuery::Inode(_) | LeaseQuery::Alone(_) => {}
        LeaseQuery::Name { listing, .. } => *listing = None,
        LeaseQuery::Page { walk_root, .. } => *walk_root = None,
    }
}
