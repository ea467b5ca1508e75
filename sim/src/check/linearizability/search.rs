//! Searches for an order of the calls of one name that explains all outcomes.
//!
//! This is the search of Wing and Gong (*Testing and Verifying Concurrent Objects*, 1993), which remembers
//! configurations as proposed by Lowe (*Testing for linearizability*, 2017). Because a name is a simple object, most
//! branches can be skipped without missing an order:
//!
//! - A read is placed as soon as it fits. It changes nothing for other calls.
//! - Of the deletions that may come next, only the one that ended first is tried. They have the same effect, so the
//!   others can take its later place.
//! - A write with an unknown outcome is placed only directly before a call that needs it. Earlier it helps no call, and
//!   without need it may not have happened. Such writes are interchangeable if they do the same, or if no remaining
//!   call finds their contents. A create is used before an overwrite of the same content, because the overwrite fits
//!   everywhere.
//! - If a configuration has failed, so will any that is equal but has used more writes with an unknown outcome.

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

    fn looks(self) -> bool {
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

/// All operations on one file name. The search looks for an order in which a single copy could have executed them.
#[derive(Clone, Debug)]
pub(super) struct OrderProblem {
    /// Calls with a known outcome, in the order in which they started.
    known: Vec<KnownCall>,
    unknown: Vec<UnknownWrite>,
    /// For each content, the positions in `known` of the calls that found this content.
    found: BTreeMap<u64, Vec<usize>>,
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
    /// The first call, in the order of responses, that cannot follow the calls that ended before it.
    pub(super) call: usize,
    responded: u64,
    /// The contents that the name can have had when this call ran.
    pub(super) states: BTreeSet<NameContent>,
}

/// An order of some of the calls. The search extends it call by call.
#[derive(Clone, Debug)]
struct PartialOrder {
    placed: BitSet,
    used: BitSet,
    state: NameContent,
    /// All calls in `known` before this position are already part of the order.
    first: usize,
}

impl OrderProblem {
    /// Prepares the search. Ignores failed calls, and reads with an unknown outcome.
    pub(super) fn new(calls: &[Call]) -> OrderProblem {
        let mut known = Vec::new();
        let mut unknown = Vec::new();
        for (place, call) in calls.iter().enumerate() {
            let write = match call.operation {
                Operation::Create { content } => Some(CallEffect::Create(content)),
                Operation::Overwrite { content } => Some(CallEffect::Overwrite(content)),
                Operation::Delete => Some(CallEffect::Delete),
                Operation::Read | Operation::Stat | Operation::List => None,
            };
            let effect = match call.outcome {
                Outcome::Done => write,
                Outcome::Found(content) => Some(CallEffect::SeeContent(content)),
                Outcome::Exists | Outcome::Present => Some(CallEffect::SeeSomething),
                Outcome::NotFound | Outcome::Absent => Some(CallEffect::SeeNothing),
                Outcome::Failed => None,
                Outcome::Unknown => {
                    unknown.extend(write.map(|effect| UnknownWrite { effect, invoked: call.invoked.order }));
                    None
                }
            };
            if let (Some(effect), Some(responded)) = (effect, call.responded) {
                known.push(KnownCall { effect, invoked: call.invoked.order, responded: responded.order, call: place });
            }
        }
        known.sort_by_key(|known| known.invoked);
        unknown.sort_by_key(|unknown| unknown.invoked);
        let mut found = BTreeMap::<u64, Vec<usize>>::new();
        for (place, known) in known.iter().enumerate() {
            if let CallEffect::SeeContent(content) = known.effect {
                found.entry(content).or_default().push(place);
            }
        }
        OrderProblem { known, unknown, found }
    }

    /// Returns the number of writes with an unknown outcome.
    pub(super) fn unknown(&self) -> usize {
        self.unknown.len()
    }

    /// Searches for an order of the calls that explains all outcomes if the name has the content `state` at first.
    /// Tries at most `limit` partial orders, and also returns how many it has tried.
    pub(super) fn search(&self, state: NameContent, limit: u64) -> (SearchResult, u64) {
        // For each failed configuration, the writes with an unknown outcome that it had used.
        let mut seen: HashMap<(BitSet, NameContent), Vec<BitSet>> = HashMap::new();
        let mut obstacle: Option<Obstacle> = None;
        let start = PartialOrder {
            placed: BitSet::new(self.known.len()),
            used: BitSet::new(self.unknown.len()),
            state,
            first: 0,
        };
        let mut open = vec![start];
        let mut explored = 0;
        while let Some(mut configuration) = open.pop() {
            self.place_what_looks(&mut configuration);
            let key = (configuration.placed.clone(), configuration.state);
            let failed = seen.entry(key).or_default();
            if failed.iter().any(|used| used.is_within(&configuration.used)) {
                continue;
            }
            failed.push(configuration.used.clone());
            if explored == limit {
                return (SearchResult::TooHard, explored);
            }
            explored += 1;
            let Some(next) = self.first_to_end(&configuration) else { return (SearchResult::Ordered, explored) };
            note(&mut obstacle, &self.known[next], configuration.state);
            self.expand(&configuration, self.known[next].responded, &mut open);
        }
        (SearchResult::Impossible(obstacle.expect("an order that does not end has an obstacle")), explored)
    }

    /// Returns the calls with a known outcome that are not yet part of the order and began before `horizon`.
    fn within<'a>(&'a self, configuration: &'a PartialOrder, horizon: u64) -> impl Iterator<Item = usize> + 'a {
        let began = move |place: &usize| self.known[*place].invoked < horizon;
        (configuration.first..self.known.len()).take_while(began).filter(|place| !configuration.placed.has(*place))
    }

    /// Returns the call that ended first, of those that are not yet part of the order, or `None` if all are. Calls that
    /// began after its end must follow it.
    fn first_to_end(&self, configuration: &PartialOrder) -> Option<usize> {
        let mut first = self.within(configuration, u64::MAX).next()?;
        for place in self.within(configuration, self.known[first].responded) {
            if self.known[place].responded < self.known[first].responded {
                first = place;
            }
        }
        Some(first)
    }

    fn place_what_looks(&self, configuration: &mut PartialOrder) {
        while let Some(first) = self.first_to_end(configuration) {
            let horizon = self.known[first].responded;
            let looks_and_fits = |place: &usize| {
                let effect = self.known[*place].effect;
                effect.looks() && effect.fits(configuration.state)
            };
            let placed: Vec<usize> = self.within(configuration, horizon).filter(looks_and_fits).collect();
            if placed.is_empty() {
                return;
            }
            placed.into_iter().for_each(|place| self.place(configuration, place));
        }
    }

    fn place(&self, configuration: &mut PartialOrder, place: usize) {
        configuration.placed.add(place);
        configuration.state = self.known[place].effect.after(configuration.state);
        while configuration.first < self.known.len() && configuration.placed.has(configuration.first) {
            configuration.first += 1;
        }
    }

    /// Extends the order by each call that can come next, and adds the results to `open`. Those that use the fewest
    /// writes with an unknown outcome come last, because the search continues with the last one.
    fn expand(&self, configuration: &PartialOrder, horizon: u64, open: &mut Vec<PartialOrder>) {
        let mut next: Vec<(usize, Vec<usize>)> = Vec::new();
        let mut first_delete: Option<usize> = None;
        for place in self.within(configuration, horizon) {
            let KnownCall { effect, responded, .. } = self.known[place];
            if effect == CallEffect::Delete {
                if first_delete.is_none_or(|first| responded < self.known[first].responded) {
                    first_delete = Some(place);
                }
            } else {
                self.ways_to(configuration, horizon, effect).into_iter().for_each(|used| next.push((place, used)));
            }
        }
        if let Some(place) = first_delete {
            self.ways_to(configuration, horizon, CallEffect::Delete)
                .into_iter()
                .for_each(|used| next.push((place, used)));
        }
        next.sort_by_key(|(place, used)| std::cmp::Reverse((used.len(), self.known[*place].responded)));
        for (place, used) in next {
            let mut following = configuration.clone();
            for unknown in used {
                following.used.add(unknown);
                following.state = self.unknown[unknown].effect.after(following.state);
            }
            self.place(&mut following, place);
            open.push(following);
        }
    }

    /// Returns the shortest sequences of writes with an unknown outcome after which `effect` is possible.
    fn ways_to(&self, configuration: &PartialOrder, horizon: u64, effect: CallEffect) -> Vec<Vec<usize>> {
        if effect.fits(configuration.state) {
            return vec![Vec::new()];
        }
        let free = |place: &usize| self.unknown[*place].invoked < horizon && !configuration.used.has(*place);
        let first =
            |wanted: CallEffect| (0..self.unknown.len()).filter(free).find(|u| self.unknown[*u].effect == wanted);
        match effect {
            CallEffect::Create(_) | CallEffect::SeeNothing => {
                first(CallEffect::Delete).map(|delete| vec![delete]).into_iter().collect()
            }
            CallEffect::SeeContent(content) => {
                let (create, overwrite) = (first(CallEffect::Create(content)), first(CallEffect::Overwrite(content)));
                match configuration.state {
                    None => create.or(overwrite).map(|put| vec![put]).into_iter().collect(),
                    Some(_) => {
                        let behind_a_delete =
                            first(CallEffect::Delete).zip(create).map(|(delete, create)| vec![delete, create]);
                        overwrite.map(|put| vec![put]).into_iter().chain(behind_a_delete).collect()
                    }
                }
            }
            CallEffect::Overwrite(_) => unreachable!("an overwrite fits whatever there is"),
            CallEffect::Delete | CallEffect::SeeSomething => {
                let creates = (0..self.unknown.len()).filter(free);
                self.creates_that_differ(configuration, creates, effect)
                    .into_iter()
                    .map(|create| vec![create])
                    .collect()
            }
        }
    }

    /// Selects those creates and overwrites with an unknown outcome that have to be tried next.
    ///
    /// Writes whose contents no remaining call has read are equivalent, so only one of them is tried. If the next call
    /// deletes the file (`effect`), the content before it does not matter, so a single write is tried in place of all.
    fn creates_that_differ(
        &self,
        configuration: &PartialOrder,
        unknown: impl Iterator<Item = usize>,
        effect: CallEffect,
    ) -> Vec<usize> {
        let mut unseen = None;
        let mut seen = BTreeMap::new();
        for place in unknown {
            let (content, is_create) = match self.unknown[place].effect {
                CallEffect::Create(content) => (content, true),
                CallEffect::Overwrite(content) => (content, false),
                _ => continue,
            };
            let found = self.found.get(&content).into_iter().flatten();
            if found.into_iter().any(|finder| !configuration.placed.has(*finder)) {
                let known = seen.entry(content).or_insert(place);
                if is_create && !matches!(self.unknown[*known].effect, CallEffect::Create(_)) {
                    *known = place;
                }
            } else {
                unseen = unseen.or(Some(place));
            }
        }
        match unseen {
            Some(create) if effect == CallEffect::Delete => vec![create],
            unseen => seen.into_values().chain(unseen).collect(),
        }
    }
}

/// Records the call `stuck`, at which an attempt of the search failed, unless an earlier attempt got further.
fn note(obstacle: &mut Option<Obstacle>, stuck: &KnownCall, state: NameContent) {
    match obstacle {
        Some(known) if known.responded > stuck.responded => {}
        Some(known) if known.responded == stuck.responded => {
            known.states.insert(state);
        }
        _ => {
            let states = BTreeSet::from([state]);
            *obstacle = Some(Obstacle { call: stuck.call, responded: stuck.responded, states });
        }
    }
}
