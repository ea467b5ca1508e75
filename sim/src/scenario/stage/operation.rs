//! Steps that are operations of a user, such as uploads.

use super::{Stage, require};
use crate::check::history::Outcome;
use crate::check::verdict::{AnyError, Failure};
use crate::workload::checked_user::{CheckedUser, OpenBy, OperationResult, UploadMode};
use dfs_core::model::NameMatch;
use dfs_core::settings::{SettingChange, SettingKey};
use dfs_core::types::name::FileName;
use dfs_core::types::range::ByteRange;
use futures_util::future::{self, FutureExt, LocalBoxFuture, Shared};
use futures_util::stream::{self, StreamExt, TryStreamExt};
use std::time::Duration;
use tokio::time::sleep;

/// Number of operations that run at once in a step with many operations.
pub(super) const CONCURRENCY: usize = 8;

/// Time to wait before a retry if the cluster is busy.
const BUSY_WAIT: Duration = Duration::from_secs(1);

/// Maximum number of attempts while the cluster is busy.
const TRIES_MAX: usize = 20;

/// The result of an operation. Several tasks can wait for it.
pub(super) type PendingResult<'s> = Shared<LocalBoxFuture<'s, Result<OperationResult, Failure>>>;

/// An operation of a simulated user in a scripted scenario.
///
/// Awaiting it runs a step that fails unless the operation succeeds.
#[derive(Clone)]
#[must_use]
pub struct UserOperation<'s> {
    stage: Stage<'s>,
    /// Describes the operation in the trace and in failures.
    sentence: String,
    result: PendingResult<'s>,
}

impl<'s> UserOperation<'s> {
    /// Starts the operation in the background.
    ///
    /// The scenario does not end before the operation does, even if no step awaits it.
    pub fn spawn(self) -> UserOperation<'s> {
        self.stage
            .user
            .shared
            .trace
            .record("step", format_args!("{}, in the background", self.sentence));
        self.stage.background.borrow_mut().push(self.result.clone());
        self
    }

    /// Makes the step fail if it has to wait longer than `limit` for the operation.
    pub fn within(self, limit: Duration) -> UserOperation<'s> {
        UserOperation { stage: self.stage.within(limit), ..self }
    }

    /// Requires that the operation fails with an error that contains `reason`.
    pub async fn refused(self, reason: &str) {
        self.finish(|result| !succeeded(result) && result.message.contains(reason)).await;
    }

    /// Waits for the end of the operation, whether it succeeds or fails.
    pub async fn ended(self) {
        self.finish(|_| true).await;
    }

    /// Waits for the operation in a step, and requires that `is_expected` accepts its result.
    async fn finish(self, is_expected: impl FnOnce(&OperationResult) -> bool) {
        let check = async {
            let result = self.result.await?;
            require(is_expected(&result), || format!("it ended with {:?}", result.message))
        };

        self.stage.step(self.sentence, check).await;
    }
}

impl<'s> IntoFuture for UserOperation<'s> {
    type Output = ();
    type IntoFuture = LocalBoxFuture<'s, ()>;

    fn into_future(self) -> LocalBoxFuture<'s, ()> {
        self.finish(succeeded).boxed_local()
    }
}

fn succeeded(result: &OperationResult) -> bool {
    matches!(result.outcome, Outcome::Done | Outcome::Found(_))
}

