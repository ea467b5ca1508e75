//! The steps around a write: the leader's checks before it, and the waits for holders after it.

use super::RaftHandle;
use dfs_core::format::FormatLevel;
use dfs_core::limit::WITHDRAWAL_WAIT_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{BatchResult, DelegationConflict, DelegationRequest, DelegationStep, Signer};
use dfs_metadata::lease::Contender;
use dfs_metadata::{
    self as meta, Access, Caller, CheckedBatch, LeasePath, LogCommand, Outcome, Proposal,
};
use futures_util::future::BoxFuture;
use tokio::time::timeout;

impl RaftHandle {
    /// Writes a command of any type, and repeats it until no delegation is in its way.
    pub(super) fn write_proposal(
        &self,
        caller: &Caller,
        proposal: Proposal,
    ) -> BoxFuture<'_, Result<Outcome, Refusal>> {
        let caller = caller.clone();
        Box::pin(async move {
            loop {
                match self.attempt_write(&caller, &proposal).await {
                    Err(Refusal::Delegated(conflicts)) => self.resolve(conflicts).await?,
                    result => return result,
                }
            }
        })
    }

    /// Writes a mount's batch, without the requested directories that this leader withholds.
    ///
    /// Only the first change waits for other mounts' delegations. The result of a later one names
    /// them, so that the sender can return its own delegation before it waits for theirs.
    ///
    /// # Errors
    /// The errors of [`RaftHandle::write`].
    pub async fn write_batch(
        &self,
        caller: &Caller,
        mut batch: CheckedBatch,
    ) -> Result<BatchResult, Refusal> {
        loop {
            if let DelegationStep::Extend(request) = &mut batch.delegation {
                self.withhold_directories(request).await?;
                if request.directories.is_empty() {
                    batch.delegation = DelegationStep::Keep;
                }
            }

            let result = match self.attempt_write(caller, &batch.clone().into()).await {
                Err(Refusal::Delegated(conflicts)) => {
                    self.resolve(conflicts).await?;
                    continue;
                }
                outcome => CheckedBatch::outcome(outcome?).ok_or(Refusal::Internal)?,
            };

            let Some(Refusal::Delegated(conflicts)) = &result.refusal else { return Ok(result) };
            if !result.results.is_empty() {
                self.leases()?.recall(conflicts, Contender::Writer)?;
                return Ok(result);
            }
            self.resolve(conflicts.clone()).await?;
        }
    }

    /// Writes a command once, and waits for the holders of the read leases that it recalls.
    async fn attempt_write(
        &self,
        caller: &Caller,
        proposal: &Proposal,
    ) -> Result<Outcome, Refusal> {
        // Check the permissions of anonymous requests before appending them, so that
        // unauthenticated clients cannot fill the log.
        let is_anonymous = matches!(caller, Caller::Signed { signer: Signer::Anonymous, .. });
        // Until an upgrade is finalized, `apply` checks as the previous release did.
        let needs_current_rules = proposal.is_laxer_at_level_4()
            && !caller.is_privileged()
            && self.state().level < FormatLevel::RELEASE_0_5;
        if is_anonymous || needs_current_rules {
            Box::pin(self.check_rights(caller.clone(), proposal.clone())).await?;
            self.check_still_awaited()?;
        }

        let mount = self.mount().map(|origin| origin.mount);
        if !self.policy.awaits_leases() {
            return self
                .writer
                .write_proposal(caller.clone(), mount, proposal.clone())
                .await?
                .result;
        }

        // The term's lease table must exist when the entry is applied.
        self.reader.settle().await?;
        self.check_delegations(caller, proposal).await?;

        let leases = self.leases()?;
        let withdrawals = leases.with_delegations(|table, _, _| table.withdrawal_count())?;
        let applied = self.writer.write_proposal(caller.clone(), mount, proposal.clone()).await?;
        // A conflict reveals nothing, so its recall need not wait for a barrier.
        if !matches!(applied.result, Err(Refusal::Delegated(_))) {
            self.policy.pass(applied.barrier).await?;
        }

        // Storage nodes accept a journal's records until the leader has closed it there.
        let withdrawn = leases.with_delegations(|table, _, _| table.withdrawn_after(withdrawals));
        if let Ok(journals) = withdrawn
            && !journals.is_empty()
            && self.policy.begin_wait().is_ok()
        {
            let _ = timeout(WITHDRAWAL_WAIT_MAX, Box::pin(leases.wait_for_ends(journals))).await;
        }
        applied.result
    }

    /// Checks that the current state allows the caller to run the command.
    async fn check_rights(&self, caller: Caller, proposal: Proposal) -> Result<(), Refusal> {
        self.look_up(move |view| proposal.check(&Access::of(view, &caller)?)).await
    }

    /// Fails with [`Refusal::Delegated`] if a command would read what another mount has delegated.
    ///
    /// `apply` refuses only the commands that write there.
    async fn check_delegations(&self, caller: &Caller, proposal: &Proposal) -> Result<(), Refusal> {
        let leases = self.leases()?;
        if leases.with_delegations(|table, _, _| table.newest_foreign(self.mount()))?.is_none() {
            return Ok(());
        }

        let mount = self.mount().map(|origin| origin.mount);
        let entry = self.writer.new_entry(caller.clone(), mount, proposal.clone())?;
        entry.check_size()?;
        let conflicts = self.look_up_local(move |view| meta::entry_conflicts(view, &entry)).await?;

        // Fail if the term has ended meanwhile. The next one may have no table yet.
        leases.inspect(|_| ())?;
        conflicts.is_empty().ok_or(Refusal::Delegated(conflicts))
    }

    /// Recalls the delegations that have refused a write, and waits until it can be repeated.
    ///
    /// # Errors
    /// Fails if this node does not lead, or if the handle must not wait.
    pub async fn resolve(&self, conflicts: Vec<DelegationConflict>) -> Result<(), Refusal> {
        self.reader.settle().await?;
        let leases = self.leases()?;
        self.policy.resolve(&leases, conflicts, Contender::Writer).await?;
        self.check_still_awaited()
    }

    /// Fails with [`Refusal::Late`] if the S3 client may have given up during a wait.
    fn check_still_awaited(&self) -> Result<(), Refusal> {
        match self.policy.request.as_ref().and_then(|request| request.seen) {
            Some(seen) => seen.check_recent(self.leader_time()?),
            None => Ok(()),
        }
    }

    /// Removes the directories that this handle's mount must not get at present.
    async fn withhold_directories(&self, request: &mut DelegationRequest) -> Result<(), Refusal> {
        let directories = std::mem::take(&mut request.directories);
        let Some(mount) = self.mount().filter(|_| self.grants_leases() && self.has_space()) else {
            return Ok(());
        };

        let leases = self.leases()?;
        let needs_ancestors = leases.with_delegations(|table, _, _| table.has_barred_trees())?;
        let mut paths = Vec::new();
        for inode in directories {
            let ancestors = if needs_ancestors {
                self.look_up_local(move |view| meta::ancestors_of(view, inode)).await?
            } else {
                Vec::new()
            };
            paths.push(LeasePath::new(inode, ancestors));
        }

        leases.with_delegations(|table, leases, now| {
            if table.admits_mount(mount, request.holder, leases, now) {
                paths.retain(|path| table.admits_directory(path, leases, now));
                request.directories = paths.iter().map(|path| path.inode).collect();
            }
        })
    }
}
