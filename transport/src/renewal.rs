//! Reloads the certificate of a running process, and warns before it expires.
//!
//! Every endpoint does this if its identity has a store: nodes, mounts and programs that use the
//! client library. After a renewal, new requests use new connections.
//!
//! If the cluster signs its own certificates, a [`Renewer`] requests the new one.
//!
//! A reload cannot change the name or the authority. That needs a restart.

mod renewer;

pub use renewer::{RenewalError, Renewer};

use crate::identity::{Identity, IdentityStore};
use crate::world::{OwnedTask, World};
use dfs_core::health::EXPIRY_WARNING;
use dfs_core::types::task::TaskName;
use dfs_core::types::time::WallTime;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use x509_parser::time::ASN1Time;

/// How often the certificate is read again.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);
/// How often the same warnings are repeated.
const WARNING_INTERVAL: Duration = Duration::from_secs(3600);

/// Spawns the task that reloads `identity` from `store`.
pub(crate) fn spawn_reload(
    world: World,
    identity: Identity,
    store: Arc<dyn IdentityStore>,
) -> OwnedTask<()> {
    let scope = world.scope.clone();
    scope.spawn_restartable(TaskName::CertificateReload, move || {
        reload_periodically(world.clone(), identity.clone(), store.clone())
    })
}

/// Polls `store` for a renewed certificate, and warns about certificates that expire soon.
async fn reload_periodically(world: World, identity: Identity, store: Arc<dyn IdentityStore>) -> ! {
    // Remember the chain last read from the store, and react only when that changes. The
    // certificate in use may be newer than the stored one, if saving it failed.
    let mut stored_chain = identity.chain();

    // Warnings, including the last reload's `failure`, are logged when they change, and otherwise
    // once per `WARNING_INTERVAL`.
    let mut failure = None;
    let mut last_warnings = Vec::new();
    let mut logged_at = Instant::now();

    loop {
        let mut warnings = expiry_warnings(&identity, world.wall_clock.now());
        warnings.extend(failure.take());
        if warnings != last_warnings || logged_at.elapsed() >= WARNING_INTERVAL {
            for warning in &warnings {
                tracing::warn!("{warning}");
            }
            last_warnings = warnings;
            logged_at = Instant::now();
        }

        sleep(RELOAD_INTERVAL).await;
        let store = store.clone();
        let Ok(outcome) = world.scope.blocking(move || store.load()).await else { continue };
        let old_key = identity.key_id();
        let renewal = outcome.and_then(|candidate| {
            let is_new = candidate.chain() != stored_chain
                && identity.renew(&candidate, world.wall_clock.now())?;
            stored_chain = candidate.chain();
            Ok(is_new)
        });

        match renewal {
            Ok(true) if identity.key_id() != old_key => {
                tracing::info!("using the renewed certificate and its new key");
            }
            Ok(true) => tracing::info!("using the renewed certificate"),
            Ok(false) => {}
            Err(error) => failure = Some(format!("keeping the current certificate: {error}")),
        }
    }
}

/// Returns warnings if the local certificate or the authority's certificate expires soon.
fn expiry_warnings(identity: &Identity, now: WallTime) -> Vec<String> {
    let advice = "replace it with a renewed one, which takes effect without a restart";
    let local_warning =
        expiry_warning(&identity.peer().to_string(), identity.expires(), now, advice);

    let advice = "create a new one, and reissue all certificates";
    let authority_warning =
        expiry_warning("the authority", identity.authority_expires(), now, advice);

    local_warning.into_iter().chain(authority_warning).collect()
}

/// Returns a warning if `owner`'s certificate has expired, or will within [`EXPIRY_WARNING`].
fn expiry_warning(owner: &str, expires: WallTime, now: WallTime, advice: &str) -> Option<String> {
    let time_left = Duration::from_millis(expires.0.saturating_sub(now.0));
    if time_left >= EXPIRY_WARNING {
        return None;
    }

    let end = ASN1Time::from_timestamp(i64::try_from(expires.0 / 1000).ok()?).ok()?.to_datetime();
    let date = end.date();
    let hour = end.hour();
    let minute = end.minute();

    let state = if expires <= now { "expired at" } else { "is valid only until" };
    Some(format!("the certificate of {owner} {state} {date} {hour:02}:{minute:02} UTC; {advice}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{Fixture, YEAR};
    use dfs_core::types::id::Role;

    /// An expiry warning says whether the client's certificate or the authority's is expiring.
    #[tokio::test]
    async fn the_end_of_the_authority_is_not_taken_for_the_end_of_a_certificate() {
        let fixture = Fixture::new();
        let issued_now = fixture.identity(Role::Client, "me");
        assert!(expiry_warnings(&issued_now, fixture.world.wall_clock.now()).is_empty());

        let only_warning = |identity: &Identity, now| {
            <[String; 1]>::try_from(expiry_warnings(identity, now)).unwrap()
        };
        assert!(
            only_warning(&issued_now, issued_now.expires())[0]
                .contains("of client me expired at 20")
        );

        // A certificate issued a second before the authority expires is itself far from expiry.
        let just_before_authority_expiry = WallTime(issued_now.authority_expires().0 - 1000);
        let issued_late = fixture.identity_at(Role::Client, "me", just_before_authority_expiry);
        assert!(
            only_warning(&issued_late, just_before_authority_expiry)[0]
                .contains("of the authority is valid only until")
        );
    }

    #[tokio::test(start_paused = true)]
    async fn the_endpoint_of_a_client_reloads_its_certificate() {
        let fixture = Fixture::new();
        let directory = tempfile::tempdir().unwrap();
        let ca = directory.path().join("ca");
        let certificate = directory.path().join("certificate");
        let key = tempfile::NamedTempFile::new().unwrap();

        let issue = || {
            let issued = fixture
                .authority
                .issue(Role::Client, "me", YEAR, fixture.world.wall_clock.now())
                .unwrap();
            std::fs::write(&ca, fixture.authority.certificate_pem()).unwrap();
            std::fs::write(&certificate, issued.certificate_pem).unwrap();
            std::fs::write(&key, issued.key_pem).unwrap();
            Identity::load(&ca, &certificate, key.path()).unwrap()
        };

        // Each call of `issue` overwrites the files with a new certificate and key.
        let endpoint = crate::fixture::bind(&fixture.world, issue());
        let renewed_key = issue().key_id();

        let end = Instant::now() + 100 * RELOAD_INTERVAL;
        while endpoint.key_id() != renewed_key {
            assert!(Instant::now() < end, "the certificate is reloaded");
            sleep(RELOAD_INTERVAL).await;
        }
    }
}
