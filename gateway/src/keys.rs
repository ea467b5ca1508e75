//! The secrets of the access keys that were used recently.
//!
//! The leader looks the key up for each request, and refuses one that was revoked or replaced. But a request takes memory of its
//! user before it gets there. So an entry is also checked from time to time.

use crate::error;
use crate::limit::{CACHED_KEYS_MAX, KEY_CHECK_PERIOD, KEY_FETCH_PAUSE, KEY_FETCHES_MAX, PERMIT_WAIT};
use crate::pool::slow_down;
use dfs_client::Client;
use dfs_core::wire::metadata::{AccessKey, AccessKeyId};
use prometheus_client::metrics::counter::Counter;
use quick_cache::sync::Cache;
use s3s::{S3ErrorCode, S3Result};
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

/// Remembers keys, and limits how often unknown keys and wrong signatures reach the leader.
pub(crate) struct KeyCache {
    /// Each key, and when it was last requested from the leader.
    keys: Cache<AccessKeyId, (Arc<AccessKey>, Instant)>,
    fetching: Semaphore,
    /// The number of requests to the leader.
    pub(crate) fetches: Counter,
}

impl KeyCache {
    /// Creates an empty cache.
    pub(crate) fn new() -> KeyCache {
        let (keys, fetching) = (Cache::new(CACHED_KEYS_MAX), Semaphore::new(KEY_FETCHES_MAX));
        KeyCache { keys, fetching, fetches: Counter::default() }
    }

    /// Returns a key if it is in memory. One caller per period checks it, and does not wait behind unknown keys for that.
    pub(crate) async fn get(&self, client: &Client, id: &AccessKeyId) -> Option<Arc<AccessKey>> {
        let (key, requested) = self.keys.get(id)?;
        if requested.elapsed() < KEY_CHECK_PERIOD {
            return Some(key);
        }
        self.keys.insert(id.clone(), (key, Instant::now()));
        self.request(client, id).await.ok().or_else(|| self.remembered(id))
    }

    fn remembered(&self, id: &AccessKeyId) -> Option<Arc<AccessKey>> {
        self.keys.get(id).map(|(key, _)| key)
    }

    /// Asks the leader for a key. `doubted` is the salt of a remembered key that has failed.
    pub(crate) async fn fetch(
        &self,
        client: &Client,
        id: &AccessKeyId,
        doubted: Option<u64>,
    ) -> S3Result<Arc<AccessKey>> {
        let _turn = timeout(PERMIT_WAIT, self.fetching.acquire()).await.map_err(|_| slow_down())?;
        let is_new = |key: &AccessKey| Some(key.info.salt) != doubted;
        // Another request may have fetched it meanwhile.
        if let Some(key) = self.remembered(id).filter(|key| is_new(key)) {
            return Ok(key);
        }
        let fetched = self.request(client, id).await;
        if !fetched.as_ref().is_ok_and(|key| is_new(key)) {
            sleep(KEY_FETCH_PAUSE).await;
        }
        fetched
    }

    /// Asks the leader for a key, and remembers or forgets it.
    async fn request(&self, client: &Client, id: &AccessKeyId) -> S3Result<Arc<AccessKey>> {
        self.fetches.inc();
        let fetched = client.access_keys().fetch(id).await.map(Arc::new).map_err(error::of_client);
        match &fetched {
            Ok(key) => self.keys.insert(id.clone(), (Arc::clone(key), Instant::now())),
            Err(error) if *error.code() == S3ErrorCode::InvalidAccessKeyId => drop(self.keys.remove(id)),
            Err(_) => {}
        }
        fetched
    }
}
