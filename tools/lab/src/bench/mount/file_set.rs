//! The test files of `bench mount`.
//!
//! A file's name and contents follow from its number. All runs therefore do the same work, and a
//! check needs no stored copy.

use super::runner::Runner;
use dfs_client::failure::Failure;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// Size of a small file, and of a random read.
pub const BLOCK_BYTES: usize = 4096;
/// One source file in this many contains the word `TODO`.
pub const TODO_INTERVAL: u32 = 16;
/// One source file in this many differs between the two git branches.
const EDIT_INTERVAL: u32 = 8;
/// The sizes of source files repeat this pattern. As in real trees, most files are small.
const SOURCE_SIZES_BYTES: [usize; 11] =
    [300, 900, 1500, 2200, 3000, 4000, 5500, 8000, 12_000, 20_000, 55_000];

/// Random lower-case words, from which all contents are cut.
static TEXT: LazyLock<Vec<u8>> = LazyLock::new(|| {
    const ALPHABET: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz     \n";
    let mut bytes = vec![0; 1 << 20];
    ChaCha8Rng::seed_from_u64(0).fill_bytes(&mut bytes);
    bytes.into_iter().map(|byte| ALPHABET[usize::from(byte) % ALPHABET.len()]).collect()
});

/// What the files of a set look like.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    /// A source tree with ten files per directory.
    Source,
    /// The source tree on its second git branch.
    EditedSource,
    /// Files of one block, all in one directory.
    Small,
    /// Python modules, ten per package. Each defines its number as `NUMBER`.
    Module,
}

/// The files with the numbers `0..count`.
#[derive(Clone, Copy, Debug)]
pub struct FileSet {
    pub kind: FileKind,
    pub count: u32,
}

impl FileSet {
    /// Returns a file's relative path. The files of one directory have consecutive numbers.
    fn path(self, number: u32) -> String {
        match self.kind {
            FileKind::Source | FileKind::EditedSource => {
                format!("part{}/lib{}/src{}/{number}.c", number / 1000, number / 100, number / 10)
            }
            FileKind::Small => format!("{number:06}"),
            FileKind::Module => format!("p{}/m{number}.py", number / 10),
        }
    }

    fn contents(self, number: u32) -> Vec<u8> {
        match self.kind {
            FileKind::Source | FileKind::EditedSource => {
                let size = SOURCE_SIZES_BYTES[number as usize % SOURCE_SIZES_BYTES.len()];
                let mut contents = text(number, size);
                if number.is_multiple_of(TODO_INTERVAL) {
                    contents.extend_from_slice(b"TODO\n");
                }
                if self.kind == FileKind::EditedSource && number.is_multiple_of(EDIT_INTERVAL) {
                    contents.extend_from_slice(b"edited\n");
                }
                contents
            }
            FileKind::Small => text(number, BLOCK_BYTES),
            FileKind::Module => {
                let functions = "def function(x): return x + NUMBER\n".repeat(30);
                format!("NUMBER = {number}\n{functions}").into_bytes()
            }
        }
    }

    /// Returns the total size of the files.
    pub fn bytes(self) -> u64 {
        (0..self.count).map(|number| self.contents(number).len() as u64).sum()
    }

    /// Writes all files and their directories below `root`.
    pub async fn write(self, runner: &Runner, root: PathBuf) -> Result<(), Failure> {
        let mut last_directory = PathBuf::new();
        let write_file = move |number| {
            let path = root.join(self.path(number));
            if let Some(directory) = path.parent().filter(|parent| *parent != last_directory) {
                fs::create_dir_all(directory).map_err(Failure::cannot("create", directory))?;
                last_directory = directory.to_owned();
            }

            fs::write(&path, self.contents(number)).map_err(Failure::cannot("write", &path))
        };
        runner.for_each(0..self.count, write_file).await
    }

    /// Reads all files below `root`, and fails if one is missing or has wrong contents.
    pub async fn verify(self, runner: &Runner, root: PathBuf) -> Result<(), Failure> {
        runner.for_each(0..self.count, move |number| self.verify_file(&root, number)).await
    }

    /// Reads one file, and fails if it is missing or has wrong contents. Blocks.
    pub fn verify_file(self, root: &Path, number: u32) -> Result<(), Failure> {
        let path = root.join(self.path(number));
        let contents = fs::read(&path).map_err(Failure::cannot("read", &path))?;
        (contents == self.contents(number)).ok_or_else(|| wrong_contents(&path))
    }
}

/// Returns `length` bytes of text that begin with `number`, so that no two texts are equal.
///
/// This is only a copy, and cheap enough to be a part of a measurement.
pub fn text(number: u32, length: usize) -> Vec<u8> {
    let mut bytes = format!("{number}\n").into_bytes();
    let start = number as usize * BLOCK_BYTES % (TEXT.len() - length);
    bytes.extend_from_slice(&TEXT[start..start + length - bytes.len()]);
    bytes
}

/// Generates the text now, so that no measurement includes this work.
pub fn prepare_text() {
    LazyLock::force(&TEXT);
}

/// Returns the numbers `0..count` in a random order, which is the same in every run.
pub fn shuffled(count: u32) -> Vec<u32> {
    let mut random = ChaCha8Rng::seed_from_u64(0);
    let mut numbers: Vec<u32> = (0..count).collect();
    numbers.sort_by_cached_key(|_| random.next_u64());
    numbers
}

/// The failure of a check that read other bytes than were written.
pub fn wrong_contents(path: &Path) -> Failure {
    Failure::integrity(format_args!("{} has the wrong contents", path.display()))
}
