//! Documents: files that one user edits in every way that keeps the inode.
//!
//! A document has the bytes of the last acknowledged edit, or of a later one whose outcome is unknown. The revision before an edit
//! must keep its bytes.

use super::{bytes_of, wrong};
use crate::check::history::Outcome;
use crate::check::verdict::{Failure, Verdict};
use crate::workload::checked_user::{BYTES_ARE_CORRECT, CHUNK_BYTES, CheckedUser, VERSIONS_ARE_NOT_MIXED};
use crate::workload::planned_commit::PlannedCommit;
use crate::world::random::Random;
use bytes::Bytes;
use dfs_client::{Client, ClientError, DownloadRequest, Replace, StageRequest};
use dfs_core::name::FileName;
use dfs_core::wire::metadata::{Commit, CommitMode, CommitTarget, EditedRange, Expect, FileInfo, UploadTarget};
use std::ops::Range;
use tokio::time::Instant;

const CHUNK: u64 = CHUNK_BYTES as u64;

/// A change of one revision of a document.
struct DocumentEdit {
    method: EditMethod,
    uploaded: Vec<u8>,
}

enum EditMethod {
    /// [`Client::overwrite`] from this offset.
    Overwrite(u64),
    Commit(Box<Commit<()>>),
}

impl DocumentEdit {
    /// Returns a random edit of `file`, which has these `bytes`. It may upload `inserted`.
    fn draw(file: &FileInfo, bytes: &[u8], inserted: Vec<u8>, random: &mut Random) -> DocumentEdit {
        let from = random.within(0..=file.size);
        let to = random.within(from..=file.size.min(from + CHUNK));
        let (base, end) = (Some(file.revision()), to + inserted.len() as u64);
        let whole = Commit::whole(CommitTarget::Inode(file.inode), Expect::Revision(file.revision()), file.size);
        // Makes a hole, writes behind it, and changes the size.
        let edit = Commit { ranges: ranges(from..to, to..end), size: end + random.within(0..=CHUNK), ..whole.clone() };
        let (commit, uploaded) = match random.within(0..=9) {
            0..=1 => return DocumentEdit { method: EditMethod::Overwrite(from), uploaded: inserted },
            2..=5 => (Commit { mode: CommitMode::InPlace, ..edit }, inserted),
            6 => (Commit { base, ..edit }, inserted),
            7 => (edit, inserted),
            _ => {
                let merge = Commit {
                    base,
                    ranges: ranges(0..0, from..to),
                    expect: Expect::Any,
                    mode: CommitMode::Merge,
                    ..whole
                };
                (merge, bytes[from as usize..to as usize].to_vec())
            }
        };
        DocumentEdit { method: EditMethod::Commit(Box::new(commit)), uploaded }
    }

    /// Returns the bytes of the document after the edit.
    fn result(&self, mut bytes: Vec<u8>) -> Vec<u8> {
        match &self.method {
            EditMethod::Overwrite(offset) => {
                let written = *offset as usize..*offset as usize + self.uploaded.len();
                bytes.resize(bytes.len().max(written.end), 0);
                bytes[written].copy_from_slice(&self.uploaded);
            }
            EditMethod::Commit(commit) => {
                if commit.mode == CommitMode::Replace && commit.base.is_none() {
                    bytes.clear();
                }
                bytes.resize(commit.size as usize, 0);
                for range @ EditedRange { span, .. } in &commit.ranges {
                    let part = &mut bytes[span.offset as usize..span.end() as usize];
                    if range.is_hole() { part.fill(0) } else { part.copy_from_slice(&self.uploaded) }
                }
            }
        }
        bytes
    }

    fn is_merge(&self) -> bool {
        matches!(&self.method, EditMethod::Commit(commit) if commit.mode == CommitMode::Merge)
    }

    async fn send(self, client: &Client, file: &FileInfo) -> Result<FileInfo, ClientError> {
        match self.method {
            EditMethod::Overwrite(offset) => client.overwrite(file, offset, &self.uploaded[..]).await,
            EditMethod::Commit(commit) => {
                let request = StageRequest {
                    chunk_size: Some(file.chunk_size),
                    ..StageRequest::new(UploadTarget::Inode(file.inode))
                };
                let staged = client.stage(Bytes::from(self.uploaded), request).await?;
                PlannedCommit { commit: *commit, staged }.send(client).await
            }
        }
    }
}

