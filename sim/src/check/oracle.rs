//! The oracle records what the system has guaranteed to users: which files must exist, and with
//! which content.
//!
//! Every upload has a unique content, whose id is also the file's modification time. So each reply
//! shows which content a file has, even if the file is empty.
//!
//! A file must exist from the acknowledgement of its upload until a user requests a deletion, an
//! overwrite or a move. Once a move is acknowledged, the file must exist under its new name. A
//! failed write guarantees nothing: the file may or may not exist.

use crate::workload::content::Content;
use dfs_core::types::id::BlobNumber;
use dfs_core::types::name::FileName;
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{FileAttributes, FileInfo, FileType};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

/// Identifies the content of a file by the number of its upload.
pub type ContentId = u64;

/// A file that must exist: it was acknowledged, and no later request can have removed it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcknowledgedFile {
    /// The blob with the file's bytes. `None` if the file is empty.
    pub blob: Option<BlobNumber>,
    pub name: FileName,
    pub content: ContentId,
    pub chunks: u32,
    /// Minimum number of durable replicas that each chunk had when the upload was acknowledged.
    pub write_quorum: u8,
}

/// Records which files must exist, and with which content.
#[derive(Debug, Default)]
pub struct Oracle(RefCell<OracleState>);

#[derive(Debug, Default)]
struct OracleState {
    /// Every content whose upload has begun.
    contents: BTreeMap<ContentId, UploadedContent>,
    /// The files that must exist.
    acknowledged: BTreeMap<ContentId, AcknowledgedFile>,
    /// The versions of objects that a lock protects. They must exist, with or without a name.
    retained: Vec<AcknowledgedFile>,
    /// For each file name, the number of requests that may remove its file: deletions, overwrites
    /// and moves.
    removals: BTreeMap<FileName, Removals>,
}

#[derive(Debug)]
struct UploadedContent {
    content: Content,
    /// The names that the file may have: its upload name, and the targets of its moves.
    names: BTreeSet<FileName>,
}

/// Counts the requests that may remove the file at one name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Removals {
    /// Number of removal requests so far.
    begun: u64,
    /// Number of removals that may still take effect: running, or with an unknown outcome.
    pending: u64,
}

/// An upload that has begun. Pass it back to the [`Oracle`] when its outcome is known.
#[derive(Clone, Debug)]
pub struct UploadAttempt {
    pub id: ContentId,
    pub content: Content,
    name: FileName,
    /// The name's removal counts when the upload began.
    removals: Removals,
    /// True if the upload may replace an existing file.
    pub overwrites: bool,
}

/// A move that has begun. Pass it back to the [`Oracle`] when its outcome is known.
#[derive(Clone, Debug)]
pub struct PendingMove {
    pub from: FileName,
    pub to: FileName,
    /// The file that must exist under the old name, if there is one.
    pub kept: Option<AcknowledgedFile>,
    /// Every content that the file with the old name may have.
    pub contents: Vec<ContentId>,
    /// The new name's removal counts when the move began.
    target_removals: Removals,
    /// The old name's removal counts when the move began, including the move itself.
    source_removals: Removals,
}

impl UploadAttempt {
    /// Returns the attributes of the uploaded file.
    pub fn attributes(&self) -> FileAttributes {
        attributes_of(self.id)
    }
}

/// Derives a file's attributes from its content id, which becomes the modification time.
fn attributes_of(id: ContentId) -> FileAttributes {
    FileAttributes {
        owner: None,
        modified: FileTime(id.cast_signed()),
        accessed: id.is_multiple_of(3).then_some(FileTime(-id.cast_signed())),
        // Multiply by an odd factor, so that even small ids exercise all mode bits. Leave out the
        // set-ID bits, which a file loses if it replaces another.
        mode: u32::try_from(id.wrapping_mul(1_237) % 0o2000).ok().map(Into::into),
        file_type: if id.is_multiple_of(2) { FileType::Symlink } else { FileType::Regular },
    }
}

impl AcknowledgedFile {
    pub fn of(content: ContentId, info: &FileInfo) -> AcknowledgedFile {
        AcknowledgedFile {
            blob: info.blob,
            name: info.name.clone(),
            content,
            chunks: u32::try_from(info.chunk_size.chunk_count(info.size)).unwrap_or(u32::MAX),
            // Compute the write quorum independently, so that a bug in the production code cannot
            // weaken the check.
            write_quorum: info.replication / 2 + 1,
        }
    }
}

impl OracleState {
    fn removals(&self, name: &FileName) -> Removals {
        self.removals.get(name).copied().unwrap_or_default()
    }
}

