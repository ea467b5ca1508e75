//! Saves dropped changes on the local disk: those of a stopped queue, and of failed retries.
//!
//! Each rescue gets a new directory that only the mount's user can enter. It contains `files/`,
//! with the paths that the files last had in the mount, and `changes.txt`, which lists all dropped
//! changes. Symbolic links are only listed, so no path leads out of that directory.

use crate::state::dirty::{DirtyBytes, FilePart};
use bytes::Bytes;
use dfs_client::NameBytes;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, PermissionsExt};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

const PRIVATE_MODE: u32 = 0o700;

/// The dropped changes of one queue.
#[derive(Default)]
pub struct Rescue {
    /// Why the changes were dropped.
    pub reason: String,
    /// One line for each change, oldest first.
    pub changes: Vec<String>,
    pub files: Vec<RescuedFile>,
}

/// The last queued content of a regular file, or its buffered writes.
pub struct RescuedFile {
    /// The path below the mount point.
    pub path: PathBuf,
    /// The parts that are neither in memory nor in `spill` become holes.
    pub parts: Vec<FilePart>,
    /// The temporary file with the writes that did not fit into memory.
    pub spill: Option<Arc<File>>,
}

/// Where a rescue was saved.
pub struct SavedRescue {
    pub directory: PathBuf,
    pub file_count: usize,
}

/// Returns true if a directory, which need not exist yet, is inside the mount point.
pub fn is_hidden(directory: &Path, mount_point: &Path) -> bool {
    let existing_part = directory.ancestors().find_map(|path| path.canonicalize().ok());
    existing_part.is_some_and(|path| path.starts_with(mount_point))
}

/// Creates the directory for rescues, and checks that it is writable and outside the mount point.
pub fn prepare_directory(directory: &Path, mount_point: &Path) -> io::Result<()> {
    if is_hidden(directory, mount_point) {
        return Err(io::Error::other("it is inside the mount point"));
    }

    DirBuilder::new().recursive(true).mode(PRIVATE_MODE).create(directory)?;
    tempfile::tempfile_in(directory).map(drop)
}

impl Rescue {
    /// Writes the rescue to a new directory in `parent`, and syncs it. Blocks.
    ///
    /// A file that cannot be saved is logged, and does not keep the others from being saved.
    pub fn save(&self, parent: &Path, user: u32) -> io::Result<SavedRescue> {
        DirBuilder::new().recursive(true).mode(PRIVATE_MODE).create(parent)?;
        let directory = tempfile::Builder::new()
            .prefix(&format!("rescued-{user}-"))
            .permissions(Permissions::from_mode(PRIVATE_MODE))
            .tempdir_in(parent)?
            .keep();

        let mut list = File::create_new(directory.join("changes.txt"))?;
        writeln!(list, "# Not stored: {}\n{}", self.reason, self.changes.join("\n"))?;

        let mut file_count = 0;
        for (index, file) in self.files.iter().enumerate() {
            // The local file system may refuse the path, for example because it is too long.
            let outcome = file.save(&directory.join("files")).or_else(|_| {
                let name = format!("file-{index}");
                file.write_to(&directory.join(&name))?;
                writeln!(list, "# {name} is {}", NameBytes::from(file.path.as_os_str()))
            });
            match outcome {
                Ok(()) => file_count += 1,
                Err(error) => tracing::error!(file = ?file.path, %error, "could not save a file"),
            }
        }

        rustix::fs::syncfs(&list)?;
        Ok(SavedRescue { directory, file_count })
    }
}

impl RescuedFile {
    pub fn whole(path: PathBuf, content: Bytes) -> RescuedFile {
        let part = ((0..content.len() as u64).into(), Some(DirtyBytes::Memory(0, content)));
        RescuedFile { path, parts: vec![part], spill: None }
    }

    fn save(&self, root: &Path) -> io::Result<()> {
        self.path
            .components()
            .all(|component| matches!(component, Component::Normal(_)))
            .ok_or(io::ErrorKind::InvalidInput)?;

        let path = root.join(&self.path);
        fs::create_dir_all(path.parent().unwrap_or(root))?;
        self.write_to(&path)
    }

    fn write_to(&self, path: &Path) -> io::Result<()> {
        let mut file = File::create_new(path)?;
        let outcome = self.parts.iter().try_for_each(|(span, location)| {
            match (location, self.spill.as_deref()) {
                (Some(DirtyBytes::Memory(buffer_offset, bytes)), _) => {
                    let start = (span.offset - buffer_offset) as usize;
                    file.write_all_at(&bytes[start..][..span.length as usize], span.offset)
                }
                (Some(DirtyBytes::Spilled), Some(mut spill)) => {
                    spill.seek(SeekFrom::Start(span.offset))?;
                    file.seek(SeekFrom::Start(span.offset))?;
                    io::copy(&mut spill.take(span.length), &mut file).map(drop)
                }
                _ => file.set_len(span.end()),
            }
        });

        // Leave no truncated file, which could be taken for the whole.
        outcome.inspect_err(|_| drop(fs::remove_file(path)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_files_are_saved_inside_a_private_directory() {
        let parent = tempfile::tempdir().unwrap();
        let files =
            ["a/b", "a/b/c", "../../d"].map(|path| RescuedFile::whole(path.into(), path.into()));
        let rescue = Rescue {
            reason: "no space".to_owned(),
            changes: vec!["remove e".to_owned()],
            files: files.into(),
        };

        let SavedRescue { directory, file_count } = rescue.save(parent.path(), 1000).unwrap();
        let read = |name| fs::read_to_string(directory.join(name)).unwrap();

        assert_eq!(file_count, 3);
        assert_eq!(["files/a/b", "file-1", "file-2"].map(read), ["a/b", "a/b/c", "../../d"]);
        assert!(read("changes.txt").contains("no space\nremove e\n# file-1 is a/b/c"));
        assert_eq!(fs::metadata(&directory).unwrap().permissions().mode() & 0o777, PRIVATE_MODE);
    }

    #[test]
    fn buffered_writes_are_saved_at_their_offsets() {
        let root = tempfile::tempdir().unwrap();
        let spill = tempfile::tempfile().unwrap();
        spill.write_all_at(b"xxxxcdx", 0).unwrap();
        let parts = vec![
            ((0..2).into(), None),
            ((2..4).into(), Some(DirtyBytes::Memory(1, "xabx".into()))),
            ((4..6).into(), Some(DirtyBytes::Spilled)),
            ((6..7).into(), Some(DirtyBytes::Zero)),
        ];

        let file = RescuedFile { path: "f".into(), parts, spill: Some(spill.into()) };
        file.save(root.path()).unwrap();
        assert_eq!(fs::read(root.path().join("f")).unwrap(), b"\0\0abcd\0");
    }
}
