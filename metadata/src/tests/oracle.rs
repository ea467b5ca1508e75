//! Runs random histories, and checks that the state machine and a simple model agree, however
//! entries are batched.

mod quota;
mod request;
mod step;

use super::super::record::{DirectoryState, InodeBody, InodePlace, InodeRecord};
use super::group_index::scan;
use super::model::{Model, comparable, comparable_entry};
use super::*;
use crate::repair::{FileStatus, RecordedNeed, ScanRange};
use dfs_core::limit::{REQUEST_KEPT_MS, RESERVED_IDS_MS};
use proptest::collection::vec;
use proptest::prelude::*;
use step::{Step, histories};

const NODES: u64 = 4;

/// The state machine and the model after the same steps.
struct Run {
    machine: Machine,
    model: Model,
    /// The size of each revision that has ever existed.
    sizes: BTreeMap<Revision, u64>,
}

impl Run {
    fn new() -> Run {
        Run {
            machine: Machine::with_nodes(NODES),
            model: Model::new(NODES),
            sizes: BTreeMap::new(),
        }
    }

    /// Applies a step to the state machine and the model, and returns the result on which they
    /// agree.
    ///
    /// A mismatch is returned as an error, because panics would make shrinking slow and noisy.
    fn play(&mut self, step: &Step) -> Result<Result<Outcome, Refusal>, TestCaseError> {
        match step {
            Step::Wait { seconds } => {
                self.machine.wait(seconds * 1000);
                self.model.now = self.machine.now;

                // The model drops all expired results at once, so tick until the state machine has
                // dropped them too.
                let is_expired = |oldest: ClusterTime| self.model.now - oldest.0 > REQUEST_KEPT_MS;
                while counters(&self.machine.state).unwrap().oldest_request.is_some_and(is_expired)
                {
                    self.machine.wait(0);
                }
            }
            // A change uploads a small blob, which needs a reserved blob number.
            Step::Change { .. } if self.needs_blob_numbers() => {
                self.play(&Step::Reserve)?.unwrap();
            }
            _ => {}
        }

        let entry = self.entry(step);
        let expected = self.model.apply(&entry);
        feed::check_events(&self.machine, &entry);
        let outcome = self.machine.execute(entry.clone());
        prop_assert_eq!(outcome.clone().map(comparable), expected.map(comparable), "{:?}", entry);

        // A revision never changes its size.
        if let Ok(Outcome::CheckedCommit(Committed { file, .. })) = &outcome {
            prop_assert_eq!(*self.sizes.entry(file.revision()).or_insert(file.size), file.size);
        }
        Ok(outcome)
    }

    /// Returns true if no blob numbers are reserved, or the last reservation is past half its
    /// lifetime.
    fn needs_blob_numbers(&self) -> bool {
        self.model
            .reserved
            .last()
            .is_none_or(|reservation| reservation.until.0 < self.model.now + RESERVED_IDS_MS / 2)
    }

    /// Compares the results of all queries about names and inodes.
    fn check_names(&self) -> Result<(), TestCaseError> {
        let Run { machine, model, .. } = self;
        let normalize = |entries: Vec<ListEntry>| {
            Vec::from_iter(entries.into_iter().map(|entry| (entry.text(), comparable_entry(entry))))
        };
        prop_assert_eq!(
            normalize(machine.list("", None, 1000).entries),
            normalize(model.listing())
        );
        prop_assert_eq!(machine.row_count(ENTRIES.number()), model.names.len());
        for (text, inode) in &model.names {
            prop_assert_eq!(machine.inode(text), *inode);
        }

        // Look up every id except the root's, and one id that is still unused.
        for inode in (2..=model.last_inode + 1).map(InodeId) {
            let entry = machine.find(&FileTarget::Inode(inode)).unwrap().map(comparable_entry);
            prop_assert_eq!(entry, model.find(inode).map(comparable_entry), "inode {}", inode);
        }

        let trash_items = machine.deleted("", 3).into_iter().map(|item| {
            (item.entry.text().to_string(), item.entry.inode(), item.reason, item.left_ms)
        });
        prop_assert_eq!(trash_items.collect::<Vec<_>>(), model.restorable());

        let open_uploads = model.uploads.values().filter(|upload| upload.is_open).count() as u64;
        let (files, bytes) = model.totals();
        prop_assert_eq!(machine.totals(), [files, bytes, open_uploads, NODES]);
        Ok(())
    }

