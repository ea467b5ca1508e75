//! Changes a tree at random, and reads a whole tree without using snapshot diffs.

use super::site::{ROOT, Site};
use crate::check::verdict::{AnyError, Failure};
use crate::world::random::Random;
use bytes::Bytes;
use dfs_client::{Client, ClientError, FileName, Replace, UploadRequest};
use dfs_core::model::{IfExists, IfNotEmpty};
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{InodeId, Revision};
use dfs_core::types::name::NameBytes;
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{
    AttributeChange, ExchangeNames, ExtendedChange, FileAttributes, FileOwner, FileType,
    KEPT_ROOTS_DIRECTORY, ListEntry, ListInSnapshot, ListLevel, MoveName, OpenInSnapshot,
    SnapshotInfo,
};
use futures_util::future::try_join_all;
use std::collections::BTreeMap;

/// The page size of listings. Every directory fits on one page.
const PAGE: u32 = 1000;

/// A tree's paths, each with a description of everything that a mirror must copy.
#[derive(Clone, Debug, PartialEq)]
pub struct Contents(pub BTreeMap<String, String>);

impl Contents {
    /// Reads `snapshot`, or the live tree if it is `None`.
    pub async fn of(site: &Site, snapshot: Option<&SnapshotInfo>) -> Result<Contents, AnyError> {
        let client = site.admin();
        let tree = site.admin().tree();
        let in_snapshot = |inode| snapshot.map(|info| Revision { inode, commit: info.number });
        let root = match in_snapshot(site.root.in_snapshots()) {
            Some(start) => {
                tree.open_in_snapshot(&OpenInSnapshot { start, name: None }).await?.entry
            }
            None => tree.find(site.directory.clone()).await?,
        };

        // Walk the tree, describe each entry's attributes, and collect the files.
        let mut pending = vec![(String::new(), root.ok_or("no root")?)];
        let mut files = BTreeMap::new();
        let mut descriptions = BTreeMap::new();
        while let Some((path, entry)) = pending.pop() {
            descriptions
                .insert(path.clone(), format!("{:?}, {:?}", entry.attributes(), entry.extended()));

            let page = match entry {
                ListEntry::File(file) => {
                    files.insert(path, file);
                    continue;
                }
                ListEntry::Directory(directory) => match in_snapshot(directory.inode) {
                    Some(directory) => {
                        tree.list_in_snapshot(ListInSnapshot {
                            directory,
                            after: None,
                            limit: PAGE,
                        })
                        .await?
                    }
                    None => {
                        let prefix = NameBytes::default();
                        tree.list_level_page(&ListLevel {
                            start: directory.inode,
                            prefix,
                            after: None,
                            limit: PAGE,
                        })
                        .await?
                    }
                },
            };
            assert!(!page.more, "{path} has too many names");
            pending.extend(
                page.entries
                    .into_iter()
                    .filter(is_mirrored)
                    .map(|entry| (format!("{path}{}", entry.text()), entry)),
            );
        }

        // Add each file's hard links, size and digest.
        let reads = files
            .values()
            .map(async |file| client.download(file, &Default::default())?.read_all().await);
        for ((path, file), bytes) in files.iter().zip(try_join_all(reads).await?) {
            let names: Vec<_> = files
                .iter()
                .filter(|(_, other)| other.inode == file.inode)
                .map(|(name, _)| name)
                .collect();
            let file_details = format!(
                ", {} links {names:?}, {} bytes {:?}",
                file.links,
                bytes.len(),
                Digest::of(&bytes)
            );
            descriptions.entry(path.clone()).or_default().push_str(&file_details);
        }

        Ok(Contents(descriptions))
    }

    /// Checks that this tree equals `expected`. The failure names the first path that differs.
    pub fn require(&self, expected: &Contents, guarantee: &'static str) -> Result<(), Failure> {
        for name in self.0.keys().chain(expected.0.keys()) {
            let actual_entry = self.0.get(name);
            let expected_entry = expected.0.get(name);
            if actual_entry != expected_entry {
                let detail = format!("/{name} is {actual_entry:?} instead of {expected_entry:?}");
                return Err(Failure::correctness(guarantee, detail));
            }
        }
        Ok(())
    }
}

/// Returns false for the directory in which a site keeps the snapshots of deleted directories.
fn is_mirrored(entry: &ListEntry) -> bool {
    !entry.text().starts_with(KEPT_ROOTS_DIRECTORY.as_bytes())
}

