//! Reloads the certificate of a running process, and warns before it expires.
//!
//! Every endpoint does this if its identity has a store: nodes, mounts and programs that use the client library. After a
//! renewal, new requests use new connections.
//!
//! A [`Renewer`] gets the certificate from a cluster that signs them.
//!
//! Deliberately absent: another name or authority. These need a restart.

mod renewer;

pub use renewer::{RenewalError, Renewer};

use crate::identity::{Identity, IdentityStore};
use crate::world::{OwnedTask, World};
use dfs_core::health::EXPIRY_WARNING;
use dfs_core::task::TaskName;
use dfs_core::time::WallTime;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use x509_parser::time::ASN1Time;

/// How often the certificate is read again.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);
/// How often the same warnings are repeated.
const WARNING_INTERVAL: Duration = Duration::from_secs(3600);

/// Spawns the task that reloads `identity` from `store`.
pub(crate) fn spawn_reload(world: World, identity: Identity, store: Arc<dyn IdentityStore>) -> OwnedTask<()> {
    let scope = world.scope.clone();
    scope.spawn_restartable(TaskName::CertificateReload, move || follow(world.clone(), identity.clone(), store.clone()))
}

/// Uses a renewed certificate as soon as its files are complete, and warns while it or the authority expires soon.
async fn follow(world: World, identity: Identity, store: Arc<dyn IdentityStore>) -> Infallible {
    // The process may have a newer certificate than its files, if it cannot write them.
    let mut stored = identity.chain();
    let (mut failure, mut logged, mut logged_at) = (None, Vec::new(), Instant::now());
    loop {
        let mut warnings = expiry_warnings(&identity, world.wall_clock.now());
        warnings.extend(failure.take());
        if warnings != logged || logged_at.elapsed() >= WARNING_INTERVAL {
            warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
            (logged, logged_at) = (warnings, Instant::now());
        }
        sleep(RELOAD_INTERVAL).await;
        let store = store.clone();
        let Ok(loaded) = world.scope.blocking(move || store.load()).await else { continue };
        let renewed = loaded.and_then(|loaded| {
            let is_new = loaded.chain() != stored && identity.renew(&loaded, world.wall_clock.now())?;
            stored = loaded.chain();
            Ok(is_new)
        });
        match renewed {
            Ok(true) => tracing::info!("using the renewed certificate"),
            Ok(false) => {}
            Err(error) => failure = Some(format!("keeping the present certificate: {error}")),
        }
    }
}

fn expiry_warnings(identity: &Identity, now: WallTime) -> Vec<String> {
    let certificates = [
        (
            identity.peer().to_string(),
            identity.expires(),
            "replace it by a renewed one, which is used without a restart",
        ),
        (
            "the authority".to_owned(),
            identity.authority_expires(),
            "create a new one, and issue all certificates again",
        ),
    ];
    let warning = |(owner, expires, advice): (String, WallTime, &str)| {
        let end = ASN1Time::from_timestamp(i64::try_from(expires.0 / 1000).ok()?).ok()?.to_datetime();
        let (date, hour, minute) = (end.date(), end.hour(), end.minute());
        let state = if expires <= now { "expired at" } else { "is valid only until" };
        let is_soon = Duration::from_millis(expires.0.saturating_sub(now.0)) < EXPIRY_WARNING;
        is_soon.then(|| format!("the certificate of {owner} {state} {date} {hour:02}:{minute:02} UTC; {advice}"))
    };
    certificates.into_iter().filter_map(warning).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{Fixture, YEAR};
    use dfs_core::id::Role;

    #[tokio::test]
    async fn the_end_of_the_authority_is_not_taken_for_the_end_of_a_certificate() {
        let fixture = Fixture::new();
        let early = fixture.identity(Role::Client, "me");
        assert!(expiry_warnings(&early, fixture.world.wall_clock.now()).is_empty());
        let only = |identity: &Identity, now| <[String; 1]>::try_from(expiry_warnings(identity, now)).unwrap();
        assert!(only(&early, early.expires())[0].contains("of client me expired at 20"));
        let soon = WallTime(early.authority_expires().0 - 1000);
        let late = fixture.identity_at(Role::Client, "me", soon);
        assert!(only(&late, soon)[0].contains("of the authority is valid only until"));
    }

    #[tokio::test(start_paused = true)]
    async fn the_endpoint_of_a_client_reloads_its_certificate() {
        let (fixture, directory) = (Fixture::new(), tempfile::tempdir().unwrap());
        let [ca, certificate] = ["ca", "certificate"].map(|name| directory.path().join(name));
        let key = tempfile::NamedTempFile::new().unwrap();
        let issue = || {
            let issued = fixture.authority.issue(Role::Client, "me", YEAR, fixture.world.wall_clock.now()).unwrap();
            std::fs::write(&ca, fixture.authority.certificate_pem()).unwrap();
            std::fs::write(&certificate, issued.certificate_pem).unwrap();
            std::fs::write(&key, issued.key_pem).unwrap();
            Identity::load(&ca, &certificate, key.path()).unwrap()
        };
        let endpoint = crate::fixture::bind(&fixture.world, issue());
        let (renewed, end) = (issue().key_id(), Instant::now() + 100 * RELOAD_INTERVAL);
        while endpoint.key_id() != renewed {
            assert!(Instant::now() < end, "the certificate is reloaded");
            sleep(RELOAD_INTERVAL).await;
        }
    }
}
