//! The files of the erasure coding scenario, and the parity that they must have.

use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::cluster::test_cluster::TestCluster;
use crate::workload::checked_user::SharedRecords;
use crate::workload::content::Content;
use crate::world::random::Random;
use dfs_client::{Client, ClientError, DownloadRequest, FileInfo, FileName, UploadRequest};
use dfs_core::checksum::{ChunkSums, Digest};
use dfs_core::id::{BlobNumber, ChunkIndex};
use dfs_core::range::{ByteRange, FileSpan};
use dfs_core::time::FileTime;
use dfs_core::unit::ChunkSize;
use dfs_core::wire::metadata::{BucketChange, CreateBucket, Versioning};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::sleep;

/// Name of the guarantee that reads survive tolerated failures and never return wrong bytes.
const READS: &str = "coded-files-are-readable";
/// Name of the guarantee that stored parity matches an independent computation.
const HAS_FORMULA: &str = "parity-equals-formula";

/// The bucket that keeps older versions.
pub const VERSIONED: &str = "versioned";

/// A file that must exist.
#[derive(Clone)]
pub struct File {
    pub info: FileInfo,
    /// False if the file was deleted, and survives only in a snapshot or as an older version.
    pub has_name: bool,
    bytes: Vec<u8>,
    /// The expected checksums of the parity chunks, from the simulator's own encoder.
    parity: BTreeMap<ChunkIndex, Digest>,
}

/// All files that must exist.
#[derive(Clone, Default)]
pub struct Files(pub Vec<File>);

impl Files {
    /// Creates the bucket [`VERSIONED`].
    pub async fn create_bucket(client: &Client) -> Verdict {
        client.users().add(VERSIONED, None).await?;

        let name = VERSIONED.parse()?;
        let owner = Some(VERSIONED.to_owned());
        let acl = Default::default();
        let bucket = client
            .buckets()
            .create(&CreateBucket { name, owner, adopts: false, has_locking: false, acl })
            .await?;
        client
            .buckets()
            .change(bucket.directory, BucketChange::Versioning(Versioning::Enabled))
            .await?;
        Ok(())
    }

    /// Uploads a random file that is large enough to be erasure coded.
    pub async fn add(&mut self, client: &Client, random: &mut Random) -> Verdict {
        let seed = random.number();
        let length = random.within((1 << 20) + 1..=1_400_000);
        // A size of zero gives `None`, which selects the default. With erasure coding on, the
        // default makes the file a single stripe.
        let chunk_size =
            ChunkSize::try_from([0_u64, 64 << 10, 128 << 10, 256 << 10][random.index(4)]).ok();
        let directory = [VERSIONED, "files"][random.index(2)];

        let mut bytes = vec![0; length as usize];
        let name = FileName::new(format!("{directory}/{seed}"))?;
        Content::new(seed, length).fill(0, &mut bytes);

        let request = UploadRequest { chunk_size, ..UploadRequest::new(name, FileTime(1)) };
        let info = client.upload(bytes::Bytes::from(bytes.clone()), request).await?;

        let parity = parity_by_formula(&bytes, info.chunk_size.bytes() as usize);
        self.0.push(File { info, has_name: true, bytes, parity });
        Ok(())
    }

    pub fn has_blob(&self, blob: BlobNumber) -> bool {
        self.0.iter().any(|file| file.info.blob == Some(blob))
    }

    /// Reads all files, which must succeed.
    pub async fn read_all(&self, client: &Client, shared: &SharedRecords) -> Verdict {
        for file in &self.0 {
            if let Err(error) = file.read(client, shared, (0..file.info.size).into()).await? {
                return Err(Failure::liveness(READS, format!("{}: {error}", file.info.name)).into());
            }
        }
        Ok(())
    }

    /// Reads random ranges forever. Returns only if a read yields wrong bytes.
    pub async fn read_ranges(
        &self,
        client: &Client,
        shared: &SharedRecords,
        random: &mut Random,
    ) -> Verdict {
        loop {
            sleep(Duration::from_millis(random.within(0..=8000))).await;
            let file = &self.0[random.index(self.0.len())];
            let start = random.within(0..=file.info.size - 1);

            let end = file.info.size.min(start + random.within(1..=150_000));
            let outcome = file.read(client, shared, (start..end).into()).await?;
            shared.tally.operation("coded-read", if outcome.is_ok() { "done" } else { "failed" });
        }
    }

