//! `s3 import`: copies buckets and users from another S3 server.

use crate::command::connect::ClusterArgs;
use crate::command::name_argument::bucket_name;
use crate::verb::access::principal_name;
use crate::view::output::show;
use crate::view::progress::{SharedFileProgress, SharedProgress, Verbosity};
use clap::Args;
use dfs_client::Progress;
use dfs_client::failure::Failure;
use dfs_client::s3::Endpoint;
use dfs_core::types::unit::{ByteCount, count};
use dfs_core::wire::metadata::BucketName;
use dfs_import::{IamExport, ImportObserver, ImportOptions, ImportTotals, Server, SourceKey};
use dfs_transfer::FileProgress;
use std::path::PathBuf;

const EXAMPLES: &str = "\
Examples:
  dfs-cli s3 import https://minio.example.org --iam old-iam-info.zip --dry-run
  dfs-cli s3 import https://minio.example.org --iam old-iam-info.zip --delete
  dfs-cli s3 import https://minio.example.org photos backups

AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY give the key for the source, which is never changed. \
Run the command again to resume, or to copy what is new. It names all that it leaves out, and then \
fails. See docs/operating/migrate-minio.md.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct ImportArgs {
    /// URL of the source, without a bucket
    url: Endpoint,
    /// Buckets to import; they may exist here already [default: all]
    #[arg(value_name = "BUCKET", value_parser = bucket_name())]
    buckets: Vec<BucketName>,
    /// Also import users, groups, policies and keys from `mc admin cluster iam export`
    #[arg(long, value_name = "ZIP")]
    iam: Option<PathBuf>,
    /// Change nothing, and list what would be left out
    #[arg(long)]
    dry_run: bool,
    /// For the last run: remove what the source no longer has, and set its lifecycle rules
    #[arg(long)]
    delete: bool,
    /// Do not ask the source whether the tags and locks of earlier copies have changed
    #[arg(long)]
    quick: bool,
    /// Check only the size of an object whose ETag is not the MD5 hash of its bytes
    #[arg(long)]
    ignore_etags: bool,
    /// Leave out this key with all its versions; can be repeated
    #[arg(long, value_name = "BUCKET/KEY")]
    skip: Vec<String>,
    /// User who owns the new buckets [default: you]
    #[arg(long, value_name = "NAME", value_parser = principal_name)]
    owner: Option<String>,
    /// Directory for the files BUCKET.versions.jsonl, which map old version ids to new ones
    #[arg(long, value_name = "DIRECTORY", default_value = ".")]
    maps: PathBuf,
    /// Print JSON (described in docs/reference/json.md)
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

struct Display<'a>(&'a SharedProgress, SharedFileProgress<'a>);

impl ImportObserver for Display<'_> {
    fn report(&self, line: &str) {
        self.0.warn(format_args!("{line}"));
    }

    fn version_done(&self) {
        self.1.end(0);
    }

    fn bytes(&self) -> &dyn Progress {
        &self.1
    }
}

impl ImportArgs {
    pub fn run(self) -> Result<(), Failure> {
        let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
        let required = |name| {
            variable(name).ok_or(Failure::usage(format_args!("set {name} to the source's key")))
        };
        let key = SourceKey {
            id: required("AWS_ACCESS_KEY_ID")?,
            secret: required("AWS_SECRET_ACCESS_KEY")?,
            token: variable("AWS_SESSION_TOKEN"),
            region: variable("AWS_REGION").or(variable("AWS_DEFAULT_REGION")),
        };
        if !self.maps.is_dir() {
            return Err(Failure::usage(format_args!("{} is not a directory", self.maps.display())));
        }
        let options = ImportOptions {
            buckets: self.buckets,
            iam: self.iam.as_deref().map(IamExport::read).transpose()?,
            owner: self.owner,
            skipped: self.skip,
            map_directory: self.maps,
            is_dry_run: self.dry_run,
            deletes: self.delete,
            is_quick: self.quick,
            ignores_etags: self.ignore_etags,
        };

        let verb = if self.dry_run { "checking" } else { "copying" };
        let totals = self.cluster.run(async |world, client| {
            let progress = SharedProgress::new(verb, self.url.host(), Verbosity::Normal);
            let server = Server::new(world, self.url, key);
            let display = Display(&progress, progress.file());
            let result =
                Box::pin(dfs_import::run(world, client, &server, &options, &display)).await;
            progress.clear();
            result
        })?;

        show(self.json, || totals, || summary(totals, &options))?;
        if totals.omissions == 0 {
            return Ok(());
        }
        let items = count(totals.omissions, "item", "items");
        Err(Failure::other(format_args!("the import leaves out {items}"))
            .hint("the lines above give the reasons"))
    }
}

fn summary(totals: ImportTotals, options: &ImportOptions) -> String {
    let ImportTotals { present, updated, deleted, users, keys, .. } = totals;
    let verb = if options.is_dry_run { "would copy" } else { "copied" };
    let mut text = format!(
        "{verb} {} ({}) of {}; already here: {present}, updated: {updated}, deleted: {deleted}",
        count(totals.copied, "version", "versions"),
        ByteCount(totals.copied_bytes),
        count(totals.buckets, "bucket", "buckets"),
    );
    if options.iam.is_some() {
        text += &format!("; users: {users}, keys: {keys}");
    }
    text + "\n"
}
