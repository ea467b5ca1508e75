//! Counts the keys that differ between both sides of a bucket, and writes its map of version ids.

use crate::bucket::Bucket;
use crate::plan::KeyPlan;
use crate::walk::KeyHistory;
use dfs_client::NameBytes;
use dfs_client::failure::Failure;
use dfs_core::types::unit::count;
use dfs_core::wire::metadata::Versioning;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::PathBuf;

/// The result of one walk so far.
pub struct Comparison {
    path: PathBuf,
    /// Absent in a dry run, and without versioning.
    map: Option<BufWriter<File>>,
    differences: u64,
    first_difference: Option<NameBytes>,
}

impl Comparison {
    /// Begins a comparison, and empties the map.
    pub fn new(bucket: &Bucket<'_>) -> Result<Comparison, Failure> {
        let options = bucket.import.options;
        let path = options.map_directory.join(format!("{}.versions.jsonl", bucket.name));
        let has_map = bucket.versioning != Versioning::Off && !options.is_dry_run;
        let file = has_map.then(|| File::create(&path)).transpose();
        let map = file.map_err(Failure::cannot("create", &path))?.map(BufWriter::new);
        Ok(Comparison { path, map, differences: 0, first_difference: None })
    }

    pub fn add(&mut self, history: &KeyHistory) -> Result<(), Failure> {
        let KeyHistory { key, originals, local, .. } = history;
        let plan = KeyPlan::new(originals, local);
        let is_object = originals.last().is_some_and(|latest| latest.etag.is_some());
        let differs =
            if key.ends_with('/') { is_object && local.is_empty() } else { !plan.is_done() };
        if differs {
            self.differences += 1;
            self.first_difference.get_or_insert_with(|| NameBytes::from(key));
        }

        for (original, copy) in plan.present {
            if let (Some(map), Some(old), Some(new)) = (&mut self.map, &original.id, &copy.id) {
                let line = serde_json::json!({ "key": key, "old_id": old, "new_id": new });
                writeln!(map, "{line}").map_err(Failure::cannot("write", &self.path))?;
            }
        }
        Ok(())
    }

    /// Completes the map. Returns a description of the keys that differ, if any.
    pub fn finish(self) -> Result<Option<String>, Failure> {
        if let Some(mut map) = self.map {
            map.flush().map_err(Failure::cannot("write", &self.path))?;
        }
        let keys = count(self.differences, "key", "keys");
        Ok(self.first_difference.map(|first| format!("{keys}, such as {first},")))
    }
}