    /// Compares the content of every revision, and the state of every blob.
    fn check_bytes(&self) -> Result<(), TestCaseError> {
        let Run { machine, model, sizes } = self;
        for revision in sizes.keys().copied() {
            let extents = machine.all_extents(revision).ok();
            let content = extents.map(|list| model::Content::of_extents(&list, sizes[&revision]));
            prop_assert_eq!(content, model.content(revision), "revision {}", revision);
        }

        let files: BTreeSet<InodeId> = sizes.keys().map(|revision| revision.inode).collect();
        let blobs_by_inode: Vec<_> =
            files.into_iter().map(|inode| (inode, model.readable_blobs(inode))).collect();
        for (blob, upload) in model.uploads.iter().filter(|(_, upload)| !upload.is_open) {
            // A blob can be located only through a file that uses it.
            for (inode, blobs) in &blobs_by_inode {
                let mut groups = machine.locate_in(*inode, *blob).ok();
                for group in groups.iter_mut().flatten() {
                    group.holders.sort_by_key(|holder| holder.node);
                }
                prop_assert_eq!(
                    groups,
                    blobs.contains(blob).then(|| upload.locate(*blob)),
                    "blob {} of {}",
                    blob,
                    inode
                );
            }

            let is_readable = blobs_by_inode.iter().any(|(_, blobs)| blobs.contains(blob));
            let status = if !is_readable {
                FileStatus::Gone
            } else if model.is_visible(*blob) {
                FileStatus::Visible
            } else {
                FileStatus::Removed
            };
            prop_assert_eq!(
                group_facts(&machine.state, &[(*blob, GroupIndex(0))]).unwrap()[0].purpose,
                status
            );
        }

        let blobs = BLOBS.range(..).keys(&machine.state, 1000).unwrap();
        prop_assert_eq!(
            BTreeSet::from_iter(&blobs),
            model.uploads.keys().chain(&model.freed).collect::<BTreeSet<_>>()
        );
        let freed = freed_blobs(&machine.state, 0, u64::MAX).unwrap().blobs;
        prop_assert_eq!(
            &freed.iter().map(|blob| blob.number).collect::<BTreeSet<_>>(),
            &model.freed
        );
        Ok(())
    }

    /// Returns each inode's ctime, and a description of the fields whose change must raise the
    /// ctime.
    fn inodes(&self) -> BTreeMap<InodeId, (FileTime, String)> {
        let describe = |(id, record): (InodeId, InodeRecord)| {
            let body = match &record.body {
                InodeBody::File(version, _) => (version.commit.0, version.size),
                InodeBody::Directory(DirectoryState { entries, subdirectories, .. }) => {
                    (*entries, *subdirectories)
                }
            };
            // Ignore an inode's key in the trash, which can change without a new ctime.
            let place = Some(&record.place).filter(|place| !matches!(place, InodePlace::Trash(_)));
            (id, (record.changed, format!("{:?} {place:?} {body:?}", record.attributes)))
        };

        INODES
            .range(..)
            .rows(&self.machine.state, 1000)
            .unwrap()
            .into_iter()
            .map(describe)
            .collect()
    }
}

/// Checks that the group indexes list the same groups as the model.
fn check_group_index(machine: &Machine, model: &Model) -> Result<(), TestCaseError> {
    let groups_in =
        |range: ScanRange| scan(machine, range, 3).into_iter().map(|(blob, group)| (blob, group.0));
    for node in (0..NODES + 2).map(NodeId) {
        prop_assert_eq!(
            groups_in(ScanRange::OnNode(node)).collect::<BTreeSet<_>>(),
            model.placed_on(node)
        );
    }

    let (under_replicated, unchecked) = model.needing_repair();
    prop_assert_eq!(
        groups_in(ScanRange::Needing(RecordedNeed::Copies)).collect::<BTreeSet<_>>(),
        under_replicated
    );
    prop_assert_eq!(
        groups_in(ScanRange::Needing(RecordedNeed::Checks)).collect::<BTreeSet<_>>(),
        unchecked
    );
    Ok(())
}

