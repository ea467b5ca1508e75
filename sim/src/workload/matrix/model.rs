//! One model of files for all interfaces (client, mount and S3) and all kinds of places, and a run of random operations against it.
//!
//! The tests with real processes include this file too, so it uses only the standard library. `docs/FILES.md` has its rules.

use std::collections::BTreeMap;

/// The mode and the owner of the directory of each place.
pub const DIRECTORY_MODE: u32 = 0o750;
pub const DIRECTORY_OWNER: (u32, u32) = (10, 20);
/// The attribute after `setfacl --set u::rw,u:7:rw,g::r,o::-`.
pub const ACL: [u8; 44] = [
    2, 0, 0, 0, 1, 0, 6, 0, 255, 255, 255, 255, 2, 0, 6, 0, 7, 0, 0, 0, 4, 0, 4, 0, 255, 255, 255, 255, 16, 0, 6, 0,
    255, 255, 255, 255, 32, 0, 0, 0, 255, 255, 255, 255,
];
/// The user metadata of each PUT. The first entry describes the content, so a write removes it.
pub const METADATA: [&str; 2] = ["mtime", "colour"];

const NAMES: [&str; 2] = ["a", "b"];
const STEPS_PER_SNAPSHOT: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interface {
    Client,
    /// A shared mount, used by root.
    Mount,
    S3,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Place {
    Plain,
    Quota,
    Bucket,
    /// A bucket that gets snapshots. One of them is restored at the end.
    Snapshots,
    /// A bucket that is the source of a mirror. The target must show the same files through each interface, and refuse every change.
    Mirrored,
    Versioned,
    /// Each new version gets a retention.
    Locked,
}

impl Place {
    pub const ALL: [Place; 7] =
        [Place::Plain, Place::Quota, Place::Bucket, Place::Snapshots, Place::Mirrored, Place::Versioned, Place::Locked];

    pub fn directory(self) -> String {
        format!("doors-{self:?}").to_lowercase()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A mount empties the file and writes it, or creates it with the mode 0644. The other interfaces specify no mode and no owner.
    Store,
    Append,
    /// Moves the file to the name `other`, and replaces any file there. `Copy` replaces it too.
    Rename,
    Copy,
    Chmod,
    Chown,
    /// Sets [`ACL`].
    SetAcl,
    Delete,
    /// Replaces the file, if there is one.
    Undelete,
}

/// What each interface can do, with the words of the manual.
pub const CELLS: [(Interface, Kind, &str); 15] = [
    (Interface::Client, Kind::Store, "`put --overwrite`"),
    (Interface::Client, Kind::Append, "`append`"),
    (Interface::Client, Kind::Rename, "`mv`"),
    (Interface::Client, Kind::Copy, "`cp`"),
    (Interface::Client, Kind::Delete, "`rm`"),
    (Interface::Client, Kind::Undelete, "`undelete`"),
    (Interface::Mount, Kind::Store, "`>`"),
    (Interface::Mount, Kind::Append, "`>>`"),
    (Interface::Mount, Kind::Rename, "rename(2)"),
    (Interface::Mount, Kind::Chmod, "`chmod`"),
    (Interface::Mount, Kind::Chown, "`chown`"),
    (Interface::Mount, Kind::SetAcl, "`setfacl`"),
    (Interface::Mount, Kind::Delete, "`rm`"),
    (Interface::S3, Kind::Store, "PUT"),
    (Interface::S3, Kind::Delete, "DELETE"),
];

/// Returns the reason if an interface refuses this kind of operation in this place by design.
pub fn refusal(place: Place, interface: Interface, kind: Kind) -> Option<&'static str> {
    match (interface, kind) {
        (Interface::S3, _) if place < Place::Bucket => Some("no bucket"),
        (_, Kind::Append) if place >= Place::Versioned => Some("a version never changes"),
        (_, Kind::Rename) if place >= Place::Versioned => Some("copy and delete"),
        _ => None,
    }
}

#[derive(Clone, Debug)]
pub struct Operation {
    pub interface: Interface,
    pub kind: Kind,
    pub name: &'static str,
    pub other: &'static str,
    pub bytes: Vec<u8>,
    pub mode: u32,
    pub owner: (u32, u32),
}

/// What is known about a file. The client shows only the bytes and the mode, and S3 only the bytes and the metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Facts {
    pub bytes: Vec<u8>,
    pub mode: u32,
    pub owner: (u32, u32),
    pub has_acl: bool,
    /// The entries of [`METADATA`] that the file has.
    pub metadata: Vec<&'static str>,
}

