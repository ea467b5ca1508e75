//! Compares the cache with a reference tree, while random changes cross random reads.
//!
//! The real table decides on grants and recalls. Recalls arrive at once, so every answer of the
//! cache must equal that of the tree. All other messages are delayed and reordered.

mod reference;

use super::*;
use proptest::prelude::*;
use proptest::test_runner::{RngAlgorithm, TestRng};
use reference::{Operation, Place, ReferenceTree};

/// In a listing, the file `a` comes before `a-` and `a.b`, and the directory `a/` after them.
const NAMES: [&str; 5] = ["a", "a-", "a.b", "a0", "b"];
const DIRECTORIES_MAX: usize = 4;
const STEPS_PER_RUN: usize = 400;

/// The next stage of a request.
enum Stage {
    Apply(Operation, OwnChange),
    Read(Purpose),
    Grant { purpose: Purpose, mark: JournalMark, view: ReferenceTree },
    Reply(Purpose, Vec<LeaseFacts>),
}

enum Purpose {
    Query(ReadTicket, LeaseQuery),
    Change(OwnChange),
}

struct Run {
    random: TestRng,
    tree: ReferenceTree,
    table: ReadLeaseTable,
    cache: LeaseCache,
    now: Duration,
    last_id: u64,
    /// All inodes that have ever existed.
    inodes: BTreeSet<InodeId>,
    stages: Vec<Stage>,
    running_changes: BTreeMap<RequestId, OwnChange>,
}

/// How often the cache gave each kind of answer.
#[derive(Debug, Default)]
struct Hits {
    inodes: usize,
    names: usize,
    absent_names: usize,
    pages: usize,
    last_pages: usize,
}

impl Run {
    fn new(seed: u16, bytes_max: usize) -> Run {
        let mut table = ReadLeaseTable::new(BTreeMap::new(), START);
        let mut cache = LeaseCache::new(bytes_max);
        table.handle_start(HOLDER, USER, MountId(1), START);
        cache.handle_started(HOLDER, START);

        Run {
            random: TestRng::from_seed(RngAlgorithm::ChaCha, &seed.to_le_bytes().repeat(16)),
            tree: ReferenceTree::new(),
            table,
            cache,
            now: START,
            last_id: DIRECTORY.0,
            inodes: BTreeSet::from([InodeId::ROOT]),
            stages: Vec::new(),
            running_changes: BTreeMap::new(),
        }
    }

    fn below(&mut self, end: usize) -> usize {
        self.random.next_u32() as usize % end
    }

