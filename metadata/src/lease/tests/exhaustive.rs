//! Checks the real table and the real cache in every order of a few actions.
//!
//! Two mounts cache a directory with two files. Each action begins at any moment, or never. Each
//! message arrives at any later moment, or never, so messages are delayed, reordered and lost.
//!
//! In every state:
//!
//! - No cache or kernel has an answer older than one that any client was told or shown.
//! - No barrier has been closed for a whole term.
//! - Nothing has panicked.
//!
//! The model takes it from Raft that a leader's view has all changes from before the read began.

mod fingerprint;
mod leader;
mod mount;
mod search;
mod system;

use super::*;
use Action::*;
use File::{X, Y};
use MountName::{A, B};
use search::explore;

/// The bounds of one search.
struct Configuration {
    /// The mounts that have cached the directory at the start.
    warm_mounts: &'static [MountName],
    actions: &'static [Action],
    /// How often each write is sent, with the same request id.
    attempts: usize,
    /// The moments after 0 at which steps can happen, on the mounts' clocks.
    times_ms: &'static [u64],
    /// The rate of the leaders' clocks, relative to those of the mounts.
    leader_rate_percent: u32,
    /// True if the leaders may miss their tick at each of these moments.
    skips_ticks: bool,
    /// The events that some order must have, so that the search does not pass vacuously.
    expected_events: &'static [Event],
}

const DEFAULTS: Configuration = Configuration {
    warm_mounts: &[A],
    actions: &[],
    attempts: 1,
    times_ms: &[],
    leader_rate_percent: 110,
    skips_ticks: false,
    expected_events: &[],
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    /// The mount lists the directory at the leader, and asks for its lease.
    List(MountName),
    Renew(MountName),
    OwnWrite(MountName, File),
    /// The mount stops waiting for its write.
    Abandon(MountName),
    /// The mount leases the files' names to its kernel.
    Lend(MountName),
    /// The mount ends its epoch without being asked.
    Resign(MountName),
    /// The mount sends `EndLeases` after its epoch.
    End(MountName),
    /// The mount sends `StartLeases` after its epoch.
    Restart(MountName),
    /// A client without leases changes a file.
    Write(File, Scope),
    /// A client without leases learns a file's version from a refusal.
    RefusedWrite(File),
    /// A client without leases lists the directory.
    PlainList,
    /// A change recalls the directory, but writes no row that a listing waits for.
    Recall,
    /// An administrator turns leases off.
    DismissAll,
    /// A new leader takes over. The old one does not notice.
    Elect,
}

