//! The context of a request: the user who signed it, and a cluster client that acts as that user.

use crate::error;
use crate::gateway::Gateway;
use crate::limit::{BUCKET_CACHE_TIME, CLIENT_CHECK_PERIOD, KEY_CHECK_PERIOD};
use crate::memory::TransferPermit;
use dfs_client::ClientError;
use dfs_client::{ChunkSize, Client, InodeId, LeaderShare, Waiter, World};
use dfs_core::wire::metadata::{AccessKey, BucketName, FoundBucket, LifecycleRule, Signer};
use s3s::{S3Error, S3ErrorCode, S3Request, S3Result, s3_error};
use std::sync::Arc;
use tokio::time::Instant;
use tokio::time::sleep;

/// The signer of a request, with a client that acts on the signer's behalf.
///
/// Admission stores the context in the request's extensions.
#[derive(Clone)]
pub(crate) struct Context(Arc<SignedClient>);

struct SignedClient {
    gateway: Arc<Gateway>,
    world: World,
    client: Client,
    user: Option<String>,
    /// Reports whether the S3 client is still connected.
    connection: Arc<dyn Waiter>,
}

/// The cached directory and expiry rules of a bucket.
#[derive(Clone)]
pub(crate) struct CachedBucket {
    directory: InodeId,
    expiry_rules: Arc<[LifecycleRule]>,
    cached_at: Instant,
}

impl Context {
    /// Creates the context of a request signed with `key`, or of an anonymous request.
    ///
    /// `client` must have the gateway role. The request makes no more changes once `connection`
    /// reports that the S3 client has disconnected.
    pub(crate) fn new(
        gateway: &Arc<Gateway>,
        world: &World,
        client: &Client,
        key: Option<&AccessKey>,
        connection: Arc<dyn Waiter>,
    ) -> Context {
        let user = key.map(|key| key.info.user.clone());
        let client = client.signed_for(
            key.map_or(Signer::Anonymous, AccessKey::signer),
            Arc::clone(&connection),
            gateway.leader_shares.of(user.as_deref(), LeaderShare::default),
        );
        Context(Arc::new(SignedClient {
            gateway: Arc::clone(gateway),
            world: world.clone(),
            client,
            user,
            connection,
        }))
    }

    /// Returns the context of a request.
    pub(crate) fn of<T>(request: &S3Request<T>) -> S3Result<Context> {
        request
            .extensions
            .get()
            .cloned()
            .ok_or_else(|| s3_error!(InternalError, "the request has no signer"))
    }

    /// Returns a client whose requests have the rights of the signer.
    pub(crate) fn client(&self) -> &Client {
        &self.0.client
    }

    /// Returns the name of the signer's user, or `None` for an anonymous request.
    pub(crate) fn user(&self) -> Option<&str> {
        self.0.user.as_deref()
    }

    /// Returns the gateway that serves the request.
    pub(crate) fn gateway(&self) -> &Gateway {
        &self.0.gateway
    }

    /// Returns the region of the gateway.
    pub(crate) fn region(&self) -> &str {
        &self.0.gateway.region
    }

    /// Returns the clock, the randomness and the tasks of this thread.
    pub(crate) fn world(&self) -> &World {
        &self.0.world
    }

    /// Reserves memory for a transfer of `size` bytes. Fails with `SlowDown` if none is free soon.
    pub(crate) async fn reserve(
        &self,
        size: u64,
        chunk_size: ChunkSize,
    ) -> S3Result<TransferPermit> {
        self.0.gateway.memory.reserve(self.user(), size, chunk_size.bytes().into()).await
    }

    /// Reserves memory for a buffer that holds all `size` bytes at once.
    pub(crate) async fn reserve_buffer(&self, size: u64) -> S3Result<TransferPermit> {
        let chunk_size = size;
        self.0.gateway.memory.reserve(self.user(), size, chunk_size).await
    }

