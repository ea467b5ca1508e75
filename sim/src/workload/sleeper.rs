//! A client that is suspended mid-request until the cluster has forgotten its requests.
//!
//! The client sends requests of every kind, and their replies are lost. Another client then
//! overwrites each of their changes. When the first client wakes up and retries, the later changes
//! must survive. The oracle does not track these files.

use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::cluster::fault::{Fault, FaultKind};
use crate::cluster::test_cluster::TestCluster;
use crate::cluster::{Member, NodeName, User};
use crate::workload::checked_user::{CHUNK_BYTES, CheckedUser};
use crate::workload::content::Content;
use crate::workload::planned_commit::PlannedCommit;
use dfs_client::{
    ChunkSize, Client, ClientError, ErrorKind, FileName, Replace, Revision, StageRequest,
    UploadRequest, WallTime,
};
use dfs_core::model::IfExists;
use dfs_core::model::refusal::Refusal;
use dfs_core::settings::{SettingChange, SettingKey};
use dfs_core::wire::metadata::{Commit, CommitMode, CommitTarget, Expect, ListDeleted, MoveName};
use futures_util::future::{FutureExt, LocalBoxFuture, MaybeDone, join_all, maybe_done};
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

pub const LATE_RETRIES_CHANGE_NOTHING: &str = "late-retries-change-nothing";

/// Head starts of the uploads before replies begin to be lost, in milliseconds.
///
/// The values are less than a round trip apart, so some uploads of each kind lose exactly the reply
/// to their commit.
const HEAD_STARTS_MS: [u64; 16] = [3, 6, 9, 12, 15, 18, 22, 26, 30, 35, 40, 45, 50, 56, 63, 70];
/// Time to prepare all requests.
const PREPARATION: Duration = Duration::from_secs(5);
/// How long the client keeps running without replies. Its first tries do not time out this soon.
const UNANSWERED_TIME: Duration = Duration::from_millis(300);
/// Enough time for the client's connections to close, so that no reply is retransmitted.
const DISCONNECT_TIME: Duration = Duration::from_secs(20);

const SMALL_BYTES: u64 = 100;
const LARGE_BYTES: u64 = CHUNK_BYTES as u64 + 1;
const SETTING: SettingKey = SettingKey::RepairShare;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestKind {
    Upload(u64, Replace),
    /// An append of this many bytes, as a mount commits it.
    Edit(u64),
    Copy,
    Delete,
    Move,
    Undelete,
    Settings,
}

/// The state of a request's target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Observation {
    /// The file's revision and size, or `None` if the name does not exist.
    File(Option<(Revision, u64)>),
    Setting(u64),
}

/// A request whose target exists, and that has not been sent yet.
struct PreparedRequest {
    kind: RequestKind,
    name: FileName,
    /// How long the request runs before replies begin to be lost.
    head_start: Duration,
    initial_state: Observation,
}

/// A request that may still be waiting for its reply.
struct SleepingRequest<'w> {
    kind: RequestKind,
    name: FileName,
    running: MaybeDone<LocalBoxFuture<'w, Result<(), ClientError>>>,
    /// The target's state after the other client overwrote it. Set only if the request was executed
    /// and its reply was lost.
    expected_state: Option<Observation>,
}

/// A suspended client and its outstanding requests.
#[must_use]
pub struct Sleeper<'w> {
    user: &'w User,
    observer: CheckedUser<'w>,
    requests: Vec<SleepingRequest<'w>>,
}

impl<'w> Sleeper<'w> {
    /// Sends the requests as `user`, drops their replies, and suspends that user.
    ///
    /// `observer` is a different user, who overwrites the changes. All other users must be idle.
    pub async fn fall_asleep(
        cluster: &mut TestCluster,
        user: &'w User,
        observer: CheckedUser<'w>,
    ) -> Result<Sleeper<'w>, AnyError> {
        let client = observer.user.client();
        let source = FileName::new("sleeper/source")?;
        write(client, &source, SMALL_BYTES, Replace::Any).await?;
        let prepared_requests = prepare_requests(client).await?;

        // Let the client connect and learn the cluster time now, so that the requests need no extra
        // round trips.
        user.client()
            .tree()
            .copy(source.clone(), FileName::new("sleeper/first")?, Replace::Any)
            .await?;

