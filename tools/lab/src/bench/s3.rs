//! Measures the gateway of a local cluster.
//!
//! All objects go into a new bucket of the user `dev`. The bucket is deleted at the end, even after
//! an interruption.

pub mod report;
mod work;

use super::work::{SIZE_MAX, delete_all};
use crate::launcher::{DEV_USER, Launcher};
use dfs_client::failure::Failure;
use dfs_client::{BucketDirectory, ClientSettings, World, advice};
use dfs_core::types::unit::ByteCount;
use dfs_core::wire::metadata::{BucketAcl, BucketName, CreateBucket};
use dfs_machine::interrupt::Interrupt;
use std::time::Duration;
use work::S3Bench;

/// What to measure.
#[derive(Debug)]
pub struct S3Benchmark {
    /// Size of the large object, at most 1GiB.
    pub size: ByteCount,
    /// Duration of each measurement that repeats a request.
    pub duration: Duration,
    /// Number of small requests in parallel.
    pub parallel: u16,
    /// Number of keys for the listing benchmark. Creating a million takes minutes.
    pub keys: u64,
    /// Number of parts of the multipart upload.
    pub parts: u16,
    /// Number of concurrent transfers of 5 MiB each, half PUTs and half GETs.
    pub transfers: u16,
}

impl S3Benchmark {
    /// Fails if the size is not valid.
    pub fn check(&self) -> Result<(), Failure> {
        if !(1..=SIZE_MAX).contains(&self.size.0) {
            let message = format!("--size {} is not valid", self.size);
            return Err(Failure::usage(message).hint("choose a size from 1B to 1GiB"));
        }
        Ok(())
    }

    /// Measures the first running gateway, and deletes the test objects.
    pub async fn run(
        &self,
        world: &World,
        launcher: &Launcher,
    ) -> Result<report::S3BenchReport, Failure> {
        let mut interrupt = Interrupt::listen()?;
        let s3 = launcher.s3()?;
        let client = launcher.client(ClientSettings::default())?;
        let name: BucketName =
            format!("bench-{:016x}", world.entropy.number()).parse().expect("a valid name");
        let bench = S3Bench::new(world, &client, s3, &name, self, launcher.program.notes)?;

        let owner = Some(DEV_USER.to_owned());
        let request = CreateBucket {
            name: name.clone(),
            owner,
            adopts: false,
            has_locking: false,
            acl: BucketAcl::new(),
        };
        let bucket = client.buckets().create(&request).await?;

        let outcome = tokio::select! {
            outcome = bench.run() => outcome,
            () = interrupt.received() => Err(Failure::interrupted()),
        };

        // Clean up even after an interruption. A second interruption abandons the cleanup.
        let clean_up = async {
            client.buckets().remove(bucket.directory, BucketDirectory::Keep).await?;
            delete_all(&client, format!("{name}/")).await
        };
        let cleanup_outcome = tokio::select! {
            cleanup_outcome = clean_up => cleanup_outcome,
            () = interrupt.received() => Err(Failure::interrupted()),
        };
        if cleanup_outcome.is_err() {
            launcher.program.notes.tell(advice!(
                "files remain under {name}/: see {} and {}",
                "s3 bucket remove",
                "delete -r"
            ));
        }
        client.close().await;

        let report = outcome?;
        cleanup_outcome?;
        Ok(report)
    }
}
