//! Decides when this metadata node stands for election.
//!
//! openraft can do this itself, but only with fixed timeouts. On disks whose flushes take as long
//! as the timeout, each election is interrupted by the next one, and no leader is ever elected.
//! Here, the timeout depends on how long the log needs for a flush, and doubles after repeated
//! elections without a result. On fast disks it is [`TIMEOUT_MIN`].
//!
//! A member that was restored from an older copy has forgotten entries, so it would vote for a
//! candidate that lacks them too. Members therefore compare a candidate's log with the logs that
//! other nodes reported, as well as their own.

use super::codec::LogIdForm;
use super::own_member::OwnMember;
use super::participation::Participation;
use super::state_machine::StateMachine;
use dfs_core::limit::backoff::jitter;
use dfs_transport::lock::Mutex;
use dfs_transport::world::Entropy;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// Minimum time that a member waits after a leader or candidate was last active, before it starts
/// an election.
const TIMEOUT_MIN: Duration = Duration::from_millis(300);
/// Upper limit for doubling the timeout after failed elections.
///
/// The timeout is longer only if the disk is so slow that an election needs more time.
const TIMEOUT_MAX: Duration = Duration::from_secs(5);
/// Average time between a metadata node's start and its first election.
///
/// If there already is a leader, the other members reject the candidate. openraft skips this
/// election on a former follower, which assumes for one lease that its leader is still there.
const FIRST_TIMEOUT: Duration = Duration::from_millis(100);
/// The number of consecutive log flushes that one election may need.
///
/// The candidate and the voters store the vote, and later store that the candidate won.
const FLUSHES_PER_ELECTION: u32 = 6;
/// The number of failed elections before the timeout starts to double.
///
/// The first ones often fail only because two members stand at the same time.
const QUICK_ELECTIONS: u32 = 2;
/// Limits how often the timeout doubles, so that the factor cannot overflow.
const DOUBLINGS_MAX: u32 = 16;
/// For this long after a node starts, a candidate's log must be as up to date as any that a node
/// has reported.
///
/// The last entries of such a log may be committed, even though no node remembers that after a
/// crash.
const PREFER_LONGEST_LOG_FOR: Duration = Duration::from_secs(3);
/// Time without a leader after which a member logs why it does not stand for election.
const EXPLAIN_AFTER: Duration = Duration::from_secs(10);

/// This member's election timer, and the log entries that it requires of candidates.
pub(super) struct Elections {
    entropy: Entropy,
    state: Mutex<ElectionState>,
}

struct ElectionState {
    /// The event that last restarted the election timer.
    last_event: TimerEvent,
    last_event_at: Instant,
    /// When this member last heard from a leader, or when it started.
    leader_heard_at: Instant,
    /// The number of elections that this member has started since it heard from a leader.
    attempts: u32,
    /// A random number that varies the current timeout.
    random: u64,
    /// The last entry that another node reported as committed. Every candidate must have it.
    required: Option<LogIdForm>,
    preferred: Option<PreferredLog>,
}

/// The end of the longest log reported during a node's startup. Until `expires_at`, candidates with
/// a shorter log are rejected.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct PreferredLog {
    last: LogIdForm,
    expires_at: Instant,
}

