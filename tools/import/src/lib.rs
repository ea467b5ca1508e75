//! Copies buckets with their history, and MinIO's users, from another S3 server.
//!
//! A run has three steps:
//!
//! 1. For each bucket, `setting` creates it, and `bucket` copies its versions. `walk` joins the
//!    listings of both sides, `plan` decides about one key, and `version` copies one version.
//!    `hidden` names the keys that MinIO does not list, and `comparison` checks the result.
//! 2. `identity` adds users, groups, grants and keys.
//! 3. `setting` copies each bucket's policy and lifecycle rules.
//!
//! Whatever is not copied is reported with [`Import::omit`], and the run continues.
//!
//! Deliberately absent: any request that changes the source, a search for credentials, and saved
//! progress. Each run compares both sides instead.

mod body;
mod bucket;
mod comparison;
mod export;
mod hidden;
mod identity;
mod listing;
mod plan;
mod policy;
mod server;
mod setting;
mod version;
mod walk;

pub use export::IamExport;
pub use server::{Server, SourceKey};

use dfs_client::failure::{Failure, FailureKind};
use dfs_client::s3::Request;
use dfs_client::{Client, NameBytes, Progress, TransferMemory, World};
use dfs_core::wire::metadata::BucketName;
use identity::Identities;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::cell::Cell;
use std::fmt::Display;
use std::path::PathBuf;

/// The memory for the chunks of all transfers, in bytes.
const TRANSFER_BYTES: usize = 128 << 20;

/// What to import, and how.
pub struct ImportOptions {
    /// The buckets; all if empty. A named bucket may exist here already.
    pub buckets: Vec<BucketName>,
    /// MinIO's users.
    pub iam: Option<IamExport>,
    /// The owner of new buckets; the caller if absent.
    pub owner: Option<String>,
    /// The keys to leave out, as `BUCKET/KEY`.
    pub skipped: Vec<String>,
    /// The directory for the maps of version ids.
    pub map_directory: PathBuf,
    /// True to change nothing, and only report.
    pub is_dry_run: bool,
    /// True for the last run. It sets lifecycle rules, and removes the imported versions, locks,
    /// keys and settings that the source lacks.
    pub deletes: bool,
    /// True to assume that the tags and locks of earlier copies have not changed.
    pub is_quick: bool,
    /// True to accept bytes that do not match their ETag, if their size is right.
    pub ignores_etags: bool,
}

/// Follows an import.
pub trait ImportObserver {
    /// Receives a line about something that was left out, or that differs from its original.
    fn report(&self, line: &str);
    /// Called for each version or delete marker that was copied or compared.
    fn version_done(&self);
    /// Returns the receiver for the numbers of stored bytes.
    fn bytes(&self) -> &dyn Progress;
}

/// The result of `s3 import`. In a dry run, it says what would happen.
#[derive(Clone, Copy, Debug, Default, Serialize, JsonSchema)]
pub struct ImportTotals {
    /// The number of buckets.
    pub buckets: u64,
    /// Those of them in which both sides list the same versions.
    pub complete_buckets: u64,
    /// The versions and delete markers that this run copied.
    pub copied: u64,
    /// Their size in bytes.
    pub copied_bytes: u64,
    /// The versions and delete markers that were already here.
    pub present: u64,
    /// Those of them that got other tags or locks.
    pub updated: u64,
    /// The versions and delete markers that `--delete` removed.
    pub deleted: u64,
    /// The users from `--iam` that are here now.
    pub users: u64,
    /// The access keys from `--iam` that are here now.
    pub keys: u64,
    /// The keys, settings and permissions that were left out. Standard error names each.
    pub omissions: u64,
    /// Those of them that are a bucket's ACL.
    pub omitted_acls: u64,
    /// Those of them that are a bucket's unfinished multipart uploads.
    pub omitted_uploads: u64,
}

/// One run of an import.
pub struct Import<'a> {
    world: &'a World,
    client: &'a Client,
    server: &'a Server,
    options: &'a ImportOptions,
    observer: &'a dyn ImportObserver,
    /// The owner of new buckets.
    owner: String,
    memory: TransferMemory,
    totals: Cell<ImportTotals>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct BucketPage {
    owner: Named,
    buckets: Named,
    continuation_token: String,
}

/// The fields of a page's owner, of its list of buckets, or of one bucket.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Named {
    display_name: String,
    bucket: Vec<Named>,
    name: String,
}

