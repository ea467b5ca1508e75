//! Walks through a bucket on both sides at once, and returns each key with its versions.

use crate::bucket::Bucket;
use crate::hidden::Search;
use crate::listing::{Listing, Version};
use dfs_client::failure::Failure;
use tokio::sync::oneshot;

/// The versions of one key, oldest first.
pub struct KeyHistory {
    pub key: String,
    pub originals: Vec<Version>,
    pub local: Vec<Version>,
    /// An object at the source whose key would have to be a directory on this key's path.
    pub obstacle: Option<String>,
    /// Keys below this one wait until this is dropped.
    _is_running: oneshot::Sender<()>,
}

/// A key, with its versions at the source and here.
type JoinedKey = (String, Vec<Version>, Vec<Version>);

/// An earlier key with which the current one begins.
struct Prefix {
    key: String,
    is_object: bool,
    ended: Option<oneshot::Receiver<()>>,
}

/// Joins the two listings of a bucket. It stays correct if the source does not sort its keys.
pub struct Walk<'a> {
    bucket: &'a Bucket<'a>,
    source: Listing<'a>,
    cluster: Listing<'a>,
    /// The greatest key that the source has listed.
    greatest: String,
    prefixes: Vec<Prefix>,
    /// Gets each key of the source, also a skipped one.
    pub search: Option<Search<'a>>,
}

impl<'a> Walk<'a> {
    pub fn new(bucket: &'a Bucket<'a>) -> Walk<'a> {
        let (source, cluster) = (bucket.list_source(""), bucket.list_cluster(""));
        Walk {
            bucket,
            source,
            cluster,
            greatest: String::new(),
            prefixes: Vec::new(),
            search: None,
        }
    }

    /// Returns the next key that the source has, or that an import has stored.
    pub async fn next(&mut self) -> Result<Option<KeyHistory>, Failure> {
        let (key, originals, local) = loop {
            let Some(found) = self.join().await? else { return Ok(None) };
            if !self.bucket.import.options.skipped.contains(&self.bucket.path(&found.0)) {
                break found;
            }
            self.bucket.remark("left out with --skip");
        };

        // The history of a deleted `a` must be complete before `a/b` makes it a directory.
        self.prefixes.retain(|prefix| key.starts_with(&prefix.key));
        let mut obstacle = None;
        for prefix in self.prefixes.iter_mut().filter(|one| key[one.key.len()..].starts_with('/')) {
            if let Some(ended) = prefix.ended.take() {
                let _ = ended.await;
            }
            obstacle = obstacle.or(prefix.is_object.then(|| prefix.key.clone()));
        }

        let (_is_running, ended) = oneshot::channel();
        let is_object = originals.last().is_some_and(|latest| latest.etag.is_some());
        self.prefixes.push(Prefix { key: key.clone(), is_object, ended: Some(ended) });
        Ok(Some(KeyHistory { key, originals, local, obstacle, _is_running }))
    }

    async fn join(&mut self) -> Result<Option<JoinedKey>, Failure> {
        let next = self.source.key().await?;
        let is_missing = |key: &String| next.as_ref().is_none_or(|next| key < next);
        while let Some(key) = self.cluster.key().await?.filter(is_missing) {
            let local = self.cluster.take(&key).await?;
            // Ask for the key itself before calling it deleted.
            if local.iter().any(|version| version.is_from_source)
                && self.bucket.list_source(&key).find(&key).await?.is_empty()
            {
                return Ok(Some((key, Vec::new(), local)));
            }
        }

        if let Some(search) = &mut self.search {
            search.add(next.as_deref()).await?;
        }
        let Some(key) = next else { return Ok(None) };
        let local = if key > self.greatest {
            self.greatest.clone_from(&key);
            self.cluster.take(&key).await?
        } else {
            self.bucket.list_cluster(&key).find(&key).await?
        };
        let originals = self.source.take(&key).await?;
        Ok(Some((key, originals, local)))
    }
}
