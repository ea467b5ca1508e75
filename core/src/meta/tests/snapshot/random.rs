//! Random changes in and beside two nested roots. Each snapshot must stay what its directory was.

use super::*;
use proptest::prelude::*;

const ROOT_NAMES: [&str; 3] = ["r", "r/n", "out"];
const DIRECTORIES: [&str; 6] = ["r", "r/d", "r/e", "r/n", "r/n/d", "out"];

#[derive(Clone, Copy, Debug)]
struct Step {
    kind: u8,
    first: usize,
    second: usize,
    offset: u64,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = (0..26_u8, 0..60_usize, 0..60_usize, 0..20_u64);
    proptest::collection::vec(
        step.prop_map(|(kind, first, second, offset)| Step { kind, first, second, offset }),
        30..90,
    )
}

struct Run {
    machine: Machine,
    /// Each file that was created, also if it has no name now.
    files: Vec<InodeId>,
    /// The root, the name and the contents of each snapshot.
    snapshots: Vec<(&'static str, String, Contents)>,
}

impl Run {
    /// Makes one change. Most refusals only mean that it does not fit the state.
    fn step(&mut self, Step { kind, first, second, offset }: Step) {
        let (machine, request) = (&mut self.machine, 1 << 100);
        let request = request + machine.log.len() as u128;
        let directory = |number: usize| DIRECTORIES[number % DIRECTORIES.len()];
        let file_name = |number: usize| format!("{}/{}", directory(number), ["a", "b"][number / DIRECTORIES.len() % 2]);
        let named = machine.names().into_iter().filter(|name| !name.ends_with('/')).collect::<Vec<_>>();
        let some_name = named.get(first % named.len().max(1)).cloned().unwrap_or_else(|| file_name(first));
        let file = self.files.iter().rev().nth(first % 4).and_then(|id| machine.by_id(*id).ok());
        match (kind, file) {
            (0..=2, _) => {
                self.files.extend(machine.send(whole(&file_name(first), Expect::Any, 20)).ok().map(|file| file.inode))
            }
            (3..=6, Some(file)) => _ = machine.send(write(&file, offset..offset + 5)),
            (7, Some(file)) => _ = machine.send(merge_of(&file, 0..file.size)),
            (8, Some(file)) => _ = machine.send(rewrite(&file, 10)),
            (9, Some(file)) => _ = machine.send(punch(&file, 0..file.size.min(offset + 1))),
            (10 | 11, Some(file)) => _ = machine.link(file.inode, &file_name(second)),
            (12 | 13, _) => _ = machine.delete(request, &some_name),
            (14, _) => _ = machine.once(MoveName { replaces: true, ..move_of(&some_name, &file_name(second)) }),
            (15, _) if !ROOT_NAMES.contains(&directory(first)) => {
                _ = machine.rename(request, directory(first), directory(second))
            }
            (24 | 25, Some(file)) if !self.snapshots.is_empty() => {
                let (root, name, _) = &self.snapshots[second % self.snapshots.len()];
                let found = machine.list_in(&format!("{root}/.snapshots/{name}/"));
                if let Some(past) = found.iter().find(|past| past.inode.original() == file.inode) {
                    _ = machine.send(copy_range(past, 0, &file, 0..past.size));
                }
            }
            (16, _) => machine.expire_all(),
            (17, _) => {
                let Some((root, name, _)) = self.snapshots.get(first % self.snapshots.len().max(1)) else { return };
                let found = machine.list_in(&format!("{root}/.snapshots/{name}/"));
                let source = found.get(second % found.len().max(1));
                let copy =
                    source.and_then(|source| machine.send(copy_of(source, &file_name(second), Expect::Any)).ok());
                self.files.extend(copy.map(|file| file.inode));
            }
            (18..=21, _) => {
                let (root, name) = (ROOT_NAMES[first % 5 % 3], format!("s{request}"));
                while machine.apply(PrepareSnapshots { directory: by_name(root) }) == Ok(RootReadiness::Checking) {}
                if machine.take(root, &name).is_ok() {
                    self.snapshots.push((root, name, machine.contents(&format!("{root}/"))));
                }
            }
            (22 | 23, _) if !self.snapshots.is_empty() => {
                let (root, name, _) = self.snapshots.remove(first % self.snapshots.len());
                machine.act(root, &name, SnapshotAction::Delete).unwrap();
            }
            _ => {}
        }
    }

