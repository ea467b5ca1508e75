//! Asks the leader who can reach a file or directory, and what a user can reach.
//!
//! A leader of release 0.4.0 knows only the stored grants. Their sources and their effect are then
//! unknown, and nothing here guesses them.

use super::access::Grants;
use super::hard_links::OuterLinks;
use crate::files::error::{ClientError, ErrorKind, Subject};
use crate::files::tree::listing::all_pages;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::name::FileName;
use dfs_core::wire::metadata::{
    AccessCursor, BucketInfo, EffectiveGrant, FileTarget, Grant, ListAccess, ListGrants, Openness,
    Principal, ShowAccess, UserInfo,
};
use futures_util::{StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};

/// The number of buckets that [`Grants::exposures`] asks about at a time.
const BUCKETS_AT_ONCE: usize = 8;

/// Who can reach a file or directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EffectiveAccess {
    /// The grants on its directory and the ancestors, nearest first, and then those above a file's
    /// other names.
    pub applying: Vec<EffectiveGrant>,
    /// The grants on directories below it, sorted by name.
    pub below: Vec<EffectiveGrant>,
    /// The summary of all grants, also of hidden ones; `None` if the leader is too old to say.
    pub exposure: Option<Openness>,
}

impl EffectiveAccess {
    /// Returns the grants to `anonymous` and `everyone` that count, wherever they are.
    pub fn public_grants(&self) -> impl Iterator<Item = &EffectiveGrant> {
        let grants = self.applying.iter().chain(&self.below);
        grants.filter(|effective| {
            effective.grant.principal.is_public() && !effective.rights.is_empty()
        })
    }
}

impl Grants<'_> {
    /// Returns who can reach a file or directory.
    ///
    /// A client without the `manage` right there sees only the grants that apply to itself.
    ///
    /// # Errors
    /// The target does not exist, or this client has no right there.
    pub async fn effective(
        self,
        target: impl Into<FileTarget>,
    ) -> Result<EffectiveAccess, ClientError> {
        let target = target.into();
        let mut access = EffectiveAccess::default();
        let mut exposure = Openness::default();

        let mut next = Some(AccessCursor::START);
        while let Some(from) = next {
            let request = ShowAccess { target: target.clone(), from };
            let page = match self.0.leader.ask(&request, Subject::File(&target)).await {
                Err(ClientError::Refused(Refusal::UnknownMethod)) => {
                    let applying = unexplained(self.on(target).await?);
                    return Ok(EffectiveAccess { applying, ..EffectiveAccess::default() });
                }
                page => page?,
            };

            access.applying.extend(page.applying);
            access.below.extend(page.below);
            exposure = exposure | page.exposure;
            next = page.next;
        }

        access.below.sort_by(|first, second| first.grant.name.cmp(&second.grant.name));
        Ok(EffectiveAccess { exposure: Some(exposure), ..access })
    }

    /// Returns the grants that reach files below `directory` only through hard links outside it.
    ///
    /// Each comes with one such file. `access` is the answer for the directory, and its summary is
    /// extended.
    ///
    /// # Errors
    /// This client may neither list nor manage the directory.
    pub async fn through_links(
        self,
        directory: FileTarget,
        access: &mut EffectiveAccess,
    ) -> Result<Vec<(FileName, EffectiveGrant)>, ClientError> {
        let key = |EffectiveGrant { grant, .. }: &EffectiveGrant| {
            (grant.directory, grant.principal.clone())
        };
        let mut known: BTreeSet<_> = access.applying.iter().chain(&access.below).map(key).collect();
        let mut examined = BTreeSet::new();
        let mut grants = Vec::new();

        let mut links = OuterLinks::new(self.0, directory);
        while let Some(link) = links.next().await? {
            // One file stands for all whose other names are below the same marked directories.
            if examined.contains(&link.marked) {
                continue;
            }
            let of_file = match self.effective(link.name.clone()).await {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                of_file => of_file?,
            };
            examined.insert(link.marked);

            if let (Some(exposure), Some(of_file)) = (&mut access.exposure, of_file.exposure) {
                if of_file.whole != exposure.whole {
                    exposure.parts = exposure.parts | of_file.whole;
                }
                exposure.has_shared_parts |= of_file.is_shared && !exposure.is_shared;
            }
            let new_grants = of_file.applying.into_iter().filter(|grant| known.insert(key(grant)));
            grants.extend(new_grants.map(|grant| (link.name.clone(), grant)));
        }
        Ok(grants)
    }

    /// Returns the summary of each bucket's grants, or `None` where this client cannot find out.
    pub async fn exposures(
        self,
        buckets: &[BucketInfo],
    ) -> Result<Vec<Option<Openness>>, ClientError> {
        let directories = Vec::from_iter(buckets.iter().map(|bucket| bucket.directory));
        let exposures = stream::iter(directories).map(|directory| async move {
            match self.effective(FileTarget::Inode(directory)).await {
                // An owner can lack all rights, and a bucket can be removed meanwhile.
                Err(error) if matches!(error.kind(), ErrorKind::Denied | ErrorKind::NotFound) => {
                    Ok(None)
                }
                access => Ok(access?.exposure),
            }
        });
        exposures.buffered(BUCKETS_AT_ONCE).try_collect().await
    }

    /// Returns the grants of a user or group, with their sources and their effect.
    ///
    /// # Errors
    /// This client is not that user, a member of that group, or an administrator.
    pub async fn effective_of(
        self,
        principal: &Principal,
    ) -> Result<Vec<EffectiveGrant>, ClientError> {
        let next_request = |all: &[EffectiveGrant]| {
            let after = all.last().map(|last| last.grant.directory);
            ListAccess(ListGrants { principal: principal.clone(), after })
        };

        match all_pages(self.0, Subject::Cluster, next_request).await {
            Err(ClientError::Refused(Refusal::UnknownMethod)) => {
                Ok(unexplained(self.of(principal).await?))
            }
            grants => grants,
        }
    }

    /// Returns the grants of a user and of the user's groups, sorted by directory name.
    pub async fn held_by(self, user: &UserInfo) -> Result<Vec<EffectiveGrant>, ClientError> {
        let mut grants = Vec::new();
        for principal in user.principals() {
            grants.extend(self.effective_of(&principal).await?);
        }

        grants.sort_by(|first, second| first.grant.name.cmp(&second.grant.name));
        Ok(grants)
    }

    /// Like [`Self::held_by`], but without the rights that a public access block cancels.
    pub async fn usable_by(self, user: &UserInfo) -> Result<Vec<Grant>, ClientError> {
        let grants = self.held_by(user).await?.into_iter();
        let grants = grants.map(|effective| Grant { rights: effective.rights, ..effective.grant });
        Ok(grants.filter(|grant| !grant.rights.is_empty()).collect())
    }
}

/// Wraps the grants that an older leader has listed.
fn unexplained(grants: Vec<Grant>) -> Vec<EffectiveGrant> {
    let wrap =
        |grant: Grant| EffectiveGrant { rights: grant.rights, sources: BTreeMap::new(), grant };
    grants.into_iter().map(wrap).collect()
}