/// Returns the relative path of each directory in the live tree.
pub async fn directories(site: &Site) -> Result<BTreeMap<InodeId, String>, ClientError> {
    let mut paths = BTreeMap::new();
    let mut pending = vec![(site.root, String::new())];

    while let Some((start, path)) = pending.pop() {
        let request = ListLevel { start, prefix: NameBytes::default(), after: None, limit: PAGE };
        for entry in site.admin().tree().list_level_page(&request).await?.entries {
            if matches!(entry, ListEntry::Directory(_)) && is_mirrored(&entry) {
                pending.push((entry.inode(), format!("{path}{}", entry.text())));
            }
        }
        paths.insert(start, path);
    }
    Ok(paths)
}

/// Returns the full name of a path that is relative to [`ROOT`].
pub fn name(relative_path: &str) -> FileName {
    FileName::new(format!("{ROOT}/{relative_path}")).expect("the name is valid")
}

/// Creates or replaces a file.
pub async fn put(client: &Client, relative_path: &str, content: Bytes) -> Result<(), ClientError> {
    let request = UploadRequest {
        replace: Replace::Any,
        ..UploadRequest::new(name(relative_path), FileTime(7))
    };
    Box::pin(client.upload(content, request)).await.map(drop)
}

/// Returns a random relative path of one to three components.
pub fn random_path(random: &mut Random) -> String {
    let components: Vec<_> =
        (0..=random.index(3)).map(|_| ["a", "b", "c"][random.index(3)]).collect();
    components.join("/")
}

/// Makes one random change to the mirrored tree.
///
/// There are only a few names, so they are often swapped and reused, and many changes are refused.
pub async fn change_at_random(client: &Client, random: &mut Random) -> Result<(), ClientError> {
    let tree = client.tree();
    let relative_path = random_path(random);
    let other_path = random_path(random);
    let path = name(&relative_path);
    let to = name(&other_path);

    let number = random.number();
    let mut content = vec![0; [0, 1, 5000, 5000, 70_000][random.index(5)]];
    random.fill(&mut content);

    // The change depends on a random choice, and on whether the path names a file.
    match (random.index(15), tree.stat(path.clone()).await) {
        (0..=2, _) => put(client, &relative_path, content.into()).await,
        (3, _) => tree.make_directory(path, FileTime(8)).await.map(drop),
        (4 | 5, _) => tree
            .rename(MoveName { from: path.into(), to: to.into(), replaces: true, expected: None })
            .await
            .map(drop),
        (6 | 7, _) => tree
            .exchange(ExchangeNames { paths: [path.into(), to.into()], expected: None })
            .await
            .map(drop),
        (8, _) => {
            let mode = Some((number as u32 & 0o7777).into());
            let owner = Some(FileOwner { user: number as u32 % 3, group: 1 });
            let extended = ExtendedChange {
                name: "user.a".to_owned(),
                value: content.first().map(|byte| vec![*byte]),
            };
            let change = AttributeChange { mode, owner, ..Default::default() };
            tree.set_attributes(path, change, Some(extended)).await.map(drop)
        }
        (9 | 10, Ok(file)) => tree.link(file.inode, to, IfExists::Replace).await.map(drop),
        (11..=13, Ok(file))
            if file.attributes.file_type == FileType::Regular && !content.is_empty() =>
        {
            Box::pin(client.overwrite(&file, random.within(0..=100_000), &content[..])).await?;

            // Restore the modification time in half of the cases, as programs such as rsync do.
            let modified = number.is_multiple_of(2).then_some(file.attributes.modified);
            tree.set_attributes(path, AttributeChange { modified, ..Default::default() }, None)
                .await
                .map(drop)
        }
        // For any other choice, delete the file. If the path is not a file, create a symlink or
        // remove the directory.
        (_, Ok(_)) => tree.delete(path, None).await.map(drop),
        (9, Err(_)) => {
            let link = FileAttributes { file_type: FileType::Symlink, ..FileTime(9).into() };
            Box::pin(client.upload(Bytes::from(other_path), UploadRequest::new(path, link)))
                .await
                .map(drop)
        }
        (14, Err(_)) => tree.remove_directory(path, IfNotEmpty::Defer, None).await,
        (_, Err(_)) => tree.remove_directory(path, IfNotEmpty::Fail, None).await,
    }
}