    fn check(&self) {
        consistency::check(&self.machine.state);
        for (root, name, contents) in &self.snapshots {
            assert_eq!(&self.machine.contents(&format!("{root}/.snapshots/{name}/")), contents, "{root} {name}");
        }
    }

    /// Each name that differs from the live one is in the difference, unless a directory above it or another link of it is.
    fn check_differences(&self) {
        for (root, name, then) in &self.snapshots {
            let (now, found) = (self.machine.contents(&format!("{root}/")), self.machine.differences(root, name, None));
            let attributes = |contents: &Contents, name: &String| {
                contents.get(name).map(|(attributes, origins)| (*attributes, origins.len()))
            };
            for changed in then.keys().chain(now.keys()).filter(|it| attributes(then, it) != attributes(&now, it)) {
                let inode =
                    self.machine.stat(format!("{root}/{changed}").trim_end_matches('/')).ok().map(|file| file.inode);
                let covers = |it: &Difference| match &it.kind {
                    DifferenceKind::Renamed(from) => {
                        [from, &it.name].iter().any(|name| changed.as_bytes().starts_with(name))
                    }
                    _ => it.name[..] == *changed.as_bytes() || Some(it.inode) == inode,
                };
                assert!(found.iter().any(covers), "{changed} is not in {found:?}");
            }
        }
    }

    /// Once the trash is empty, exactly the blobs of files and of snapshots are stored, and each has a reference.
    fn check_blobs(&mut self) {
        self.machine.expire_all();
        let live = self.machine.contents("");
        let all = self.snapshots.iter().map(|(.., contents)| contents).chain([&live]).flat_map(Contents::values);
        let needed = BTreeSet::from_iter(all.flat_map(|(_, origins)| origins.iter().flatten().map(|(blob, _)| *blob)));
        let stored = BLOBS.range(..).rows(&self.machine.state, usize::MAX).unwrap();
        assert_eq!(
            needed,
            stored.iter().filter(|(_, blob)| blob.length().is_some()).map(|(number, _)| *number).collect()
        );
        assert!(
            needed.into_iter().all(|blob| !self
                .machine
                .access()
                .find_references(&FindReferences { blob })
                .unwrap()
                .is_empty())
        );
    }
}

impl Machine {
    fn list_in(&self, prefix: &str) -> Vec<FileInfo> {
        let page = self.access().list(&ListFiles { prefix: prefix.into(), after: None, limit: 99 }).unwrap();
        page.entries
            .into_iter()
            .filter_map(|entry| if let ListEntry::File(file) = entry { Some(file) } else { None })
            .collect()
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(std::env::var("PROPTEST_CASES").map_or(24, |cases| cases.parse().unwrap())))]

    #[test]
    fn each_snapshot_stays_what_its_directory_was_and_nothing_is_left_in_the_end(steps in steps()) {
        let mut run = Run { machine: Machine::with_nodes(3), files: Vec::new(), snapshots: Vec::new() };
        for (request, root) in (1..).zip(ROOT_NAMES) {
            run.machine.make_directory(request, root).unwrap();
        }
        for some in steps.chunks(10) {
            some.iter().for_each(|step| run.step(*step));
            run.check();
        }
        run.check_differences();
        run.check_blobs();
        while let Some((root, name, _)) = run.snapshots.pop() {
            run.machine.act(root, &name, SnapshotAction::Delete).unwrap();
            run.check_blobs();
            run.check();
        }
        prop_assert_eq!(run.machine.past_rows(), 0);
    }
}