/// Access to one place through the client, a mount and S3.
pub trait Interfaces {
    async fn perform(&mut self, operation: &Operation) -> Result<(), String>;
    async fn look(&mut self, interface: Interface, name: &str) -> Result<Option<Facts>, String>;
    /// Returns the bytes of the files, and those of older versions.
    async fn usage(&mut self) -> Result<(u64, u64), String>;
    async fn take_snapshot(&mut self, name: &str) -> Result<(), String>;
    async fn restore_snapshot(&mut self, name: &str) -> Result<(), String>;
    /// Runs a round of the mirror, and returns the interfaces to its target.
    async fn mirror(&mut self) -> Result<&mut Self, String>;
}

#[derive(Default)]
struct Model {
    files: BTreeMap<&'static str, Facts>,
    /// The earlier files of each name, newest last. The flag is true if the entry stays in the trash when it is restored.
    trash: BTreeMap<&'static str, Vec<(Facts, bool)>>,
    /// The bytes of all versions that were ever stored.
    stored: u64,
}

impl Model {
    /// Returns false if the operation must fail, and then changes nothing.
    fn apply(&mut self, place: Place, operation: &Operation) -> bool {
        let &Operation { interface, kind, name, other, ref bytes, mode, owner } = operation;
        let (old, has_versions) = (self.files.get(name).cloned(), place >= Place::Versioned);
        match (kind, old) {
            _ if refusal(place, interface, kind).is_some() => return false,
            (Kind::Undelete, old) => {
                let trash = self.trash.entry(name).or_default();
                let Some((facts, stays)) = trash.last().cloned() else { return false };
                // A version that is not the newest comes back as a copy.
                if stays || has_versions && old.is_some() {
                    self.stored += facts.bytes.len() as u64;
                } else {
                    trash.pop();
                }
                self.replace(name, Some(facts), false);
            }
            (Kind::Store, old) => {
                let is_same_inode = interface == Interface::Mount && !has_versions;
                let mut facts = old.unwrap_or(match interface {
                    Interface::Mount => Facts { mode: 0o644, ..Facts::default() },
                    Interface::Client | Interface::S3 => {
                        Facts { mode: DIRECTORY_MODE & 0o666, owner: DIRECTORY_OWNER, ..Facts::default() }
                    }
                });
                facts.metadata.retain(|name| is_same_inode && *name != METADATA[0]);
                facts.metadata.extend(METADATA.into_iter().filter(|_| interface == Interface::S3));
                self.stored += bytes.len() as u64;
                self.replace(name, Some(Facts { bytes: bytes.clone(), ..facts }), is_same_inode);
            }
            (_, None) => return false,
            (Kind::Delete, Some(_)) => self.replace(name, None, false),
            (Kind::Rename | Kind::Copy, Some(facts)) => {
                self.files.retain(|it, _| *it != name || kind == Kind::Copy);
                self.stored += facts.bytes.len() as u64;
                self.replace(other, Some(facts), false);
            }
            (Kind::Append, Some(mut facts)) => {
                facts.bytes.extend(bytes);
                facts.metadata.retain(|name| *name != METADATA[0]);
                self.files.insert(name, facts);
            }
            (Kind::Chmod, Some(facts)) => drop(self.files.insert(name, Facts { mode, ..facts })),
            (Kind::Chown, Some(facts)) => drop(self.files.insert(name, Facts { owner, ..facts })),
            (Kind::SetAcl, Some(facts)) => drop(self.files.insert(name, Facts { mode: 0o660, has_acl: true, ..facts })),
        }
        true
    }

    fn replace(&mut self, name: &'static str, new: Option<Facts>, is_same_inode: bool) {
        self.trash.entry(name).or_default().extend(self.files.remove(name).map(|old| (old, is_same_inode)));
        self.files.extend(new.map(|facts| (name, facts)));
    }

    async fn check(&self, interfaces: &mut impl Interfaces, place: Place, names: &[&str]) -> Result<(), String> {
        let open = [Interface::Client, Interface::Mount, Interface::S3]
            .into_iter()
            .filter(|interface| refusal(place, *interface, Kind::Store).is_none());
        for (interface, name) in
            Vec::from_iter(open.flat_map(|interface| names.iter().map(move |name| (interface, *name))))
        {
            expect(interfaces, interface, name, self.files.get(name)).await?;
        }
        let current = self.files.values().map(|facts| facts.bytes.len() as u64).sum();
        let (expected, seen) =
            ((current, if place >= Place::Versioned { self.stored - current } else { 0 }), interfaces.usage().await?);
        if seen == expected { Ok(()) } else { Err(format!("the usage is {seen:?} instead of {expected:?}")) }
    }
}

async fn expect(
    interfaces: &mut impl Interfaces,
    interface: Interface,
    name: &str,
    facts: Option<&Facts>,
) -> Result<(), String> {
    let expected = facts.cloned().map(|facts| match interface {
        Interface::Client => Facts { bytes: facts.bytes, mode: facts.mode, ..Facts::default() },
        Interface::Mount => facts,
        Interface::S3 => Facts { bytes: facts.bytes, metadata: facts.metadata, ..Facts::default() },
    });
    let seen = interfaces.look(interface, name).await?;
    if seen == expected {
        Ok(())
    } else {
        Err(format!("{interface:?} shows {name} as {seen:?} instead of {expected:?}"))
    }
}

