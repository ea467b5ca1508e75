//! Requests a new certificate for an endpoint from the metadata leader.
//!
//! A renewal is due after four months, or when a peer says that the issuer was revoked. It keeps
//! the key, so a revoked key stays revoked.
//!
//! The request uses separate connections that allow nothing but a renewal. Metadata nodes accept
//! these even if the certificate's issuer is revoked.

use crate::address::HostAddress;
use crate::endpoint::{BindError, Endpoint};
use crate::exchange::CallError;
use crate::identity::IdentityError;
use crate::leader::{MetadataLeader, Patience};
use crate::peers::{ConnectionClass, Destination};
use dfs_core::limit::backoff::Backoff;
use dfs_core::types::id::Role;
use dfs_core::wire::metadata::{CertificateChain, RenewCertificate, ShowTime};
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

/// How often a certificate is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// How long one renewal searches for the leader.
const CALL_WITHIN: Duration = Duration::from_secs(3);
/// The back-off between renewal attempts.
///
/// It stays short, because a node cannot work while its issuer is revoked.
const BACKOFF: Backoff = Backoff::new(500, 4_000);

/// Why a certificate was not renewed.
#[derive(Debug, thiserror::Error)]
pub enum RenewalError {
    /// No socket can be opened.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// The leader does not respond, or refuses.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The new certificate cannot be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
}

/// Keeps the certificate of one endpoint valid.
#[derive(Debug)]
pub struct Renewer {
    endpoint: Endpoint,
    seeds: Vec<HostAddress>,
    /// Stays locked during a renewal, so that attempts do not overlap.
    schedule: Mutex<RenewalSchedule>,
}

#[derive(Debug)]
struct RenewalSchedule {
    /// The number of consecutive failed attempts.
    failures: u32,
    /// The earliest time for the next attempt.
    next_attempt: Instant,
}

impl Renewer {
    /// Creates a renewer. Returns `None` if an external authority issues the certificates.
    #[must_use]
    pub fn new(endpoint: &Endpoint, seeds: Vec<HostAddress>) -> Option<Renewer> {
        if !endpoint.credentials().is_renewable() {
            return None;
        }

        let schedule = Mutex::new(RenewalSchedule { failures: 0, next_attempt: Instant::now() });
        Some(Renewer { endpoint: endpoint.clone(), seeds, schedule })
    }

    /// Renews the certificate whenever that is due. Never returns.
    pub async fn keep_valid(&self) -> ! {
        loop {
            self.renew_if_due().await;
            self.wait(CHECK_INTERVAL).await;
        }
    }

    /// Waits until the certificate should be checked again.
    ///
    /// That is after `time`, or earlier if a peer reports that the certificate's issuer is revoked.
    /// A back-off from the last renewal attempt can add up to `time` again.
    pub async fn wait(&self, time: Duration) {
        let _ = tokio::time::timeout(time, self.endpoint.credentials().superseded()).await;

        let next_attempt = self.schedule.lock().await.next_attempt;
        sleep(next_attempt.saturating_duration_since(Instant::now()).min(time)).await;
    }

    /// Renews the certificate if it is due and the back-off is over. Failures are only logged.
    pub async fn renew_if_due(&self) {
        let RenewalSchedule { failures, next_attempt } = &mut *self.schedule.lock().await;
        let world = self.endpoint.world();
        if !self.endpoint.credentials().is_due(world.wall_clock.now())
            || Instant::now() < *next_attempt
        {
            return;
        }

        match Box::pin(self.renew()).await {
            Ok(()) => *failures = 0,
            Err(error) => {
                *failures += 1;
                tracing::warn!("cannot renew the certificate yet: {error}");
            }
        }

        // Pause even after a success, in case the new certificate is immediately due as well.
        *next_attempt = Instant::now() + BACKOFF.after(*failures + 1, world.entropy.number());
    }

