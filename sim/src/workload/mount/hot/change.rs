//! Creates the subjects of the hot tree, and changes them through every interface.

use super::subject::{ChangeKind, Subject};
use super::{HotMount, HotTree, Reader, full_name};
use crate::check::freshness::READS_ARE_FRESH;
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::workload::mount::call::Call;
use crate::workload::mount::interface::execute_with_client;
use crate::workload::objects::digests;
use dfs_client::{ClientError, Right, StageRequest};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{CommitTarget, MoveName, NewObject, ObjectKey, UploadTarget};
use dfs_transport::exchange::CallError;
use futures_util::future::try_join_all;
use std::cell::Cell;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Time between the two requests of [`Writer::Retry`] and [`Writer::Rival`].
const SECOND_REQUEST_DELAY: Duration = Duration::from_millis(50);
/// Time between two reads of one reader during a change.
const WATCH_INTERVAL: Duration = Duration::from_millis(40);

/// Who changes a subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writer {
    Mount(HotMount),
    Client,
    Gateway,
    /// Sends a rename twice with one request key, and trusts the first reply.
    Retry,
    /// Sends a rename twice with two request keys, and also takes `NotFound` as proof of it.
    Rival,
}

impl ChangeKind {
    /// Returns the writers that can make this change.
    pub fn writers(self) -> Vec<Writer> {
        let mut writers = vec![Writer::Client];
        match self {
            ChangeKind::Regrant => return writers,
            ChangeKind::Replace => writers.push(Writer::Gateway),
            ChangeKind::Rename => writers.extend([Writer::Retry, Writer::Rival]),
            _ => {}
        }

        writers.extend([HotMount::Holder, HotMount::Peer, HotMount::Plain].map(Writer::Mount));
        writers
    }
}