/// Checks each snapshot, which S3 does not show, and then restores the one with the number `restored`.
async fn check_snapshots(
    interfaces: &mut impl Interfaces,
    snapshots: &[BTreeMap<&'static str, Facts>],
    restored: usize,
) -> Result<(), String> {
    for (number, files) in snapshots.iter().enumerate() {
        for name in NAMES {
            for interface in [Interface::Client, Interface::Mount, Interface::S3] {
                let facts = files.get(name).filter(|_| interface != Interface::S3);
                expect(interfaces, interface, &format!(".snapshots/{number}/{name}"), facts).await?;
            }
        }
    }
    interfaces.restore_snapshot(&restored.to_string()).await?;
    Model { files: snapshots[restored].clone(), ..Model::default() }.check(interfaces, Place::Snapshots, &NAMES).await
}

/// Tries each cell in the target of a mirror. None may change it.
async fn check_read_only(target: &mut impl Interfaces, model: &Model) -> Result<(), String> {
    for (interface, kind, _) in CELLS {
        for [name, other] in [["a", "b"], ["b", "a"]] {
            let operation = Operation { interface, kind, name, other, bytes: vec![1], mode: 0o700, owner: (9, 9) };
            // Deleting a missing key may succeed, as it does in S3, because it changes nothing.
            let is_change = kind != Kind::Delete || model.files.contains_key(name);
            if target.perform(&operation).await.is_ok() && is_change {
                return Err(format!("{interface:?} {kind:?} {name} succeeds in the target"));
            }
        }
    }
    model.check(target, Place::Mirrored, &NAMES).await
}

/// Runs each cell `rounds` times in an empty place, in random order. `below` returns a random number below its argument.
pub async fn run(
    interfaces: &mut impl Interfaces,
    place: Place,
    rounds: usize,
    mut below: impl FnMut(usize) -> usize,
) -> Result<(), String> {
    // Add two more `undelete` calls to each round, because only they reveal what is in the trash.
    let round = CELLS.iter().map(|cell| (cell.0, cell.1)).chain([(Interface::Client, Kind::Undelete); 2]);
    let (mut cells, mut model, mut done) = (Vec::from_iter(round).repeat(rounds), Model::default(), Vec::new());
    let mut snapshots = Vec::new();
    while !cells.is_empty() {
        if place == Place::Snapshots && done.len() % STEPS_PER_SNAPSHOT == STEPS_PER_SNAPSHOT - 1 {
            interfaces.take_snapshot(&snapshots.len().to_string()).await?;
            snapshots.push(model.files.clone());
        }
        if place == Place::Mirrored && done.len() % STEPS_PER_SNAPSHOT == STEPS_PER_SNAPSHOT - 1 {
            let checked = model.check(interfaces.mirror().await?, place, &NAMES).await;
            checked.map_err(|error| format!("in the target {error}, after {}", done.join(", ")))?;
        }
        let ([name, other], at) = ([["a", "b"], ["a", "b"], ["b", "a"]][below(3)], below(cells.len()));
        let (interface, kind) = match cells[at] {
            (_, Kind::Store | Kind::Undelete) => cells.swap_remove(at),
            _ if model.files.contains_key(name) => cells.swap_remove(at),
            _ => ([Interface::Client, Interface::Mount, Interface::S3][below(3)], Kind::Store),
        };
        let (bytes, owner) = (vec![done.len() as u8; 1 + below(9)], (below(5) as u32, below(5) as u32));
        let operation = Operation { interface, kind, name, other, bytes, mode: [0o600, 0o640, 0o755][below(3)], owner };
        done.push(format!("{interface:?} {kind:?} {name}"));
        let checked = match (interfaces.perform(&operation).await, model.apply(place, &operation)) {
            (Ok(()), false) => Err("it succeeds".to_owned()),
            (Err(error), true) => Err(error),
            _ => {
                model
                    .check(
                        interfaces,
                        place,
                        &[name, other][..1 + usize::from(matches!(kind, Kind::Rename | Kind::Copy))],
                    )
                    .await
            }
        };
        checked.map_err(|error| format!("{place:?}: {error}, after {}", done.join(", ")))?;
    }
    let checked = match place {
        Place::Snapshots => check_snapshots(interfaces, &snapshots, below(snapshots.len())).await,
        Place::Mirrored => check_read_only(interfaces.mirror().await?, &model).await,
        _ => Ok(()),
    };
    checked.map_err(|error| format!("{error}, after {}", done.join(", ")))
}
