//! Finds the other names of files with hard links.
//!
//! No request returns the names of a file, so these functions list a whole tree.

use crate::files::error::{ClientError, ErrorKind};
use crate::files::tree::Tree;
use crate::files::tree::snapshot::Snapshots;
use dfs_core::limit::CHANGES_IN_FLIGHT_MAX;
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::wire::metadata::{Difference, DifferenceKind, ListEntry, SNAPSHOTS_DIRECTORY};
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};

impl Tree {
    /// Returns one name of each file below `directory` that also has a hard link outside of it.
    ///
    /// # Errors
    /// The directory cannot be listed.
    pub async fn find_crossing_links(
        &self,
        directory: &FileName,
    ) -> Result<Vec<FileName>, ClientError> {
        // Track a file's first name and its number of names, until all of them were listed.
        let mut incomplete_files = BTreeMap::new();
        let mut listing = self.list(directory.prefix());
        while let Some(file) = listing.next().await? {
            let (_, listed_names) = incomplete_files.entry(file.inode).or_insert((file.name, 0));
            *listed_names += 1;
            if *listed_names >= file.links {
                incomplete_files.remove(&file.inode);
            }
        }

        Ok(incomplete_files.into_values().map(|(name, _)| name).collect())
    }
}

impl Snapshots {
    /// Like [`Snapshots::diff`], but lists a modified file under each of its names.
    ///
    /// # Errors
    /// A snapshot does not exist, or the later tree cannot be listed.
    pub async fn diff_with_links(
        &self,
        from: &str,
        to: Option<&str>,
    ) -> Result<Vec<Difference>, ClientError> {
        let snapshots = self.pinning();
        let mut differences = snapshots.diff(from, to).await?;

        let mut prefix = self.directory.as_ref().map_or_default(FileName::prefix);
        if let Some(to) = to {
            let snapshot = format!("{SNAPSHOTS_DIRECTORY}/{to}/");
            prefix = NameBytes::concat(&[&prefix, snapshot.as_bytes()]);
        }

        // Look up the modified files first. Most have one name, and then the listing is not needed.
        let names_of = |kind: DifferenceKind| -> BTreeSet<NameBytes> {
            let of_kind = differences.iter().filter(|difference| difference.kind == kind);
            of_kind.map(|difference| difference.name.clone()).collect()
        };
        let added_names = names_of(DifferenceKind::Added);
        let modified_paths: Vec<FileName> = names_of(DifferenceKind::Modified)
            .iter()
            .filter(|name| !name.is_empty() && !name.ends_with(b"/"))
            .filter_map(|name| FileName::new(NameBytes::concat(&[&prefix, name])).ok())
            .collect();

        let mut linked_inodes = BTreeSet::new();
        for batch in modified_paths.chunks(CHANGES_IN_FLIGHT_MAX) {
            let lookups = batch.iter().map(|path| snapshots.tree.find(path.clone()));
            for lookup in join_all(Vec::from_iter(lookups)).await {
                match lookup {
                    Ok(Some(ListEntry::File(file))) if file.links > 1 => {
                        linked_inodes.insert(file.inode.original());
                    }
                    Err(error) if error.kind() != ErrorKind::Denied => return Err(error),
                    Ok(_) | Err(_) => {}
                }
            }
        }
        if linked_inodes.is_empty() {
            return Ok(differences);
        }

        let mut listing = snapshots.tree.list(prefix.clone());
        while let Some(file) = listing.next().await? {
            let inode = file.inode.original();
            let name =
                NameBytes::from(file.name.as_bytes().get(prefix.len()..).unwrap_or_default());
            if linked_inodes.contains(&inode) && !added_names.contains(&name) {
                differences.push(Difference { name, kind: DifferenceKind::Modified, inode });
            }
        }

        differences.sort();
        differences.dedup();
        Ok(differences)
    }
}
