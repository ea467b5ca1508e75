//! Renews the certificate of an endpoint with the help of the metadata leader.
//!
//! A renewal is due after four months, or when a peer says that the issuer was revoked. It keeps the key, so a revoked key stays revoked.
//! The request uses connections of its own, which metadata nodes accept also from a revoked issuer, and for nothing else.

use crate::address::HostAddress;
use crate::endpoint::{BindError, Endpoint};
use crate::exchange::CallError;
use crate::identity::IdentityError;
use crate::leader::{MetadataLeader, Patience};
use crate::peers::{ConnectionClass, Destination};
use dfs_core::backoff::Backoff;
use dfs_core::id::Role;
use dfs_core::wire::metadata::{CertificateChain, RenewCertificate};
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

/// How often a certificate is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// How long one renewal searches for the leader.
const CALL_WITHIN: Duration = Duration::from_secs(3);
/// The pause after each renewal, which grows while they fail. It stays short, because a node whose issuer is revoked cannot work.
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
    /// The number of failures in a row, and when the next renewal may begin. Held during a renewal.
    tries: Mutex<(u32, Instant)>,
}

impl Renewer {
    /// Returns `None` if the certificates of this endpoint come from an authority outside the cluster.
    #[must_use]
    pub fn new(endpoint: &Endpoint, seeds: Vec<HostAddress>) -> Option<Renewer> {
        let renewer = || Renewer { endpoint: endpoint.clone(), seeds, tries: Mutex::new((0, Instant::now())) };
        endpoint.credentials().is_renewable().then(renewer)
    }

    /// Renews the certificate whenever that is due. Never returns.
    pub async fn keep_valid(&self) -> Infallible {
        loop {
            self.renew_if_due().await;
            self.wait(CHECK_INTERVAL).await;
        }
    }

    /// Waits for `time`, or until a renewal is urgent and may begin.
    pub async fn wait(&self, time: Duration) {
        let _ = tokio::time::timeout(time, self.endpoint.credentials().superseded()).await;
        let next = self.tries.lock().await.1;
        sleep(next.saturating_duration_since(Instant::now()).min(time)).await;
    }

    /// Renews the certificate if that is due, and if the last try was not just now. Logs a failure.
    pub async fn renew_if_due(&self) {
        let (failures, next) = &mut *self.tries.lock().await;
        let world = self.endpoint.world();
        if !self.endpoint.credentials().is_due(world.wall_clock.now()) || Instant::now() < *next {
            return;
        }
        match Box::pin(self.renew()).await {
            Ok(()) => *failures = 0,
            Err(error) => {
                *failures += 1;
                tracing::warn!("cannot renew the certificate yet: {error}");
            }
        }
        *next = Instant::now() + BACKOFF.after(*failures + 1, world.entropy.number());
    }

    /// Renews the certificate now.
    ///
    /// # Errors
    /// See [`RenewalError`]. The present certificate stays in use.
    pub async fn renew(&self) -> Result<(), RenewalError> {
        let own = self.endpoint.for_renewal()?;
        let members = self.endpoint.members().into_iter().map(|member| member.address.into());
        let leader =
            MetadataLeader::new(own.clone(), members.chain(self.seeds.clone()).collect(), Patience::only(CALL_WITHIN));
        let request = RenewCertificate { chain: self.endpoint.credentials().chain() };
        let renewed = match self.ask_members(&own, &request).await {
            Some(chain) => Ok(chain),
            None => leader.call(&request, |_| CALL_WITHIN).await,
        };
        drop(leader);
        let installed = async { Ok(self.install(renewed?).await?) }.await;
        own.close().await;
        installed
    }

    /// For a metadata node that has missed a rotation: asks all other members at once. They may have no leader without its vote.
    async fn ask_members(&self, own: &Endpoint, request: &RenewCertificate) -> Option<CertificateChain> {
        let identity = self.endpoint.credentials();
        if identity.peer().role != Role::Metadata || !identity.is_superseded() {
            return None;
        }
        let (peers, deadline) = (&own.peers(), Instant::now() + CALL_WITHIN);
        let mut calls = FuturesUnordered::new();
        for other in self.endpoint.members().into_iter().filter(|member| Some(member.node) != identity.peer().node()) {
            let to = Destination { address: other.address, role: Role::Metadata, node: Some(other.node) };
            calls.push(async move { peers.call(&to, ConnectionClass::Control, request, deadline).await });
        }
        loop {
            if let Ok(chain) = calls.next().await? {
                return Some(chain);
            }
        }
    }

    /// Uses this certificate for all new connections, and saves it.
    ///
    /// # Errors
    /// It has another key, name or authority, or is not valid now.
    pub async fn install(&self, chain: CertificateChain) -> Result<(), IdentityError> {
        let (identity, world) = (self.endpoint.credentials(), self.endpoint.world());
        identity.renew(&identity.with_certificate(chain)?, world.wall_clock.now())?;
        tracing::info!("renewed the certificate");
        if let Some(store) = identity.store() {
            let pem = identity.certificate_pem();
            if let Ok(Err(error)) = world.scope.blocking(move || store.save(&pem)).await {
                tracing::warn!("the renewed certificate is lost when this process ends: {error}");
            }
        }
        Ok(())
    }
}
