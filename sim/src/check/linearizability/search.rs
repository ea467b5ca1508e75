//! Searches for an order of the calls on one name that explains all their outcomes.
//!
//! This is the search of Wing and Gong (*Testing and Verifying Concurrent Objects*, 1993), which
//! remembers configurations as proposed by Lowe (*Testing for linearizability*, 2017). Because a
//! name is a simple object, most branches can be skipped without missing an order:
//!
//! - A read is placed as soon as it fits, because it does not affect other calls.
//! - Of the deletions that may come next, only the one that ended first is tried. All have the same
//!   effect, so another can always replace it later in the order.
//! - A write with an unknown outcome is placed only directly before a call that needs it. Placing
//!   it earlier never helps, and an unneeded write may never have happened. Two such writes are
//!   interchangeable if they have the same effect, or if no remaining call reads their contents. A
//!   create is used before an overwrite with the same content, because the overwrite fits anywhere.
//! - If a configuration fails, so does an equal one that has used up more writes with an unknown
//!   outcome.

use super::bits::BitSet;
use crate::check::history::{Call, Operation, Outcome};
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// The content of a name, or `None` if the name does not exist.
pub(super) type NameContent = Option<u64>;

/// What a call does to a file name or observes about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CallEffect {
    /// Creates the name with this content. The name must not exist before.
    Create(u64),
    /// Sets the content of the name, whether the name exists or not.
    Overwrite(u64),
    Delete,
    /// Finds that the name has this content.
    SeeContent(u64),
    /// Finds that the name exists, with any content.
    SeeSomething,
    /// Finds that the name does not exist.
    SeeNothing,
}

impl CallEffect {
    /// True if the call can have this effect when the name has the content `state`.
    fn fits(self, state: NameContent) -> bool {
        match self {
            CallEffect::Create(_) | CallEffect::SeeNothing => state.is_none(),
            CallEffect::Delete | CallEffect::SeeSomething => state.is_some(),
            CallEffect::SeeContent(content) => state == Some(content),
            CallEffect::Overwrite(_) => true,
        }
    }

    /// Returns the content of the name after the call.
    fn after(self, state: NameContent) -> NameContent {
        match self {
            CallEffect::Create(content) | CallEffect::Overwrite(content) => Some(content),
            CallEffect::Delete => None,
            CallEffect::SeeContent(_) | CallEffect::SeeSomething | CallEffect::SeeNothing => state,
        }
    }

    fn is_read(self) -> bool {
        !matches!(self, CallEffect::Create(_) | CallEffect::Overwrite(_) | CallEffect::Delete)
    }
}

/// A call with a known outcome. It takes effect between its start and its response.
#[derive(Clone, Copy, Debug)]
struct KnownCall {
    effect: CallEffect,
    invoked: u64,
    responded: u64,
    /// Position of this call in the list that was passed to [`OrderProblem::new`].
    call: usize,
}

/// A write with an unknown outcome. It takes effect at any time after its start, or never.
#[derive(Clone, Copy, Debug)]
struct UnknownWrite {
    effect: CallEffect,
    invoked: u64,
}

/// All calls on one file name, prepared for the search for a valid order.
#[derive(Clone, Debug)]
pub(super) struct OrderProblem {
    /// Calls with a known outcome, in the order in which they started.
    known: Vec<KnownCall>,
    /// Writes with an unknown outcome, in the order in which they started.
    unknown: Vec<UnknownWrite>,
    /// For each content, the indexes in `known` of the calls that read it.
    readers: BTreeMap<u64, Vec<usize>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SearchResult {
    /// An order exists that explains all outcomes.
    Ordered,
    /// No order explains all outcomes.
    Impossible(Obstacle),
    /// The search reached its limit without a result.
    TooHard,
}

/// The call at which every possible order fails.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Obstacle {
    /// The first call, in the order of responses, that cannot follow the calls that ended before
    /// it.
    pub(super) call: usize,
    responded: u64,
    /// The contents that the name could have had when this call ran.
    pub(super) states: BTreeSet<NameContent>,
}

