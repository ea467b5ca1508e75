//! Changes a tree at random, and reads a whole tree without using snapshot diffs.

use super::site::{ROOT, Site};
use crate::check::verdict::{AnyError, Failure};
use crate::world::random::Random;
use bytes::Bytes;
use dfs_client::{Client, ClientError, FileName, Replace, UploadRequest};
use dfs_core::checksum::Digest;
use dfs_core::id::Revision;
use dfs_core::name::NameBytes;
use dfs_core::time::FileTime;
use dfs_core::wire::metadata::{
    AttributeChange, ExchangeNames, ExtendedChange, FileAttributes, FileOwner, FileType, ListEntry, ListInSnapshot,
    ListLevel, MoveName, OpenInSnapshot, SnapshotInfo,
};
use futures_util::future::try_join_all;
use std::collections::BTreeMap;

/// The number of names on a page. No directory has more.
const PAGE: u32 = 1000;

/// For each name below a root, all that a mirror copies of it.
#[derive(Clone, Debug, PartialEq)]
pub struct Contents(pub BTreeMap<String, String>);

impl Contents {
    /// Reads a snapshot, or else the live tree.
    pub async fn of(site: &Site, snapshot: Option<&SnapshotInfo>) -> Result<Contents, AnyError> {
        let (client, tree) = (site.admin(), site.admin().tree());
        let in_snapshot = |inode| snapshot.map(|info| Revision { inode, commit: info.number });
        let top = match in_snapshot(site.root.in_snapshots()) {
            Some(start) => tree.open_in_snapshot(&OpenInSnapshot { start, name: None }).await?.entry,
            None => tree.find(FileName::new(ROOT)?).await?,
        };
        let (mut waiting, mut files, mut all) =
            (vec![(String::new(), top.ok_or("no root")?)], BTreeMap::new(), BTreeMap::new());
        while let Some((path, entry)) = waiting.pop() {
            all.insert(path.clone(), format!("{:?}, {:?}", entry.attributes(), entry.extended()));
            let page = match (entry, in_snapshot) {
                (ListEntry::File(file), _) => {
                    files.insert(path, file);
                    continue;
                }
                (ListEntry::Directory(directory), revision) => match revision(directory.inode) {
                    Some(directory) => {
                        tree.list_in_snapshot(ListInSnapshot { directory, after: None, limit: PAGE }).await?
                    }
                    None => {
                        let prefix = NameBytes::default();
                        tree.list_level_page(&ListLevel { start: directory.inode, prefix, after: None, limit: PAGE })
                            .await?
                    }
                },
            };
            assert!(!page.more, "{path} has too many names");
            waiting.extend(page.entries.into_iter().map(|entry| (format!("{path}{}", entry.text()), entry)));
        }
        let reads = files.values().map(async |file| client.download(file, &Default::default())?.read_all().await);
        for ((path, file), bytes) in files.iter().zip(try_join_all(reads).await?) {
            let names =
                Vec::from_iter(files.iter().filter(|(_, other)| other.inode == file.inode).map(|(name, _)| name));
            let facts = format!(", {} links {names:?}, {} bytes {:?}", file.links, bytes.len(), Digest::of(&bytes));
            all.entry(path.clone()).or_default().push_str(&facts);
        }
        Ok(Contents(all))
    }

    /// Fails with the first name that differs.
    pub fn require(&self, expected: &Contents, guarantee: &'static str) -> Result<(), Failure> {
        let Some(name) = self.0.keys().chain(expected.0.keys()).find(|name| self.0.get(*name) != expected.0.get(*name))
        else {
            return Ok(());
        };
        Err(Failure::correctness(
            guarantee,
            format!("/{name} is {:?} instead of {:?}", self.0.get(name), expected.0.get(name)),
        ))
    }
}

fn name(text: &str) -> FileName {
    FileName::new(format!("{ROOT}/{text}")).expect("the name is valid")
}

/// Creates or replaces a file.
pub async fn put(client: &Client, text: &str, content: Bytes) -> Result<(), ClientError> {
    let request = UploadRequest { replace: Replace::Any, ..UploadRequest::new(name(text), FileTime(7)) };
    Box::pin(client.upload(content, request)).await.map(drop)
}

/// Makes one change. There are few names, so they are often swapped and used again, and many changes are refused.
pub async fn change_at_random(client: &Client, random: &mut Random) -> Result<(), ClientError> {
    let mut text = || Vec::from_iter((0..=random.index(3)).map(|_| ["a", "b", "c"][random.index(3)])).join("/");
    let (tree, text, other) = (client.tree(), text(), text());
    let (path, to, number) = (name(&text), name(&other), random.number());
    let mut content = vec![0; [0, 1, 5000, 5000, 70_000][random.index(5)]];
    random.fill(&mut content);
    match (random.index(15), tree.stat(path.clone()).await) {
        (0..=2, _) => put(client, &text, content.into()).await,
        (3, _) => tree.make_directory(path, FileTime(8)).await.map(drop),
        (4 | 5, _) => {
            tree.rename(MoveName { from: path.into(), to: to.into(), replaces: true, expected: None }).await.map(drop)
        }
        (6 | 7, _) => tree.exchange(ExchangeNames { paths: [path.into(), to.into()], expected: None }).await.map(drop),
        (8, _) => {
            let (mode, owner) =
                (Some((number as u32 & 0o7777).into()), Some(FileOwner { user: number as u32 % 3, group: 1 }));
            let extended = ExtendedChange { name: "user.a".to_owned(), value: content.first().map(|byte| vec![*byte]) };
            tree.set_attributes(path, AttributeChange { mode, owner, ..Default::default() }, Some(extended))
                .await
                .map(drop)
        }
        (9 | 10, Ok(file)) => tree.link(file.inode, to, true).await.map(drop),
        (11..=13, Ok(file)) if file.attributes.file_type == FileType::Regular && !content.is_empty() => {
            Box::pin(client.overwrite(&file, random.within(0..=100_000), &content[..])).await?;
            // Restore the modification time in half of the cases, as programs such as rsync do.
            let modified = number.is_multiple_of(2).then_some(file.attributes.modified);
            tree.set_attributes(path, AttributeChange { modified, ..Default::default() }, None).await.map(drop)
        }
        (_, Ok(_)) => tree.delete(path, None).await.map(drop),
        (9, Err(_)) => {
            let link = FileAttributes { file_type: FileType::Symlink, ..FileTime(9).into() };
            Box::pin(client.upload(Bytes::from(other), UploadRequest::new(path, link))).await.map(drop)
        }
        (choice, Err(_)) => tree.remove_directory(path, choice == 14, None).await,
    }
}
