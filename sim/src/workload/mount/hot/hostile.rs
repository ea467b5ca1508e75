//! Holders that send raw requests, and break the rules of read leases.

use super::Subject;
use crate::check::verdict::{Failure, Verdict};
use crate::cluster::User;
use crate::workload::tenants::STOLEN_IDS_ARE_USELESS;
use dfs_core::types::id::MountId;
use dfs_core::wire::metadata::{
    EndLeases, HolderHeader, LeaseQuery, ReadLeased, Recalls, RenewLeases, StartLeases,
};
use futures_util::future::join_all;
use std::time::Duration;
use tokio::time::sleep;

/// Time between two renewals. The leader does not delay them while a recall is pending.
const RENEWAL_PAUSE: Duration = Duration::from_millis(400);
/// The delay of a late acknowledgement. It arrives shortly before the holder would expire.
const LATE_DELAY: Duration = Duration::from_millis(2_700);
/// Number of concurrent requests in a flood.
const FLOOD_REQUESTS: usize = 16;

/// How a hostile holder answers recalls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Misconduct {
    /// Keeps renewing, and acknowledges nothing.
    NeverAcknowledges,
    AcknowledgesLate,
    /// Acknowledges recalls that do not exist yet.
    AcknowledgesTooMuch,
    /// Sends many renewals at once, and acknowledges nothing.
    Floods,
}

impl Misconduct {
    pub const ALL: [Misconduct; 4] = [
        Misconduct::NeverAcknowledges,
        Misconduct::AcknowledgesLate,
        Misconduct::AcknowledgesTooMuch,
        Misconduct::Floods,
    ];
}

/// A holder without a cache.
pub struct RawHolder<'w> {
    user: &'w User,
    header: HolderHeader,
}

impl<'w> RawHolder<'w> {
    /// Registers a holder. Returns `None` if the leader refuses, or does not answer.
    pub async fn start(user: &'w User, mount: MountId) -> Option<RawHolder<'w>> {
        let id = user.ask(&StartLeases { mount }).await.ok()??;
        Some(RawHolder {
            user,
            header: HolderHeader { id, acknowledged: 0, expired: 0, abandoned: 0 },
        })
    }

    /// Lists a subject's directory. Returns true if that brought a lease.
    pub async fn lease(&self, subject: &Subject) -> bool {
        let query = LeaseQuery::Page {
            directory: subject.inode,
            after: Default::default(),
            limit: 10,
            walk_root: None,
        };
        let reply = self.user.ask(&ReadLeased { holder: self.header, query }).await;
        reply.is_ok_and(|read| !read.grants.facts.is_empty())
    }

    /// Renews the leases, and returns the number of the last recall. `None` if there is no term.
    pub async fn renew(&self) -> Option<u64> {
        let renewal = self.user.ask(&RenewLeases { holder: self.header }).await.ok()?;
        match renewal.recalls {
            Recalls::Listed { last, .. } | Recalls::All { last } => Some(last),
            Recalls::Ended => None,
        }
    }

    /// Returns all leases. If the request fails, they expire.
    pub async fn end(&self) {
        let _ = self.user.ask(&EndLeases { holder: self.header.id }).await;
    }

    /// Keeps renewing until the leader ends the holder, or does not answer.
    pub async fn misbehave(&mut self, misconduct: Misconduct) {
        while let Some(last_recall) = self.renew().await {
            match misconduct {
                Misconduct::AcknowledgesLate if last_recall > self.header.acknowledged => {
                    sleep(LATE_DELAY).await;
                    self.header.acknowledged = last_recall;
                }
                Misconduct::AcknowledgesTooMuch => {
                    self.header.acknowledged = u64::MAX;
                    self.header.abandoned = u64::MAX;
                }
                Misconduct::Floods => {
                    join_all((0..FLOOD_REQUESTS).map(|_| self.renew())).await;
                }
                Misconduct::NeverAcknowledges | Misconduct::AcknowledgesLate => {}
            }
            sleep(RENEWAL_PAUSE).await;
        }
    }

    /// Lets another user acknowledge, read, renew and end in this holder's name.
    ///
    /// # Errors
    /// The thief gets a lease or a renewal.
    pub async fn impersonate(&self, thief: &User, subject: &Subject) -> Verdict {
        let header = HolderHeader { acknowledged: u64::MAX, expired: u64::MAX, ..self.header };
        let impostor = RawHolder { user: thief, header };

        if impostor.lease(subject).await || impostor.renew().await.is_some() {
            let detail = format!("another user was served as the holder {:?}", header.id);
            return Err(Failure::correctness(STOLEN_IDS_ARE_USELESS, detail).into());
        }
        impostor.end().await;
        Ok(())
    }
}
