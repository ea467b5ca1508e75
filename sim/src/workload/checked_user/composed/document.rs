//! Documents: files that one user edits in every way that keeps the inode.
//!
//! A document must have the content of the last acknowledged edit, or of a later edit whose outcome
//! is unknown. An edit must not change the content of the previous revision.

use super::{bytes_of, content_failure};
use crate::check::history::Outcome;
use crate::check::verdict::{Failure, Verdict};
use crate::workload::checked_user::composed::ReadErrors;
use crate::workload::checked_user::{
    BYTES_ARE_CORRECT, CHUNK_BYTES, CheckedUser, VERSIONS_ARE_NOT_MIXED,
};
use crate::workload::planned_commit::PlannedCommit;
use crate::world::random::Random;
use bytes::Bytes;
use dfs_client::{Client, ClientError, DownloadRequest, Replace, StageRequest};
use dfs_core::types::name::FileName;
use dfs_core::wire::metadata::{
    Commit, CommitMode, CommitTarget, EditedRange, Expect, FileInfo, UploadTarget,
};
use std::ops::Range;
use tokio::time::Instant;

const CHUNK: u64 = CHUNK_BYTES as u64;

/// A change of one revision of a document.
struct DocumentEdit {
    method: EditMethod,
    /// The bytes that the edit uploads.
    uploaded: Vec<u8>,
}

/// The client call that performs an edit.
enum EditMethod {
    /// [`Client::overwrite`] from this offset.
    Overwrite(u64),
    /// Stages the bytes, and then sends this commit.
    Commit(Box<Commit<()>>),
}

impl DocumentEdit {
    /// Draws an edit of `file`, whose content is `bytes`. All edits except merges write
    /// `new_bytes`.
    fn draw(
        file: &FileInfo,
        bytes: &[u8],
        new_bytes: Vec<u8>,
        random: &mut Random,
    ) -> DocumentEdit {
        let from = random.within(0..=file.size);
        let to = random.within(from..=file.size.min(from + CHUNK));
        let base = Some(file.revision());
        let end = to + new_bytes.len() as u64;
        let whole = Commit::whole(
            CommitTarget::Inode(file.inode),
            Expect::Revision(file.revision()),
            file.size,
        );

        // The basic edit punches a hole, writes the new bytes after it, and changes the size.
        let edit = Commit {
            ranges: ranges(from..to, to..end),
            size: end + random.within(0..=CHUNK),
            ..whole.clone()
        };

        // Pick a plain overwrite, an edit in place, a new version with or without the old bytes as
        // its base, or a merge.
        let (commit, uploaded) = match random.within(0..=9) {
            0..=1 => {
                return DocumentEdit { method: EditMethod::Overwrite(from), uploaded: new_bytes };
            }
            2..=5 => (Commit { mode: CommitMode::InPlace, ..edit }, new_bytes),
            6 => (Commit { base, ..edit }, new_bytes),
            7 => (edit, new_bytes),
            _ => {
                // A merge uploads a range again without changing its content.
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
                let range = *offset as usize..*offset as usize + self.uploaded.len();
                bytes.resize(bytes.len().max(range.end), 0);
                bytes[range].copy_from_slice(&self.uploaded);
            }
            EditMethod::Commit(commit) => {
                // A replacement without a base revision keeps none of the old bytes.
                if commit.mode == CommitMode::Replace && commit.base.is_none() {
                    bytes.clear();
                }
                bytes.resize(commit.size as usize, 0);

                // At most one range is not a hole, so that range gets all uploaded bytes.
                for range @ EditedRange { span, .. } in &commit.ranges {
                    let part = &mut bytes[span.offset as usize..span.end() as usize];
                    if range.is_hole() {
                        part.fill(0)
                    } else {
                        part.copy_from_slice(&self.uploaded)
                    }
                }
            }
        }

        bytes
    }

    fn is_merge(&self) -> bool {
        matches!(&self.method, EditMethod::Commit(commit) if commit.mode == CommitMode::Merge)
    }

