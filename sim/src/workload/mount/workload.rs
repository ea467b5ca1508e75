//! Random calls on the shared tree. They use few names, so that the interfaces often collide.
//!
//! The calls avoid cases with more than one correct result: two writers of one file, changing a
//! name that another mount has not committed yet, and removing a directory that a program uses.

use super::SharedTree;
use super::call::{Access, Call, Descriptor, Interface, split};
use crate::check::verdict::Verdict;
use crate::world::random::Random;
use std::ops::Range;

/// Number of files that the programs of one mount keep open.
const DESCRIPTORS: u64 = 3;
/// Size of a large write, in bytes. A mount uploads such a file while it is written.
const LARGE_BYTES: u64 = 5 * 1024 * 1024;
/// Probability of a large write, in parts per million.
const LARGE_PPM: u32 = 15_000;

/// Probability that a write is a run of small synced ones, in parts per million.
const SYNCED_RUN_PPM: u32 = 150_000;

const ACCESSES: [Access; 9] = [
    Access::READ,
    Access::READ,
    Access::UPDATE,
    Access::REWRITE,
    Access::APPEND,
    Access(libc::O_RDWR | libc::O_CREAT),
    Access(libc::O_RDWR | libc::O_CREAT | libc::O_EXCL),
    Access(libc::O_RDWR | libc::O_CREAT | libc::O_TRUNC),
    Access(libc::O_RDWR | libc::O_APPEND),
];

