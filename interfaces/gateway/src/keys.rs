//! Caches the secrets of recently used access keys.
//!
//! The leader looks up the key of each request, and refuses one that was revoked or replaced. But a
//! request uses its user's share of memory before it reaches the leader. So the cache also
//! refreshes its entries periodically.

use crate::error;
use crate::limit::{
    CACHED_KEYS_MAX, KEY_CHECK_PERIOD, KEY_FETCH_PAUSE, KEY_FETCHES_MAX, PERMIT_WAIT,
};
use crate::overload::slow_down;
use dfs_client::Client;
use dfs_core::wire::metadata::{AccessKey, FetchAccessKey};
use dfs_core::wire::problem::GatewayLimit;
use prometheus_client::metrics::counter::Counter;
use quick_cache::sync::Cache;
use s3s::S3Result;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

/// Caches keys, and limits how often unknown keys and wrong signatures reach the leader.
pub(crate) struct AccessKeyCache {
    keys: Cache<FetchAccessKey, CachedAccessKey>,
    /// Limits the number of concurrent calls of [`AccessKeyCache::fetch`].
    fetching: Semaphore,
    /// The number of requests to the leader.
    pub(crate) fetches: Counter,
}

#[derive(Clone)]
struct CachedAccessKey {
    key: Arc<AccessKey>,
    /// When the key was last requested from the leader.
    requested_at: Instant,
}

impl AccessKeyCache {
    /// Creates an empty cache.
    pub(crate) fn new() -> AccessKeyCache {
        let keys = Cache::new(CACHED_KEYS_MAX);
        let fetching = Semaphore::new(KEY_FETCHES_MAX);
        AccessKeyCache { keys, fetching, fetches: Counter::default() }
    }

    /// Returns a key if it is cached, and refreshes it once per [`KEY_CHECK_PERIOD`].
    ///
    /// If the refresh fails, the cached key stays in use, unless the leader reports that it has
    /// ended.
    pub(crate) async fn get(&self, client: &Client, id: &FetchAccessKey) -> Option<Arc<AccessKey>> {
        let CachedAccessKey { key, requested_at } = self.keys.get(id)?;
        if requested_at.elapsed() < KEY_CHECK_PERIOD {
            return Some(key);
        }

        // Reinsert the old key to reset `requested_at`, so that concurrent callers do not refresh
        // it too.
        self.insert(id, key);

        // `request` evicts a key that no longer exists. After any other error, it is still cached.
        self.request(client, id).await.ok().or_else(|| self.cached_access_key(id))
    }

    fn cached_access_key(&self, id: &FetchAccessKey) -> Option<Arc<AccessKey>> {
        self.keys.get(id).map(|entry| entry.key)
    }

    /// Caches an access key, and restarts its refresh period.
    fn insert(&self, id: &FetchAccessKey, key: Arc<AccessKey>) {
        self.keys.insert(id.clone(), CachedAccessKey { key, requested_at: Instant::now() });
    }

    /// Fetches a key from the leader, at a limited rate.
    ///
    /// If a cached key failed to authenticate the request, `failed_salt` is that key's salt. A
    /// different salt means that the key was replaced since.
    pub(crate) async fn fetch(
        &self,
        client: &Client,
        id: &FetchAccessKey,
        failed_salt: Option<u64>,
    ) -> S3Result<Arc<AccessKey>> {
        let _permit = timeout(PERMIT_WAIT, self.fetching.acquire())
            .await
            .map_err(|_| slow_down(GatewayLimit::Unsigned))?;
        let is_new = |key: &AccessKey| Some(key.info.salt) != failed_salt;

        // Another request may have fetched the key while this one waited.
        if let Some(key) = self.cached_access_key(id)
            && is_new(&key)
        {
            return Ok(key);
        }

        let result = self.request(client, id).await;
        if !result.as_ref().is_ok_and(|key| is_new(key)) {
            // The fetch failed or returned the same key. Hold the permit a little longer, so that
            // requests with bad credentials cannot flood the leader.
            sleep(KEY_FETCH_PAUSE).await;
        }
        result
    }

    /// Asks the leader for a key. Caches it, or evicts it if it no longer exists.
    async fn request(&self, client: &Client, id: &FetchAccessKey) -> S3Result<Arc<AccessKey>> {
        self.fetches.inc();
        let result = client.access_keys().fetch(id).await.map(Arc::new).map_err(error::of_client);

        match &result {
            Ok(key) => self.insert(id, Arc::clone(key)),
            Err(error) if error::has_access_key_ended(error) => drop(self.keys.remove(id)),
            // The error says nothing about the key, so keep any cached entry.
            Err(_) => {}
        }
        result
    }
}