    /// Compares the parity checksums in the metadata with the expected ones.
    ///
    /// Other invariants compare the stored bytes with the metadata.
    pub fn check_parity(&self, cluster: &TestCluster, shared: &SharedRecords) -> Verdict {
        for file in &self.0 {
            for (index, expected_checksum) in &file.parity {
                // Skip parity that does not exist, because the file may not be erasure coded at
                // present.
                let Some(record) =
                    cluster.newest_state().and_then(|state| state.chunk(file.info.blob?, *index))
                else {
                    continue;
                };

                if record.checksum != *expected_checksum {
                    let detail = format!("{} has the checksum {}", record.chunk, record.checksum);
                    return Err(Failure::correctness(HAS_FORMULA, detail).into());
                }
                shared.tally.checked(HAS_FORMULA, 1);
            }
        }
        Ok(())
    }
}

impl File {
    /// Reads a span. The outer error means wrong bytes, and the inner error a failed read.
    async fn read(
        &self,
        client: &Client,
        shared: &SharedRecords,
        span: FileSpan,
    ) -> Result<Result<(), ClientError>, AnyError> {
        let request = DownloadRequest {
            range: Some(ByteRange::From { first: span.offset, last: Some(span.end() - 1) }),
            ..DownloadRequest::default()
        };
        let outcome = async { client.download(&self.info, &request)?.read_all().await }.await;

        if let Ok(bytes) = &outcome
            && bytes[..] != self.bytes[span.offset as usize..span.end() as usize]
        {
            return Err(Failure::correctness(
                READS,
                format!("{} has wrong bytes in {span:?}", self.info.name),
            )
            .into());
        }

        shared.tally.checked(READS, outcome.is_ok().into());
        Ok(outcome.map(drop))
    }
}

/// Multiplies in GF(2⁸) with the polynomial 0x11d.
fn multiply(mut left: u8, right: u8) -> u8 {
    let mut product = 0;
    for bit in 0..8 {
        if (right >> bit) & 1 == 1 {
            product ^= left;
        }

        // Double `left`, and reduce it by the polynomial if it overflows.
        let reduction = if left >= 0x80 { 0x1d } else { 0 };
        left = (left << 1) ^ reduction;
    }
    product
}

/// Computes one of the two parity shards of a stripe, using a Cauchy matrix.
fn parity_shard(stripe: &[u8], chunk_bytes: usize, row: u8) -> Vec<u8> {
    let mut parity = vec![0; stripe.len().min(chunk_bytes)];

    for (column, data) in (0_u8..).zip(stripe.chunks(chunk_bytes)) {
        // The matrix entry is 1 / (x + y) with x = 4 + row and y = column. Addition in GF(2⁸) is
        // XOR.
        let denominator = (4 + row) ^ column;
        let coefficient = (0..=255)
            .find(|factor| multiply(*factor, denominator) == 1)
            .expect("only zero has no inverse");
        let products: Vec<u8> = (0..=255).map(|byte| multiply(byte, coefficient)).collect();

        for (sum, byte) in parity.iter_mut().zip(data) {
            *sum ^= products[usize::from(*byte)];
        }
    }

    parity
}

/// Computes the checksums of a file's parity chunks, without the production encoder.
fn parity_by_formula(bytes: &[u8], chunk_bytes: usize) -> BTreeMap<ChunkIndex, Digest> {
    let mut checksums = BTreeMap::new();

    for (number, stripe) in (0_u32..).zip(bytes.chunks(4 * chunk_bytes)) {
        for row in 0..2_u8 {
            // A parity chunk ends with the digest of each 64 KiB block of the stripe's data.
            let mut parity = parity_shard(stripe, chunk_bytes, row);
            parity.extend(stripe.chunks(64 << 10).flat_map(|block| Digest::of(block).0));

            // Parity indexes start at 2³¹. Each group of 16 indexes holds the parity of four
            // stripes.
            let index = (1 << 31) + number / 4 * 16 + number % 4 * 2 + u32::from(row);
            checksums.insert(ChunkIndex(index), ChunkSums::of(&parity).checksum());
        }
    }

    checksums
}
