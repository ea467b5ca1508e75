//! Makes random changes inside and outside two nested snapshot roots, and checks that no snapshot
//! changes.

use super::*;
use proptest::prelude::*;

const ROOT_NAMES: [&str; 3] = ["r", "r/n", "out"];
const DIRECTORIES: [&str; 6] = ["r", "r/d", "r/e", "r/n", "r/n/d", "out"];

/// One random change.
#[derive(Clone, Copy, Debug)]
struct Step {
    /// Selects the operation in [`Run::step`].
    kind: u8,
    /// Selects the file, directory or snapshot on which the operation acts.
    first: usize,
    /// Selects the second operand, such as the destination of a move.
    second: usize,
    /// The byte offset of an edit.
    offset: u64,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = (0..26_u8, 0..60_usize, 0..60_usize, 0..20_u64);
    proptest::collection::vec(
        step.prop_map(|(kind, first, second, offset)| Step { kind, first, second, offset }),
        30..90,
    )
}

/// A snapshot, and the contents that its root had when it was taken.
struct ExpectedSnapshot {
    root: &'static str,
    name: String,
    contents: Contents,
}

impl ExpectedSnapshot {
    /// Returns the path prefix under which the snapshot's files are listed.
    fn prefix(&self) -> String {
        format!("{}/.snapshots/{}/", self.root, self.name)
    }
}

/// A state machine, and the files and snapshots that the steps have created in it.
struct Run {
    machine: Machine,
    /// Every file created so far, including deleted ones.
    files: Vec<InodeId>,
    snapshots: Vec<ExpectedSnapshot>,
}

impl Run {
    /// Tries one change. Refusals are mostly ignored, because a random change often does not fit
    /// the state.
    fn step(&mut self, Step { kind, first, second, offset }: Step) {
        let machine = &mut self.machine;
        let request = (1_u128 << 100) + machine.log.len() as u128;

        // Choose the operands: an existing name, and one of the four newest files.
        let directory = |number: usize| DIRECTORIES[number % DIRECTORIES.len()];
        let file_name = |number: usize| {
            format!("{}/{}", directory(number), ["a", "b"][number / DIRECTORIES.len() % 2])
        };
        let file_names =
            machine.names().into_iter().filter(|name| !name.ends_with('/')).collect::<Vec<_>>();
        let existing_name = file_names
            .get(first % file_names.len().max(1))
            .cloned()
            .unwrap_or_else(|| file_name(first));
        let file = self.files.iter().rev().nth(first % 4).and_then(|id| machine.by_id(*id).ok());

        match (kind, file) {
            (0..=2, _) => self.files.extend(
                machine
                    .send(new_file(&file_name(first), Expect::Any, 20))
                    .ok()
                    .map(|file| file.inode),
            ),
            (3..=6, Some(file)) => _ = machine.send(write(&file, offset..offset + 5)),
            (7, Some(file)) => _ = machine.send(merge_of(&file, 0..file.size)),
            (8, Some(file)) => _ = machine.send(rewrite(&file, 10)),
            (9, Some(file)) => _ = machine.send(punch(&file, 0..file.size.min(offset + 1))),
            (10 | 11, Some(file)) => _ = machine.link(file.inode, &file_name(second)),
            (12 | 13, _) => _ = machine.delete(request, &existing_name),
            (14, _) => {
                _ = machine.once(MoveName {
                    replaces: true,
                    ..move_of(&existing_name, &file_name(second))
                })
            }
            (15, _) if !ROOT_NAMES.contains(&directory(first)) => {
                _ = machine.rename(request, directory(first), directory(second))
            }
            // Restore a file's bytes from a snapshot, in place.
            (24 | 25, Some(file)) if !self.snapshots.is_empty() => {
                let snapshot = &self.snapshots[second % self.snapshots.len()];
                let past_files = list_in(machine, &snapshot.prefix());
                if let Some(past) =
                    past_files.iter().find(|past| past.inode.original() == file.inode)
                {
                    _ = machine.send(copy_range(past, 0, &file, 0..past.size));
                }
            }
            (16, _) => machine.expire_all(),
            // Copy a file out of a snapshot.
            (17, _) => {
                let Some(snapshot) = self.snapshots.get(first % self.snapshots.len().max(1)) else {
                    return;
                };
                let past_files = list_in(machine, &snapshot.prefix());
                let source = past_files.get(second % past_files.len().max(1));
                let copy = source.and_then(|source| {
                    machine.send(copy_of(source, &file_name(second), Expect::Any)).ok()
                });
                self.files.extend(copy.map(|file| file.inode));
            }
            // Take a snapshot. Each of the nested roots is chosen twice as often as `out`.
            (18..=21, _) => {
                let root = ROOT_NAMES[first % 5 % 3];
                let name = format!("s{request}");
                while machine.apply(PrepareSnapshots { directory: by_name(root) })
                    == Ok(RootReadiness::Checking)
                {}
                if machine.take_snapshot(root, &name).is_ok() {
                    let contents = machine.contents(&format!("{root}/"));
                    self.snapshots.push(ExpectedSnapshot { root, name, contents });
                }
            }
            (22 | 23, _) if !self.snapshots.is_empty() => {
                let ExpectedSnapshot { root, name, .. } =
                    self.snapshots.remove(first % self.snapshots.len());
                machine.change_snapshot(root, &name, SnapshotAction::Delete).unwrap();
            }
            _ => {}
        }
    }