    /// Runs long `work`, but cancels it if the client disconnects or its key is revoked.
    ///
    /// Revocation is detected by periodically looking up `bucket` with the request's access
    /// key.
    pub(crate) async fn run_cancellable<T>(
        &self,
        bucket: &str,
        work: impl Future<Output = S3Result<T>>,
    ) -> S3Result<T> {
        let disconnection = async {
            loop {
                sleep(CLIENT_CHECK_PERIOD).await;
                // `is_waiting` is true while the client is connected and awaits the response.
                if !self.0.connection.is_waiting() {
                    break;
                }
            }
        };

        tokio::select! {
            biased;
            result = work => result,
            () = disconnection => Err(error::of_client(ClientError::Abandoned)),
            refusal = self.clone().until_revoked(bucket.to_owned()) => Err(refusal),
        }
    }

    /// Polls the leader until it rejects the request's access key, and returns that error.
    ///
    /// Looking up `bucket` only serves to test the key. Other errors, such as an outage, are
    /// ignored.
    pub(crate) async fn until_revoked(self, bucket: String) -> S3Error {
        loop {
            sleep(KEY_CHECK_PERIOD / 2).await;
            if let Err(error) = self.find_bucket(&bucket).await
                && (error::has_access_key_ended(&error)
                    || *error.code() == S3ErrorCode::AccessDenied)
            {
                return error;
            }
        }
    }

    /// Looks up a bucket on the leader, and caches its directory.
    pub(crate) async fn find_bucket(&self, name: &str) -> S3Result<FoundBucket> {
        let bucket: BucketName =
            name.parse().map_err(|cause| s3_error!(InvalidBucketName, "{cause}"))?;
        let result = self.client().buckets().find(&bucket).await.map_err(error::of_client);

        if let Ok(bucket) = &result {
            self.0.gateway.is_encrypted.get_or_init(|| bucket.is_encrypted);
            let entry = CachedBucket {
                directory: bucket.info.directory,
                expiry_rules: bucket.expiry_rules.as_slice().into(),
                cached_at: Instant::now(),
            };
            self.0.gateway.buckets.insert(name.to_owned(), entry);
        } else {
            self.0.gateway.buckets.remove(name);
        }
        result
    }

    /// Returns the lifecycle rules that expire objects, for a bucket that this request has used.
    pub(crate) fn expiry_rules(&self, bucket: &str) -> Option<Arc<[LifecycleRule]>> {
        self.0.gateway.buckets.get(bucket).map(|entry| entry.expiry_rules)
    }

    /// Returns whether the cluster encrypts its disks. Looks up `bucket` if that is not yet known.
    pub(crate) async fn is_encrypted(&self, bucket: &str) -> S3Result<bool> {
        match self.0.gateway.is_encrypted.get() {
            Some(&is_encrypted) => Ok(is_encrypted),
            None => Ok(self.find_bucket(bucket).await?.is_encrypted),
        }
    }

    /// Removes a bucket from the cache.
    pub(crate) fn forget_bucket(&self, name: &str) {
        self.0.gateway.buckets.remove(name);
    }

    /// Runs `work` with the directory of a bucket, from the cache if possible.
    ///
    /// If the cached directory belonged to an earlier bucket with the same name, `work` runs again
    /// with the current one. That is safe because the leader refused the first run.
    pub(crate) async fn in_bucket<T, F>(
        &self,
        name: &str,
        work: impl Fn(InodeId) -> F,
    ) -> S3Result<T>
    where
        F: Future<Output = S3Result<T>>,
    {
        let entry = self
            .0
            .gateway
            .buckets
            .get(name)
            .filter(|entry| entry.cached_at.elapsed() < BUCKET_CACHE_TIME);
        let Some(CachedBucket { directory: cached_directory, .. }) = entry else {
            let directory = self.find_bucket(name).await?.info.directory;
            return work(directory).await;
        };

        let refusal = match work(cached_directory).await {
            // "No such bucket" and "access denied" can both result from a stale cache entry.
            Err(refusal) if may_be_stale(&refusal) => refusal,
            result => return result,
        };

        // Retry only if the bucket now has a different directory.
        let directory = self.find_bucket(name).await?.info.directory;
        if directory == cached_directory { Err(refusal) } else { work(directory).await }
    }
}

/// Returns true if this error could mean that a cached directory no longer exists.
fn may_be_stale(error: &S3Error) -> bool {
    matches!(error.code(), S3ErrorCode::NoSuchBucket | S3ErrorCode::AccessDenied)
}
