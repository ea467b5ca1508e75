//! What the local users do: the call sequences of everyday programs, and reads of their own files.

use super::history::Item;
use super::user::{EXCLUSIVE, FILE, LocalUser, Setback, is_within};
use super::{BurstFaults, DEFERRAL_IS_INVISIBLE, lock_file};
use crate::workload::mount::call::{Access, Call, Reply, split};
use crate::workload::mount::kernel::LockCall;
use dfs_core::limit::{BURST_CHANGES, CREATION_DELAY};
use dfs_core::model::DelegationMode;
use dfs_core::types::time::FileTime;
use dfs_mount::{AttributeRequest, Attributes, Errno, NewTime};
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Number of names that each user keeps rewriting, replacing and removing.
const DOCUMENTS: usize = 3;
/// The size of a file that is too large to be deferred, in bytes.
const LARGE_BYTES: u64 = 1_100_000;

impl LocalUser<'_, '_> {
    /// Runs one random task.
    pub async fn run_task(&mut self) -> Result<(), Setback> {
        let number = self.random.index(DOCUMENTS);
        let document = format!("{}document{number}", self.history.borrow().prefix);
        let exists = self.history.borrow().current().contains_key(&document);
        // A lock that expires takes deferred changes along.
        let may_lock = self.burst.plan.faults != BurstFaults::Neighbour;

        // By default, a mount defers only the changes of new files that are still open.
        let is_first_task = self.history.borrow().latest() == 0;
        let needs_new_files = self.burst.plan.mode == DelegationMode::NewFiles;
        if needs_new_files && (is_first_task || self.random.chance(150_000)) {
            return Box::pin(self.copy_files()).await;
        }

        match self.random.index(100) {
            0..20 => Box::pin(self.unpack()).await,
            20..35 => {
                let temporary = self.new_name();
                self.write_file(&temporary, EXCLUSIVE).await?;
                self.rename(&temporary, &document).await?;
                self.check_attributes(&document).await
            }
            35..43 => self.write_file(&document, Access::REWRITE).await,
            43..49 => self.write_file(&document, Access::APPEND).await,
            49..57 => {
                if exists {
                    self.remove(&document).await?;
                }
                self.write_file(&document, EXCLUSIVE).await
            }
            57..66 => self.remove_tree().await,
            66..70 => self.publish_by_link().await,
            70..80 => self.take_lock_file().await,
            80..83 => Ok(self.sync_directory().await?),
            83..86 => self.write_and_sync(&document).await,
            86..91 if exists && may_lock => Ok(self.change_under_lock(&document).await?),
            91..96 if exists => Ok(self.sync_unchanged(&document).await?),
            _ => self.review().await,
        }
    }

    /// Copies so many files that the mount may defer the contents of the last ones. Only those count.
    async fn copy_files(&mut self) -> Result<(), Setback> {
        let directory = self.new_name();
        self.make_directory(&directory).await?;

        let uncounted_files = u64::from(BURST_CHANGES / 2);
        for number in 0..uncounted_files + self.random.within(3..=8) {
            self.counts_changes = number >= uncounted_files;
            let path = format!("{directory}/{number}");
            Box::pin(self.open(&path, EXCLUSIVE)).await?;
            Box::pin(self.write(&path, 1 + number)).await?;

            // Setting the time submits the written bytes, which a chmod alone would overtake.
            let began_at = Instant::now();
            let modified = Some(NewTime::At(FileTime(7)));
            let times = AttributeRequest { modified, ..Default::default() };
            self.program.set_attributes(FILE, times).await?;
            Box::pin(self.set_mode(&path, 0o755)).await?;
            self.count_change(began_at);

            // Let a fault or a visitor meet the deferred commit.
            if self.counts_changes {
                let pause_ms = self.random.within(0..=self.burst.plan.pause_ms_max / 4);
                sleep(Duration::from_millis(pause_ms)).await;
            }
            self.close(&path).await?;
        }
        Ok(())
    }