impl<'s> Stage<'s> {
    /// Uploads a file of `bytes` bytes.
    pub fn upload(&self, name: &str, bytes: u64) -> UserOperation<'s> {
        self.operation("upload", name, async move |user, name| {
            user.upload(&name, bytes, UploadMode::Plain).await
        })
    }

    /// Uploads a file, and retries once a minute for an hour while it waits for free space.
    pub fn upload_when_there_is_space(&self, name: &str, bytes: u64) -> UserOperation<'s> {
        self.operation("upload with retries", name, async move |user, name| {
            let mut result = user.upload(&name, bytes, UploadMode::Plain).await?;
            for _ in 0..60 {
                if succeeded(&result) {
                    break;
                }

                sleep(Duration::from_secs(60)).await;
                // Resume instead of starting over. Each new upload would only get the space of an
                // expired one, and none would ever finish.
                result = user.upload_again(&name).await?.0;
            }
            Ok(result)
        })
    }

    /// Starts an upload whose client disappears after the time `after`, leaving the upload open.
    pub fn abandon_upload(&self, name: &str, bytes: u64, after: Duration) -> UserOperation<'s> {
        let mode = UploadMode::Vanishing(after);
        self.operation("abandon upload of", name, async move |user, name| {
            user.upload(&name, bytes, mode).await
        })
    }

    /// Repeats the latest upload of this name, and requires that it sends at most `bytes_max`
    /// bytes.
    pub fn upload_again(&self, name: &str, bytes_max: u64) -> UserOperation<'s> {
        self.operation("upload again", name, async move |user, name| {
            let (result, progress) = user.upload_again(&name).await?;
            let sent = progress.sent();
            let reused = progress.reused();
            let total = progress.total();

            // Every byte must be either sent or reused. A failed upload is reported by the step
            // itself.
            let is_expected = !succeeded(&result) || (sent <= bytes_max && sent + reused == total);
            require(is_expected, || {
                format!(
                    "of {total} bytes {reused} were reused and {sent} sent, not at most \
                     {bytes_max}"
                )
            })?;
            Ok(result)
        })
    }

    /// Uploads a file that replaces the existing file with this name.
    pub fn overwrite(&self, name: &str, bytes: u64) -> UserOperation<'s> {
        self.operation("overwrite", name, async move |user, name| {
            user.overwrite(&name, bytes, UploadMode::Plain).await
        })
    }

    /// Moves a file or directory to a new name.
    pub fn rename(&self, from: &str, to: &str) -> UserOperation<'s> {
        let to = FileName::new(to);
        self.operation("rename", from, async move |user, from| user.rename(&from, &to?).await)
    }

    /// Deletes a file.
    pub fn delete(&self, name: &str) -> UserOperation<'s> {
        self.operation("delete", name, async |user, name| user.delete(&name).await)
    }

    /// Purges a deleted file from the trash, so that it is freed before its grace period ends.
    pub async fn purge(&self, name: &str) {
        let purge = async {
            let report = self.observer().tree().trash().purge(name, NameMatch::Whole).await?;
            require(report.files == 1, || format!("{report:?}"))
        };

        self.step(format_args!("purge {name}"), purge).await;
    }

    /// Deletes a file with a bulk delete request.
    pub fn delete_listed(&self, name: &str) -> UserOperation<'s> {
        self.operation("delete listed", name, async |user, name| user.delete_listed(&name).await)
    }

    /// Looks up the id of a file and deletes the file by that id.
    pub fn delete_by_id(&self, name: &str) -> UserOperation<'s> {
        self.operation("delete by id", name, async |user, name| user.delete_by_id(&name).await)
    }

    /// Downloads a file by its name.
    pub fn read(&self, name: &str) -> UserOperation<'s> {
        self.operation("read", name, async |user, name| user.read(&name, OpenBy::Name).await)
    }

    /// Downloads a file twice, by its name and by its id, and compares every byte.
    pub fn read_back(&self, name: &str) -> UserOperation<'s> {
        self.operation("read back", name, async |user, name| {
            // The flag says whether to open the file by its id.
            let result = user.read(&name, OpenBy::Name).await?;
            if succeeded(&result) { user.read(&name, OpenBy::Id).await } else { Ok(result) }
        })
    }

    /// Downloads a file in two halves, with a pause between them.
    pub fn read_in_halves(&self, name: &str, pause: Duration) -> UserOperation<'s> {
        self.operation("read in halves", name, async move |user, name| {
            user.read_in_halves(&name, pause).await
        })
    }

    /// Downloads a file, with a pause after the first bytes.
    pub fn read_with_pause(&self, name: &str, pause: Duration) -> UserOperation<'s> {
        self.operation("read with a pause", name, async move |user, name| {
            user.read_with_pause(&name, pause).await
        })
    }

    /// Downloads the bytes of a file from `first` to `last` inclusive.
    pub fn read_range(&self, name: &str, first: u64, last: u64) -> UserOperation<'s> {
        let range = ByteRange::From { first, last: Some(last) };
        self.operation("read range of", name, async move |user, name| {
            user.read_range(&name, range).await
        })
    }

    /// Changes settings of the cluster.
    pub fn change_settings(&self, values: &[(SettingKey, u64)]) -> UserOperation<'s> {
        let changes: Vec<_> =
            values.iter().map(|(key, value)| SettingChange { key: *key, value: *value }).collect();
        self.operation("change", "settings", async move |user, _| {
            Ok(match user.change_settings(&changes).await? {
                Ok(settings) => {
                    OperationResult { outcome: Outcome::Done, message: format!("{settings:?}") }
                }
                Err(error) => {
                    OperationResult { outcome: Outcome::Failed, message: error.to_string() }
                }
            })
        })
    }

    /// Uploads and deletes an empty file `count` times, which adds two log entries each time.
    pub fn churn(&self, prefix: &str, count: u64) -> UserOperation<'s> {
        self.operation("churn", prefix, async move |user, prefix| {
            // Each worker uses its own file name, and does its share of the rounds.
            let churn = async |number: usize| {
                let name = FileName::new(format!("{prefix}/{number}"))?;
                for _ in (number as u64..count).step_by(CONCURRENCY) {
                    for result in
                        [user.upload(&name, 0, UploadMode::Plain).await?, user.delete(&name).await?]
                    {
                        require(succeeded(&result), || result.message.clone())?;
                    }
                }
                Ok::<_, AnyError>(())
            };

            future::try_join_all((0..CONCURRENCY).map(churn)).await?;
            Ok(done())
        })
    }

    /// Runs `count` random appends, edits and copies. `source` is the file to copy.
    pub fn compose(&self, source: &str, count: u64) -> UserOperation<'s> {
        let mut random = self.cluster().fork_random();
        self.operation("append, edit, and copy", source, async move |user, source| {
            for _ in 0..count {
                user.compose(Some(&source), &mut random).await?;
            }
            Ok(done())
        })
    }

    /// Uploads `count` files concurrently: `prefix/0`, `prefix/1` and so on.
    ///
    /// Retries while the cluster is busy.
    pub fn upload_flood(&self, prefix: &str, count: u64, bytes: u64) -> UserOperation<'s> {
        self.operation("upload flood", prefix, async move |user, prefix| {
            let upload = async |number| {
                let name = FileName::new(format!("{prefix}/{number}"))?;
                retry_while_busy(async || user.upload(&name, bytes, UploadMode::Plain).await).await
            };

            future::try_join_all((0..count).map(upload)).await?;
            Ok(done())
        })
    }

    /// Runs `count` concurrent downloads of a file. Retries while the cluster is busy.
    pub fn read_flood(&self, name: &str, count: u64) -> UserOperation<'s> {
        self.operation("read flood", name, async move |user, name| {
            let read = |_| retry_while_busy(async || user.read(&name, OpenBy::Id).await);
            future::try_join_all((0..count).map(read)).await?;
            Ok(done())
        })
    }

    /// Uploads files a few at a time: `prefix/0`, `prefix/1` and so on.
    pub fn upload_many(&self, prefix: &str, count: u64, bytes: u64) -> UserOperation<'s> {
        self.operation("upload many", prefix, async move |user, prefix| {
            let upload = async |number| {
                let result = user
                    .upload(&FileName::new(format!("{prefix}/{number}"))?, bytes, UploadMode::Plain)
                    .await?;
                require(succeeded(&result), || result.message)
            };

            stream::iter((0..count).map(upload))
                .buffer_unordered(CONCURRENCY)
                .try_collect::<()>()
                .await?;
            Ok(done())
        })
    }

    /// Requires that the user's client can send datagrams of at least `bytes` bytes to a storage
    /// node.
    pub async fn expect_datagrams(&self, bytes: u16) {
        let largest = self.user.user.client().largest_datagram();
        let verdict =
            require(largest >= Some(bytes), || format!("the largest has {largest:?} bytes"));
        self.step(format_args!("datagrams have {bytes} bytes"), future::ready(verdict)).await;
    }

    /// Requires that a file does not exist.
    pub async fn expect_missing(&self, name: &str) {
        self.read(name).refused("not found").await;
    }

    /// Requires that a listing of the files that begin with `prefix` returns exactly `names`.
    pub async fn expect_listed(&self, prefix: &str, names: &[&str]) {
        let check = async {
            let mut listing = self.user.user.client().tree().list(prefix);
            let mut listed_names = Vec::new();
            while let Some(info) = listing.next().await? {
                listed_names.push(info.name.to_string());
            }

            require(listed_names == names, || format!("{listed_names:?} are listed"))
        };

        self.step(format_args!("below {prefix:?} are {names:?}"), check).await;
    }

    /// Returns the first bytes of a file, like a download that is interrupted.
    pub async fn read_beginning(&self, name: &str, bytes: u64) -> Vec<u8> {
        let read = async { self.user.read_prefix(&FileName::new(name)?, bytes).await };
        self.step(format_args!("read {bytes} bytes of {name}"), read).await
    }

    /// Resumes an interrupted download whose first bytes are `beginning`.
    ///
    /// The result must be the file's current content.
    pub async fn resume_read(&self, name: &str, beginning: Vec<u8>) {
        let read = async { self.user.resume_read(&FileName::new(name)?, beginning).await };
        self.step(format_args!("resume the download of {name}"), read).await;
    }

    /// Wraps an operation on the file `name`. It does not start until it is awaited or spawned.
    fn operation(
        &self,
        verb: &str,
        name: &str,
        operation: impl AsyncFnOnce(CheckedUser<'s>, FileName) -> Result<OperationResult, AnyError> + 's,
    ) -> UserOperation<'s> {
        let user = self.user;
        let file = FileName::new(name);
        let result = async move { operation(user, file?).await };
        // Share the future, because both a step and the background may await it. That needs a
        // cloneable error.
        let result =
            result.map(|result| result.map_err(|error| Failure::of(&error))).boxed_local().shared();

        UserOperation { stage: self.clone(), sentence: format!("{verb} {name}"), result }
    }
}

/// Repeats an operation until it succeeds. Any error other than a busy cluster is a failure.
async fn retry_while_busy(
    operation: impl AsyncFn() -> Result<OperationResult, AnyError>,
) -> Result<(), AnyError> {
    for _ in 0..TRIES_MAX {
        let result = operation().await?;
        if succeeded(&result) {
            return Ok(());
        }

        require(result.message.contains("busy"), || result.message)?;
        sleep(BUSY_WAIT).await;
    }

    require(false, || format!("the cluster was busy {TRIES_MAX} times"))
}

/// Returns a successful result without a message.
fn done() -> OperationResult {
    OperationResult { outcome: Outcome::Done, message: String::new() }
}
