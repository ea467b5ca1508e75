//! The fixed limits of a gateway.
//!
//! The configurable limits are in [`GatewayOptions`](crate::GatewayOptions).

use std::time::Duration;

const KIB: usize = 1024;
const MIB: usize = 1024 * KIB;

/// How long a connection may make no progress, or take to send the next request head.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum time for a TLS handshake.
pub(crate) const HANDSHAKE_TIME: Duration = Duration::from_secs(10);
/// The idle timeout while new connections wait for a slot, or while the gateway stops.
///
/// It never interrupts a request that has passed the access check.
pub(crate) const EVICTION_IDLE_TIME: Duration = Duration::from_secs(1);
/// How long a closing connection keeps discarding the rest of a refused body.
///
/// Closing at once could reset the connection before the client reads the response (RFC 9112,
/// section 9.6).
pub(crate) const LINGER: Duration = Duration::from_secs(5);
/// How long running requests may take to finish when the gateway stops.
pub(crate) const STOP_TIME: Duration = Duration::from_secs(60);
/// How long a request waits for memory, a permit or free quota before it gets `SlowDown`.
pub(crate) const PERMIT_WAIT: Duration = Duration::from_secs(10);

/// Maximum size of a request head, and of a connection's buffers, in bytes.
pub(crate) const HEAD_BYTES_MAX: usize = 64 * KIB;
/// Maximum size of an XML or JSON body, in bytes.
pub(crate) const DOCUMENT_BYTES_MAX: usize = 2 * MIB;
/// Maximum size of the file of a POST form, in bytes. The same as in Amazon S3.
pub(crate) const FORM_FILE_BYTES_MAX: u64 = 5 << 30;
/// Maximum size of the fields of a POST form before its file, in bytes.
pub(crate) const FORM_FIELDS_BYTES_MAX: usize = 64 * KIB;
/// Maximum size of the body of an STS request, which can have a token and a policy.
pub(crate) const STS_BODY_BYTES_MAX: usize = 32 * KIB;
/// Minimum rate at which form fields or a document must arrive, in bytes per second.
///
/// [`STALL_TIMEOUT`] is added to the resulting time limit.
pub(crate) const BUFFERED_RATE_MIN: u64 = 32 * KIB as u64;
/// Maximum size of a signed chunk of an `aws-chunked` body, in bytes.
pub(crate) const SIGNED_CHUNK_BYTES_MAX: usize = 16 * MIB;
/// The total memory for signed chunks that are larger than [`PIECE_BYTES`], in bytes.
pub(crate) const SIGNED_CHUNKS_BYTES_MAX: usize = 2 * SIGNED_CHUNK_BYTES_MAX;
/// Maximum size of the pieces in which chunks and responses are passed on, in bytes.
pub(crate) const PIECE_BYTES: usize = 256 * KIB;
/// A transfer of up to this many bytes needs no memory permit.
///
/// The connection limit bounds the total memory of these transfers.
pub(crate) const UNRESERVED_BYTES_MAX: u64 = 64 * KIB as u64;
/// Maximum number of chunks that one transfer has in memory.
pub(crate) const TRANSFER_CHUNKS_MAX: u64 = 8;

/// A download reads as far ahead as its client takes in this time.
pub(crate) const READ_AHEAD_TIME: Duration = Duration::from_millis(250);
/// Maximum number of bytes that a download reads ahead.
pub(crate) const READ_AHEAD_BYTES_MAX: u64 = 32 * MIB as u64;
/// A download that needs fewer bytes of read-ahead than this reads one block at a time.
pub(crate) const READ_AHEAD_BYTES_MIN: u64 = 512 * KIB as u64;
/// How often a download adapts its read-ahead to its client.
pub(crate) const READ_AHEAD_PERIOD: Duration = Duration::from_millis(500);
/// Maximum number of unsent bytes that the kernel queues for a connection.
pub(crate) const UNSENT_BYTES_MAX: u32 = 256 * KIB as u32;
/// A client may pause one second longer than [`STALL_TIMEOUT`] for each such amount that it took.
///
/// Linux reopens a closed receive window only once a sixteenth of the buffer is free. So this lets
/// a program read its full buffer at 2 KiB/s.
pub(crate) const BYTES_PER_PAUSE_SECOND: u64 = 32 * KIB as u64;
/// Maximum time for which a client may take no bytes of a response.
pub(crate) const PAUSE_MAX: Duration = Duration::from_secs(10 * 60);

/// A chunk of an upload moves to a spool file if it needs longer than this to arrive.
pub(crate) const CHUNK_ARRIVAL_TIME: Duration = Duration::from_secs(1);
/// The total size of all spool files, in bytes.
pub(crate) const SPOOL_BYTES_MAX: u64 = 4 << 30;
/// A spool file does not grow while its file system has less free space than this, in bytes.
pub(crate) const SPOOL_FREE_BYTES_MIN: u64 = 512 * MIB as u64;

/// Maximum lifetime of a presigned URL or a signed form: seven days, as in Amazon S3.
pub(crate) const PRESIGNED_SECONDS_MAX: u32 = 7 * 24 * 3600;
/// Maximum difference between a signature's time and the gateway's clock, in seconds.
pub(crate) const CLOCK_SKEW_SECONDS_MAX: u32 = 15 * 60;
/// Maximum number of access keys in memory.
pub(crate) const CACHED_KEYS_MAX: usize = 10_000;
/// How often a key that is in use is fetched again.
pub(crate) const KEY_CHECK_PERIOD: Duration = Duration::from_secs(20);
/// Maximum number of access keys that are fetched at once.
pub(crate) const KEY_FETCHES_MAX: usize = 4;
/// The pause after a fetch that returned no new key.
///
/// With [`KEY_FETCHES_MAX`], it limits wrong keys to 200 requests to the leader per second.
pub(crate) const KEY_FETCH_PAUSE: Duration = Duration::from_millis(20);
/// Maximum number of bucket names in memory.
pub(crate) const CACHED_BUCKETS_MAX: usize = 10_000;
/// How long a bucket's directory and existence are cached.
pub(crate) const BUCKET_CACHE_TIME: Duration = Duration::from_secs(2);

/// The number of permits that throttle concurrent requests without a valid access key.
pub(crate) const UNSIGNED_PERMITS_MAX: usize = 16;
/// Maximum time that a request without a valid access key holds its throttling permit.
///
/// It then continues without the permit, so that a slow upload does not block other requests.
pub(crate) const UNSIGNED_PERMIT_TIME: Duration = Duration::from_millis(250);
/// How long such a request waits to enter the full queue for these permits.
pub(crate) const UNSIGNED_QUEUE_WAIT: Duration = Duration::from_secs(10);
/// How often a long operation checks that its client is still connected.
pub(crate) const CLIENT_CHECK_PERIOD: Duration = Duration::from_secs(1);
/// A download larger than this is aborted if its access key is revoked meanwhile.
pub(crate) const REVOCABLE_BYTES_MIN: u64 = 16 * MIB as u64;

/// The largest file whose MD5 is computed for s3cmd, in bytes.
pub(crate) const COMPUTED_MD5_BYTES_MAX: u64 = 1 << 30;
/// How long that may take. Proxies commonly wait 30 s or more for a response.
pub(crate) const COMPUTED_MD5_TIME_MAX: Duration = Duration::from_secs(20);
/// The number of computed MD5s that are cached. Each takes less than 100 bytes.
pub(crate) const CACHED_MD5S_MAX: usize = 100_000;