    /// Performs the edit on `file`, and returns the resulting file.
    async fn send(self, client: &Client, file: &FileInfo) -> Result<FileInfo, ClientError> {
        match self.method {
            EditMethod::Overwrite(offset) => {
                client.overwrite(file, offset, &self.uploaded[..]).await
            }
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

/// Returns the edited ranges for a hole and a write, leaving out empty ones.
fn ranges(hole: Range<u64>, written: Range<u64>) -> Vec<EditedRange> {
    let ranges = [EditedRange::hole(hole.into()), EditedRange::uploaded(written.into())];
    ranges.into_iter().filter(|range| range.span.length > 0).collect()
}

impl CheckedUser<'_> {
    /// Edits a random range of a document that only this user writes.
    ///
    /// Tries to create the document instead if it cannot be read.
    pub(super) async fn edit(&self, document: &FileName, random: &mut Random) -> Verdict {
        let composed = &self.shared.composed;
        let start = Instant::now();

        if !composed.documents.borrow().contains_key(document) {
            let initial_bytes = bytes_of(composed.draw_content(3 * CHUNK / 2));
            composed.documents.borrow_mut().insert(document.clone(), vec![initial_bytes]);
        }

        let Some((file, bytes)) = self.read_composed(document, ReadErrors::Tolerate).await? else {
            // Always create the document with the same content, because an earlier attempt may have
            // succeeded.
            let initial_bytes = composed.documents.borrow()[document][0].clone();
            let request = self.composed_request(document, Replace::Never)?;
            drop(
                self.run_with_timeout(
                    "edit",
                    document,
                    self.user.client().upload(Bytes::from(initial_bytes), request),
                )
                .await?,
            );
            return Ok(());
        };

        self.check_document(document, &bytes)?;
        composed.existing.borrow_mut().insert(document.clone());

        let new_bytes = bytes_of(composed.draw_content(random.within(0..=3 * CHUNK / 2)));
        let edit = DocumentEdit::draw(&file, &bytes, new_bytes, random);
        let is_merge = edit.is_merge();
        let verb = if is_merge { "merge" } else { "edit" };

        // Allow the new content before sending the edit, which may take effect even if it returns
        // an error.
        let expected_bytes = edit.result(bytes.clone());
        composed
            .documents
            .borrow_mut()
            .entry(document.clone())
            .or_default()
            .push(expected_bytes.clone());

        let (outcome, message) = match self
            .run_with_timeout(verb, document, edit.send(self.user.client(), &file))
            .await?
        {
            // Every edit must keep the inode. Unless it is a merge, it must also yield the expected
            // size.
            Ok(new_file)
                if new_file.inode != file.inode
                    || !is_merge && new_file.size != expected_bytes.len() as u64 =>
            {
                return Err(content_failure(
                    document,
                    format!("an edit of {file:?} has made {new_file:?}"),
                )
                .into());
            }
            Ok(new_file) => {
                // Rule out the other contents only if the revision changed. Until then, an earlier
                // edit with an unknown outcome can still take effect.
                if !is_merge && new_file.commit != file.commit {
                    composed.documents.borrow_mut().insert(document.clone(), vec![expected_bytes]);
                }
                (
                    Outcome::Done,
                    format!("revision {}, {} bytes", new_file.revision(), new_file.size),
                )
            }
            Err(error) => (Outcome::Unknown, error.to_string()),
        };

        self.log(verb, document, start, outcome, message);

        if is_merge || random.chance(300_000) {
            self.check_revision(&file, &bytes).await
        } else {
            Ok(())
        }
    }

    /// Checks that the revision from before an edit still has the content `bytes`.
    ///
    /// Read errors other than "not found" are ignored, because faults can cause them.
    async fn check_revision(&self, file: &FileInfo, bytes: &[u8]) -> Verdict {
        let download = async {
            self.user.client().download(file, &DownloadRequest::default())?.read_all().await
        };
        let detail = match self.run_with_timeout("read", &file.name, download).await? {
            Ok(read) if read != bytes => "has other bytes",
            Err(ClientError::NotFound { .. }) => "is gone",
            read => {
                self.shared.tally.checked(VERSIONS_ARE_NOT_MIXED, read.is_ok().into());
                return Ok(());
            }
        };

        let detail =
            format!("revision {} of {} {detail} after an edit", file.revision(), file.name);
        Err(Failure::correctness(VERSIONS_ARE_NOT_MIXED, detail).into())
    }

    /// Checks that `bytes` is one of the contents that the document may have.
    pub(super) fn check_document(
        &self,
        document: &FileName,
        bytes: &Vec<u8>,
    ) -> Result<(), Failure> {
        self.shared.tally.checked(BYTES_ARE_CORRECT, 1);
        let is_known = self.shared.composed.documents.borrow()[document].contains(bytes);
        if is_known {
            Ok(())
        } else {
            Err(content_failure(document, format!("{} bytes that no user wrote", bytes.len())))
        }
    }
}
