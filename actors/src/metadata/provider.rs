//! Fetches and caches what identity providers publish, and verifies their tokens. See
//! docs/internals/identity.md.
//!
//! The leader fetches only from an issuer that an administrator has added, and from the URLs that
//! this issuer's discovery document names (OpenID Connect Discovery 1.0, section 4). It fetches keys at
//! most once per `FETCH_PAUSE`, whatever tokens arrive.

mod code_flow;
mod group_map;
mod signature;
mod token;

pub(crate) use group_map::end_unmapped_memberships;
pub(crate) use token::UnverifiedToken;

use bytes::Bytes;
use dfs_core::model::{Provider, SignOnRefusal};
use dfs_core::types::time::WallTime;
use dfs_metadata::{ProviderRecord, RecordSignIn};
use dfs_transport::lock::Mutex;
use dfs_transport::world::{HttpsClient, World};
use http::Request;
use jsonwebtoken::jwk::Jwk;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{RwLock, Semaphore};
use tokio::time::{Instant, timeout};

/// The shortest time between two fetches from one provider.
const FETCH_PAUSE: Duration = Duration::from_secs(10);
/// The time limit of one HTTPS request.
const REQUEST_WITHIN: Duration = Duration::from_secs(4);
/// Keys are fetched again at this age, so that a key which the provider has withdrawn stops working.
const KEYS_FRESH: Duration = Duration::from_secs(5 * 60);
/// Keys are used up to this age while the provider is down.
const KEYS_KEPT: Duration = Duration::from_secs(60 * 60);
/// Maximum number of a provider's keys that are used. A token without a key id is tried with each.
const KEYS_MAX: usize = 32;
/// Maximum number of requests that wait for one provider, so that a slow one delays nobody else.
const WAITERS_MAX: usize = 16;

/// What the leader knows about the providers. Clones share it.
#[derive(Clone, Default)]
pub struct Providers {
    caches: Arc<Mutex<BTreeMap<String, Arc<ProviderCache>>>>,
    /// A change of a provider excludes sign-ins, which could restore the memberships that it ends.
    pub(crate) changing: Arc<RwLock<()>>,
}

/// The cache for one generation of a provider's settings.
struct ProviderCache {
    generation: u64,
    published: Mutex<Option<Arc<Published>>>,
    /// When the last fetch began. Locked during a fetch.
    last_fetch: tokio::sync::Mutex<Option<Instant>>,
    waiters: Semaphore,
    /// Limits the authorisation codes that are being redeemed.
    redemptions: Semaphore,
}

/// What a provider has published.
pub(crate) struct Published {
    discovery: Discovery,
    keys: Vec<Jwk>,
    fetched_at: Instant,
}

/// The used fields of a provider's discovery document.
#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    jwks_uri: String,
    /// Providers for service accounts have none of the following.
    #[serde(default)]
    authorization_endpoint: String,
    #[serde(default)]
    token_endpoint: String,
    #[serde(default)]
    scopes_supported: Vec<String>,
}

/// A JWK Set (RFC 7517, section 5), in which unknown kinds of keys must be ignored.
#[derive(Deserialize)]
struct JwkSet {
    keys: Vec<serde_json::Value>,
}

impl Providers {
    /// Verifies a token of `provider`, and returns the sign-in that it proves.
    pub(crate) async fn verify(
        &self,
        world: &World,
        provider: &ProviderRecord,
        token: &UnverifiedToken<'_>,
        now: WallTime,
    ) -> Result<RecordSignIn, SignOnRefusal> {
        let cache = self.cache_of(provider);
        if let Some(published) = cache.within(KEYS_FRESH) {
            match token.verify(provider, &published.keys, now) {
                // The provider may have a new key.
                Err(SignOnRefusal::Signature) => {}
                result => return result,
            }
        }

        token.verify(provider, &cache.refreshed(world, &provider.settings).await?.keys, now)
    }

