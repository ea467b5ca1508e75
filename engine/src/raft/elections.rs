//! Decides when this metadata node stands for election.
//!
//! openraft can do this itself, but only with fixed timeouts. On disks whose flushes take as long as the timeout, each
//! election is interrupted by the next one, and no leader is ever elected. Here, the timeout depends on how long the log
//! needs for a flush, and doubles after repeated elections without a result. On fast disks it is [`TIMEOUT_MIN`].
//!
//! A member that was restored from an older copy votes for candidates that lack what it has forgotten. So members also
//! compare candidates with the logs that other nodes have reported, and not only with their own.

use super::codec::LogIdForm;
use super::own_member::OwnMember;
use super::participation::Participation;
use super::state_machine::StateMachine;
use dfs_core::backoff::jitter;
use dfs_transport::lock::Mutex;
use dfs_transport::world::Entropy;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// Minimum time without a sign of an election or a leader after which a member stands for election.
const TIMEOUT_MIN: Duration = Duration::from_millis(300);
/// The longest timeout that results from doubling it after elections without a result. A longer timeout is used only if
/// the disk is so slow that an election needs it.
const TIMEOUT_MAX: Duration = Duration::from_secs(5);
/// Average time from the start of a metadata node until it stands for election. If there is a leader, the other members
/// do not vote for it.
const FIRST_TIMEOUT: Duration = Duration::from_millis(100);
/// The number of flushes that an election may need one after the other: the candidate and the voters store the vote, and
/// later store that the candidate has won.
const FLUSHES: u32 = 6;
/// The number of elections without a result before the timeout starts to double. The first ones often fail only because
/// two members stand at the same time.
const QUICK_ELECTIONS: u32 = 2;
/// After a start, the longest log is preferred for this time. A crash can hide that its last entries are committed.
const PREFERENCE: Duration = Duration::from_secs(3);
/// Time without a leader after which a member logs why it does not stand for election.
const EXPLAIN_AFTER: Duration = Duration::from_secs(10);

/// What this member knows about elections and leaders.
pub(super) struct Elections {
    entropy: Entropy,
    state: Mutex<State>,
}

struct State {
    /// The last sign of a leader or of an election.
    sign: Sign,
    at: Instant,
    /// When this member heard a leader last, or when it started.
    leader_at: Instant,
    /// The number of elections that this member has started since it heard a leader.
    started: u32,
    /// A random number that varies the current timeout.
    random: u64,
    /// The last entry that another node has reported as committed. Every leader needs it.
    required: Option<LogIdForm>,
    /// The end of the longest log that was reported around a start, and when the preference for it ends.
    preferred: Option<(LogIdForm, Instant)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Sign {
    /// This member has just started.
    Start,
    /// A member stands for election.
    Election,
    /// There is a leader.
    Leader,
}

impl Elections {
    pub(super) fn new(entropy: Entropy) -> Elections {
        let random = entropy.number();
        let now = Instant::now();
        let state =
            State { sign: Sign::Start, at: now, leader_at: now, started: 0, random, required: None, preferred: None };
        Elections { entropy, state: Mutex::new(state) }
    }

    /// Records that this member has heard a leader, or leads.
    pub(super) fn heard_leader(&self) {
        let mut state = self.state.lock();
        (state.sign, state.at, state.started) = (Sign::Leader, Instant::now(), 0);
        (state.leader_at, state.preferred) = (state.at, None);
    }

    /// Starts the first timeout, because this member takes part from now on.
    pub(super) fn begin(&self) {
        self.state.lock().at = Instant::now();
    }

    /// Records that candidates need the entry `committed`, and for a short time also the entry `preferred`.
    pub(super) fn require(&self, committed: Option<LogIdForm>, preferred: Option<LogIdForm>) {
        let (mut state, now) = (self.state.lock(), Instant::now());
        state.required = state.required.max(committed);
        let earlier = state.preferred.filter(|(_, until)| *until > now);
        state.preferred = earlier.max(preferred.map(|last| (last, now + PREFERENCE)));
    }