impl HotTree<'_> {
    /// Creates a subject in its first version. No fault may be active.
    pub async fn add_subject(&self, kind: ChangeKind) -> Result<Subject, AnyError> {
        self.subject_count.update(|count| count + 1);
        let directory = format!("/d{}", self.subject_count.get());
        let tree = self.machines.admin.user.client().tree();
        let inode = tree.make_directory(full_name(&directory), FileTime(1)).await?.inode;
        let subject = Subject::new(kind, directory, inode);

        let path = subject.path(1);
        let side = subject.side_directory();
        let create = Call::WriteFile(path.clone(), subject.content(1));
        let calls = match kind {
            ChangeKind::MoveDirectory | ChangeKind::AddDirectory => vec![Call::MakeDirectory(path)],
            ChangeKind::Replace => vec![create, Call::MakeDirectory(side)],
            ChangeKind::AppendToLink => {
                let link = Call::Link(path, format!("{side}/f"));
                vec![create, Call::MakeDirectory(side), link]
            }
            _ => vec![create],
        };
        self.call_with_client(&calls).await?;

        if kind == ChangeKind::Regrant {
            self.write_grant(&subject, 1).await?;
        }
        Ok(subject)
    }

    /// Writes a subject's next version, and returns how long that took.
    ///
    /// If a fault makes the change fail, the subject is abandoned.
    ///
    /// # Errors
    /// The change fails without a fault.
    pub async fn change(&self, writer: Writer, subject: &Subject) -> Result<Duration, AnyError> {
        let shared = self.machines.admin.shared;
        let version = subject.versions.borrow().latest + 1;
        subject.versions.borrow_mut().latest = version;
        let description = format!("{subject}: version {version} by {writer:?}");
        shared.trace.record("hot", format_args!("{description} begins"));

        let began_at = Instant::now();
        let result = Box::pin(self.write(writer, subject, version)).await;
        shared.trace.record("hot", format_args!("{description}: {result:?}"));
        shared.tally.operation("hot-change", if result.is_ok() { "done" } else { "unknown" });

        match result {
            Ok(()) => {
                let evidence =
                    format!("acknowledged to {writer:?} at {:?}", shared.trace.virtual_time());
                subject.versions.borrow_mut().learn(version, evidence);
                subject.author.set(None);
            }
            Err(_) if self.expects_faults.get() => {
                subject.is_abandoned.set(true);
                // Keep the mount from storing the change later, while the operator works.
                if let Writer::Mount(mount) = writer {
                    self.kill(mount);
                }
            }
            Err(error) => {
                let detail = format!("{description} fails without a fault: {error}");
                return Err(Failure::liveness(READS_ARE_FRESH, detail).into());
            }
        }
        Ok(began_at.elapsed())
    }

    /// Changes a subject while everybody keeps reading it, and returns how long the change took.
    ///
    /// Only the machine of [`HotMount::Holder`] may be frozen or cut off.
    pub async fn change_among_readers(
        &self,
        writer: Writer,
        subject: &Subject,
    ) -> Result<Duration, AnyError> {
        let is_done = &Cell::new(false);
        let change = async {
            let time = self.change(writer, subject).await?;
            is_done.set(true);
            self.glance(HotMount::Holder, subject).await?;
            Ok::<_, AnyError>(time)
        };

        let readers = HotMount::ALL.map(Reader::Mount).into_iter().chain([Reader::Client]);
        let reads = try_join_all(readers.map(|reader| self.watch(reader, subject, is_done)));
        let (time, _) = tokio::try_join!(biased; change, reads)?;
        Ok(time)
    }

    /// Reads a subject until `is_done` is set, and once more afterwards.
    async fn watch(&self, reader: Reader, subject: &Subject, is_done: &Cell<bool>) -> Verdict {
        loop {
            let is_last = is_done.get();
            match reader {
                Reader::Mount(HotMount::Holder) => self.glance(HotMount::Holder, subject).await?,
                _ => self.read(reader, subject).await?,
            }

            if is_last {
                return Ok(());
            }
            sleep(WATCH_INTERVAL).await;
        }
    }

    async fn write(&self, writer: Writer, subject: &Subject, version: u64) -> Verdict {
        let path = subject.path(version);
        let side_path = format!("{}/f", subject.side_directory());
        let content = subject.content(version);

        let calls = match subject.kind {
            ChangeKind::Regrant => return self.write_grant(subject, version).await,
            ChangeKind::Append => vec![Call::AppendFile(path, content.slice(..1))],
            ChangeKind::AppendToLink => vec![Call::AppendFile(side_path, content.slice(..1))],
            ChangeKind::Replace if matches!(writer, Writer::Mount(_)) => {
                vec![Call::WriteFile(side_path.clone(), content), Call::Rename(side_path, path)]
            }
            ChangeKind::AddDirectory => vec![Call::MakeDirectory(path)],
            ChangeKind::Recreate if version.is_multiple_of(2) => vec![Call::Unlink(path)],
            ChangeKind::Replace | ChangeKind::Recreate => vec![Call::WriteFile(path, content)],
            ChangeKind::Rename | ChangeKind::MoveDirectory => {
                vec![Call::Rename(subject.path(version - 1), path)]
            }
        };

        match writer {
            Writer::Client => self.call_with_client(&calls).await,
            Writer::Gateway => self.put_object(subject, version).await,
            Writer::Retry | Writer::Rival => self.rename_twice(writer, subject, version).await,
            Writer::Mount(mount) => {
                let _page_guard = subject.page_locks[mount as usize].lock().await;
                subject.author.set(Some(mount));

                let mut program = self.program(mount).await?;
                for call in calls {
                    program.call(call).await?;
                }
                Ok(())
            }
        }
    }

    async fn call_with_client(&self, calls: &[Call]) -> Verdict {
        let user = self.machines.admin.user;
        for call in calls {
            user.process().run(Box::pin(execute_with_client(user, &self.root, call))).await?;
        }
        Ok(())
    }

    /// Gives the guest the right to read in odd versions, and withdraws it in even ones.
    async fn write_grant(&self, subject: &Subject, version: u64) -> Verdict {
        let grants = self.machines.admin.user.client().grants();
        let directory = full_name(&subject.directory);

        if version.is_multiple_of(2) {
            grants.revoke(directory, self.guest(), Right::Read.broad()).await?;
        } else {
            grants.grant(directory, self.guest(), Right::Read.broad()).await?;
        }
        Ok(())
    }

    async fn put_object(&self, subject: &Subject, version: u64) -> Verdict {
        let key = ObjectKey::new(self.bucket, subject.path(version).trim_start_matches('/'))?;
        let staging = StageRequest::new(UploadTarget::Replace(key.path()));
        let object = NewObject {
            key,
            condition: Default::default(),
            digests: Some(digests(version)),
            properties: Default::default(),
        };

        let target = CommitTarget::Object(object.into());
        let put = self
            .gateway
            .objects()
            .put(subject.content(version), staging, |_| async { Ok::<_, ClientError>(target) });
        Box::pin(put).await?;
        Ok(())
    }

    /// Sends a rename again while its reply is delayed, and returns at the first proof of it.
    async fn rename_twice(&self, writer: Writer, subject: &Subject, version: u64) -> Verdict {
        let user = self.machines.admin.user;
        let first_request = user.new_request_key().await?.of(MoveName {
            from: full_name(&subject.path(version - 1)).into(),
            to: full_name(&subject.path(version)).into(),
            replaces: false,
            expected: None,
        });
        let mut second_request = first_request.clone();
        if writer == Writer::Rival {
            second_request.key = user.new_request_key().await?;
        }

        let second_attempt = async {
            sleep(SECOND_REQUEST_DELAY).await;
            user.ask(&second_request).await
        };
        let result = tokio::select! {
            biased;
            result = user.ask(&first_request) => result,
            result = second_attempt => result,
        };

        match result.map_err(|rejection| rejection.error) {
            Ok(_) => Ok(()),
            Err(CallError::Refused(Refusal::NotFound)) if writer == Writer::Rival => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}