    /// Renews the certificate now.
    ///
    /// # Errors
    /// No socket can be opened, the request fails, or the new certificate is unusable. The current
    /// certificate then stays in use.
    pub async fn renew(&self) -> Result<(), RenewalError> {
        // Use a renewal-only endpoint, which is accepted even if our certificate's issuer is
        // revoked.
        let renewal_endpoint = self.endpoint.for_renewal()?;
        let leader = self.leader_through(&renewal_endpoint);

        // `ask_members` applies only to a metadata node with a revoked issuer, which asks its peers
        // directly because there may be no leader. If it yields no certificate, ask the leader.
        let request = RenewCertificate { chain: self.endpoint.credentials().chain() };
        let reply = match self.ask_members(&renewal_endpoint, &request).await {
            Some(chain) => Ok(chain),
            None => leader.call(&request, |_| CALL_WITHIN).await,
        };
        drop(leader);

        let outcome = match reply {
            Ok(chain) => self.install(chain).await.map_err(RenewalError::from),
            Err(error) => Err(error.into()),
        };
        renewal_endpoint.close().await;
        outcome
    }

    fn leader_through(&self, endpoint: &Endpoint) -> MetadataLeader {
        let members = self.endpoint.members().into_iter().map(|member| member.address.into());
        let seeds = members.chain(self.seeds.clone()).collect();
        MetadataLeader::new(endpoint.clone(), seeds, Patience::only(CALL_WITHIN))
    }

    /// Presents the new certificate to the leader, which records its expiry only once it is in use.
    ///
    /// Nodes contact the leader anyway. If this fails, the next request has the same effect.
    async fn confirm_renewal(&self) {
        if matches!(self.endpoint.identity().role, Role::Metadata | Role::Storage) {
            return;
        }

        let leader = self.leader_through(&self.endpoint);
        if let Err(error) = leader.call(&ShowTime {}, |_| CALL_WITHIN).await {
            tracing::debug!(%error, "the leader has not seen the renewed certificate yet");
        }
    }

    /// Sends the request to all other metadata nodes at once, and returns the first certificate.
    ///
    /// Only a metadata node whose issuer is revoked (`is_superseded`) does this, and all other
    /// callers get `None`. Such a node cannot rely on a leader, because the others may need its
    /// vote to elect one.
    async fn ask_members(
        &self,
        renewal_endpoint: &Endpoint,
        request: &RenewCertificate,
    ) -> Option<CertificateChain> {
        let identity = self.endpoint.credentials();
        if identity.peer().role != Role::Metadata || !identity.is_superseded() {
            return None;
        }

        let peers = &renewal_endpoint.peers();
        let deadline = Instant::now() + CALL_WITHIN;
        let mut calls = FuturesUnordered::new();
        for member in self
            .endpoint
            .members()
            .into_iter()
            .filter(|member| Some(member.node) != identity.peer().node())
        {
            let to = Destination::metadata(member.node, member.address);
            calls.push(async move {
                peers.call(&to, ConnectionClass::Control, request, deadline).await
            });
        }

        while let Some(reply) = calls.next().await {
            if let Ok(chain) = reply {
                return Some(chain);
            }
        }
        None
    }

    /// Uses this certificate for all new connections, saves it, and presents it to the leader.
    ///
    /// # Errors
    /// The certificate has a different key, name or authority, or is not valid now.
    pub async fn install(&self, chain: CertificateChain) -> Result<(), IdentityError> {
        let identity = self.endpoint.credentials();
        let world = self.endpoint.world();
        identity.renew(&identity.with_certificate(chain)?, world.wall_clock.now())?;
        tracing::info!("renewed the certificate");

        if let Some(store) = identity.store() {
            let pem = identity.certificate_pem();
            if let Ok(Err(error)) = world.scope.blocking(move || store.save(&pem)).await {
                tracing::warn!(
                    "the renewed certificate will be lost when this process exits: {error}"
                );
                return Ok(());
            }
        }

        self.confirm_renewal().await;
        Ok(())
    }
}
