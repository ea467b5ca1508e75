//! The state that all threads of a gateway share: options, limits, caches and metrics.

use crate::body::SpoolDirectory;
use crate::context::CachedBucket;
use crate::health::HealthCheck;
use crate::host::{Domains, machine_names};
use crate::keys::AccessKeyCache;
use crate::limit::{
    CACHED_BUCKETS_MAX, CACHED_MD5S_MAX, HEAD_BYTES_MAX, PERMIT_WAIT, SIGNED_CHUNKS_BYTES_MAX,
    STALL_TIMEOUT,
};
use crate::memory::GatewayMemory;
use crate::metrics::Metrics;
use crate::overload::OverloadMonitor;
use crate::pool::{Pool, UserShares};
use crate::throttle::UnsignedThrottle;
use dfs_client::{ClientSettings, LeaderShare};
use dfs_core::wire::problem::GatewayLimit;
use dfs_transport::http_server::{ConnectionSlots, HttpLimits};
use quick_cache::sync::Cache;
use std::sync::{Arc, OnceLock};

/// The operator's settings for a gateway, except its addresses and certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GatewayOptions {
    /// The region that the gateway reports. Signatures may name any region.
    pub region: String,
    /// The gateway's host names, in lower case.
    ///
    /// A request to `BUCKET.DOMAIN` names its bucket in the host, and any other request in the
    /// path. If the list is empty, the domain is `localhost`. Otherwise unlisted host names are
    /// refused.
    pub domains: Vec<String>,
    /// The host in the gateway's public URL, if that is known. It may have a port.
    pub public_host: Option<String>,
    /// The memory of all transfers together, in bytes.
    pub memory_bytes: u64,
    /// The maximum number of open connections.
    pub connections_max: u32,
}

impl Default for GatewayOptions {
    fn default() -> GatewayOptions {
        let region = "us-east-1".to_owned();
        let domains = Vec::new();
        GatewayOptions {
            region,
            domains,
            public_host: None,
            memory_bytes: 512 << 20,
            connections_max: 5000,
        }
    }
}

/// Returns the settings for a gateway's cluster clients.
///
/// Their timeouts are under a minute, so the gateway responds before its S3 clients time out.
#[must_use]
pub fn client_settings() -> ClientSettings {
    // Use one thread, because each gateway thread has its own client. A request holds memory while
    // it waits for the trash to be freed, so leave longer waits to the S3 client.
    ClientSettings {
        trash_timeout: PERMIT_WAIT,
        space_timeout: PERMIT_WAIT,
        threads: Some(1),
        ..ClientSettings::default()
    }
}

/// The shared state of one gateway. None of it is persistent.
pub struct Gateway {
    pub(crate) region: String,
    pub(crate) domains: Domains,
    pub(crate) keys: AccessKeyCache,
    /// The MD5s that were computed for s3cmd, by the digest in the ETag of each revision.
    pub(crate) computed_md5s: Cache<[u8; 16], u128>,
    pub(crate) buckets: Cache<String, CachedBucket>,
    /// Whether the cluster encrypts its disks, which never changes. Set by the first bucket lookup.
    pub(crate) is_encrypted: OnceLock<bool>,
    pub(crate) memory: GatewayMemory,
    pub(crate) spool: SpoolDirectory,
    pub(crate) leader_shares: UserShares<LeaderShare>,
    pub(crate) overload: OverloadMonitor,
    /// One unit per running request. This limits the connections that one user can keep busy.
    pub(crate) requests: Pool,
    /// Memory for large signed chunks, in bytes.
    ///
    /// It is separate from `memory` because an upload needs both, so a shared pool could deadlock.
    pub(crate) signed_chunks: Pool,
    pub(crate) unsigned_throttle: UnsignedThrottle,
    /// Counts each user's downloads with a slow client: each of them holds one reference.
    pub(crate) slow_downloads: UserShares<()>,
    pub(crate) http: HttpLimits,
    pub(crate) health: HealthCheck,
    pub(crate) metrics: Metrics,
}

impl Gateway {
    /// Creates a gateway. A [`Server`](crate::Server) on each thread serves it.
    #[must_use]
    pub fn new(options: GatewayOptions) -> Arc<Gateway> {
        let requests = Pool::new(options.connections_max, GatewayLimit::Requests);
        let anonymous_requests_max = requests.share_units(None);

        let mut own_hosts = machine_names();
        own_hosts.extend(options.public_host);

        Arc::new(Gateway {
            region: options.region,
            domains: Domains::new(options.domains, &own_hosts),
            keys: AccessKeyCache::new(),
            computed_md5s: Cache::new(CACHED_MD5S_MAX),
            buckets: Cache::new(CACHED_BUCKETS_MAX),
            is_encrypted: OnceLock::new(),
            memory: GatewayMemory::new(options.memory_bytes),
            spool: SpoolDirectory::new(),
            leader_shares: UserShares::new(),
            overload: OverloadMonitor::new(),
            requests,
            signed_chunks: Pool::new(SIGNED_CHUNKS_BYTES_MAX as u32, GatewayLimit::SignedChunks),
            unsigned_throttle: UnsignedThrottle::new(anonymous_requests_max),
            slow_downloads: UserShares::new(),
            http: HttpLimits {
                slots: ConnectionSlots::new(options.connections_max as usize),
                buffer_bytes: HEAD_BYTES_MAX,
                head_timeout: Some(STALL_TIMEOUT),
                lifetime: None,
                // A request must abort its upload and be logged, even if its client hangs up.
                allows_half_close: true,
            },
            health: HealthCheck::default(),
            metrics: Metrics::new(),
        })
    }
}