    /// Returns true if a member whose log ends with `last` may become the leader, as far as other nodes have reported.
    pub(super) fn accepts(&self, last: Option<LogIdForm>) -> bool {
        let state = self.state.lock();
        let preferred = state.preferred.filter(|(_, until)| *until > Instant::now()).map(|(last, _)| last);
        last >= state.required.max(preferred)
    }

    /// Restarts the timeout, because this member has voted for a candidate or is not a voter.
    pub(super) fn voted(&self) {
        let mut state = self.state.lock();
        (state.sign, state.at) = (Sign::Election, Instant::now());
    }

    /// Returns the time since this member last heard a leader, or since its start.
    pub(super) fn silence(&self) -> Duration {
        self.state.lock().leader_at.elapsed()
    }

    fn started(&self) {
        let mut state = self.state.lock();
        (state.sign, state.at) = (Sign::Election, Instant::now());
        state.started = state.started.saturating_add(1);
        state.random = self.entropy.number();
    }

    /// Returns when this member stands for election, unless it hears a leader or votes for a candidate before. `flush`
    /// is how long the log needs for a flush, and `lease` how long members refuse candidates after they have heard a
    /// leader.
    fn due(&self, flush: Duration, lease: Duration) -> Instant {
        let state = self.state.lock();
        state.at
            + match state.sign {
                Sign::Start => jitter(FIRST_TIMEOUT, state.random),
                Sign::Election => timeout(flush, state.started, state.random),
                Sign::Leader => lease + timeout(flush, state.started, state.random),
            }
    }

    /// Starts elections when they are due, until Raft stops.
    pub(super) async fn run(
        self: Arc<Self>,
        OwnMember { id: member, raft, log }: OwnMember,
        machine: StateMachine,
        mut participation: watch::Receiver<Participation>,
        lease: Duration,
    ) {
        while participation.wait_for(|present| *present == Participation::Active).await.is_ok() {
            let due = self.due(log.flush_time(), lease);
            if due > Instant::now() {
                sleep_until(due).await;
                continue;
            }
            let (leads, votes) = {
                let metrics = raft.metrics();
                let metrics = metrics.borrow_watched();
                (metrics.state == ServerState::Leader, metrics.membership_config.voter_ids().any(|id| id == member))
            };
            if leads {
                self.heard_leader();
                continue;
            }
            if !votes || machine.has_diverged() {
                self.voted();
                continue;
            }
            if !self.accepts(log.extent().and_then(|log| log.last)) {
                if self.silence() > EXPLAIN_AFTER {
                    tracing::warn!("this node cannot lead: another metadata node has committed entries that it lacks");
                }
                self.voted();
                continue;
            }
            self.started();
            if raft.trigger().elect(true).await.is_err() {
                return;
            }
        }
    }
}

/// Returns how long this member waits before it stands for election (again): after it has lost its leader, and after an
/// election without a result. `flush` is the duration of a flush of the Raft log. `elections` is the number of
/// elections that this member has started since it heard a leader. `random` varies the result, so that members do not
/// stand at the same time.
fn timeout(flush: Duration, elections: u32, random: u64) -> Duration {
    let needed = TIMEOUT_MIN.max(flush * FLUSHES);
    let doubled = needed.saturating_mul(1 << elections.saturating_sub(QUICK_ELECTIONS).min(16));
    let timeout = doubled.min(needed.max(TIMEOUT_MAX));
    timeout + jitter(timeout / 3, random)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_follows_the_disk_and_doubles_without_a_result() {
        let ms = |flush, elections, random| timeout(Duration::from_millis(flush), elections, random).as_millis();
        assert_eq!([ms(1, 0, 0), ms(1, 0, 500), ms(1, 0, 1000)], [350, 400, 450]);
        assert_eq!([1, 2, 3, 4].map(|elections| ms(1, elections, 500)), [400, 400, 800, 1_600]);
        assert_eq!(ms(1_000, 0, 500), 8_000);
        assert_eq!(ms(1, u32::MAX, 500), 6_666);
        assert_eq!(ms(10_000, u32::MAX, 500), 80_000, "an election needs this time");
    }
}