impl Action {
    fn mount(self) -> Option<MountName> {
        match self {
            List(name)
            | Renew(name)
            | OwnWrite(name, _)
            | Abandon(name)
            | Lend(name)
            | Resign(name)
            | End(name)
            | Restart(name) => Some(name),
            Write(..) | RefusedWrite(_) | PlainList | Recall | DismissAll | Elect => None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Hit,
    HitAfterChange,
    KernelHit,
    /// A result waits behind a barrier.
    Wait,
    /// A barrier opens because a holder has expired.
    Expiry,
    /// An attempt reaches the log after its author has stopped waiting.
    LateChange,
    DeposedLeaderServes,
}

/// The kind of [`Invalidation`] that a write causes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Scope {
    Item,
    Tree,
    User,
    All,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MountName {
    A,
    B,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum File {
    X,
    Y,
}

const FILES: [File; 2] = [X, Y];

/// How often each file was written.
type Versions = [u64; FILES.len()];

impl File {
    fn inode(self) -> InodeId {
        InodeId(100 + self as u64)
    }

    fn row(self) -> Vec<u8> {
        vec![b'f', self as u8]
    }

    fn info(self, version: u64) -> FileInfo {
        file_info(self.inode(), ["x", "y"][self as usize], version)
    }

    /// Returns the versions in a result that shows nothing about the other file.
    fn only(self, version: u64) -> Versions {
        FILES.map(|file| if file == self { version } else { 0 })
    }
}

fn request_id(action: usize) -> RequestId {
    RequestId(action as u128)
}

#[test]
fn two_holders_see_an_own_and_a_foreign_write() {
    explore(&Configuration {
        warm_mounts: &[A, B],
        actions: &[OwnWrite(A, X), Write(X, Scope::Item), Renew(A), Renew(B), Renew(B), PlainList],
        expected_events: &[Event::Wait, Event::HitAfterChange],
        ..DEFAULTS
    });
}

#[test]
fn a_listing_that_crosses_a_write_is_not_cached() {
    explore(&Configuration {
        warm_mounts: &[],
        actions: &[List(A), Write(X, Scope::Item), Renew(A), Renew(A)],
        expected_events: &[Event::Wait, Event::HitAfterChange],
        ..DEFAULTS
    });
}

#[test]
fn changes_of_trees_and_rights_reach_running_listings() {
    explore(&Configuration {
        warm_mounts: &[],
        actions: &[List(A), Write(X, Scope::Tree), Write(Y, Scope::User), Write(X, Scope::All)],
        times_ms: &[3000],
        expected_events: &[Event::Wait, Event::Expiry, Event::HitAfterChange],
        ..DEFAULTS
    });
}

#[test]
fn readers_retries_and_refusals_wait_with_a_write() {
    explore(&Configuration {
        actions: &[Write(X, Scope::Item), Write(Y, Scope::Item), RefusedWrite(X), PlainList],
        times_ms: &[1500, 3000],
        attempts: 2,
        expected_events: &[Event::Wait, Event::Expiry],
        ..DEFAULTS
    });
}

#[test]
fn an_old_acknowledgement_does_not_cover_a_new_recall() {
    explore(&Configuration {
        actions: &[Write(X, Scope::Item), Write(X, Scope::Item), Renew(A), Renew(A), List(A)],
        expected_events: &[Event::Wait, Event::HitAfterChange],
        ..DEFAULTS
    });
}

#[test]
fn an_abandoned_write_may_apply_late() {
    explore(&Configuration {
        actions: &[OwnWrite(A, X), Abandon(A), List(A), Write(Y, Scope::Item)],
        expected_events: &[Event::Wait, Event::HitAfterChange, Event::LateChange],
        ..DEFAULTS
    });
}

#[test]
fn a_holders_write_may_be_retried() {
    explore(&Configuration {
        actions: &[OwnWrite(A, X), Abandon(A), Write(X, Scope::Item)],
        attempts: 2,
        expected_events: &[Event::Wait, Event::HitAfterChange, Event::LateChange],
        ..DEFAULTS
    });
}

#[test]
fn a_holders_own_writes_may_cross() {
    explore(&Configuration {
        actions: &[OwnWrite(A, X), OwnWrite(A, X), List(A)],
        expected_events: &[Event::HitAfterChange],
        ..DEFAULTS
    });
}

#[test]
fn a_holder_expires_before_a_fast_leader_stops_waiting() {
    explore(&Configuration {
        actions: &[Write(X, Scope::Item), Renew(A), Renew(A)],
        times_ms: &[1500, 2999, 3000, 4500],
        expected_events: &[Event::Wait, Event::Expiry],
        ..DEFAULTS
    });
}

#[test]
fn a_shortened_term_ends_before_the_leader_expires_the_holder() {
    explore(&Configuration {
        actions: &[Write(X, Scope::Item), Write(Y, Scope::Item), Renew(A), List(A)],
        times_ms: &[1500, 3000],
        expected_events: &[Event::Wait, Event::Expiry],
        ..DEFAULTS
    });
}

#[test]
fn a_slow_leader_with_late_ticks_waits_for_one_term() {
    explore(&Configuration {
        actions: &[Write(X, Scope::Item), Renew(A)],
        times_ms: &[1500, 3000, 3667, 5167],
        leader_rate_percent: 90,
        skips_ticks: true,
        expected_events: &[Event::Wait, Event::Expiry],
        ..DEFAULTS
    });
}

#[test]
fn a_new_leader_waits_for_the_former_holders() {
    explore(&Configuration {
        actions: &[Elect, Write(X, Scope::Item), PlainList, Renew(A)],
        times_ms: &[2999, 3000],
        expected_events: &[Event::Wait, Event::Expiry, Event::DeposedLeaderServes],
        ..DEFAULTS
    });
}

#[test]
fn former_holders_outlast_a_second_election() {
    explore(&Configuration {
        warm_mounts: &[A, B],
        actions: &[Elect, Elect, Write(X, Scope::Item), Renew(A), End(A)],
        times_ms: &[3000],
        expected_events: &[Event::Wait, Event::Expiry, Event::DeposedLeaderServes],
        ..DEFAULTS
    });
}

#[test]
fn nothing_passes_from_one_epoch_to_the_next() {
    explore(&Configuration {
        warm_mounts: &[],
        actions: &[List(A), Resign(A), End(A), Restart(A), Write(X, Scope::Item)],
        expected_events: &[Event::Wait],
        ..DEFAULTS
    });
}

#[test]
fn a_late_renewal_does_not_reach_the_next_epoch() {
    explore(&Configuration {
        actions: &[
            Write(X, Scope::Item),
            Write(X, Scope::Item),
            Renew(A),
            Renew(A),
            Resign(A),
            End(A),
            Restart(A),
            List(A),
        ],
        expected_events: &[Event::Wait],
        ..DEFAULTS
    });
}

#[test]
fn a_dismissed_holder_is_awaited_until_it_ends() {
    explore(&Configuration {
        actions: &[DismissAll, Write(X, Scope::Item), Renew(A), End(A)],
        times_ms: &[1500, 3000],
        expected_events: &[Event::Wait, Event::Expiry],
        ..DEFAULTS
    });
}

#[test]
fn a_recall_waits_for_the_kernels_names() {
    explore(&Configuration {
        actions: &[Lend(A), Write(X, Scope::Item), Renew(A), Renew(A)],
        times_ms: &[119, 700],
        expected_events: &[Event::Wait, Event::KernelHit],
        ..DEFAULTS
    });
}

#[test]
fn the_kernels_names_end_with_the_term_or_the_epoch() {
    explore(&Configuration {
        actions: &[Lend(A), Write(X, Scope::Item), Resign(A), End(A)],
        times_ms: &[580, 699, 2299, 2879, 2950, 3000],
        expected_events: &[Event::Wait, Event::Expiry, Event::KernelHit],
        ..DEFAULTS
    });
}

#[test]
fn the_kernel_gets_no_file_from_an_outdated_listing() {
    explore(&Configuration {
        actions: &[Lend(A), OwnWrite(A, X)],
        expected_events: &[Event::HitAfterChange, Event::KernelHit],
        ..DEFAULTS
    });
}

#[test]
#[ignore = "needs an optimised build; .ci/nightly runs it"]
fn two_holders_renew_and_list_beside_two_writes() {
    explore(&Configuration {
        warm_mounts: &[A, B],
        actions: &[
            OwnWrite(A, X),
            Write(X, Scope::Item),
            Renew(A),
            Renew(B),
            List(A),
            List(B),
            PlainList,
        ],
        expected_events: &[Event::Wait, Event::HitAfterChange],
        ..DEFAULTS
    });
}

#[test]
#[ignore = "needs an optimised build; .ci/nightly runs it"]
fn two_holders_write_and_recall_each_other() {
    explore(&Configuration {
        warm_mounts: &[A, B],
        actions: &[OwnWrite(A, X), OwnWrite(B, Y), Renew(A), Renew(A), Renew(B), Renew(B)],
        expected_events: &[Event::Wait, Event::HitAfterChange],
        ..DEFAULTS
    });
}

#[test]
#[ignore = "needs an optimised build; .ci/nightly runs it"]
fn two_holders_and_two_writes_cross_an_election() {
    explore(&Configuration {
        warm_mounts: &[A, B],
        actions: &[OwnWrite(A, X), Write(X, Scope::Item), Elect, Renew(B), End(B), PlainList],
        times_ms: &[1500, 3000, 4500],
        expected_events: &[Event::Wait, Event::Expiry, Event::DeposedLeaderServes],
        ..DEFAULTS
    });
}

#[test]
#[ignore = "needs an optimised build; .ci/nightly runs it"]
fn retries_of_an_abandoned_write_cross_a_listing() {
    explore(&Configuration {
        actions: &[OwnWrite(A, X), Abandon(A), List(A), Write(X, Scope::Item), Renew(A)],
        attempts: 2,
        expected_events: &[Event::Wait, Event::HitAfterChange, Event::LateChange],
        ..DEFAULTS
    });
}

#[test]
#[ignore = "needs an optimised build; .ci/nightly runs it"]
fn a_listing_crosses_a_recall_that_waits_for_the_kernel() {
    explore(&Configuration {
        actions: &[Lend(A), Recall, Renew(A), Renew(A), List(A), Write(X, Scope::Item)],
        times_ms: &[700],
        expected_events: &[Event::Wait, Event::HitAfterChange, Event::KernelHit],
        ..DEFAULTS
    });
}

#[test]
#[ignore = "needs an optimised build; .ci/nightly runs it"]
fn a_holder_starts_again_at_a_new_leader() {
    explore(&Configuration {
        actions: &[Elect, Write(X, Scope::Item), Renew(A), End(A), Restart(A), List(A), Lend(A)],
        times_ms: &[700, 3000, 3700],
        expected_events: &[
            Event::Wait,
            Event::Expiry,
            Event::HitAfterChange,
            Event::DeposedLeaderServes,
            Event::KernelHit,
        ],
        ..DEFAULTS
    });
}

#[test]
#[ignore = "needs an optimised build; .ci/nightly runs it"]
fn two_holders_and_two_writes_cross_a_kernel_lease() {
    explore(&Configuration {
        warm_mounts: &[A, B],
        actions: &[OwnWrite(A, X), Write(Y, Scope::Item), Lend(B), Renew(B), Renew(B)],
        times_ms: &[119, 700, 3000],
        expected_events: &[Event::Wait, Event::Expiry, Event::KernelHit],
        ..DEFAULTS
    });
}
