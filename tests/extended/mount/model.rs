//! Promise 103: random operations have the same results as on a local file.
//!
//! `MOUNT_SEED` and `MOUNT_STEPS` choose another run.

use dfs_tests::cluster::bytes;
use dfs_tests::mount::{MIB, Mounted, variable};
use dfs_tests::needs;
use memmap2::{MmapMut, MmapOptions};
use rustix::fs::{Advice, FallocateFlags, SeekFrom, copy_file_range, fadvise, fallocate, seek};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;

/// One operation. All numbers are random.
#[derive(Clone, Copy, Debug)]
struct Step {
    kind: u64,
    offset: u64,
    length: u64,
}

pub fn open(path: &Path) -> io::Result<File> {
    File::options().read(true).write(true).create(true).truncate(false).open(path)
}

#[allow(unsafe_code, reason = "mappings are under test")]
pub fn map(file: &File, offset: u64, length: usize) -> io::Result<MmapMut> {
    // SAFETY: nothing else changes the file while the mapping exists.
    unsafe { MmapOptions::new().offset(offset).len(length).map_mut(file) }
}

/// Copies a range with copy_file_range(2), up to the end of the source.
pub fn copy(source: &File, mut from: u64, target: &File, mut to: u64, length: u64) -> io::Result<()> {
    let end = to + length;
    while to < end {
        let rest = (end - to) as usize;
        if copy_file_range(source, Some(&mut from), target, Some(&mut to), rest)? == 0 {
            break;
        }
    }
    Ok(())
}

/// Reads like a program that skips holes.
fn read_data(file: &File, offset: u64, read: &mut [u8]) -> io::Result<()> {
    let (mut next, end) = (offset, offset + read.len() as u64);
    while let Some(start) = seek(file, SeekFrom::Data(next)).ok().filter(|start| *start < end) {
        next = seek(file, SeekFrom::Hole(start))?.min(end);
        file.read_exact_at(&mut read[(start - offset) as usize..(next - offset) as usize], start)?;
    }
    Ok(())
}

/// Returns the size of the file afterwards, and what was read.
fn perform(path: &Path, file: &mut File, Step { kind, offset, length }: Step) -> io::Result<(u64, Vec<u8>)> {
    let within = length.min(file.metadata()?.len().saturating_sub(offset)) as usize;
    let (new, mut read) = (|length| bytes(length, offset + kind), vec![0; within]);
    match kind {
        0..250 => file.write_all_at(&new(length as usize), offset)?,
        250..330 if within > 0 => map(file, offset, within)?.copy_from_slice(&new(within)),
        330..430 if within > 0 => read.copy_from_slice(&map(file, offset, within)?),
        430..480 => file.set_len(offset)?,
        480..510 => fallocate(&*file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, offset, length)?,
        510..530 => File::options().append(true).open(path)?.write_all(&new(length as usize))?,
        530..550 => file.sync_all()?,
        550..560 => *file = open(path)?,
        560..565 => file.set_len(0)?,
        // Large enough to be uploaded while it is written.
        565 => file.set_len(0).and_then(|()| file.write_all_at(&new(6 * MIB), 0))?,
        // Otherwise, most reads would never reach the mount.
        566..660 => fadvise(&*file, 0, None, Advice::DontNeed)?,
        660..670 => fallocate(&*file, FallocateFlags::empty(), offset, length)?,
        // Only ranges of 64 KiB or more are shared. Those within one file must not overlap.
        670..675 => copy(file, offset / 4, file, offset / 4 + 70_000 + length, 70_000)?,
        675..680 => copy(file, offset / 2 + 70_000, file, length.min(offset / 2), 70_000)?,
        680..685 => copy(file, offset / 4, &open(&path.with_extension("copy"))?, length / 2, offset)?,
        685..690 => copy(&open(&path.with_extension("copy"))?, length / 2, file, offset / 2, offset)?,
        690..740 => read_data(file, offset, &mut read)?,
        _ => file.read_exact_at(&mut read, offset)?,
    }
    Ok((file.metadata()?.len(), read))
}

pub fn compare(seed: u64, steps: u64) {
    let mount = Mounted::shared();
    let other = mount.again(&[]);
    let (model, tested) = (mount.local.path().join("model"), mount.path("f"));
    let (mut local, mut mounted) = (open(&model).unwrap(), open(&tested).unwrap());
    for number in 1..=steps {
        let random = bytes(40, seed << 32 | number);
        let draw = |index: usize, bound: u64| (u64::from_le_bytes(random.as_chunks().0[index]) >> 8) % bound;
        let step = Step { kind: draw(1, 1000), offset: draw(2, 300_000), length: 1 + draw(3, 1 << draw(4, 18)) };
        let place = format!("seed {seed}, step {number}: {step:?}");
        assert!(
            perform(&tested, &mut mounted, step).expect(&place) == perform(&model, &mut local, step).unwrap(),
            "{place}"
        );
        if number % 100 == 0 {
            mounted.sync_all().expect(&place);
            assert!(fs::read(other.path("f")).expect(&place) == fs::read(&model).unwrap(), "another mount, {place}");
        }
    }
}

#[test]
fn random_operations_agree_with_a_local_file() {
    needs!();
    compare(variable("MOUNT_SEED", 1), variable("MOUNT_STEPS", 2_500));
}