    /// Checks that the tables are consistent, and that each snapshot still has its original
    /// contents.
    fn check(&self) {
        consistency::check(&self.machine.state);
        for snapshot in &self.snapshots {
            assert_eq!(
                self.machine.contents(&snapshot.prefix()),
                snapshot.contents,
                "{} {}",
                snapshot.root,
                snapshot.name
            );
        }
    }

    /// Checks that the diff between each snapshot and the live state covers every changed name.
    ///
    /// The diff may cover a name through a renamed ancestor, or through another link to the same
    /// file.
    fn check_differences(&self) {
        for ExpectedSnapshot { root, name, contents: past_contents } in &self.snapshots {
            let live_contents = self.machine.contents(&format!("{root}/"));
            let differences = self.machine.differences(root, name, None);
            let attributes = |contents: &Contents, name: &String| {
                contents.get(name).map(|(attributes, origins)| (*attributes, origins.len()))
            };

            let all_names = past_contents.keys().chain(live_contents.keys());
            for changed_name in all_names
                .filter(|name| attributes(past_contents, name) != attributes(&live_contents, name))
            {
                let inode = self
                    .machine
                    .stat(format!("{root}/{changed_name}").trim_end_matches('/'))
                    .ok()
                    .map(|file| file.inode);

                let covers = |difference: &Difference| match &difference.kind {
                    DifferenceKind::Renamed(from) => [from, &difference.name]
                        .iter()
                        .any(|name| changed_name.as_bytes().starts_with(name)),
                    _ => {
                        difference.name[..] == *changed_name.as_bytes()
                            || Some(difference.inode) == inode
                    }
                };
                assert!(differences.iter().any(covers), "{changed_name} is not in {differences:?}");
            }
        }
    }

    /// Empties the trash, and checks that exactly the blobs of live files and snapshots remain.
    fn check_blobs(&mut self) {
        self.machine.expire_all();

        let live_contents = self.machine.contents("");
        let trees =
            self.snapshots.iter().map(|snapshot| &snapshot.contents).chain([&live_contents]);
        let mut needed_blobs = BTreeSet::<BlobNumber>::new();
        for (_, origins) in trees.flat_map(Contents::values) {
            needed_blobs.extend(origins.iter().flatten().map(|(blob, _)| *blob));
        }

        let rows = BLOBS.range(..).rows(&self.machine.state, usize::MAX).unwrap();
        let stored_blobs: BTreeSet<_> = rows
            .iter()
            .filter(|(_, blob)| blob.length().is_some())
            .map(|(number, _)| *number)
            .collect();
        assert_eq!(needed_blobs, stored_blobs);

        for blob in needed_blobs {
            let references =
                crate::find_references(&self.machine.access(), &FindReferences { blob }).unwrap();
            assert!(!references.is_empty());
        }
    }
}

/// Lists the files below a prefix, without the directories.
fn list_in(machine: &Machine, prefix: &str) -> Vec<FileInfo> {
    let page = crate::list(
        &machine.access(),
        &ListFiles { prefix: prefix.into(), after: None, limit: 99 },
    )
    .unwrap();
    page.entries
        .into_iter()
        .filter_map(|entry| if let ListEntry::File(file) = entry { Some(file) } else { None })
        .collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4))]

    #[test]
    fn each_snapshot_stays_what_its_directory_was_and_nothing_is_left_in_the_end(steps in steps()) {
        let mut run = Run { machine: Machine::with_nodes(3), files: Vec::new(), snapshots: Vec::new() };
        for (request, root) in (1..).zip(ROOT_NAMES) {
            run.machine.make_directory(request, root).unwrap();
        }

        for batch in steps.chunks(10) {
            for step in batch {
                run.step(*step);
            }
            run.check();
        }

        check_last_entries(&run.machine, 4);
        run.check_differences();
        run.check_blobs();

        while let Some(ExpectedSnapshot { root, name, .. }) = run.snapshots.pop() {
            run.machine.change_snapshot(root, &name, SnapshotAction::Delete).unwrap();
            run.check_blobs();
            run.check();
        }
        prop_assert_eq!(run.machine.past_rows(), 0);
    }
}