/// Applies the steps to the state machine and the model, and compares them after each accepted
/// step.
fn check_history(steps: &[Step]) -> Result<(), TestCaseError> {
    let mut run = Run::new();
    let mut inodes_before = BTreeMap::new();

    for step in steps {
        if run.play(step)?.is_err() {
            continue;
        }

        run.check_names()?;
        run.check_bytes()?;
        check_group_index(&run.machine, &run.model)?;
        consistency::check(&run.machine.state);

        // Each inode is either unchanged or has a later ctime.
        let inodes_after = run.inodes();
        for (inode, current) in &inodes_after {
            let is_valid_predecessor =
                |earlier: &(FileTime, String)| earlier == current || earlier.0 < current.0;
            prop_assert!(
                inodes_before.get(inode).is_none_or(is_valid_predecessor),
                "the ctime of inode {}",
                inode
            );
        }
        inodes_before = inodes_after;
    }

    check_last_entries(&run.machine, 2);
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, max_shrink_iters: 2_000, ..ProptestConfig::default() })]

    #[test]
    fn the_state_machine_behaves_like_a_simple_model(steps in histories(1..70)) {
        check_history(&steps)?;
    }

    #[test]
    fn the_same_log_in_any_batches_gives_the_same_state(
        steps in histories(1..40), sizes in vec(1_usize..9, 1..10),
    ) {
        let mut run = Run::new();
        steps.iter().try_for_each(|step| run.play(step).map(drop))?;
        let machine = run.machine;

        // Replay the log in batches of random sizes, each applied to one overlay.
        let mut state = Memory::default();
        let mut log = &machine.log[..];
        for size in sizes.iter().cycle() {
            let (batch, rest) = log.split_at((*size).min(log.len()));
            let mut overlay = StateOverlay::new(&state);
            for entry in batch {
                let change = apply(&overlay, entry).unwrap();
                let _ = overlay.add(change);
            }
            let changes = overlay.into_changes();
            state.write(changes);
            log = rest;
            if log.is_empty() {
                break;
            }
        }

        prop_assert_eq!(state.pairs, machine.state.pairs);
    }
}

/// Checks the test generator: its random steps must produce each of the results listed below.
#[test]
fn the_random_histories_reach_every_outcome() {
    use proptest::strategy::ValueTree;
    use proptest::test_runner::TestRunner;

    let mut missing = vec![
        "Ok(CreateUpload",
        "Ok(PlaceGroup",
        "Replace with 0 links",
        "Replace with 1 links",
        "Replace with 2 links",
        "InPlace with 0 links",
        "InPlace with 2 links",
        "Append with 2 links",
        "Merge with 0 links",
        "Merge with 2 links",
        "Ok(MakeLink(File",
        "Ok(MakeLink(Directory",
        "Ok(Purge(Purged { files: 2",
        "Ok(DeleteFile",
        "Ok(DeleteFiles([true",
        "Ok(RecordCopies",
        "Ok(RecordReceipts",
        "Ok(ReclaimSpace(true",
        "Ok(ExchangeNames([File",
        "Ok(ExchangeNames([Directory",
        "Ok(MoveName(File",
        "Ok(MoveName(Directory",
        "Ok(TakeOverUpload(Nothing",
        "Ok(TakeOverUpload(Other",
        "Ok(TakeOverUpload(Resumed",
        "Err(NameExists",
        "Err(NameConflict",
        "Err(Replaced",
        "Err(StaleEpoch",
        "Err(BadReport",
        "Err(Incomplete",
        "Err(UploadGone",
        "Err(TokenExpired",
        "Err(CopiesLost",
        "Err(OutcomeUnknown",
        "Err(NotFound",
        "Err(TooFewNodes",
        "Err(Malformed",
        "Err(DirectoryGone",
        "Err(DirectoryNotEmpty",
        "Err(LinkToDirectory",
        "Err(MoveIntoItself",
    ];

    let mut runner = TestRunner::deterministic();

    for _ in 0..200 {
        let mut run = Run::new();
        for step in histories(60..61).new_tree(&mut runner).unwrap().current() {
            let outcome = run.play(&step).unwrap();
            let reached: String = match (&run.machine.log.last().unwrap().command, &outcome) {
                (Command::CheckedCommit(commit), Ok(Outcome::CheckedCommit(committed))) => {
                    format!("{:?} with {} links", commit.mode, committed.file.links)
                }
                _ => format!("{outcome:?}").chars().take(32).collect(),
            };

            missing.retain(|prefix| !reached.starts_with(prefix));
            if missing.is_empty() {
                return;
            }
        }
    }

    panic!("{missing:?} are not reached");
}