/// An event that restarts the election timer.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TimerEvent {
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
        let state = ElectionState {
            last_event: TimerEvent::Start,
            last_event_at: now,
            leader_heard_at: now,
            attempts: 0,
            random,
            required: None,
            preferred: None,
        };

        Elections { entropy, state: Mutex::new(state) }
    }

    /// Restarts the election timer, because this member heard from a leader or is the leader.
    pub(super) fn heard_leader(&self) {
        let mut state = self.state.lock();
        state.last_event = TimerEvent::Leader;
        state.last_event_at = Instant::now();
        state.attempts = 0;
        state.leader_heard_at = state.last_event_at;
        // Stop favouring the candidate with the longest log, which matters only until there is a
        // leader.
        state.preferred = None;
    }

    /// Starts the election timer when this member begins to take part in Raft.
    pub(super) fn begin(&self) {
        self.state.lock().last_event_at = Instant::now();
    }

    /// Raises the bar for candidates, based on the log that another node has reported.
    ///
    /// From now on, a candidate's log must reach the entry `committed`. It must also reach the
    /// possibly uncommitted entry `preferred`, but only for [`PREFER_LONGEST_LOG_FOR`].
    pub(super) fn require(&self, committed: Option<LogIdForm>, preferred: Option<LogIdForm>) {
        let mut state = self.state.lock();
        let now = Instant::now();
        state.required = state.required.max(committed);

        // Keep the longer of the two preferred logs, ignoring one that has expired.
        let old_preference = state.preferred.filter(|log| log.expires_at > now);
        let new_preference =
            preferred.map(|last| PreferredLog { last, expires_at: now + PREFER_LONGEST_LOG_FOR });
        state.preferred = old_preference.max(new_preference);
    }

    /// Returns true if a candidate whose log ends with `last` is up to date enough to get a vote.
    ///
    /// Its log must reach the last entry reported as committed (`required`) and, shortly after a
    /// node's startup, the end of the longest reported log (`preferred`).
    pub(super) fn accepts(&self, last: Option<LogIdForm>) -> bool {
        let state = self.state.lock();
        let preferred =
            state.preferred.filter(|log| log.expires_at > Instant::now()).map(|log| log.last);
        last >= state.required.max(preferred)
    }

    /// Restarts the election timer, because this member granted a vote or may not stand for
    /// election.
    pub(super) fn postpone(&self) {
        let mut state = self.state.lock();
        state.last_event = TimerEvent::Election;
        state.last_event_at = Instant::now();
    }

    /// Returns the time since this member last heard from a leader, or since it started.
    pub(super) fn silence(&self) -> Duration {
        self.state.lock().leader_heard_at.elapsed()
    }

    /// Counts an election that this member starts, and restarts the timer with new jitter.
    fn record_attempt(&self) {
        let mut state = self.state.lock();
        state.last_event = TimerEvent::Election;
        state.last_event_at = Instant::now();
        state.attempts = state.attempts.saturating_add(1);
        state.random = self.entropy.number();
    }

    /// Returns when the election timer expires.
    ///
    /// `flush_time` is the duration of a log flush: slow disks get longer timeouts. `lease` is how
    /// long members reject candidates after they hear from a leader.
    fn deadline(&self, flush_time: Duration, lease: Duration) -> Instant {
        let state = self.state.lock();
        let wait = match state.last_event {
            TimerEvent::Start => jitter(FIRST_TIMEOUT, state.random),
            TimerEvent::Election => timeout(flush_time, state.attempts, state.random),
            TimerEvent::Leader => lease + timeout(flush_time, state.attempts, state.random),
        };

        state.last_event_at + wait
    }

    /// Starts elections when they are due, until Raft stops.
    pub(super) async fn run(
        self: Arc<Self>,
        OwnMember { id: member, raft, log }: OwnMember,
        machine: StateMachine,
        mut participation: watch::Receiver<Participation>,
        lease: Duration,
    ) {
        while participation.wait_for(|current| *current == Participation::Active).await.is_ok() {
            let deadline = self.deadline(log.flush_time(), lease);
            if deadline > Instant::now() {
                sleep_until(deadline).await;
                continue;
            }

            let (is_leader, is_voter) = {
                let metrics = raft.metrics();
                let metrics = metrics.borrow_watched();
                (
                    metrics.state == ServerState::Leader,
                    metrics.membership_config.voter_ids().any(|id| id == member),
                )
            };
            // The leader needs no election, so it only restarts its timer.
            if is_leader {
                self.heard_leader();
                continue;
            }

            // A learner, or a member whose state has diverged from the others', must not become the
            // leader.
            if !is_voter || machine.has_diverged() {
                self.postpone();
                continue;
            }

            // Do not stand if this member's own log lacks entries that it requires of candidates.
            if !self.accepts(log.extent().and_then(|log| log.last)) {
                if self.silence() > EXPLAIN_AFTER {
                    tracing::warn!(
                        "this node cannot lead: another metadata node has committed entries that \
                         this one does not have"
                    );
                }
                self.postpone();
                continue;
            }

            self.record_attempt();
            let with_pre_vote = true;
            if raft.trigger().elect(with_pre_vote).await.is_err() {
                return;
            }
        }
    }
}

/// Returns how long a member waits after it loses its leader, or after a failed election.
///
/// `flush_time` is the duration of one log flush. `attempts` counts the member's elections since it
/// heard from a leader. `random` varies the result, so that members do not stand at the same time.
fn timeout(flush_time: Duration, attempts: u32, random: u64) -> Duration {
    let base = TIMEOUT_MIN.max(flush_time * FLUSHES_PER_ELECTION);
    let doublings = attempts.saturating_sub(QUICK_ELECTIONS).min(DOUBLINGS_MAX);
    let timeout = base.saturating_mul(1 << doublings).min(base.max(TIMEOUT_MAX));

    timeout + jitter(timeout / 3, random)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The election timeout grows with the disk's flush time, and doubles after failed elections.
    #[test]
    fn the_timeout_follows_the_disk_and_doubles_without_a_result() {
        // Arguments: the flush time in ms, the number of failed elections, and the jitter (0 is the
        // least, 1000 the most). A jitter of 500 adds a third to the timeout.
        let timeout_ms = |flush, elections, random| {
            timeout(Duration::from_millis(flush), elections, random).as_millis()
        };

        assert_eq!(
            [timeout_ms(1, 0, 0), timeout_ms(1, 0, 500), timeout_ms(1, 0, 1000)],
            [350, 400, 450]
        );
        assert_eq!(
            [1, 2, 3, 4].map(|elections| timeout_ms(1, elections, 500)),
            [400, 400, 800, 1_600]
        );

        // The base timeout is at least six flushes. Doubling stops at 5 s, unless the base is
        // longer.
        assert_eq!(timeout_ms(1_000, 0, 500), 8_000);
        assert_eq!(timeout_ms(1, u32::MAX, 500), 6_666);
        assert_eq!(timeout_ms(10_000, u32::MAX, 500), 80_000, "an election needs this time");
    }
}