/// An order of some of the calls. The search extends it call by call.
#[derive(Clone, Debug)]
struct PartialOrder {
    /// The calls with a known outcome that are in the order.
    placed: BitSet,
    /// The writes with an unknown outcome that are in the order.
    used: BitSet,
    /// The name's content after these calls.
    state: NameContent,
    /// The index in `known` of the first call that is not in the order yet.
    first_unplaced: usize,
}

impl OrderProblem {
    /// Prepares the search. Ignores failed calls, and reads with an unknown outcome.
    pub(super) fn new(calls: &[Call]) -> OrderProblem {
        let mut known = Vec::new();
        let mut unknown = Vec::new();
        for (index, call) in calls.iter().enumerate() {
            let write = match call.operation {
                Operation::Create { content } => Some(CallEffect::Create(content)),
                Operation::Overwrite { content } => Some(CallEffect::Overwrite(content)),
                Operation::Delete => Some(CallEffect::Delete),
                Operation::Read | Operation::Stat | Operation::List => None,
            };

            // A refused write counts as a read, because it shows whether the name existed.
            let effect = match call.outcome {
                Outcome::Done => write,
                Outcome::Found(content) => Some(CallEffect::SeeContent(content)),
                Outcome::Exists | Outcome::Present => Some(CallEffect::SeeSomething),
                Outcome::NotFound | Outcome::Absent => Some(CallEffect::SeeNothing),
                Outcome::Failed => None,
                Outcome::Unknown => {
                    unknown.extend(
                        write.map(|effect| UnknownWrite { effect, invoked: call.invoked.order }),
                    );
                    None
                }
            };

            if let (Some(effect), Some(responded)) = (effect, call.responded) {
                known.push(KnownCall {
                    effect,
                    invoked: call.invoked.order,
                    responded: responded.order,
                    call: index,
                });
            }
        }

        known.sort_by_key(|call| call.invoked);
        unknown.sort_by_key(|write| write.invoked);

        // Index the reads by the content that they returned.
        let mut readers = BTreeMap::<u64, Vec<usize>>::new();
        for (index, call) in known.iter().enumerate() {
            if let CallEffect::SeeContent(content) = call.effect {
                readers.entry(content).or_default().push(index);
            }
        }

        OrderProblem { known, unknown, readers }
    }

    /// Returns the number of writes with an unknown outcome.
    pub(super) fn unknown(&self) -> usize {
        self.unknown.len()
    }

    /// Searches for an order that explains all outcomes, given the initial content `state`.
    ///
    /// Tries at most `limit` configurations (partial orders of the calls). Returns the result and
    /// the number that it tried.
    pub(super) fn search(&self, state: NameContent, limit: u64) -> (SearchResult, u64) {
        // For each visited configuration, the sets of unknown writes that were used to reach it.
        let mut visits: HashMap<(BitSet, NameContent), Vec<BitSet>> = HashMap::new();
        let mut obstacle: Option<Obstacle> = None;
        let start = PartialOrder {
            placed: BitSet::new(self.known.len()),
            used: BitSet::new(self.unknown.len()),
            state,
            first_unplaced: 0,
        };
        let mut stack = vec![start];
        let mut steps = 0;

        while let Some(mut configuration) = stack.pop() {
            // Reads change nothing, so append all that fit without branching.
            self.place_reads(&mut configuration);

            // Skip a configuration that was already reached with a subset of these unknown writes.
            let key = (configuration.placed.clone(), configuration.state);
            let earlier_visits = visits.entry(key).or_default();
            if earlier_visits.iter().any(|used| used.is_subset(&configuration.used)) {
                continue;
            }
            earlier_visits.push(configuration.used.clone());

            if steps == limit {
                return (SearchResult::TooHard, steps);
            }
            steps += 1;

            // The order is complete if no call is left. Otherwise remember the remaining call that
            // ended first, in case the search gets no further.
            let Some(next) = self.first_to_end(&configuration) else {
                return (SearchResult::Ordered, steps);
            };
            record_obstacle(&mut obstacle, &self.known[next], configuration.state);
            self.expand(&configuration, self.known[next].responded, &mut stack);
        }

        (
            SearchResult::Impossible(obstacle.expect("an order that does not end has an obstacle")),
            steps,
        )
    }