impl SharedTree<'_> {
    /// Makes one random call, or sometimes the same call through all interfaces at once.
    ///
    /// # Errors
    /// The result does not match the model.
    pub async fn step(&mut self, random: &mut Random) -> Verdict {
        // Draw calls until the model can predict one.
        loop {
            let interface = *pick(&Interface::ALL, random);
            let call = match interface {
                Interface::MountA | Interface::MountB if random.chance(600_000) => {
                    self.draw_file_call(interface, random)
                }
                _ => self.draw_path_call(interface, random),
            };

            // A race includes the plain client, which has no working directory and needs absolute
            // paths.
            let is_absolute = call.changed_paths().iter().all(|path| path.starts_with('/'));
            let is_race = random.chance(300_000)
                && is_absolute
                && self.is_predictable(Interface::Client, &call);
            match &call {
                Call::AppendFile(path, _) if is_race => {
                    return self.race_appends(path, random.within(8..=5_000)).await;
                }
                Call::MakeDirectory(path) if is_race => return self.race_directories(path).await,
                Call::Write(descriptor, offset, _)
                    if self.is_predictable(interface, &call) && random.chance(SYNCED_RUN_PPM) =>
                {
                    return Box::pin(self.sync_often(interface, *descriptor, *offset, random))
                        .await;
                }
                _ if self.is_predictable(interface, &call) => {
                    return self.call(interface, call).await;
                }
                _ => {}
            }
        }
    }

    /// Writes and syncs so often that the file gets a journal. The next calls meet its records.
    async fn sync_often(
        &mut self,
        interface: Interface,
        descriptor: Descriptor,
        start: u64,
        random: &mut Random,
    ) -> Verdict {
        for _ in 0..random.within(12..=20) {
            let bytes = self.new_content(random.within(8..=300));
            let write = Call::Write(descriptor, start + random.within(0..=1_000), bytes);
            for call in [write, Call::Sync(descriptor)] {
                // A call that fails for a fault ends the programs, and closes their files.
                let is_open = self.model.describe(interface, descriptor).is_some();
                if !is_open || !self.is_predictable(interface, &call) {
                    return Ok(());
                }
                self.call(interface, call).await?;
            }
        }
        Ok(())
    }

    /// Draws a call that takes a path.
    fn draw_path_call(&mut self, interface: Interface, random: &mut Random) -> Call {
        // File names begin with `f`, and directory names with `d`.
        let file = self.draw_path(interface, "f", random);
        let directory = self.draw_path(interface, "d", random);

        match random.within(0..=99) {
            0..=7 => Call::MakeDirectory(directory),
            8..=10 => Call::RemoveDirectory(directory),
            11..=13 => Call::Rename(directory, self.draw_path(interface, "d", random)),
            14 => Call::Exchange(directory, self.draw_path(interface, "d", random)),
            15..=17 if interface != Interface::Client => Call::ChangeDirectory(directory),
            15..=25 => Call::List(split(&file).0.to_owned()),
            26..=29 => Call::Identify(file),
            30..=35 => Call::Unlink(file),
            36..=42 => Call::Rename(file, self.draw_path(interface, "f", random)),
            43..=45 => Call::Exchange(file, self.draw_path(interface, "f", random)),
            46..=59 => Call::WriteFile(file, self.new_content(draw_length(random))),
            60..=71 => Call::AppendFile(file, self.new_content(random.within(1..=10_000))),
            72..=77 => Call::Link(file, self.draw_path(interface, "f", random)),
            _ => Call::ReadFile(file),
        }
    }

    /// Draws a call on a random descriptor. If the descriptor is unused, the call usually opens it.
    fn draw_file_call(&mut self, interface: Interface, random: &mut Random) -> Call {
        let descriptor: Descriptor = random.within(1..=DESCRIPTORS);
        let Some((access, size)) = self.model.describe(interface, descriptor) else {
            return match random.within(0..=99) {
                0..=1 => Call::Kill,
                2..=7 => Call::DropCaches,
                // Never idle under faults. The model expects a write-back meanwhile, but a fault
                // can delay it indefinitely.
                8..=10 if !self.expects_faults => Call::Idle,
                _ => Call::Open(
                    descriptor,
                    self.draw_path(interface, "f", random),
                    *pick(&ACCESSES, random),
                ),
            };
        };

        let range = draw_range(size, random);
        // If the open mode forbids the drawn call, a later arm applies.
        match random.within(0..=99) {
            0..=34 if access.writes() => {
                Call::Write(descriptor, range.start, self.new_content(range.end - range.start))
            }
            35..=39 if access.writes() => {
                Call::Write(descriptor, size, self.new_content(draw_length(random).max(1)))
            }
            40..=46 if access.writes() => {
                Call::Truncate(descriptor, *pick(&[0, range.start, range.end], random))
            }
            47..=50 if access.writes() => Call::PunchHole(descriptor, range),
            0..=69 if access.reads() => Call::Read(descriptor, range),
            70..=81 => Call::Sync(descriptor),
            _ => Call::Close(descriptor),
        }
    }

    /// Draws the path of a file (`kind` is `"f"`) or of a directory (`"d"`).
    ///
    /// The parent directory usually exists.
    fn draw_path(&self, interface: Interface, kind: &str, random: &mut Random) -> String {
        let is_relative = interface != Interface::Client && random.chance(250_000);
        let mut path = if is_relative { "." } else { "" }.to_owned();
        // Descend a random number of levels, and 5% of the time even into a missing directory.
        while random.chance(400_000) {
            let subdirectory = format!("{path}/d{}", random.within(0..=1));
            if self.model.exists(interface, &subdirectory) || random.chance(50_000) {
                path = subdirectory;
            }
        }

        let number_max = if kind == "d" { 1 } else { 2 };
        format!("{path}/{kind}{}", random.within(0..=number_max))
    }

    /// Returns true if the model can predict the call's result.
    fn is_predictable(&self, interface: Interface, call: &Call) -> bool {
        let model = &self.model;
        let changed_paths = call.changed_paths();

        // The plain client creates missing parents, which the model does not simulate. So its calls
        // need existing directories.
        let directories_exist = match call {
            Call::List(path) => model.exists(interface, path),
            _ => changed_paths.iter().all(|path| model.exists(interface, split(path).0)),
        };

        // The result is ambiguous if a file would get a second writer, or if a directory in use
        // might be removed.
        let is_ambiguous = match call {
            // The plain client replaces the file, so it does not become a second writer.
            Call::WriteFile(..) if interface == Interface::Client => false,
            Call::Open(..) | Call::WriteFile(..) | Call::AppendFile(..) => {
                changed_paths.iter().any(|path| model.is_written(interface, path))
            }
            Call::RemoveDirectory(path) => model.is_empty_and_used(interface, path),
            Call::Rename(from, to) | Call::Exchange(from, to) if call.moves_directory() => {
                // Linux rejects a move between a directory and its own subtree without asking the
                // mount.
                let is_nested = model.contains(interface, from, split(to).0)
                    || model.contains(interface, to, from);
                is_nested || model.is_empty_and_used(interface, to)
            }
            _ => false,
        };

        // A new file that another mount has not committed yet may or may not be visible.
        let is_stored = changed_paths.iter().all(|path| !model.is_unstored(interface, path));
        is_stored && !is_ambiguous && (interface != Interface::Client || directories_exist)
    }
}

fn draw_length(random: &mut Random) -> u64 {
    if random.chance(LARGE_PPM) {
        LARGE_BYTES
    } else {
        *pick(&[0, 1, 100, 4096, 10_000, 10_000, 70_000], random)
    }
}

/// Draws a non-empty range that usually begins within a file of `size` bytes.
fn draw_range(size: u64, random: &mut Random) -> Range<u64> {
    let start = random.within(0..=size + size / 8);
    let length_max = *pick(&[10, 5_000, 80_000], random);
    start..start + random.within(1..=length_max)
}

fn pick<'c, T>(choices: &'c [T], random: &mut Random) -> &'c T {
    &choices[random.index(choices.len())]
}