    fn cache_of(&self, provider: &ProviderRecord) -> Arc<ProviderCache> {
        let mut caches = self.caches.lock();
        if let Some(cache) = caches.get(&provider.settings.issuer)
            && cache.generation == provider.generation
        {
            return Arc::clone(cache);
        }

        // Drop what was cached for removed providers.
        caches.retain(|_, cache| Arc::strong_count(cache) > 1 || cache.is_in_use());
        let cache = Arc::new(ProviderCache {
            generation: provider.generation,
            published: Mutex::default(),
            last_fetch: tokio::sync::Mutex::default(),
            waiters: Semaphore::new(WAITERS_MAX),
            redemptions: Semaphore::new(WAITERS_MAX),
        });
        caches.insert(provider.settings.issuer.clone(), Arc::clone(&cache));
        cache
    }
}

impl ProviderCache {
    fn within(&self, age_max: Duration) -> Option<Arc<Published>> {
        self.published.lock().clone().filter(|published| published.fetched_at.elapsed() < age_max)
    }

    /// Tries to refresh the cache, and returns what it then has.
    async fn refreshed(
        &self,
        world: &World,
        provider: &Provider,
    ) -> Result<Arc<Published>, SignOnRefusal> {
        self.refresh(world, provider).await;
        self.within(KEYS_KEPT).ok_or_else(|| {
            SignOnRefusal::Unreachable("its keys are unavailable; see the leader's log".to_owned())
        })
    }

    fn is_in_use(&self) -> bool {
        let last_fetch = self.last_fetch.try_lock().ok().and_then(|time| *time);
        last_fetch.is_some_and(|time| time.elapsed() < KEYS_KEPT)
    }

    /// Fetches the keys, unless that was just tried or too many requests are waiting for it.
    async fn refresh(&self, world: &World, provider: &Provider) {
        let Ok(_permit) = self.waiters.try_acquire() else { return };
        let mut last_fetch = self.last_fetch.lock().await;
        if last_fetch.is_some_and(|time| time.elapsed() < FETCH_PAUSE) {
            return;
        }

        *last_fetch = Some(Instant::now());
        match discover(world, provider).await {
            Ok(published) => *self.published.lock() = Some(Arc::new(published)),
            Err(error) => {
                tracing::warn!(issuer = provider.issuer, %error, "cannot refresh a provider's keys")
            }
        }
    }
}

/// Fetches a provider's discovery document and signing keys. Only administrators may see the error.
pub(crate) async fn discover(
    world: &World,
    provider: &Provider,
) -> Result<Published, SignOnRefusal> {
    let url = format!("{}/.well-known/openid-configuration", provider.issuer.trim_end_matches('/'));
    let discovery: Discovery = get(world, provider, &url).await?;
    if discovery.issuer != provider.issuer {
        let issuer = discovery.issuer;
        return Err(unreachable(format_args!(
            "it calls itself {issuer:?}; use exactly that issuer"
        )));
    }

    let JwkSet { keys } = get(world, provider, &discovery.jwks_uri).await?;
    let keys = keys.into_iter().filter_map(|key| serde_json::from_value(key).ok());
    let keys = keys.filter(signature::is_signing_key).take(KEYS_MAX).collect();
    Ok(Published { discovery, keys, fetched_at: Instant::now() })
}

async fn get<T: DeserializeOwned>(
    world: &World,
    provider: &Provider,
    url: &str,
) -> Result<T, SignOnRefusal> {
    let failed = |cause: &dyn std::fmt::Display| unreachable(format_args!("{cause} ({url:?})"));

    let request = Request::get(url).body(Bytes::new()).map_err(|error| failed(&error))?;
    let client = HttpsClient::new(provider.authorities.clone());
    let exchange = timeout(REQUEST_WITHIN, world.network.https(request, client.into()));
    let response =
        exchange.await.map_err(|_| failed(&"no response"))?.map_err(|error| failed(&error))?;
    if !response.status().is_success() {
        return Err(failed(&response.status()));
    }
    serde_json::from_slice(response.body()).map_err(|_| failed(&"unexpected response"))
}

fn unreachable(cause: std::fmt::Arguments<'_>) -> SignOnRefusal {
    const CAUSE_CHARS_MAX: usize = 400;
    SignOnRefusal::Unreachable(cause.to_string().chars().take(CAUSE_CHARS_MAX).collect())
}