    /// Fills a new directory as `tar` does. Sometimes renames it then, as package managers do.
    async fn unpack(&mut self) -> Result<(), Setback> {
        let top = self.new_name();
        let mut directory = top.clone();
        self.make_directory(&top).await?;

        for number in 0..self.random.within(1..=5) {
            let path = format!("{directory}/{number}");
            match self.random.index(8) {
                0 => self.make_symlink(&path, "target").await?,
                1 => {
                    self.make_directory(&path).await?;
                    directory = path;
                }
                _ => self.extract_file(&path).await?,
            }
        }

        if self.random.chance(300_000) {
            self.rename(&top, &self.new_name()).await?;
        }
        Ok(())
    }

    async fn extract_file(&mut self, path: &str) -> Result<(), Setback> {
        self.open_and_write(path, EXCLUSIVE).await?;

        let modified = Some(NewTime::At(FileTime(7)));
        let times = AttributeRequest { modified, ..Default::default() };
        let group = AttributeRequest { group: Some(100), ..Default::default() };
        self.program.set_attributes(FILE, times).await?;
        self.program.set_attributes(FILE, group).await?;
        self.set_mode(path, 0o755).await?;

        self.close(path).await
    }

    async fn write_file(&mut self, path: &str, access: Access) -> Result<(), Setback> {
        self.open_and_write(path, access).await?;
        self.close(path).await
    }

    async fn open_and_write(&mut self, path: &str, access: Access) -> Result<(), Errno> {
        Box::pin(self.open(path, access)).await?;

        // Let the creation leave without the content, or let somebody ask for it.
        if self.random.chance(150_000) {
            let pause_ms = self.random.within(1..=2 * CREATION_DELAY.as_millis() as u64);
            sleep(Duration::from_millis(pause_ms)).await;
        }

        let length = match self.random.index(200) {
            0 => LARGE_BYTES,
            1..30 => 0,
            _ => self.random.within(1..=5_000),
        };
        Box::pin(self.write(path, length)).await
    }

    /// Removes a random file or directory, as `rm -r` does.
    async fn remove_tree(&mut self) -> Result<(), Setback> {
        let paths = self.paths();
        let Some(path) = self.random.pick(&paths) else { return Ok(()) };
        let top = path.split('/').next().unwrap_or(path);

        for path in paths.iter().rev().filter(|path| is_within(path, top)) {
            self.remove(path).await?;
        }
        Ok(())
    }

    /// Gives a file its final name as git and mail servers do.
    async fn publish_by_link(&mut self) -> Result<(), Setback> {
        let temporary = self.new_name();
        self.write_file(&temporary, EXCLUSIVE).await?;
        self.link(&temporary, &self.new_name()).await?;
        Ok(self.remove(&temporary).await?)
    }

    /// Competes with the other user and the visitor for a name.
    async fn take_lock_file(&mut self) -> Result<(), Setback> {
        let burst = self.burst;
        if self.random.chance(700_000) {
            burst.last_lock_file.update(|number| number + 1);
        }
        let name = lock_file(burst.last_lock_file.get());

        let began_at = Instant::now();
        match self.program.call(Call::Open(FILE, name.clone(), EXCLUSIVE)).await {
            Err(Errno::EXIST) => return Ok(()),
            result => drop(result?),
        }
        self.record_visible(began_at);
        sleep(Duration::from_millis(self.random.within(0..=20))).await;
        self.program.call(Call::Close(FILE)).await?;

        // With write-back, only a synced lock file survives a failure of the mount.
        let may_fail = burst.plan.expects_faults() || burst.plan.is_killed;
        if may_fail && burst.plan.mode == DelegationMode::WriteBack {
            self.sync_directory().await?;
        }
        burst.record_creation(&name).map_err(Setback::Violation)
    }

    async fn sync_directory(&mut self) -> Result<(), Errno> {
        self.program.sync_directory("/").await?;
        self.record_durable();
        Ok(())
    }

    async fn write_and_sync(&mut self, document: &str) -> Result<(), Setback> {
        self.open_and_write(document, Access::REWRITE).await?;
        self.program.call(Call::Sync(FILE)).await?;
        self.record_durable();
        self.close(document).await
    }

    /// Makes a change, and syncs another file. That must store the user's whole queue.
    async fn sync_unchanged(&mut self, document: &str) -> Result<(), Errno> {
        self.program.call(Call::Open(FILE, document.to_owned(), Access::READ)).await?;
        self.make_directory(&self.new_name()).await?;
        self.program.call(Call::Sync(FILE)).await?;

        self.record_durable();
        self.program.call(Call::Close(FILE)).await.map(drop)
    }

