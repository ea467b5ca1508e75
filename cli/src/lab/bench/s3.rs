//! `bench s3`: measures the gateway of a local cluster.
//!
//! All objects are in a new bucket of the user `dev`. It is deleted at the end, also after an interruption.

pub mod report;
mod work;

use super::work::{SIZE_MAX, delete_all};
use crate::command::interrupt::Interrupt;
use crate::command::runtime;
use crate::lab::cluster::DirectoryArgs;
use crate::lab::launcher::DEV_USER;
use crate::view::output::{note, show};
use clap::{Args, value_parser};
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::report::moment::parse_span;
use dfs_client::{ClientSettings, World};
use dfs_core::limit::PARTS_MAX;
use dfs_core::unit::ByteCount;
use dfs_core::wire::metadata::{BucketAcl, BucketName, CreateBucket};
use std::time::Duration;
use work::S3Bench;

const EXAMPLES: &str = "\
Examples:
  dfs-cli bench s3
  dfs-cli bench s3 --size 1GiB --keys 1000000

It measures a PUT and GETs of a large object, PUTs and GETs of 4 KiB, listing a page of 1,000 keys, completing a multipart upload, and many transfers at once. The parts are copies, which take no space. The other objects need about 7 GiB with the defaults and three replicas. That space is freed after delete_grace_ms, or by `dfs-cli purge`.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct S3BenchArgs {
    /// Size of the large object, at most 1GiB
    #[arg(long, value_name = "SIZE", default_value = "256MiB")]
    size: ByteCount,
    /// Duration of each measurement that repeats a request
    #[arg(long, value_name = "TIME", default_value = "3s", value_parser = parse_span)]
    duration: Duration,
    /// Number of small requests in parallel
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = value_parser!(u16).range(1..=256))]
    parallel: u16,
    /// Number of keys from which pages are listed. Creating them takes minutes per million
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = value_parser!(u64).range(1..))]
    keys: u64,
    /// Number of parts of the multipart upload
    #[arg(long, value_name = "N", default_value_t = PARTS_MAX)]
    #[arg(value_parser = value_parser!(u16).range(1..=i64::from(PARTS_MAX)))]
    parts: u16,
    /// Number of transfers at once, of 5 MiB each; every second one is a PUT
    #[arg(long, value_name = "N", default_value_t = 500, value_parser = value_parser!(u16).range(1..=900))]
    transfers: u16,
    /// Print JSON (described in docs/JSON.md)
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    directory: DirectoryArgs,
}

impl S3BenchArgs {
    pub fn run(self) -> Result<(), Failure> {
        if !(1..=SIZE_MAX).contains(&self.size.0) {
            let message = format!("--size {} is not valid", self.size);
            return Err(Failure::new(FailureKind::Usage, message).hint("choose a size from 1B to 1GiB"));
        }
        runtime::run(async |world| self.measure(&world).await)
    }

    async fn measure(&self, world: &World) -> Result<(), Failure> {
        let mut interrupt = Interrupt::listen()?;
        let launcher = self.directory.launcher(world)?;
        let (s3, client) = (launcher.s3()?, launcher.client(ClientSettings::default())?);
        let name: BucketName = format!("bench-{:016x}", world.entropy.number()).parse().expect("a valid name");
        let bench = S3Bench::new(world, &client, s3, &name, self)?;
        let owner = Some(DEV_USER.to_owned());
        let request =
            CreateBucket { name: name.clone(), owner, adopts: false, has_locking: false, acl: BucketAcl::new() };
        let bucket = client.buckets().create(&request).await?;
        let measured = tokio::select! {
            measured = bench.run() => measured,
            () = interrupt.received() => Err(Failure::interrupted()),
        };
        let clean_up = async {
            client.buckets().remove(bucket.directory, true).await?;
            delete_all(&client, format!("{name}/")).await
        };
        let cleaned = tokio::select! {
            cleaned = clean_up => cleaned,
            () = interrupt.received() => Err(Failure::interrupted()),
        };
        if cleaned.is_err() {
            note(format_args!("files below {name}/ are left: see `dfs-cli s3 bucket remove` and `dfs-cli delete -r`"));
        }
        client.close().await;
        let report = measured?;
        cleaned?;
        show(self.json, || &report, || report.text())
    }
}