    /// Returns the calls that began before the moment `horizon` and are not in the order yet.
    ///
    /// The results are indexes into `known`.
    fn unplaced<'a>(
        &'a self,
        configuration: &'a PartialOrder,
        horizon: u64,
    ) -> impl Iterator<Item = usize> + 'a {
        (configuration.first_unplaced..self.known.len())
            .take_while(move |index| self.known[*index].invoked < horizon)
            .filter(|index| !configuration.placed.has(*index))
    }

    /// Returns the unplaced call that ended first, or `None` if the order is complete.
    ///
    /// Only a call that began before this one ended can come next.
    fn first_to_end(&self, configuration: &PartialOrder) -> Option<usize> {
        let mut first = self.unplaced(configuration, u64::MAX).next()?;
        for index in self.unplaced(configuration, self.known[first].responded) {
            if self.known[index].responded < self.known[first].responded {
                first = index;
            }
        }

        Some(first)
    }

    /// Appends every read that can come next and agrees with the current content.
    fn place_reads(&self, configuration: &mut PartialOrder) {
        while let Some(first) = self.first_to_end(configuration) {
            let horizon = self.known[first].responded;
            let is_matching_read = |index: &usize| {
                let effect = self.known[*index].effect;
                effect.is_read() && effect.fits(configuration.state)
            };
            let reads: Vec<usize> =
                self.unplaced(configuration, horizon).filter(is_matching_read).collect();
            if reads.is_empty() {
                return;
            }

            for index in reads {
                self.place(configuration, index);
            }
        }
    }

    /// Appends the call `known[index]` to the order.
    fn place(&self, configuration: &mut PartialOrder, index: usize) {
        configuration.placed.add(index);
        configuration.state = self.known[index].effect.after(configuration.state);

        while configuration.first_unplaced < self.known.len()
            && configuration.placed.has(configuration.first_unplaced)
        {
            configuration.first_unplaced += 1;
        }
    }

    /// Extends the order by each call that can come next, and pushes the results onto `stack`.
    ///
    /// Only calls that began before the moment `horizon` can come next. An *unknown write* is one
    /// whose client never learned the outcome.
    fn expand(&self, configuration: &PartialOrder, horizon: u64, stack: &mut Vec<PartialOrder>) {
        // All deletions have the same effect, so try only the one that ended first.
        let mut candidates = Vec::new();
        let mut first_delete: Option<usize> = None;
        for index in self.unplaced(configuration, horizon) {
            let KnownCall { effect, responded, .. } = self.known[index];
            if effect != CallEffect::Delete {
                candidates.push(index);
            } else if first_delete.is_none_or(|first| responded < self.known[first].responded) {
                first_delete = Some(index);
            }
        }
        candidates.extend(first_delete);

        // Pair each candidate with the unknown writes that must precede it.
        let mut extensions: Vec<(usize, Vec<usize>)> = Vec::new();
        for index in candidates {
            for writes in self.enabling_writes(configuration, horizon, self.known[index].effect) {
                extensions.push((index, writes));
            }
        }

        // Push the extensions with the fewest unknown writes last, so that the search tries them
        // first.
        extensions.sort_by_key(|(index, writes)| {
            std::cmp::Reverse((writes.len(), self.known[*index].responded))
        });
        for (index, writes) in extensions {
            let mut successor = configuration.clone();
            for write in writes {
                successor.used.add(write);
                successor.state = self.unknown[write].effect.after(successor.state);
            }
            self.place(&mut successor, index);
            stack.push(successor);
        }
    }

    /// Returns the shortest sequences of writes with unknown outcomes that make `effect` possible.
    ///
    /// Only unused writes that began before the moment `horizon` qualify. Returns one empty
    /// sequence if the effect is already possible, and no sequence if no write helps.
    fn enabling_writes(
        &self,
        configuration: &PartialOrder,
        horizon: u64,
        effect: CallEffect,
    ) -> Vec<Vec<usize>> {
        if effect.fits(configuration.state) {
            return vec![Vec::new()];
        }

        let is_available = |index: &usize| {
            self.unknown[*index].invoked < horizon && !configuration.used.has(*index)
        };
        let find_write = |write_effect: CallEffect| {
            (0..self.unknown.len())
                .filter(is_available)
                .find(|index| self.unknown[*index].effect == write_effect)
        };

        match effect {
            // The name must be absent, so a deletion has to come first.
            CallEffect::Create(_) | CallEffect::SeeNothing => {
                find_write(CallEffect::Delete).map(|delete| vec![delete]).into_iter().collect()
            }
            // The name must have this content. If the name exists, a create also needs a deletion
            // before it.
            CallEffect::SeeContent(content) => {
                let create = find_write(CallEffect::Create(content));
                let overwrite = find_write(CallEffect::Overwrite(content));
                match configuration.state {
                    None => create.or(overwrite).map(|write| vec![write]).into_iter().collect(),
                    Some(_) => {
                        let delete_and_create = find_write(CallEffect::Delete)
                            .zip(create)
                            .map(|(delete, create)| vec![delete, create]);
                        overwrite
                            .map(|write| vec![write])
                            .into_iter()
                            .chain(delete_and_create)
                            .collect()
                    }
                }
            }
            CallEffect::Overwrite(_) => unreachable!("an overwrite fits any content"),
            // The name must exist, with any content.
            CallEffect::Delete | CallEffect::SeeSomething => {
                let writes = (0..self.unknown.len()).filter(is_available);
                self.distinct_creates(configuration, writes, effect)
                    .into_iter()
                    .map(|create| vec![create])
                    .collect()
            }
        }
    }

    /// Selects the creates and overwrites among `writes` that are worth trying before `effect`.
    ///
    /// Writes whose contents no remaining call reads are equivalent, so only one of them is tried.
    /// If `effect` is a deletion, the content does not matter, and that one write is enough.
    fn distinct_creates(
        &self,
        configuration: &PartialOrder,
        writes: impl Iterator<Item = usize>,
        effect: CallEffect,
    ) -> Vec<usize> {
        // Keep one write for each content that a remaining call reads, and one for all other
        // contents.
        let mut unread_write = None;
        let mut writes_by_content = BTreeMap::new();
        for index in writes {
            let (content, is_create) = match self.unknown[index].effect {
                CallEffect::Create(content) => (content, true),
                CallEffect::Overwrite(content) => (content, false),
                _ => continue,
            };

            let mut readers = self.readers.get(&content).into_iter().flatten();
            if readers.any(|reader| !configuration.placed.has(*reader)) {
                // Prefer a create. An overwrite is valid in any state, so keep it for later.
                let choice = writes_by_content.entry(content).or_insert(index);
                if is_create && !matches!(self.unknown[*choice].effect, CallEffect::Create(_)) {
                    *choice = index;
                }
            } else {
                unread_write = unread_write.or(Some(index));
            }
        }

        match unread_write {
            Some(create) if effect == CallEffect::Delete => vec![create],
            unread_write => writes_by_content.into_values().chain(unread_write).collect(),
        }
    }
}

/// Tracks the call at which the most successful order got stuck, for the error report.
///
/// The call with the latest response wins. If several orders stop at that call, all their contents
/// are collected.
fn record_obstacle(obstacle: &mut Option<Obstacle>, blocked_call: &KnownCall, state: NameContent) {
    match obstacle {
        Some(furthest) if furthest.responded > blocked_call.responded => {}
        Some(furthest) if furthest.responded == blocked_call.responded => {
            furthest.states.insert(state);
        }
        _ => {
            let states = BTreeSet::from([state]);
            *obstacle = Some(Obstacle {
                call: blocked_call.call,
                responded: blocked_call.responded,
                states,
            });
        }
    }
}
