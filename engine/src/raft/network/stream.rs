//! The pipelined stream of log entries to one metadata node. Requests are sent before the responses
//! to earlier ones arrive.
//!
//! A task sends the requests, and a bounded queue limits the number of requests without a response.
//! Dropping the stream of responses ends the task and resets the network stream.

use super::{RaftNetwork, rpc_error};
use crate::raft::member_clocks::{MemberClocks, OwnTime};
use crate::raft::types::{MemberId, TypeConfig};
use crate::raft::wire::{Append, AppendAnswer, Timed};
use dfs_core::types::task::TaskName;
use dfs_transport::exchange::{CallError, ReceiveHalf, SendHalf};
use dfs_transport::peers::{ConnectionClass, Destination};
use dfs_transport::world::OwnedTask;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream, Stream};
use openraft::errors::RPCError;
use openraft::raft::{AppendEntriesRequest, AppendResult};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

/// Maximum number of requests without a response.
const PIPELINE_DEPTH: usize = 64;
/// Maximum time to open the network stream.
const OPEN_WAIT: Duration = Duration::from_secs(1);
/// Maximum time to send a request, and also to wait for its response. Large requests get more.
const STEP_WAIT: Duration = Duration::from_secs(5);
/// Minimum time between two updates of a follower's commit index under steady load.
///
/// Infrequent updates let the follower apply entries in large batches, and delay no client. A
/// request that carries only the commit index waits up to this long, so that the next request can
/// take its place.
const COMMIT_INTERVAL: Duration = Duration::from_millis(25);

type Answers<'s> = BoxStream<'s, Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>>;

/// Sends all `requests`, and returns the responses. They end early if Raft is shut down.
pub(super) async fn append<'s, S>(
    network: &'s RaftNetwork,
    to: &'s Destination,
    member: MemberId,
    requests: S,
) -> Result<Answers<'s>, RPCError<TypeConfig>>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
{
    let mut stopped = Box::pin(network.stopped.notified());
    tokio::select! {
        biased;
        () = &mut stopped => Ok(Box::pin(stream::empty())),
        answers = open(network, to, member, requests) => Ok(Box::pin(answers?.take_until(stopped))),
    }
}

/// Opens the network stream, starts sending `requests`, and returns the responses.
///
/// Waits for the first request, because the stream's opening message names its term.
async fn open<'s, S>(
    network: &'s RaftNetwork,
    to: &'s Destination,
    member: MemberId,
    mut requests: S,
) -> Result<Answers<'s>, RPCError<TypeConfig>>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
{
    let Some(first) = requests.next().await else { return Ok(Box::pin(stream::empty())) };
    let open_request = network.stream_request(member, first.vote.leader_id().term);
    let requests = stream::iter([first]).chain(requests);
    let exchange = network
        .peers
        .open(to, ConnectionClass::Control, &open_request, Instant::now() + OPEN_WAIT)
        .await;
    let (send, receive) = exchange.map_err(|error| rpc_error(&error))?.into_split();

    // A separate task sends the requests. The bounded channel has one item per unanswered request,
    // and so limits how far that task can run ahead.
    let (in_flight_sender, in_flight) = mpsc::channel(PIPELINE_DEPTH);
    let sending = send_all(network.clocks.clone(), member, requests, send, in_flight_sender);
    let sender = network.scope.spawn_transient(TaskName::RaftAppends, sending).owned();
    let answers = ResponseReceiver { receive, in_flight, _sender: sender };

    // Yield the responses up to and including the first rejection or error.
    Ok(Box::pin(stream::unfold(Some(answers), move |answers| async move {
        let mut answers = answers?;
        match answers.next().await? {
            Ok((asked, answer)) => {
                let answer = network.clocks.record(member, asked, answer);
                let answer = AppendResult::<TypeConfig>::from(answer);
                let next = if answer.is_ok() { Some(answers) } else { None };
                Some((Ok(answer), next))
            }
            Err(error) => Some((Err(rpc_error(&error)), None)),
        }
    })))
}

/// Sends the append requests in order, and queues the result of each send in `in_flight`.
///
/// Under load, the commit index is advanced only once per [`COMMIT_INTERVAL`], so that the follower
/// applies entries in large batches.
async fn send_all<S>(
    clocks: Arc<MemberClocks>,
    member: MemberId,
    requests: S,
    mut send: SendHalf,
    in_flight: mpsc::Sender<Result<SentRequest, CallError>>,
) where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin,
{
    let mut requests = pin!(requests.peekable());
    let mut announced_commit = None;
    let mut announced_at = Instant::now();

    while let Some(mut request) = requests.next().await {
        // Omit a request without entries if the next one starts at the same place, and so says all
        // that it does. openraft matches responses by their log ids, and needs none for this one.
        if request.entries.is_empty()
            && let Ok(Some(next)) =
                timeout_at(announced_at + COMMIT_INTERVAL, requests.as_mut().peek()).await
            && next.prev_log_id == request.prev_log_id
        {
            continue;
        }

        // Hold back the new commit index, because a request with entries is always followed by
        // another request or a heartbeat.
        if !request.entries.is_empty() && announced_at.elapsed() < COMMIT_INTERVAL {
            request.leader_commit = announced_commit;
        } else {
            announced_commit = request.leader_commit;
            announced_at = Instant::now();
        }

        // A large request may still be on its way when it counts as sent, so its response gets as
        // much time as the sending did.
        let start = Instant::now();
        let at = clocks.own_time();
        send.set_deadline(start + STEP_WAIT);
        let result = send.send_message(&Append::new(&request, member)).await;
        let wait = send.deadline().map_or(STEP_WAIT, |end| end - start);
        let result = result.map(|()| SentRequest { at, wait });
        let has_failed = result.is_err();
        if in_flight.send(result).await.is_err() || has_failed {
            return;
        }
    }

    // Ignore a failure to close the stream. The receiver then sees a reset instead.
    let _ = send.finish();
}

/// A request whose response is outstanding.
struct SentRequest {
    at: OwnTime,
    /// How long to wait for the response.
    wait: Duration,
}

/// Receives one response for each request that [`send_all`] has sent.
struct ResponseReceiver {
    receive: ReceiveHalf,
    /// Each outstanding request, or why it was not sent.
    in_flight: mpsc::Receiver<Result<SentRequest, CallError>>,
    /// Stops the sending task when the receiver is dropped.
    _sender: OwnedTask<()>,
}

impl ResponseReceiver {
    /// Returns the next response and when its request was sent, or `None` after the last one.
    async fn next(&mut self) -> Option<Result<(OwnTime, Timed<AppendAnswer>), CallError>> {
        // `in_flight` yields the result of sending each request. Only a request that was sent gets
        // a response.
        match self.in_flight.recv().await? {
            Ok(SentRequest { at, wait }) => {
                self.receive.set_deadline(Instant::now() + wait);
                Some(self.receive.receive_message().await.map(|answer| (at, answer)))
            }
            Err(error) => Some(Err(error)),
        }
    }
}
