//! Gives rights in a cluster that is still at format level 4, and so stores only broad ones.
//!
//! Its leader narrows the grants of policies and of `anonymous` as it reads them. So these can be
//! stored in their broad form. Other narrow rights must wait until the upgrade is finalized.

use crate::files::connection::ClientContext;
use crate::files::error::{ClientError, Subject};
use dfs_core::format::FormatLevel;
use dfs_core::model::refusal::Refusal;
use dfs_core::wire::Request;
use dfs_core::wire::metadata::{
    BucketAcl, BucketChange, ChangeBucket, ChangeGrant, CreateBucket, EditSetting, NewSetting,
    Once, Principal, Rights,
};

/// A request that gives rights.
pub(crate) trait GivesRights: Clone {
    /// Returns its rights, each with whether the leader narrows their broad form again.
    fn rights(&mut self) -> Vec<(&mut Rights, bool)>;
}

impl GivesRights for ChangeGrant {
    fn rights(&mut self) -> Vec<(&mut Rights, bool)> {
        vec![of_principal((&self.principal, &mut self.added))]
    }
}

impl GivesRights for CreateBucket {
    fn rights(&mut self) -> Vec<(&mut Rights, bool)> {
        of_acl(&mut self.acl)
    }
}

impl GivesRights for ChangeBucket {
    fn rights(&mut self) -> Vec<(&mut Rights, bool)> {
        match &mut self.change {
            BucketChange::Acl(acl) => of_acl(acl),
            BucketChange::Policy(Some(policy)) => {
                policy.grants.iter_mut().map(|grant| (&mut grant.rights, true)).collect()
            }
            _ => Vec::new(),
        }
    }
}

impl GivesRights for EditSetting {
    fn rights(&mut self) -> Vec<(&mut Rights, bool)> {
        if let NewSetting::Bucket(change) = &mut self.change { change.rights() } else { Vec::new() }
    }
}

fn of_acl(acl: &mut BucketAcl) -> Vec<(&mut Rights, bool)> {
    acl.iter_mut().map(of_principal).collect()
}

fn of_principal<'r>((principal, rights): (&Principal, &'r mut Rights)) -> (&'r mut Rights, bool) {
    (rights, principal.is_anonymous())
}

/// Returns the error for a change that needs the narrow rights.
pub(crate) fn needs_finalizing() -> ClientError {
    let needed = FormatLevel::RELEASE_0_5;
    ClientError::Refused(Refusal::LevelTooLow { needed, level: FormatLevel::BASE })
}

impl ClientContext {
    /// Sends a request. If level 4 refuses its rights, sends it with their broad form.
    pub(crate) async fn give_rights<R: GivesRights>(
        &self,
        request: &R,
        subject: Subject<'_>,
    ) -> Result<<Once<R> as Request>::Reply, ClientError>
    where
        Once<R>: Request,
    {
        let outcome = self.ask_once(request, subject).await;
        if !matches!(outcome, Err(ClientError::Refused(Refusal::Malformed))) {
            return outcome;
        }

        let mut broad_request = request.clone();
        let mut narrow_rights = broad_request.rights();
        narrow_rights.retain(|(rights, _)| !rights.is_broad());
        // A later level knows all rights, so there the request has another fault.
        if narrow_rights.is_empty()
            || self.leader.request_level().await? >= FormatLevel::RELEASE_0_5
        {
            return outcome;
        }

        for (rights, is_narrowed_again) in narrow_rights {
            if !is_narrowed_again || !rights.without(rights.broadened()).is_empty() {
                return Err(needs_finalizing());
            }
            *rights = rights.broadened();
        }
        self.ask_once(&broad_request, subject).await
    }
}