        let initial_states: Vec<Observation> =
            prepared_requests.iter().map(|request| request.initial_state).collect();
        let loss_start = Instant::now() + PREPARATION;
        // Each request is sent `head_start` before replies begin to be lost.
        let start = |PreparedRequest { kind, name, head_start, .. }| {
            let running =
                send(user.client(), kind, source.clone(), name.clone(), loss_start - head_start);
            SleepingRequest {
                kind,
                name,
                running: maybe_done(running.boxed_local()),
                expected_state: None,
            }
        };
        let mut sleeper = Sleeper {
            user,
            observer,
            requests: prepared_requests.into_iter().map(start).collect(),
        };

        // Run the requests, and drop all replies from the metadata nodes after `loss_start`.
        let nodes: Vec<NodeName> = cluster.cluster.metadata.iter().map(Member::name).collect();
        let _ = timeout_at(loss_start, sleeper.run()).await;
        for node in &nodes {
            cluster.inject(Fault::new(FaultKind::LostReplies, *node)).await?;
        }
        let _ = timeout_at(loss_start + UNANSWERED_TIME, sleeper.run()).await;

        user.set_suspended(true);
        sleep(DISCONNECT_TIME).await;
        for node in &nodes {
            cluster.undo(Fault::new(FaultKind::LostReplies, *node)).await?;
        }

        // Overwrite the effect of each request that was executed but still waits for its reply.
        for (request, initial_state) in sleeper.requests.iter_mut().zip(initial_states) {
            let SleepingRequest { kind, name, running, expected_state } = request;
            let is_waiting = matches!(running, MaybeDone::Future(_));
            if is_waiting && observe(client, *kind, name).await? != initial_state {
                match initial_state {
                    Observation::File(_) => write(client, name, SMALL_BYTES, Replace::Any).await?,
                    Observation::Setting(value) => change_setting(client, value).await?,
                }
                *expected_state = Some(observe(client, *kind, name).await?);
            }
        }

        Ok(sleeper)
    }

    /// Returns the request kinds that went untested.
    ///
    /// A kind counts as tested if one of its requests was executed and its reply was lost.
    pub fn untested(&self) -> Vec<String> {
        let is_tested = |kind| {
            self.requests.iter().any(|other| other.kind == kind && other.expected_state.is_some())
        };
        self.requests
            .iter()
            .filter(|request| !is_tested(request.kind))
            .map(|request| format!("{:?}", request.kind))
            .collect()
    }

    /// Resumes the client, and runs its requests to completion.
    ///
    /// A request that was already executed must not change anything again, and must not report a
    /// definite failure.
    pub async fn wake(mut self) -> Verdict {
        self.user.set_suspended(false);
        self.run().await;

        let mut violations = Vec::new();
        for SleepingRequest { kind, name, running, expected_state } in self.requests {
            // Only requests that were executed and lost their reply have an expected state.
            let Some(expected_state) = expected_state else { continue };
            let MaybeDone::Done(result) = running else { continue };

            self.observer.shared.tally.checked(LATE_RETRIES_CHANGE_NOTHING, 1);
            let may_have_succeeded = match &result {
                Ok(()) | Err(ClientError::Refused(Refusal::OutcomeUnknown)) => true,
                Err(error) => error.kind() == ErrorKind::Unavailable,
            };

            self.observer.shared.trace.record("retry", format_args!("{kind:?} {name}: {result:?}"));
            let state = observe(self.observer.user.client(), kind, &name).await?;
            if state != expected_state || !may_have_succeeded {
                violations.push(format!(
                    "{kind:?} was executed, returned {result:?}, and left {state:?}; expected \
                     {expected_state:?}"
                ));
            }
        }

        if violations.is_empty() {
            Ok(())
        } else {
            Err(Failure::correctness(LATE_RETRIES_CHANGE_NOTHING, violations.join("; ")).into())
        }
    }

    /// Polls all requests until they have finished.
    async fn run(&mut self) {
        join_all(self.requests.iter_mut().map(|request| &mut request.running)).await;
    }
}

