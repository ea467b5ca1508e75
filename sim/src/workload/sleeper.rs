//! A client that stands still between a request and its reply, for longer than any record of the request is kept.
//!
//! The client sends requests of every kind, and their replies are lost. Another client then changes again whatever they have
//! changed. When the first one wakes up and retries, these later changes must stay. The oracle does not know the files.

use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::cluster::fault::{Fault, FaultKind};
use crate::cluster::test_cluster::TestCluster;
use crate::cluster::{Member, NodeName, User};
use crate::workload::checked_user::{CHUNK_BYTES, CheckedUser};
use crate::workload::content::Content;
use crate::workload::planned_commit::PlannedCommit;
use dfs_client::{
    ChunkSize, Client, ClientError, ErrorKind, FileName, Replace, Revision, StageRequest, UploadRequest, WallTime,
};
use dfs_core::refusal::Refusal;
use dfs_core::settings::{SettingChange, SettingKey};
use dfs_core::wire::metadata::{Commit, CommitMode, CommitTarget, Expect, ListDeleted, MoveName};
use futures_util::future::{FutureExt, LocalBoxFuture, MaybeDone, join_all, maybe_done};
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

pub const LATE_RETRIES_CHANGE_NOTHING: &str = "late-retries-change-nothing";

/// How long before the replies are lost the uploads of each kind start, in milliseconds. So some lose the reply to their commit.
/// The values are less than a round trip apart.
const LEADS_MS: [u64; 16] = [3, 6, 9, 12, 15, 18, 22, 26, 30, 35, 40, 45, 50, 56, 63, 70];
/// Time to prepare all requests.
const PREPARATION: Duration = Duration::from_secs(5);
/// Time for which the client still runs without replies. It has not given up its first tries by then.
const UNANSWERED: Duration = Duration::from_millis(300);
/// Time after which the connections of the client have ended, so that no reply is sent again.
const DISCONNECTED: Duration = Duration::from_secs(20);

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

/// What a request changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Observation {
    /// The revision that has the name, and its size.
    File(Option<(Revision, u64)>),
    Setting(u64),
}

struct SleepingRequest<'w> {
    kind: RequestKind,
    name: FileName,
    running: MaybeDone<LocalBoxFuture<'w, Result<(), ClientError>>>,
    /// What the other client has made of the target, if the request was executed.
    later: Option<Observation>,
}

/// The requests of a client that stands still.
#[must_use]
pub struct Sleeper<'w> {
    user: &'w User,
    judge: CheckedUser<'w>,
    requests: Vec<SleepingRequest<'w>>,
}

impl<'w> Sleeper<'w> {
    /// Lets `user` send the requests, and suspends it. `judge` is another user. All others must be idle.
    pub async fn fall_asleep(
        cluster: &mut TestCluster,
        user: &'w User,
        judge: CheckedUser<'w>,
    ) -> Result<Sleeper<'w>, AnyError> {
        use RequestKind::{Copy, Delete, Edit, Move, Settings, Undelete, Upload};
        let client = judge.user.client();
        let uploads =
            [SMALL_BYTES, LARGE_BYTES].map(|bytes| [Upload(bytes, Replace::Any), Upload(bytes, Replace::Append)]);
        let uploads = uploads.into_iter().flatten().flat_map(|kind| LEADS_MS.map(|lead_ms| (kind, lead_ms)));
        let others =
            [Edit(SMALL_BYTES), Edit(LARGE_BYTES), Copy, Delete, Move, Undelete, Settings].map(|kind| (kind, 0));
        let (source, mut prepared) = (FileName::new("sleeper/source")?, Vec::new());
        write(client, &source, SMALL_BYTES, Replace::Any).await?;
        for (number, (kind, lead_ms)) in uploads.chain(others).enumerate() {
            let name = FileName::new(format!("sleeper/{number}"))?;
            // `Undelete` restores the first of these files.
            for _ in 0..=u8::from(kind == Undelete) {
                write(client, &name, SMALL_BYTES, Replace::Any).await?;
            }
            prepared.push((kind, lead_ms, observe(client, kind, &name).await?, name));
        }
        // The client connects and learns the cluster time now, so that each request is the next thing that it sends.
        user.client().tree().copy(source.clone(), FileName::new("sleeper/first")?, Replace::Any).await?;
        let before: Vec<Observation> = prepared.iter().map(|(_, _, before, _)| *before).collect();
        let lost = Instant::now() + PREPARATION;
        let start = |(kind, lead_ms, _, name): (RequestKind, u64, _, FileName)| {
            let running =
                send(user.client(), kind, (source.clone(), name.clone()), lost - Duration::from_millis(lead_ms));
            SleepingRequest { kind, name, running: maybe_done(running.boxed_local()), later: None }
        };
        let mut sleeper = Sleeper { user, judge, requests: prepared.into_iter().map(start).collect() };

        let nodes: Vec<NodeName> = cluster.cluster.metadata.iter().map(Member::name).collect();
        let _ = timeout_at(lost, sleeper.run()).await;
        for node in &nodes {
            cluster.inject(Fault::new(FaultKind::LostReplies, *node)).await?;
        }
        let _ = timeout_at(lost + UNANSWERED, sleeper.run()).await;
        user.set_suspended(true);
        sleep(DISCONNECTED).await;
        for node in &nodes {
            cluster.undo(Fault::new(FaultKind::LostReplies, *node)).await?;
        }