    /// Makes a change under a lock on an existing file. The unlock must store it.
    async fn change_under_lock(&mut self, document: &str) -> Result<(), Errno> {
        self.program.call(Call::Open(FILE, document.to_owned(), Access::READ)).await?;
        self.program.lock(FILE, &LockCall::FLOCK).await?;
        self.make_directory(&self.new_name()).await?;

        self.program.lock(FILE, &LockCall::FLOCK.unlock()).await?;
        self.record_durable();
        self.program.call(Call::Close(FILE)).await.map(drop)
    }

    /// Lists all of the user's directories, looks at all files, and reads the last changed one.
    pub async fn review(&mut self) -> Result<(), Setback> {
        self.check_listing("").await?;
        for path in self.paths() {
            match self.item(&path) {
                Item::Directory => self.check_listing(&format!("{path}/")).await?,
                Item::File { .. } | Item::Symlink(_) => self.check_attributes(&path).await?,
            }
        }

        let Some(path) = self.history.borrow().last_changed_file() else { return Ok(()) };
        let expected = match self.history.borrow().current().get(&path) {
            Some(Item::File { content, .. }) => Some(Reply::Bytes(content.clone())),
            _ => None,
        };
        let content = match self.read_uncached(&path).await {
            Err(Errno::NOENT) => None,
            result => Some(result?),
        };
        self.compare(&path, content, expected)
    }

    /// Reads a file from the mount, not from the kernel's pages.
    async fn read_uncached(&mut self, path: &str) -> Result<Reply, Errno> {
        self.program.call(Call::Open(FILE, path.to_owned(), Access::READ)).await?;
        self.program.drop_pages(FILE);
        let content = self.program.call(Call::Read(FILE, 0..u64::MAX)).await?;
        self.program.call(Call::Close(FILE)).await.and(Ok(content))
    }

    /// Checks a directory's names. `directory` is empty, or ends with a slash.
    async fn check_listing(&mut self, directory: &str) -> Result<(), Setback> {
        let mut expected = BTreeSet::from_iter(self.paths());
        expected.extend(self.burst.permanent_names.borrow().iter().cloned());
        expected.retain(|path| split(path).0 == directory);

        let Reply::Names(names) = self.program.call(Call::List(directory.to_owned())).await? else {
            unreachable!("a listing returns names")
        };
        let prefix = self.history.borrow().prefix.clone();
        let paths: BTreeSet<_> = names
            .iter()
            .map(|name| format!("{directory}{name}"))
            .filter(|path| path.starts_with(&prefix) || expected.contains(path))
            .collect();
        self.compare(directory, paths, expected)
    }

    /// Checks a file's size, and that storing it has not changed what `stat` shows.
    pub async fn check_attributes(&mut self, path: &str) -> Result<(), Setback> {
        let mut attributes = Attributes { valid: Duration::ZERO, ..self.program.stat(path).await? };
        self.compare(path, Some(attributes.size), self.item(path).size())?;

        // The cluster corrects the ctime and birth time of a machine whose clock has jumped.
        if self.burst.plan.expects_faults() {
            attributes.created = None;
            attributes.changed = FileTime(0);
        }
        let first_attributes = *self.shown_attributes.entry(path.to_owned()).or_insert(attributes);
        self.compare(path, attributes, first_attributes)
    }

    fn compare<T: Debug + PartialEq>(
        &self,
        path: &str,
        actual: T,
        expected: T,
    ) -> Result<(), Setback> {
        self.program.machine().shared.tally.checked(DEFERRAL_IS_INVISIBLE, 1);
        if actual == expected {
            return Ok(());
        }
        Err(Setback::WrongRead(format!("/{path} shows {actual:?} instead of {expected:?}")))
    }

    /// Returns the user's paths, with each directory before its contents.
    fn paths(&self) -> Vec<String> {
        self.history.borrow().current().keys().cloned().collect()
    }

    /// Returns a name in the mounted directory that has never existed.
    fn new_name(&self) -> String {
        let history = self.history.borrow();
        format!("{}{}", history.prefix, history.latest())
    }
}