impl Oracle {
    /// Records that an upload with new content begins.
    pub fn begin_upload(&self, name: &FileName, length: u64) -> UploadAttempt {
        let mut state = self.0.borrow_mut();
        let id = state.contents.len() as ContentId + 1;
        let content = Content::new(id, length);
        state
            .contents
            .insert(id, UploadedContent { content, names: BTreeSet::from([name.clone()]) });

        let removals = state.removals(name);
        UploadAttempt { id, content, name: name.clone(), removals, overwrites: false }
    }

    /// Records that a name's latest content is uploaded again. Returns `None` if it had none.
    pub fn repeat_upload(&self, name: &FileName) -> Option<UploadAttempt> {
        let state = self.0.borrow();
        let (id, upload) =
            state.contents.iter().rev().find(|(_, upload)| upload.names.contains(name))?;

        let removals = state.removals(name);
        Some(UploadAttempt {
            id: *id,
            content: upload.content,
            name: name.clone(),
            removals,
            overwrites: false,
        })
    }

    /// Records the start of an upload that may replace an existing file.
    pub fn begin_overwrite(&self, name: &FileName, length: u64) -> UploadAttempt {
        self.begin_removal(name);
        UploadAttempt { overwrites: true, ..self.begin_upload(name, length) }
    }

    /// Records that an upload was refused and will never take effect.
    pub fn upload_refused(&self, attempt: &UploadAttempt) {
        if attempt.overwrites {
            self.end_removal(&attempt.name);
        }
    }

    /// Records that an upload was acknowledged.
    ///
    /// From now on the file must exist, unless a concurrent request may have removed it.
    pub fn upload_acknowledged(&self, attempt: &UploadAttempt, info: &FileInfo) {
        let mut state = self.0.borrow_mut();

        // Any other removal that overlaps the upload may have removed the new file.
        let removals = state.removals(&attempt.name);
        let own_removals = u64::from(attempt.overwrites);
        if removals == attempt.removals && removals.pending == own_removals {
            let file = AcknowledgedFile {
                name: attempt.name.clone(),
                ..AcknowledgedFile::of(attempt.id, info)
            };
            state.acknowledged.insert(attempt.id, file);
        }
        drop(state);

        if attempt.overwrites {
            self.end_removal(&attempt.name);
        }
    }

    /// Records that a move begins.
    pub fn begin_move(&self, from: &FileName, to: &FileName) -> PendingMove {
        let kept = self.acknowledged_file(from);
        self.begin_removal(from);

        // From now on, any content of the old name may appear under the new name.
        let mut state = self.0.borrow_mut();
        let mut contents = Vec::new();
        for (id, upload) in
            state.contents.iter_mut().filter(|(_, upload)| upload.names.contains(from))
        {
            upload.names.insert(to.clone());
            contents.push(*id);
        }

        PendingMove {
            from: from.clone(),
            to: to.clone(),
            kept,
            contents,
            target_removals: state.removals(to),
            source_removals: state.removals(from),
        }
    }

    /// Records that a move was acknowledged.
    ///
    /// The file must now exist under its new name, unless a concurrent request may have removed it.
    pub fn move_acknowledged(&self, pending_move: &PendingMove, file: AcknowledgedFile) {
        self.end_removal(&pending_move.from);

        let mut state = self.0.borrow_mut();
        // Require that no removal of the new name is pending, or has begun during the move.
        let removals = state.removals(&pending_move.to);
        if removals == pending_move.target_removals && removals.pending == 0 {
            state
                .acknowledged
                .insert(file.content, AcknowledgedFile { name: pending_move.to.clone(), ..file });
        }
    }

    /// Records that a move was refused.
    ///
    /// The file must still exist, unless a concurrent request may have removed it.
    pub fn move_refused(&self, pending_move: &PendingMove) {
        let mut state = self.0.borrow_mut();
        // The move itself counts as one pending removal. If there was no other, guarantee the
        // source file (`kept`) again.
        let removals = state.removals(&pending_move.from);
        let is_only_removal = removals == pending_move.source_removals && removals.pending == 1;
        if is_only_removal && let Some(file) = &pending_move.kept {
            state.acknowledged.insert(file.content, file.clone());
        }
        drop(state);

        self.end_removal(&pending_move.from);
    }

    /// Records the start of a request that may remove the file with this name.
    pub fn begin_removal(&self, name: &FileName) {
        let mut state = self.0.borrow_mut();
        let removals = state.removals.entry(name.clone()).or_default();
        removals.begun += 1;
        removals.pending += 1;

        state.acknowledged.retain(|_, file| file.name != *name);
    }

    /// Records that a removal has taken effect, or never will.
    ///
    /// Do not call this if the outcome is unknown.
    pub fn end_removal(&self, name: &FileName) {
        if let Some(removals) = self.0.borrow_mut().removals.get_mut(name) {
            removals.pending -= 1;
        }
    }

