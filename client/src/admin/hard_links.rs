//! Finds the other names of files with hard links.
//!
//! No request returns the names of a file, so the leader or the client searches a whole tree.

use crate::files::connection::ClientContext;
use crate::files::error::{ClientError, ErrorKind, Subject};
use crate::files::tree::Tree;
use crate::files::tree::snapshot::Snapshots;
use dfs_core::limit::CHANGES_IN_FLIGHT_MAX;
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::wire::metadata::{
    Difference, DifferenceKind, FileTarget, ListEntry, ListOuterLinks, OuterLink,
    SNAPSHOTS_DIRECTORY,
};
use futures_util::future::join_all;
use std::collections::{BTreeSet, VecDeque};

/// A search for the files below a directory that also have a hard link outside it.
#[derive(Debug)]
pub struct OuterLinks<'c> {
    client: &'c ClientContext,
    /// The request for the next page; absent after the last one.
    request: Option<ListOuterLinks>,
    page: VecDeque<OuterLink>,
}

impl Tree {
    /// Starts a search for the files below `directory` that also have a hard link outside it.
    #[must_use]
    pub fn outer_links(&self, directory: FileTarget) -> OuterLinks<'_> {
        OuterLinks::new(&self.client, directory)
    }
}

impl<'c> OuterLinks<'c> {
    pub(super) fn new(client: &'c ClientContext, directory: FileTarget) -> OuterLinks<'c> {
        let request = Some(ListOuterLinks { directory, after: None });
        OuterLinks { client, request, page: VecDeque::new() }
    }

    /// Returns the next file, under one of its names.
    ///
    /// # Errors
    /// The directory does not exist, or this client may neither list nor manage it. A leader of release
    /// 0.4.0 [does not know the request](ClientError::is_unknown_request).
    pub async fn next(&mut self) -> Result<Option<OuterLink>, ClientError> {
        loop {
            if let Some(link) = self.page.pop_front() {
                return Ok(Some(link));
            }

            let Some(request) = self.request.take() else { return Ok(None) };
            let subject = Subject::File(&request.directory);
            let page = self.client.leader.ask(&request, subject).await?;
            if page.next.is_some() && page.next <= request.after {
                return Err(ClientError::InvalidReply(
                    "a page of links does not follow the previous one",
                ));
            }

            self.page = page.links.into();
            self.request = page.next.map(|next| ListOuterLinks { after: Some(next), ..request });
        }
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
