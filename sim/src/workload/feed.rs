//! Readers that keep copies of a tree from the feed alone, while the tree and their rights change.
//!
//! An administrator follows `feed/`. A colleague follows `feed/open/`, and never has a right on
//! `feed/secret/`. The files are empty, so that no other check must know of them.

#[path = "../../../metadata/tests/feed/follower.rs"]
mod follower;

use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::workload::checked_user::CheckedUser;
use crate::world::random::Random;
use dfs_client::{Client, ClientError, FeedReader, FileName, NameBytes, Principal, Replace};
use dfs_core::wire::metadata::{FeedEvent, FeedStart, IfExists, ListEntry, RemoveWatch};
use follower::{TreeCopy, apply_event};
use std::time::Duration;
use tokio::time::sleep;

/// Name of the guarantee that a reader has the true tree, unless it was told of a gap.
const NO_SILENT_GAP: &str = "feed-has-no-silent-gap";
/// Name of the guarantee that a reader sees only the names that it may list.
const NAMES_STAY_HIDDEN: &str = "feed-hides-names";

const ROOT: &str = "feed/";
const OPEN: &str = "feed/open/";

/// Changes the tree, and the colleague's right to list.
pub struct FeedWriter<'w> {
    admin: &'w Client,
    colleague: Principal,
    random: Random,
}

impl FeedWriter<'_> {
    fn random_name(&mut self, bases: &[&str]) -> Result<FileName, AnyError> {
        let area = ["open", "open", "secret"][self.random.index(3)];
        Ok(FileName::new(format!("{ROOT}{area}/{}", bases[self.random.index(bases.len())]))?)
    }

    /// Tries one random change. Whether it succeeds does not matter.
    pub async fn step(&mut self) -> Verdict {
        let files = ["a", "b", "d/a", "d/b", "e/a", "e/f/a"];
        let (name, other) = (self.random_name(&files)?, self.random_name(&files)?);
        let (text, tree) = (name.to_string(), self.admin.tree());

        match self.random.index(12) {
            0..=3 => _ = Box::pin(self.admin.put(&text, &b""[..])).await,
            4 | 5 => _ = tree.delete(name, None).await,
            6 | 7 => _ = tree.move_name(name, other).await,
            8 => {
                let directories = ["d", "e", "g"];
                let (from, to) = (self.random_name(&directories)?, self.random_name(&directories)?);
                _ = tree.move_name(from, to).await;
            }
            9 => _ = Box::pin(tree.trash().restore(&name, other, Replace::Never)).await,
            10 => {
                if let Ok(file) = tree.stat(name).await {
                    _ = tree.link(file.inode, other, IfExists::Fail).await;
                }
            }
            _ => {
                let may_list = self.random.chance(700_000);
                _ = self.set_right(may_list).await;
            }
        }
        Ok(())
    }

    async fn set_right(&self, may_list: bool) -> Verdict {
        let directory = FileName::new(OPEN.trim_end_matches('/'))?;
        let (grants, colleague) = (self.admin.grants(), self.colleague.clone());
        if may_list {
            self.admin.tree().make_directory(directory.clone(), dfs_client::WallTime(1)).await?;
            grants.grant(directory, colleague, "list".parse()?).await?;
        } else {
            grants.revoke(directory, colleague, dfs_client::Rights::ALL).await?;
        }
        Ok(())
    }
}

/// One reader, with its copy of a directory.
struct Follower<'w> {
    client: &'w Client,
    directory: &'static str,
    reader: FeedReader,
    /// `None` from a gap, or the arrival of an unknown directory, until the next listing.
    copy: Option<TreeCopy>,
    gaps: u64,
}