    /// Finds the content that was uploaded as this file.
    ///
    /// # Errors
    /// No upload matches the file's name, size and attributes.
    pub fn content_of(&self, info: &FileInfo) -> Result<(ContentId, Content), String> {
        let id = info.attributes.modified.0.cast_unsigned();
        let state = self.0.borrow();
        let Some(UploadedContent { content, names }) = state.contents.get(&id) else {
            return Err(format!(
                "{} exists as file {}, but no user uploaded it",
                info.name, info.inode
            ));
        };

        if !names.contains(&info.name) {
            return Err(format!(
                "file {} is named {}, but no user gave it that name",
                info.inode, info.name
            ));
        }
        if content.length != info.size {
            return Err(format!(
                "{} has {} bytes instead of {}",
                info.name, info.size, content.length
            ));
        }
        if info.attributes != attributes_of(id) {
            return Err(format!("{} has the attributes {:?}", info.name, info.attributes));
        }

        Ok((id, *content))
    }

    /// True if an upload ever began with this name and, if one is given, this size.
    pub fn has_upload(&self, name: &FileName, size: Option<u64>) -> bool {
        let state = self.0.borrow();
        let mut uploads = state.contents.values().filter(|upload| upload.names.contains(name));
        uploads.any(|upload| size.is_none_or(|size| size == upload.content.length))
    }

    pub fn acknowledged_files(&self) -> Vec<AcknowledgedFile> {
        self.0.borrow().acknowledged.values().cloned().collect()
    }

    /// Records that a version of an object is locked for the rest of the run.
    pub fn retain(&self, file: AcknowledgedFile) {
        self.0.borrow_mut().retained.push(file);
    }

    pub fn retained_files(&self) -> Vec<AcknowledgedFile> {
        self.0.borrow().retained.clone()
    }

    pub fn acknowledged_file(&self, name: &FileName) -> Option<AcknowledgedFile> {
        self.0.borrow().acknowledged.values().find(|file| file.name == *name).cloned()
    }

    /// Returns the names of all files that must exist below a directory.
    pub fn acknowledged_below(&self, directory: &FileName) -> Vec<FileName> {
        let prefix = format!("{directory}/");
        let names = self.acknowledged_files().into_iter().map(|file| file.name);
        names.filter(|name| name.as_bytes().starts_with(prefix.as_bytes())).collect()
    }