    fn choose<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.below(values.len())]
    }

    fn choose_place(&mut self) -> Place {
        Place { directory: self.choose(&self.tree.directories()), name: self.choose(&NAMES) }
    }

    fn choose_cursor(&mut self) -> NameBytes {
        self.choose(&["", "", "", "a", "a-", "a.b", "a/", "a0/"]).into()
    }

    fn choose_operation(&mut self) -> Operation {
        self.last_id += 1;
        let place = self.choose_place();
        let inode = self.choose(&self.tree.inodes());

        match self.below(9) {
            0..3 => {
                let is_directory = self.below(DIRECTORIES_MAX) >= self.tree.directories().len();
                Operation::Create { place, inode: InodeId(self.last_id), is_directory }
            }
            3 => Operation::Touch(inode),
            4 => Operation::Link(inode, place),
            5..7 => Operation::Remove(place),
            _ => Operation::Rename { from: place, to: self.choose_place() },
        }
    }

    fn step(&mut self) {
        if self.below(6) < self.stages.len() {
            let index = self.below(self.stages.len());
            let stage = self.stages.swap_remove(index);
            let next_stage = self.advance(stage);
            self.stages.extend(next_stage);
            return;
        }

        match self.below(16) {
            0 => {
                let operation = self.choose_operation();
                self.apply(&operation, None);
            }
            1 => {
                if let Some((_, change)) = self.running_changes.pop_first() {
                    self.cache.abandon_change(change);
                }
            }
            2..4 => self.renew(),
            4..9 => self.begin_change(),
            _ => self.begin_read(),
        }
    }

    /// Renews the leases after so long that none is busy.
    fn renew(&mut self) {
        self.now += BUSY_LEASE_TIME;
        let term = self.table.handle_renewal(self.cache.header(self.now).unwrap(), self.now);
        let renewal = LeaseRenewal { term, recalls: self.table.recalls(HOLDER) };
        self.cache.handle_renewal(HOLDER, self.now, &renewal);
    }

    fn begin_change(&mut self) {
        let operation = self.choose_operation();
        let request = RequestId(self.last_id.into());
        let change = self.cache.begin_change(request, &operation.targets(), self.now).unwrap();
        self.running_changes.insert(request, change.clone());
        self.stages.push(Stage::Apply(operation, change));
    }

    fn begin_read(&mut self) {
        let place = self.choose_place();
        let inode = self.choose(&self.tree.inodes());
        let after = self.choose_cursor();
        let limit = self.choose(&[1, 2, 5]);

        let miss = match self.below(5) {
            0 => self.cache.find(inode, self.now).err(),
            1 => self.cache.look_up(place.directory, &name(place.name), self.now).err(),
            _ => self.cache.list(place.directory, &after, limit, self.now).err(),
        };
        if let Some(CacheMiss(query)) = miss {
            let ticket = self.cache.begin_read(self.now).unwrap();
            self.stages.push(Stage::Read(Purpose::Query(ticket, query)));
        }
    }

    fn advance(&mut self, stage: Stage) -> Option<Stage> {
        match stage {
            Stage::Apply(operation, change) => {
                let request = change.intent.request;
                self.table.record_intent(change.header, change.intent.clone());
                let is_applied = self.apply(&operation, Some(request));
                self.table.forget_intent(HOLDER, request);

                if !is_applied {
                    self.cache.abandon_change(self.running_changes.remove(&request)?);
                }
                is_applied.then_some(Stage::Read(Purpose::Change(change)))
            }
            Stage::Read(purpose) => {
                let header = match &purpose {
                    Purpose::Query(ticket, _) => ticket.header,
                    Purpose::Change(change) => change.header,
                };
                let mark = self.table.begin_read(header);
                Some(Stage::Grant { purpose, mark, view: self.tree.clone() })
            }
            Stage::Grant { purpose, mark, view } => {
                let mut facts = match &purpose {
                    Purpose::Query(_, query) => view.facts_for_query(query),
                    Purpose::Change(change) => {
                        let items = change.intent.items.iter();
                        items.flat_map(|item| view.facts_for_item(item)).collect()
                    }
                };
                facts.retain(|facts| {
                    let path = view.path(facts.subject.entry.as_ref().unwrap().inode());
                    !self
                        .table
                        .grant(LeaseKind::Content, HOLDER, mark, [&path], self.now)
                        .is_empty()
                });
                Some(Stage::Reply(purpose, facts))
            }
            Stage::Reply(Purpose::Query(ticket, query), facts) => {
                self.cache.finish_read(ticket, &query, grants_of(facts));
                None
            }
            Stage::Reply(Purpose::Change(change), facts) => {
                self.running_changes.remove(&change.intent.request)?;
                self.cache.handle_recalls(change.header.id, &self.table.recalls(HOLDER));
                self.cache.finish_change(change, grants_of(facts));
                None
            }
        }
    }

    /// Returns false if the operation is refused.
    fn apply(&mut self, operation: &Operation, request: Option<RequestId>) -> bool {
        let Some(tree) = self.tree.after(operation) else { return false };
        self.invalidate(self.tree.invalidations(&tree), request);
        self.inodes.extend(tree.inodes());
        self.tree = tree;
        true
    }

    fn invalidate(&mut self, invalidations: BTreeSet<Invalidation>, request: Option<RequestId>) {
        let change = AppliedChange { request, invalidations, ..AppliedChange::default() };
        self.table.handle_change(change, self.now);
        self.cache.handle_recalls(HOLDER, &self.table.recalls(HOLDER));
    }

    /// Asks a copy of the cache about every inode, including the removed ones.
    fn check_answers(&mut self, hits: &mut Hits) {
        let mut cache = self.cache.clone();
        let names = NAMES.map(name);
        let after = self.choose_cursor();
        let limit = self.choose(&[1, 2, 5]);

        for &inode in &self.inodes {
            if let Ok(answer) = cache.find(inode, self.now) {
                let text = name_of(answer.entry.as_ref().unwrap());
                assert_eq!(Some(answer), self.tree.describe(inode, &text));
                hits.inodes += 1;
            }

            for (name, text) in names.iter().zip(NAMES) {
                let Ok(answer) = cache.look_up(inode, name, self.now) else { continue };
                hits.names += usize::from(answer.entry.is_some());
                hits.absent_names += usize::from(answer.entry.is_none());
                assert_eq!(Some(answer), self.tree.look_up(inode, text), "{text} in {inode}");
            }

            if let Ok(page) = cache.list(inode, &after, limit, self.now) {
                let entries = self.tree.list(inode, &after).expect("the directory exists");
                assert!(page.entries.len() <= limit as usize);
                if page.more {
                    assert!(!page.entries.is_empty() && entries.starts_with(&page.entries));
                    hits.pages += 1;
                } else {
                    assert_eq!(page.entries, entries, "{inode} after {after}");
                    hits.last_pages += 1;
                }
            }
        }
    }
}

fn name_of(entry: &ListEntry) -> String {
    entry.text().to_string().trim_end_matches('/').to_owned()
}

fn check_runs(run_count: u16) {
    let mut hits = Hits::default();
    for seed in 0..run_count {
        println!("seed {seed}");

        // A small cache has space for about two directories.
        let bytes_max = if seed % 4 == 0 { 2000 } else { 1 << 20 };
        let mut run = Run::new(seed, bytes_max);
        for _ in 0..STEPS_PER_RUN {
            run.step();
            run.check_answers(&mut hits);
            assert!(run.cache.bytes() <= bytes_max);
        }

        // The table knows every cached lease, and every counted byte belongs to one.
        run.invalidate(BTreeSet::from([Invalidation::Tree(InodeId::ROOT)]), None);
        run.renew();
        assert_eq!(run.cache.bytes(), 0);
        assert_eq!(run.table.counts(run.now).leases, 0);
    }

    let counts = [hits.inodes, hits.names, hits.absent_names, hits.pages, hits.last_pages];
    assert!(counts.iter().all(|count| *count > 10 * usize::from(run_count)), "{hits:?}");
}

#[test]
fn the_cache_agrees_with_a_reference_tree() {
    check_runs(60);
}

#[test]
#[ignore = "needs an optimised build; .ci/nightly runs it"]
fn the_cache_agrees_with_many_reference_trees() {
    check_runs(3000);
}
