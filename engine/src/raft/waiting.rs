//! Decides which holders of leases and delegations a handle's requests wait for.

use super::read_lease::{ReplyBarrier, TermLeases};
use dfs_core::model::DelegationConflict;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::position::LeaderTime;
use dfs_metadata::MountOrigin;
use dfs_metadata::lease::Contender;
use dfs_transport::exchange::Probe;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::timeout;

/// How long one attempt waits for delegations. A journal can last until its storage nodes return.
const DELEGATION_WAIT_MAX: Duration = Duration::from_secs(15);

/// Limits the number of requests that wait for holders.
pub trait WaitAdmission: Send + Sync {
    /// Counts a request as waiting from now on, and frees its permits for other requests.
    ///
    /// # Errors
    /// [`Refusal::Overloaded`] if too many requests wait.
    fn begin_wait(&self) -> Result<(), Refusal>;
}

/// The client request that a handle serves.
pub struct RequestContext {
    /// The mount that sent the request. Its own delegation is never in the way.
    pub mount: Option<MountOrigin>,
    /// When a gateway last saw its client waiting. The change is refused if it starts much later.
    pub seen: Option<LeaderTime>,
    /// Tells whether the sender still waits for the reply.
    pub exchange: Probe,
    /// The request's permits, while it runs.
    pub admission: Weak<dyn WaitAdmission>,
}

/// The holders that a result waits for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum AwaitedHolders {
    Nobody,
    OfLeases,
    #[default]
    OfLeasesAndDelegations,
}

/// How one handle treats leases and delegations.
#[derive(Clone, Default)]
pub(super) struct WaitPolicy {
    pub holders: AwaitedHolders,
    /// Absent for the cluster's own work.
    pub request: Option<Arc<RequestContext>>,
}

impl WaitPolicy {
    pub fn mount(&self) -> Option<&MountOrigin> {
        self.request.as_ref()?.mount.as_ref()
    }

    pub fn awaits_leases(&self) -> bool {
        self.holders >= AwaitedHolders::OfLeases
    }

    pub fn awaits_delegations(&self) -> bool {
        self.holders == AwaitedHolders::OfLeasesAndDelegations
    }

    pub fn begin_wait(&self) -> Result<(), Refusal> {
        let admission = self.request.as_ref().and_then(|request| request.admission.upgrade());
        admission.map_or(Ok(()), |admission| admission.begin_wait())
    }

    /// Waits until no holder of a read lease can contradict a result.
    pub async fn pass(&self, barrier: ReplyBarrier) -> Result<(), Refusal> {
        if matches!(barrier, ReplyBarrier::Pending(..)) {
            self.begin_wait()?;
        }
        barrier.pass().await
    }

    /// Recalls delegations, and waits until they have ended. Fails if the sender has left by then.
    pub async fn resolve(
        &self,
        leases: &TermLeases,
        conflicts: Vec<DelegationConflict>,
        contender: Contender,
    ) -> Result<(), Refusal> {
        // Recall even if this request cannot wait, so that its retry finds the way clear.
        leases.recall(&conflicts, contender)?;
        if !self.awaits_delegations() {
            return Err(Refusal::Delegated(conflicts));
        }

        self.begin_wait()?;
        let delegations = conflicts.iter().map(|conflict| conflict.delegation).collect();
        let ends = timeout(DELEGATION_WAIT_MAX, leases.wait_for_ends(delegations));
        ends.await.map_err(|_| Refusal::Unavailable)??;

        // Waiting requests resume in any order, so a cancelled change could undo its successor.
        if self.request.as_ref().is_some_and(|request| request.exchange.is_abandoned()) {
            return Err(Refusal::Unavailable);
        }
        Ok(())
    }
}