    /// Returns every name to which a file was ever uploaded or moved.
    pub fn names(&self) -> Vec<FileName> {
        let state = self.0.borrow();
        let names: BTreeSet<&FileName> =
            state.contents.values().flat_map(|upload| &upload.names).collect();
        names.into_iter().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_core::types::id::{CommitNumber, InodeId};
    use dfs_core::types::unit::ChunkSize;

    fn name(text: &str) -> FileName {
        FileName::new(text).unwrap()
    }

    fn info(attempt: &UploadAttempt, file: u64) -> FileInfo {
        FileInfo {
            extended: Default::default(),
            data_bytes: 0,
            stored_bytes: 0,
            is_unfinished: false.into(),
            inode: InodeId(file),
            commit: CommitNumber(file),
            created: FileTime(0),
            changed: FileTime(0),
            links: 1,
            blob: Some(BlobNumber(file)),
            name: attempt.name.clone(),
            size: attempt.content.length,
            chunk_size: ChunkSize::default(),
            replication: 3,
            attributes: attempt.attributes(),
            extents: 0,
            merges: 0,
        }
    }

    /// An acknowledged file must exist until a user begins to delete it.
    #[test]
    fn a_file_is_promised_until_its_deletion_begins() {
        let oracle = Oracle::default();
        let a = oracle.begin_upload(&name("a"), 0);
        let b = oracle.begin_upload(&name("b"), 5);

        // Both uploads are acknowledged, but a deletion of `b` has begun. The empty file `a` has 0
        // chunks and a write quorum of 2.
        oracle.upload_acknowledged(&a, &info(&a, 1));
        oracle.begin_removal(&name("b"));
        oracle.upload_acknowledged(&b, &info(&b, 2));
        assert_eq!(
            oracle.acknowledged_file(&name("a")).map(|file| (file.chunks, file.write_quorum)),
            Some((0, 2))
        );
        assert_eq!(oracle.acknowledged_file(&name("b")), None, "the deletion may have removed it");

        oracle.begin_removal(&name("a"));
        assert!(oracle.acknowledged_files().is_empty());

        // Once the deletion has ended, a new upload of `a` is guaranteed again.
        oracle.end_removal(&name("a"));
        let second_upload = oracle.begin_upload(&name("a"), 1);
        oracle.upload_acknowledged(&second_upload, &info(&second_upload, 3));
        assert_eq!(oracle.acknowledged_files().len(), 1);
        assert_eq!(oracle.names(), [name("a"), name("b")]);
    }

    #[test]
    fn a_pending_deletion_may_remove_a_later_upload() {
        let oracle = Oracle::default();
        // The deletion never ends, so the oracle cannot guarantee the file even after its
        // acknowledgement.
        oracle.begin_removal(&name("a"));
        let attempt = oracle.begin_upload(&name("a"), 0);
        oracle.upload_acknowledged(&attempt, &info(&attempt, 1));
        assert!(oracle.acknowledged_files().is_empty());
    }

    /// An acknowledged overwrite must exist only if no other overwrite overlapped it.
    #[test]
    fn an_overwrite_replaces_the_promised_file() {
        let oracle = Oracle::default();
        // The numbers are arbitrary file lengths and inode ids.
        let first = oracle.begin_upload(&name("a"), 0);
        oracle.upload_acknowledged(&first, &info(&first, 1));

        let second = oracle.begin_overwrite(&name("a"), 1);
        let third = oracle.begin_overwrite(&name("a"), 2);
        assert_eq!(oracle.acknowledged_file(&name("a")), None, "both overwrites are pending");

        oracle.upload_acknowledged(&second, &info(&second, 2));
        assert_eq!(oracle.acknowledged_file(&name("a")), None, "the third may replace it");

        // The oracle decides only at the acknowledgement, so a later refusal does not restore the
        // guarantee.
        oracle.upload_refused(&third);
        assert_eq!(oracle.acknowledged_file(&name("a")), None);

        // This overwrite overlaps no other.
        let fourth = oracle.begin_overwrite(&name("a"), 3);
        oracle.upload_acknowledged(&fourth, &info(&fourth, 4));
        assert_eq!(oracle.acknowledged_file(&name("a")).map(|kept| kept.content), Some(fourth.id));

        let unknown = oracle.begin_overwrite(&name("a"), 4);
        let fifth = oracle.begin_overwrite(&name("a"), 5);
        oracle.upload_acknowledged(&fifth, &info(&fifth, 5));
        assert_eq!(
            (oracle.acknowledged_file(&name("a")), unknown.id),
            (None, 5),
            "an overwrite with an unknown outcome may still replace it"
        );
    }

    /// After an acknowledged move, the file must exist under its new name.
    #[test]
    fn a_moved_file_is_promised_under_its_new_name() {
        let oracle = Oracle::default();
        let attempt = oracle.begin_upload(&name("a"), 5);
        oracle.upload_acknowledged(&attempt, &info(&attempt, 1));

        // While the move is pending, the file may have either name, and neither is guaranteed.
        let pending_move = oracle.begin_move(&name("a"), &name("b"));
        assert_eq!(
            (pending_move.contents.as_slice(), oracle.acknowledged_files().len()),
            (&[attempt.id][..], 0)
        );
        let moved_info = FileInfo { name: name("b"), ..info(&attempt, 1) };
        assert!(
            oracle.content_of(&moved_info).is_ok() && oracle.content_of(&info(&attempt, 1)).is_ok()
        );

        oracle.move_acknowledged(&pending_move, AcknowledgedFile::of(attempt.id, &moved_info));
        assert_eq!(oracle.acknowledged_file(&name("b")).map(|file| file.content), Some(attempt.id));

        let pending_move = oracle.begin_move(&name("b"), &name("c"));
        oracle.move_refused(&pending_move);
        assert!(oracle.acknowledged_file(&name("b")).is_some(), "the move had no effect");

        let pending_move = oracle.begin_move(&name("b"), &name("c"));
        oracle.begin_removal(&name("c"));
        oracle.move_acknowledged(
            &pending_move,
            AcknowledgedFile::of(attempt.id, &FileInfo { name: name("c"), ..moved_info }),
        );
        assert!(oracle.acknowledged_files().is_empty(), "the deletion may have removed it");
        assert_eq!(oracle.names(), [name("a"), name("b"), name("c")]);
    }

    #[test]
    fn files_that_no_user_wrote_are_noticed() {
        let oracle = Oracle::default();
        let attempt = oracle.begin_upload(&name("a"), 5);
        let good = info(&attempt, 1);

        assert!(oracle.has_upload(&name("a"), None) && oracle.has_upload(&name("a"), Some(5)));
        assert!(!oracle.has_upload(&name("a"), Some(4)) && !oracle.has_upload(&name("b"), None));

        // `content_of` accepts a file only if its size, name and attributes match an upload.
        assert_eq!(oracle.content_of(&good), Ok((attempt.id, attempt.content)));
        assert!(oracle.content_of(&FileInfo { size: 4, ..good.clone() }).is_err());
        assert!(oracle.content_of(&FileInfo { name: name("b"), ..good.clone() }).is_err());
        assert!(oracle.content_of(&FileInfo { attributes: attributes_of(9), ..good }).is_err());
    }
}