        for (request, before) in sleeper.requests.iter_mut().zip(before) {
            let SleepingRequest { kind, name, running, later } = request;
            if matches!(running, MaybeDone::Future(_)) && observe(client, *kind, name).await? != before {
                match before {
                    Observation::File(_) => write(client, name, SMALL_BYTES, Replace::Any).await?,
                    Observation::Setting(value) => set(client, value).await?,
                }
                *later = Some(observe(client, *kind, name).await?);
            }
        }
        Ok(sleeper)
    }

    /// Describes the kinds of requests of which none was executed without its reply arriving.
    pub fn untested(&self) -> Vec<String> {
        let is_tested = |kind| self.requests.iter().any(|other| other.kind == kind && other.later.is_some());
        self.requests
            .iter()
            .filter(|request| !is_tested(request.kind))
            .map(|request| format!("{:?}", request.kind))
            .collect()
    }

    /// Runs the requests to their end. Those that were executed must change nothing, and must not look as if they had failed.
    pub async fn wake(mut self) -> Verdict {
        self.user.set_suspended(false);
        self.run().await;
        let mut wrong = Vec::new();
        for SleepingRequest { kind, name, running, later } in self.requests {
            let (Some(later), MaybeDone::Done(ended)) = (later, running) else { continue };
            self.judge.shared.tally.checked(LATE_RETRIES_CHANGE_NOTHING, 1);
            let is_honest = match &ended {
                Ok(()) | Err(ClientError::Refused(Refusal::OutcomeUnknown)) => true,
                Err(error) => error.kind() == ErrorKind::Unavailable,
            };
            self.judge.shared.trace.record("retry", format_args!("{kind:?} {name}: {ended:?}"));
            let now = observe(self.judge.user.client(), kind, &name).await?;
            if now != later || !is_honest {
                wrong.push(format!("{kind:?} was executed, ended with {ended:?}, and left {now:?} of {later:?}"));
            }
        }
        if wrong.is_empty() {
            Ok(())
        } else {
            Err(Failure::correctness(LATE_RETRIES_CHANGE_NOTHING, wrong.join("; ")).into())
        }
    }

    async fn run(&mut self) {
        join_all(self.requests.iter_mut().map(|request| &mut request.running)).await;
    }
}

/// Changes `name` with one request, which begins at the time `at`.
async fn send(
    client: &Client,
    kind: RequestKind,
    (source, name): (FileName, FileName),
    at: Instant,
) -> Result<(), ClientError> {
    let is_due = sleep_until(at);
    match kind {
        RequestKind::Upload(bytes, replace) => is_due.then(|()| write(client, &name, bytes, replace)).await,
        RequestKind::Edit(size) => {
            let request = upload_request(&name, Replace::Append);
            let staged = client.stage(Content::new(0, size).source(), StageRequest::from(&request)).await?;
            let target = CommitTarget::Path(name.into(), request.attributes.into());
            let commit = Commit { mode: CommitMode::Append, ..Commit::whole(target, Expect::Any, size) };
            is_due.then(|()| PlannedCommit { commit, staged }.send(client)).await.map(drop)
        }
        RequestKind::Copy => {
            let source = client.tree().stat(source).await?;
            is_due.then(|()| client.tree().copy_revision(&source, name, Replace::Any)).await.map(drop)
        }
        RequestKind::Delete => is_due.then(|()| client.tree().delete(name, None)).await.map(drop),
        RequestKind::Move => {
            let to = FileName::new(format!("{name}-moved"))?.into();
            let request = MoveName { from: name.into(), to, replaces: true, expected: None };
            is_due.then(|()| client.tree().rename(request)).await.map(drop)
        }
        RequestKind::Undelete => {
            let request = ListDeleted { prefix: name.to_string().into(), whole_name: true, after: None, limit: 1 };
            let removed = client.tree().list_deleted_page(&request).await?.files.pop();
            let removed = removed.ok_or(ClientError::Refused(Refusal::NotFound))?.entry.inode();
            is_due.then(|()| client.tree().link(removed, name, true)).await.map(drop)
        }
        RequestKind::Settings => {
            let other = client.admin().settings().await?.get(SETTING) % 100 + 1;
            is_due.then(|()| set(client, other)).await
        }
    }
}

async fn observe(client: &Client, kind: RequestKind, name: &FileName) -> Result<Observation, ClientError> {
    if kind == RequestKind::Settings {
        return Ok(Observation::Setting(client.admin().settings().await?.get(SETTING)));
    }
    match client.tree().stat(name.clone()).await {
        Err(ClientError::NotFound { .. }) => Ok(Observation::File(None)),
        found => found.map(|info| Observation::File(Some((info.revision(), info.size)))),
    }
}

async fn set(client: &Client, value: u64) -> Result<(), ClientError> {
    client.admin().change_settings(vec![SettingChange { key: SETTING, value }]).await.map(drop)
}

async fn write(client: &Client, name: &FileName, bytes: u64, replace: Replace) -> Result<(), ClientError> {
    client.upload(Content::new(0, bytes).source(), upload_request(name, replace)).await.map(drop)
}

fn upload_request(name: &FileName, replace: Replace) -> UploadRequest<'static> {
    let chunk_size = ChunkSize::try_from(CHUNK_BYTES).expect("the chunk size is valid");
    UploadRequest { chunk_size: Some(chunk_size), replace, ..UploadRequest::new(name.clone(), WallTime(0)) }
}
