//! A local user's system calls, each with its effect on the user's history.

use super::history::{Item, TreeState, UserHistory};
use super::{Burst, DEFERRAL_IS_INVISIBLE};
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::workload::checked_user::OPERATIONS_END;
use crate::workload::mount::call::{Access, Call, Descriptor};
use crate::workload::mount::kernel::{Program, REQUEST_BYTES};
use crate::world::random::Random;
use bytes::Bytes;
use dfs_core::model::DelegationMode;
use dfs_core::wire::metadata::FileMode;
use dfs_mount::{AttributeRequest, Attributes, Errno};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A user has one open file at a time.
pub const FILE: Descriptor = 1;
/// The flags of an exclusive create.
pub const EXCLUSIVE: Access = Access(libc::O_WRONLY | libc::O_CREAT | libc::O_EXCL);

/// A program that runs random [tasks](super::task), until the burst ends or a call fails.
pub struct LocalUser<'b, 'w> {
    pub burst: &'b Burst<'w>,
    pub program: Program<'w>,
    pub history: &'b RefCell<UserHistory>,
    pub random: Random,
    /// What `stat` has shown for the files that have not changed since.
    pub shown_attributes: BTreeMap<String, Attributes>,
    /// False while the user's changes do not count towards the length of the burst.
    pub counts_changes: bool,
}

/// Why a user stops early.
#[derive(Debug, thiserror::Error)]
pub enum Setback {
    #[error("a call fails: {0}")]
    Call(#[from] Errno),
    /// A read contradicts the user's changes. Only a reported loss explains that.
    #[error("{0}")]
    WrongRead(String),
    /// No fault explains the result.
    #[error("{0}")]
    Violation(AnyError),
}

impl<'b, 'w> LocalUser<'b, 'w> {
    pub fn new(
        burst: &'b Burst<'w>,
        program: Program<'w>,
        history: &'b RefCell<UserHistory>,
        random: Random,
    ) -> LocalUser<'b, 'w> {
        let shown_attributes = BTreeMap::new();
        LocalUser { burst, program, history, random, shown_attributes, counts_changes: true }
    }

    pub async fn run(mut self) -> Verdict {
        let Err(setback) = Box::pin(self.work()).await else { return Ok(()) };
        self.history.borrow_mut().has_failed = true;
        self.burst.count("burst-change", "unknown");
        self.program.close_all().await;

        match setback {
            Setback::Violation(error) => Err(error),
            Setback::Call(Errno::TIMEDOUT) => {
                Err(Failure::liveness(OPERATIONS_END, "a call in a burst hangs").into())
            }
            Setback::Call(Errno::IO | Errno::NOSPC | Errno::DQUOT) => self.burst.excuse(setback),
            Setback::Call(_) | Setback::WrongRead(_) => {
                self.burst.excuse(&setback)?;
                let is_reported = self.program.sync_directory("/").await.is_err();
                let detail = format!("no loss is reported, but {setback}");
                self.burst.require(DEFERRAL_IS_INVISIBLE, is_reported, detail)
            }
        }
    }

    async fn work(&mut self) -> Result<(), Setback> {
        while self.burst.progress.borrow().needs_changes() {
            Box::pin(self.run_task()).await?;
            let pause_ms = self.random.within(0..=self.burst.plan.pause_ms_max);
            sleep(Duration::from_millis(pause_ms)).await;
        }
        self.review().await
    }

    /// Opens or creates a file as [`FILE`].
    pub async fn open(&mut self, path: &str, access: Access) -> Result<(), Errno> {
        let began_at = self.begin(|state| {
            let new_file = Item::File { content: Bytes::new(), mode: FileMode::DEFAULT_FILE };
            if let Item::File { content, .. } = state.entry(path.to_owned()).or_insert(new_file)
                && access.has(libc::O_TRUNC)
            {
                content.clear();
            }
        });
        self.history.borrow_mut().handle_open();
        self.shown_attributes.remove(path);
        self.program.call(Call::Open(FILE, path.to_owned(), access)).await?;

        // Without `O_EXCL`, other clients need not see the file before it is closed.
        if access == EXCLUSIVE {
            self.record_visible(began_at);
        }
        Ok(())
    }

    /// Adds `length` random bytes to the end of the open file.
    pub async fn write(&mut self, path: &str, length: u64) -> Result<(), Errno> {
        let Item::File { content, mode } = self.item(path) else { return Err(Errno::INVAL) };
        let mut bytes = content.to_vec();
        bytes.resize(content.len() + length as usize, 0);
        self.random.fill(&mut bytes[content.len()..]);
        let bytes = Bytes::from(bytes);

        // The mount may store the file after any request.
        for start in (content.len()..bytes.len()).step_by(REQUEST_BYTES as usize) {
            let end = bytes.len().min(start + REQUEST_BYTES as usize);
            self.begin_setting(path, Item::File { content: bytes.slice(..end), mode });
            self.program.call(Call::Write(FILE, start as u64, bytes.slice(start..end))).await?;
        }
        Ok(())
    }