/// Creates a target file for each request, and records the target's initial state.
async fn prepare_requests(client: &Client) -> Result<Vec<PreparedRequest>, AnyError> {
    use RequestKind::{Copy, Delete, Edit, Move, Settings, Undelete, Upload};

    // An upload takes several round trips, so try each kind with many head starts: the time before
    // replies begin to be lost. The other requests need none.
    let upload_kinds = [SMALL_BYTES, LARGE_BYTES]
        .map(|bytes| [Upload(bytes, Replace::Any), Upload(bytes, Replace::Append)]);
    let uploads = upload_kinds
        .into_iter()
        .flatten()
        .flat_map(|kind| HEAD_STARTS_MS.map(|head_start_ms| (kind, head_start_ms)));
    let others = [Edit(SMALL_BYTES), Edit(LARGE_BYTES), Copy, Delete, Move, Undelete, Settings]
        .map(|kind| (kind, 0));

    let mut requests = Vec::new();
    for (number, (kind, head_start_ms)) in uploads.chain(others).enumerate() {
        let name = FileName::new(format!("sleeper/{number}"))?;
        write(client, &name, SMALL_BYTES, Replace::Any).await?;
        if kind == Undelete {
            // Replace the file, so that the trash has a file to restore.
            write(client, &name, SMALL_BYTES, Replace::Any).await?;
        }

        let initial_state = observe(client, kind, &name).await?;
        requests.push(PreparedRequest {
            kind,
            name,
            head_start: Duration::from_millis(head_start_ms),
            initial_state,
        });
    }
    Ok(requests)
}

/// Prepares a request that changes `name`, and sends it at `send_time`. Only a copy uses `source`.
async fn send(
    client: &Client,
    kind: RequestKind,
    source: FileName,
    name: FileName,
    send_time: Instant,
) -> Result<(), ClientError> {
    let timer = sleep_until(send_time);
    match kind {
        RequestKind::Upload(bytes, replace) => {
            timer.then(|()| write(client, &name, bytes, replace)).await
        }
        RequestKind::Edit(size) => {
            let request = upload_request(&name, Replace::Append);
            let staged =
                client.stage(Content::new(0, size).source(), StageRequest::from(&request)).await?;
            let target = CommitTarget::Path(name.into(), request.attributes.into());
            let commit =
                Commit { mode: CommitMode::Append, ..Commit::whole(target, Expect::Any, size) };
            timer.then(|()| PlannedCommit { commit, staged }.send(client)).await.map(drop)
        }
        RequestKind::Copy => {
            let source = client.tree().stat(source).await?;
            timer
                .then(|()| client.tree().copy_revision(&source, name, Replace::Any))
                .await
                .map(drop)
        }
        RequestKind::Delete => timer.then(|()| client.tree().delete(name, None)).await.map(drop),
        RequestKind::Move => {
            let to = FileName::new(format!("{name}-moved"))?.into();
            let request = MoveName { from: name.into(), to, replaces: true, expected: None };
            timer.then(|()| client.tree().rename(request)).await.map(drop)
        }
        RequestKind::Undelete => {
            let request = ListDeleted {
                prefix: name.to_string().into(),
                whole_name: true,
                after: None,
                limit: 1,
            };
            let deleted_file = client.tree().list_deleted_page(&request).await?.files.pop();
            let inode = deleted_file.ok_or(ClientError::Refused(Refusal::NotFound))?.entry.inode();
            timer.then(|()| client.tree().link(inode, name, IfExists::Replace)).await.map(drop)
        }
        RequestKind::Settings => {
            // Pick a different value between 1 and 100.
            let new_value = client.admin().settings().await?.get(SETTING) % 100 + 1;
            timer.then(|()| change_setting(client, new_value)).await
        }
    }
}

/// Reads the current state of a request's target.
async fn observe(
    client: &Client,
    kind: RequestKind,
    name: &FileName,
) -> Result<Observation, ClientError> {
    if kind == RequestKind::Settings {
        return Ok(Observation::Setting(client.admin().settings().await?.get(SETTING)));
    }

    match client.tree().stat(name.clone()).await {
        Err(ClientError::NotFound { .. }) => Ok(Observation::File(None)),
        result => result.map(|info| Observation::File(Some((info.revision(), info.size)))),
    }
}

async fn change_setting(client: &Client, value: u64) -> Result<(), ClientError> {
    client.admin().change_settings(vec![SettingChange { key: SETTING, value }]).await.map(drop)
}

async fn write(
    client: &Client,
    name: &FileName,
    bytes: u64,
    replace: Replace,
) -> Result<(), ClientError> {
    client.upload(Content::new(0, bytes).source(), upload_request(name, replace)).await.map(drop)
}

fn upload_request(name: &FileName, replace: Replace) -> UploadRequest<'static> {
    let chunk_size = ChunkSize::try_from(CHUNK_BYTES).expect("the chunk size is valid");
    UploadRequest {
        chunk_size: Some(chunk_size),
        replace,
        ..UploadRequest::new(name.clone(), WallTime(0))
    }
}