/// Returns those of a hole and a written range that are not empty.
fn ranges(hole: Range<u64>, written: Range<u64>) -> Vec<EditedRange> {
    let ranges = [EditedRange::hole(hole.into()), EditedRange::uploaded(written.into())];
    ranges.into_iter().filter(|range| range.span.length > 0).collect()
}

impl CheckedUser<'_> {
    /// Changes a random range of a document that only this user writes. Creates the document first.
    pub(super) async fn edit(&self, document: &FileName, random: &mut Random) -> Verdict {
        let (composed, began) = (&self.shared.composed, Instant::now());
        if !composed.documents.borrow().contains_key(document) {
            let first = bytes_of(composed.draw_content(3 * CHUNK / 2));
            composed.documents.borrow_mut().insert(document.clone(), vec![first]);
        }
        let Some((file, bytes)) = self.read_composed(document, false).await? else {
            // A creation whose outcome is unknown is repeated with the same content.
            let first = composed.documents.borrow()[document][0].clone();
            let request = self.composed_request(document, Replace::Never)?;
            drop(self.finish("edit", document, self.user.client().upload(Bytes::from(first), request)).await?);
            return Ok(());
        };
        self.check_document(document, &bytes)?;
        composed.existing.borrow_mut().insert(document.clone());
        let inserted = bytes_of(composed.draw_content(random.within(0..=3 * CHUNK / 2)));
        let edit = DocumentEdit::draw(&file, &bytes, inserted, random);
        let (what, expected) = (if edit.is_merge() { "merge" } else { "edit" }, edit.result(bytes.clone()));
        composed.documents.borrow_mut().entry(document.clone()).or_default().push(expected.clone());
        let is_merge = edit.is_merge();
        let outcome = match self.finish(what, document, edit.send(self.user.client(), &file)).await? {
            Ok(edited) if edited.inode != file.inode || !is_merge && edited.size != expected.len() as u64 => {
                return Err(wrong(document, format!("an edit of {file:?} has made {edited:?}")).into());
            }
            Ok(edited) => {
                // An earlier edit with an unknown outcome can take effect until the revision changes.
                if !is_merge && edited.commit != file.commit {
                    composed.documents.borrow_mut().insert(document.clone(), vec![expected]);
                }
                (Outcome::Done, format!("revision {}, {} bytes", edited.revision(), edited.size))
            }
            Err(error) => (Outcome::Unknown, error.to_string()),
        };
        self.log(what, document, began, outcome.0, outcome.1);
        if is_merge || random.chance(300_000) { self.check_revision(&file, &bytes).await } else { Ok(()) }
    }

    /// Reads a revision again that was current a short time ago.
    async fn check_revision(&self, file: &FileInfo, bytes: &[u8]) -> Verdict {
        let reading = async { self.user.client().download(file, &DownloadRequest::default())?.read_all().await };
        let detail = match self.finish("read", &file.name, reading).await? {
            Ok(read) if read != bytes => "has other bytes",
            Err(ClientError::NotFound { .. }) => "is gone",
            read => {
                self.shared.tally.checked(VERSIONS_ARE_NOT_MIXED, read.is_ok().into());
                return Ok(());
            }
        };
        let detail = format!("revision {} of {} {detail} after an edit", file.revision(), file.name);
        Err(Failure::correctness(VERSIONS_ARE_NOT_MIXED, detail).into())
    }

    pub(super) fn check_document(&self, document: &FileName, bytes: &Vec<u8>) -> Result<(), Failure> {
        self.shared.tally.checked(BYTES_ARE_CORRECT, 1);
        let is_known = self.shared.composed.documents.borrow()[document].contains(bytes);
        if is_known { Ok(()) } else { Err(wrong(document, format!("{} bytes that nobody wrote", bytes.len()))) }
    }
}