    /// Changes the mode of the open file.
    pub async fn set_mode(&mut self, path: &str, mode: u32) -> Result<(), Errno> {
        let Item::File { content, .. } = self.item(path) else { return Err(Errno::INVAL) };
        self.begin_setting(path, Item::File { content, mode: mode.into() });

        let request = AttributeRequest { mode: Some(mode), ..Default::default() };
        self.program.set_attributes(FILE, request).await
    }

    /// Closes the open file, and notes its attributes as git does.
    pub async fn close(&mut self, path: &str) -> Result<(), Setback> {
        self.history.borrow_mut().push_close();
        self.complete(Call::Close(FILE)).await?;
        self.check_attributes(path).await
    }

    pub async fn make_directory(&mut self, path: &str) -> Result<(), Errno> {
        self.begin_setting(path, Item::Directory);
        self.complete(Call::MakeDirectory(path.to_owned())).await
    }

    pub async fn make_symlink(&mut self, path: &str, target: &'static str) -> Result<(), Errno> {
        let began_at = self.begin_setting(path, Item::Symlink(target.into()));
        self.program.make_symlink(path, target).await?;
        self.record_complete(began_at);
        Ok(())
    }

    /// Makes a hard link. The file must not be written while it has both names.
    pub async fn link(&mut self, from: &str, to: &str) -> Result<(), Errno> {
        self.begin_setting(to, self.item(from));
        self.shown_attributes.remove(from);
        self.complete(Call::Link(from.to_owned(), to.to_owned())).await
    }

    /// Renames a file, or a directory with its contents.
    pub async fn rename(&mut self, from: &str, to: &str) -> Result<(), Errno> {
        self.begin(|state| {
            let items: Vec<_> = state.extract_if(.., |path, _| is_within(path, from)).collect();
            state.extend(items.into_iter().map(|(path, item)| (path.replacen(from, to, 1), item)));
        });
        self.shown_attributes.retain(|path, _| path != to && !is_within(path, from));
        self.complete(Call::Rename(from.to_owned(), to.to_owned())).await
    }

    /// Removes a file or an empty directory.
    pub async fn remove(&mut self, path: &str) -> Result<(), Errno> {
        let call = match self.item(path) {
            Item::Directory => Call::RemoveDirectory(path.to_owned()),
            Item::File { .. } | Item::Symlink(_) => Call::Unlink(path.to_owned()),
        };

        self.begin(|state| drop(state.remove(path)));
        self.shown_attributes.remove(path);
        self.complete(call).await
    }

    /// Records that all changes so far are on stable storage.
    pub fn record_durable(&self) {
        let mut history = self.history.borrow_mut();
        history.durable = history.latest();
        self.burst.durable_points.notify_waiters();
    }

    /// Returns what one of the user's existing paths refers to.
    pub fn item(&self, path: &str) -> Item {
        self.history.borrow().current()[path].clone()
    }

    /// Adds the state that the next call leads to. Returns the current time.
    fn begin(&self, change: impl FnOnce(&mut TreeState)) -> Instant {
        let mut history = self.history.borrow_mut();
        history.push(change);
        self.burst.trace(format_args!("{}* enters state {}", history.prefix, history.latest()));
        Instant::now()
    }

    fn begin_setting(&self, path: &str, item: Item) -> Instant {
        self.begin(|state| drop(state.insert(path.to_owned(), item)))
    }

    /// Makes a call that only a mount with write-back may defer.
    async fn complete(&mut self, call: Call) -> Result<(), Errno> {
        let began_at = Instant::now();
        self.program.call(call).await?;
        self.record_complete(began_at);
        Ok(())
    }

    fn record_complete(&self, began_at: Instant) {
        self.record_visible(began_at);
        if self.burst.plan.mode == DelegationMode::NewFiles {
            self.record_durable();
        }
    }

    /// Records that others must see all changes so far, after a call that began at this time.
    pub fn record_visible(&self, began_at: Instant) {
        let mut history = self.history.borrow_mut();
        history.visible = history.latest();
        self.count_change(began_at);
    }

    /// Counts a call that began at this time towards the length of the burst.
    pub fn count_change(&self, began_at: Instant) {
        if !self.counts_changes {
            return;
        }

        // Only a request to the cluster takes virtual time. A `close` may have nothing to store.
        let is_deferred =
            began_at.elapsed().is_zero() && self.program.files().status().queued_changes > 0;
        self.burst.count("burst-change", if is_deferred { "deferred" } else { "done" });
        self.burst.progress.send_modify(|progress| {
            progress.changes += 1;
            progress.direct_changes = if is_deferred { 0 } else { progress.direct_changes + 1 };
        });
    }
}

/// Returns true if `path` is `top`, or lies below it.
pub fn is_within(path: &str, top: &str) -> bool {
    path.strip_prefix(top).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}