/// Runs an import as an administrator.
///
/// # Errors
/// The source or the cluster cannot be used. Other failures count as omissions.
pub async fn run(
    world: &World,
    client: &Client,
    server: &Server,
    options: &ImportOptions,
    observer: &dyn ImportObserver,
) -> Result<ImportTotals, Failure> {
    // Only administrators may list users, so this refuses others before anything is created.
    client.users().list().await?;
    let owner = match &options.owner {
        Some(owner) => client.users().show(owner).await?.name,
        None => client.users().who_am_i().await?.user.name,
    };

    let memory = TransferMemory::new(TRANSFER_BYTES);
    let import =
        Import { world, client, server, options, observer, owner, memory, totals: Cell::default() };
    import.run().await?;
    Ok(import.totals.get())
}

impl Import<'_> {
    async fn run(&self) -> Result<(), Failure> {
        let all = match self.list_buckets().await {
            // A key for single buckets may be unable to list them.
            Err(failure)
                if failure.kind == FailureKind::Denied && !self.options.buckets.is_empty() =>
            {
                self.options.buckets.clone()
            }
            all => all?,
        };

        let mut buckets = Vec::new();
        for name in if self.options.buckets.is_empty() { &all } else { &self.options.buckets } {
            let prepared = setting::prepare(self, name.clone()).await;
            let Some(bucket) = self.attempt(name, prepared)? else { continue };
            self.count(|totals| totals.buckets += 1);
            let is_complete = self.attempt(name, bucket.copy().await)? == Some(true);
            self.count(|totals| totals.complete_buckets += u64::from(is_complete));
            buckets.push((bucket, is_complete));
        }

        let gone = self.find_gone_buckets(&all).await?;
        if let Some(export) = &self.options.iam {
            // Policies still cover the earlier grants on these buckets.
            let all = [all, gone].concat();
            let imported = buckets.iter().map(|(bucket, _)| &bucket.name).collect();
            let revoked = self.client.admin().revocations().await?;
            Identities { import: self, export, buckets: &all, imported, revoked }.copy().await?;
        }

        for (bucket, is_complete) in &buckets {
            let name = &bucket.name;
            self.attempt(format_args!("{name}: policy"), setting::copy_policy(bucket).await)?;
            let lifecycle = setting::copy_lifecycle(bucket, *is_complete).await;
            self.attempt(format_args!("{name}: lifecycle"), lifecycle)?;
        }
        Ok(())
    }

    /// Returns the buckets that came from this source, but are not among the `listed` ones.
    ///
    /// A run for all buckets reports them.
    async fn find_gone_buckets(&self, listed: &[BucketName]) -> Result<Vec<BucketName>, Failure> {
        let mut gone = Vec::new();
        for bucket in self.client.buckets().list().await? {
            let name = bucket.name;
            if listed.contains(&name) || !setting::has_same_source(self, &name).await? {
                continue;
            }
            if self.options.buckets.is_empty() {
                self.omit(&name, "the source no longer lists this bucket; remove it here yourself");
            }
            gone.push(name);
        }
        Ok(gone)
    }

    async fn list_buckets(&self) -> Result<Vec<BucketName>, Failure> {
        let mut names = Vec::new();
        let mut request = Request::new("GET", "");
        loop {
            let xml = self.server.text(request.clone()).await?;
            if !xml.contains("<ListAllMyBucketsResult") {
                return Err(Failure::usage("the URL is not that of an S3 server")
                    .hint("MinIO serves S3 on another port than its console, by default on 9000"));
            }
            let page: BucketPage = server::parse(&xml)?;
            // A proxy replaces the header that names the server.
            self.server.is_minio.update(|is_minio| is_minio || page.owner.display_name == "minio");

            for Named { name, .. } in &page.buckets.bucket {
                match name.parse() {
                    Ok(name) => names.push(name),
                    Err(cause) if self.options.buckets.is_empty() => {
                        self.omit(NameBytes::from(name), cause)
                    }
                    Err(_) => {}
                }
            }
            if page.continuation_token.is_empty() || page.buckets.bucket.is_empty() {
                return Ok(names);
            }
            request = request.query("continuation-token", page.continuation_token);
        }
    }

    /// Reports something that is not copied.
    fn omit(&self, subject: impl Display, cause: impl Display) {
        self.count(|totals| totals.omissions += 1);
        self.observer.report(&format!("not imported: {subject}: {cause}"));
    }

    /// Turns a failure into an omission, unless all further work would fail too.
    fn attempt<T>(
        &self,
        subject: impl Display,
        result: Result<T, Failure>,
    ) -> Result<Option<T>, Failure> {
        match result {
            Err(failure) if !is_fatal(&failure) => {
                self.omit(subject, failure);
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    fn count(&self, change: impl FnOnce(&mut ImportTotals)) {
        let mut totals = self.totals.get();
        change(&mut totals);
        self.totals.set(totals);
    }
}

fn is_fatal(failure: &Failure) -> bool {
    matches!(failure.kind, FailureKind::Unavailable | FailureKind::QuotaExceeded)
}
