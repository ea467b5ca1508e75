//! The pipelined stream of log entries to one metadata node. Requests are sent before the responses to earlier ones
//! arrive.
//!
//! A task sends the requests, and a bounded queue limits the number of requests without a response. Dropping the stream
//! of responses ends the task and resets the network stream.

use super::{RaftNetwork, rpc_error};
use crate::raft::types::{MemberId, TypeConfig};
use crate::raft::wire::{Append, AppendAnswer};
use dfs_core::task::TaskName;
use dfs_transport::exchange::{CallError, ReceiveHalf, SendHalf};
use dfs_transport::peers::{ConnectionClass, Destination};
use dfs_transport::world::OwnedTask;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream, Stream};
use openraft::errors::RPCError;
use openraft::raft::{AppendEntriesRequest, StreamAppendResult};
use std::pin::pin;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

/// Maximum number of requests without a response.
const PIPELINE_DEPTH: usize = 64;
/// Maximum time to open the network stream.
const OPEN_WAIT: Duration = Duration::from_secs(1);
/// Maximum time to send a request, and also to wait for its response.
const STEP_WAIT: Duration = Duration::from_secs(5);
/// How long a request without entries waits to share a packet with the next one. It reports what is committed, which no client
/// waits for. Under steady load, the other node learns the commit index only this often, so it applies large batches.
const COMMIT_INTERVAL: Duration = Duration::from_millis(25);

type Answers<'s> = BoxStream<'s, Result<StreamAppendResult<TypeConfig>, RPCError<TypeConfig>>>;

/// Opens the network stream, sends all `requests`, and returns the responses.
///
/// The network stream is opened only when the first request is available, because openraft delays this request after
/// errors. Otherwise an unreachable node would be retried in a busy loop.
pub(super) async fn append<'s, S>(
    network: &'s RaftNetwork,
    to: &'s Destination,
    member: MemberId,
    mut requests: S,
) -> Result<Answers<'s>, RPCError<TypeConfig>>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
{
    let Some(first) = requests.next().await else { return Ok(Box::pin(stream::empty())) };
    let opening = network.stream_request(member, first.vote.leader_id().term);
    let requests = stream::iter([first]).chain(requests);
    let opened = network.peers.open(to, ConnectionClass::Control, &opening, Instant::now() + OPEN_WAIT).await;
    let (send, receive) = opened.map_err(|error| rpc_error(&error))?.into_split();
    let (under_way, awaited) = mpsc::channel(PIPELINE_DEPTH);
    let sender =
        network.scope.spawn_transient(TaskName::RaftAppends, send_all(member, requests, send, under_way)).owned();
    let answers = ResponseReceiver { receive, awaited, _sender: sender };
    Ok(Box::pin(stream::unfold(Some(answers), |answers| async move {
        let mut answers = answers?;
        match answers.next().await? {
            Ok(answer) => {
                let answer = StreamAppendResult::<TypeConfig>::from(answer);
                let next = answer.is_ok().then_some(answers);
                Some((Ok(answer), next))
            }
            Err(error) => Some((Err(rpc_error(&error)), None)),
        }
    })))
}

async fn send_all<S>(member: MemberId, requests: S, mut send: SendHalf, under_way: mpsc::Sender<Result<(), CallError>>)
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin,
{
    let mut requests = pin!(requests.peekable());
    let mut told = (None, Instant::now());
    while let Some(mut request) = requests.next().await {
        // Entries are followed by a request or a heartbeat that reports that they are committed.
        let is_followed = !request.entries.is_empty()
            || matches!(timeout_at(told.1 + COMMIT_INTERVAL, requests.as_mut().peek()).await, Ok(Some(_)));
        if is_followed && told.1.elapsed() < COMMIT_INTERVAL {
            request.leader_commit = told.0;
        } else {
            told = (request.leader_commit, Instant::now());
        }
        send.set_deadline(Instant::now() + STEP_WAIT);
        let sent = send.send_message(&Append::new(&request, member)).await;
        let failed = sent.is_err();
        if under_way.send(sent).await.is_err() || failed {
            return;
        }
    }
    // If this end marker is lost, the receiver sees a reset instead.
    let _ = send.finish();
}

struct ResponseReceiver {
    receive: ReceiveHalf,
    awaited: mpsc::Receiver<Result<(), CallError>>,
    _sender: OwnedTask<()>,
}

impl ResponseReceiver {
    /// Returns the next response, or `None` after the last one.
    async fn next(&mut self) -> Option<Result<AppendAnswer, CallError>> {
        match self.awaited.recv().await? {
            Ok(()) => {
                self.receive.set_deadline(Instant::now() + STEP_WAIT);
                Some(self.receive.receive_message().await)
            }
            Err(error) => Some(Err(error)),
        }
    }
}