impl<'w> Follower<'w> {
    fn new(client: &'w Client, directory: &'static str) -> Follower<'w> {
        let reader = client.tree().feed().changes(directory, FeedStart::Now);
        Follower { client, directory, reader, copy: None, gaps: 0 }
    }

    /// Applies the next page. Returns true if it was empty, and reached the present.
    async fn follow(&mut self) -> Result<Result<bool, ClientError>, AnyError> {
        let page = match self.reader.follow().await {
            Ok(page) => page,
            Err(error) => return Ok(Err(error)),
        };

        for entry in &page.entries {
            let FeedEvent::File(event) = &entry.event else {
                self.gaps += 1;
                self.copy = None;
                continue;
            };
            let mut paths = event.from.iter().chain([&event.path]);
            if self.directory == OPEN && paths.any(|path| path.to_string().contains("secret")) {
                return Err(Failure::correctness(NAMES_STAY_HIDDEN, format!("{event:?}")).into());
            }
            self.copy.take_if(|copy| !apply_event(copy, self.directory.as_bytes(), event));
        }
        Ok(Ok(page.entries.is_empty() && !page.more))
    }

    /// Follows the feed, with pauses in which it falls behind.
    async fn run(&mut self, mut random: Random) -> Verdict {
        loop {
            _ = self.follow().await?;
            let pause_ms_max = if random.chance(50_000) { 5_000 } else { 200 };
            sleep(Duration::from_millis(random.within(1..=pause_ms_max))).await;
        }
    }

    /// Catches up, and compares the copy with a listing during which nothing has changed.
    async fn check(&mut self, judge: CheckedUser<'_>) -> Verdict {
        let tree = loop {
            while !self.follow().await?? {}

            let mut tree = TreeCopy::new();
            let mut listing = self.client.tree().list(self.directory);
            while let Some(entry) = listing.next_entry().await? {
                let commit =
                    if let ListEntry::File(file) = &entry { Some(file.commit) } else { None };
                tree.insert(entry.text(), (entry.inode(), commit));
            }
            tree.retain(|path, _| path.len() > self.directory.len());

            if self.follow().await?? {
                break tree;
            }
        };

        if let Some(copy) = self.copy.replace(tree.clone()) {
            judge.shared.tally.checked(NO_SILENT_GAP, 1);
            let (copy, tree) = (leaves(&copy), leaves(&tree));
            if copy != tree {
                let detail = format!("the feed gives {copy:?}, but the tree is {tree:?}");
                return Err(Failure::correctness(NO_SILENT_GAP, detail).into());
            }
        }
        Ok(())
    }
}

/// Returns the files and the empty directories. A listing omits some of the other directories.
fn leaves(tree: &TreeCopy) -> TreeCopy {
    let is_parent = |path: &NameBytes| {
        path.ends_with(b"/") && tree.keys().any(|other| other != path && other.starts_with(path))
    };
    tree.clone().into_iter().filter(|(path, _)| !is_parent(path)).collect()
}

/// The writer and both readers.
pub struct FeedUsers<'w> {
    judge: CheckedUser<'w>,
    writer: FeedWriter<'w>,
    followers: [Follower<'w>; 2],
}

impl<'w> FeedUsers<'w> {
    /// Watches the whole tree, and starts the readers. `colleague` must exist as the user `name`.
    pub async fn start(
        judge: CheckedUser<'w>,
        (name, colleague): (&str, &'w Client),
        random: Random,
    ) -> Result<FeedUsers<'w>, AnyError> {
        let admin = judge.user.client();
        admin.tree().feed().add_watch("".into()).await?;

        let writer = FeedWriter { admin, colleague: Principal::User(name.to_owned()), random };
        let followers = [Follower::new(admin, ROOT), Follower::new(colleague, OPEN)];
        let mut users = FeedUsers { judge, writer, followers };
        users.check().await?;
        Ok(users)
    }

    /// Makes some changes while nobody reads.
    pub async fn write(&mut self, changes: usize) -> Verdict {
        for _ in 0..changes {
            self.writer.step().await?;
        }
        Ok(())
    }

    /// Writes and reads until `is_over`. The writer rests up to `pause_ms` between its changes.
    pub async fn run(&mut self, pause_ms: u64, is_over: impl Fn() -> bool) -> Verdict {
        let FeedUsers { writer, followers: [first, second], .. } = self;
        let (first, second) = (first.run(writer.random.fork()), second.run(writer.random.fork()));
        let write = async {
            while !is_over() {
                writer.step().await?;
                sleep(Duration::from_millis(writer.random.within(1..=pause_ms))).await;
            }
            Verdict::Ok(())
        };

        tokio::select! {
            biased;
            outcome = write => outcome,
            outcome = first => outcome,
            outcome = second => outcome,
        }
    }

    /// Checks both copies. No fault may be active.
    pub async fn check(&mut self) -> Verdict {
        self.writer.set_right(true).await?;
        for follower in &mut self.followers {
            follower.check(self.judge).await?;
        }
        Ok(())
    }

    /// Returns the number of gaps that the administrator was told of.
    pub fn gaps(&self) -> u64 {
        self.followers[0].gaps
    }

    /// Removes the lasting watch and the files.
    pub async fn finish(self) -> Verdict {
        let tree = self.writer.admin.tree();
        tree.feed().remove_watch(RemoveWatch { directory: "".into(), user: None }).await?;

        let mut listing = tree.list(ROOT);
        while let Some(file) = listing.next().await? {
            tree.delete(file.name, None).await?;
        }
        Ok(())
    }
}
