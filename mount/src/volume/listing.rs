//! Lists directories with attributes. An open directory has one page of entries in memory.
//!
//! Entries are numbered from zero: `.` and `..`, the files that the cluster does not know yet, and those of the cluster.

use super::Volume;
use crate::error::errno;
use crate::inode::Inode;
use crate::interface::{Entry, HandleNumber};
use crate::limit::{CACHE_TIME, LISTED_ENTRIES_MAX};
use dfs_core::limit::LIST_PAGE_MAX;
use dfs_core::wire::metadata::{ListEntry, ListLevel};
use rustix::io::Errno;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

pub struct OpenDirectory {
    inode: Arc<Inode>,
    /// The new files when the listing began, sorted. The cluster may have them by now.
    new_files: Vec<String>,
    /// Names, with what the cluster has listed for them.
    page: Vec<(String, Option<ListEntry>)>,
    /// The number of the first entry of the page.
    first: u64,
    /// When the page was requested.
    asked: Instant,
    /// The text after which the next page begins, without the path of the directory. Absent at the end.
    after: Option<String>,
}

impl Volume {
    pub fn open_directory(&self, inode: Arc<Inode>) -> HandleNumber {
        let (new_files, page, asked) = (Vec::new(), Vec::new(), Instant::now());
        self.directories.insert(OpenDirectory { inode, new_files, page, first: u64::MAX, asked, after: None }.into())
    }

    /// Gets the page with the entry `offset`, or an empty one if there are no more.
    pub async fn seek(&self, directory: &mut OpenDirectory, offset: u64) -> Result<(), Errno> {
        if offset == 0 || offset < directory.first {
            directory.new_files = directory.inode.new_files();
            let names = [".", ".."].into_iter().chain(directory.new_files.iter().map(String::as_str));
            directory.page = names.map(|name| (name.to_owned(), None)).collect();
            (directory.first, directory.after) = (0, Some(String::new()));
        }
        // An empty reply would end the listing.
        while directory.entries(offset).next().is_none() {
            directory.first += std::mem::take(&mut directory.page).len() as u64;
            let Some(after) = &directory.after else { break };
            let _paths = self.renames.read().await;
            let (prefix, asked) = (self.path(&directory.inode), Instant::now());
            let limit = (LISTED_ENTRIES_MAX / self.directories.count().max(1)).clamp(1, LIST_PAGE_MAX) as u32;
            let request = ListLevel { after: Some(format!("{prefix}{after}")), prefix, limit };
            let page = self.client.tree().list_level_page(&request).await.map_err(errno)?;
            let text = |entry: &ListEntry| entry.text().get(request.prefix.len()..).unwrap_or_default().to_owned();
            (directory.after, directory.asked) = (page.entries.last().filter(|_| page.more).map(text), asked);
            let entries =
                page.entries.into_iter().map(|entry| (text(&entry).trim_end_matches('/').to_owned(), Some(entry)));
            directory.page = entries.filter(|(name, _)| directory.new_files.binary_search(name).is_err()).collect();
        }
        Ok(())
    }

    /// Gives entries of the page to the kernel, from `offset` until `add` returns true because it had no room. `add` gets the
    /// number of the next entry, the name and the entry.
    pub fn list(&self, directory: &OpenDirectory, offset: u64, mut add: impl FnMut(u64, &str, &Entry) -> bool) {
        let (parent, now) = (&directory.inode, Instant::now());
        let is_outdated = parent.state.lock().entry_changed >= Some(directory.asked);
        for (number, name, entry) in directory.entries(offset) {
            let inode = match (name, entry) {
                (".", _) => Some(Arc::clone(parent)),
                ("..", _) => Some(parent.place().map_or_else(|| Arc::clone(parent), |(above, _)| above)),
                (_, None) => parent.child(name),
                (_, entry) => self.enter(parent, name, entry, directory.asked),
            };
            let Some(inode) = inode else { continue };
            let left = (directory.asked + CACHE_TIME).saturating_duration_since(now);
            let time = if is_outdated || entry.is_none() { Duration::ZERO } else { left };
            if add(
                number + 1,
                name,
                &Entry { attributes: self.attributes(&inode), attributes_valid: time, name_valid: time },
            ) {
                return;
            }
            if !matches!(name, "." | "..") {
                // The kernel starts its time a little later.
                inode.state.lock().doubt_until(now + 2 * CACHE_TIME);
                self.inodes.lock().remember(&inode);
            }
        }
    }
}

impl OpenDirectory {
    /// Returns the entries of the page from `offset`, with their numbers. Leaves out new files that were removed since.
    fn entries(&self, offset: u64) -> impl Iterator<Item = (u64, &str, Option<&ListEntry>)> {
        let numbered = self.page.iter().zip(self.first..).skip(offset.saturating_sub(self.first) as usize);
        let entries = numbered.map(|((name, entry), number)| (number, name.as_str(), entry.as_ref()));
        entries.filter(|(number, name, entry)| entry.is_some() || *number < 2 || self.inode.child(name).is_some())
    }
}
