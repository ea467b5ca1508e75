//! Makes the version that a commit gives to its file, from its upload, its ranges and its base.

use super::checked::CheckedCommit;
use crate::id::{BlobNumber, CommitNumber, InodeId};
use crate::limit::{COMMIT_EXTENTS_MAX, EDITED_FILE_BYTES_MAX};
use crate::meta::blob::uses;
use crate::meta::inode::extent_editor::{EditedLayout, ExtentEditor};
use crate::meta::inode::version::FoundVersion;
use crate::meta::inode::{extent, version};
use crate::meta::record::{BlobRecord, ExtentRecord, ObjectRecord, VersionId, VersionLayout, VersionRecord};
use crate::meta::state::{BLOBS, Transaction};
use crate::meta::table::MetadataError;
use crate::model::{CommitMode, Digests, EditedRange, RangeSource};
use crate::quorum::Redundancy;
use crate::range::FileSpan;
use crate::refusal::Refusal;
use rangemap::RangeSet;

/// What a commit adds to a file.
pub struct NewContent<'c> {
    pub commit: &'c CheckedCommit,
    number: CommitNumber,
    blob: Option<BlobRecord>,
    /// The extents of the ranges of the commit, in file order.
    added: Vec<ExtentRecord>,
    /// The number of extents that the commit may still read from its base.
    room: usize,
}

/// The version of a file after a commit.
pub struct NewVersion {
    pub version: VersionRecord,
    /// See [`Committed::crowded`](crate::model::Committed::crowded).
    pub crowded: Vec<FileSpan>,
}

/// The file that gets a version, and the redundancy that it asks for.
type Owner = (InodeId, Redundancy);

impl<'c> NewContent<'c> {
    /// Fails unless the ranges are in order, within the file, and use all bytes of the blob.
    pub fn new(
        tx: &mut Transaction<'_>,
        commit: &'c CheckedCommit,
        blob: Option<(BlobNumber, BlobRecord)>,
    ) -> Result<NewContent<'c>, MetadataError> {
        let (number, (uploaded, blob)) = (tx.draw_commit(), blob.unzip());
        let mut content = NewContent { commit, number, blob, added: Vec::new(), room: COMMIT_EXTENTS_MAX };
        let base = if commit.copies_ranges() { content.base(tx)? } else { None };
        let (mut next, mut from) = (0, 0);
        for &EditedRange { span, source } in &commit.ranges {
            let fits = |end: &u64| span.offset >= next && span.length > 0 && *end <= commit.size;
            next = span.offset.checked_add(span.length).filter(fits).ok_or(Refusal::InconsistentCommit)?;
            match source {
                RangeSource::Upload => {
                    let blob = uploaded.ok_or(Refusal::InconsistentCommit)?;
                    content.added.push(ExtentRecord { span, blob, from, commit: number });
                    from += span.length;
                }
                RangeSource::Hole => {}
                RangeSource::Base(offset) => {
                    content.copy(tx, base.as_ref().ok_or(Refusal::InconsistentCommit)?, offset, span)?;
                }
            }
        }
        if from != content.blob.as_ref().and_then(BlobRecord::length).unwrap_or(0) {
            return Err(Refusal::InconsistentCommit.into());
        }
        Ok(content)
    }

    /// Adds the extents that put the bytes of the base from `offset` on at `to`.
    fn copy(
        &mut self,
        tx: &Transaction<'_>,
        base: &FoundVersion,
        offset: u64,
        to: FileSpan,
    ) -> Result<(), MetadataError> {
        let end = offset.checked_add(to.length).ok_or(Refusal::InconsistentCommit)?;
        for extent in extent::all(&tx.state, base, (offset..end).into(), &mut self.room)? {
            let span = FileSpan { offset: to.offset + (extent.span.offset - offset), ..extent.span };
            self.added.push(ExtentRecord { span, commit: self.number, ..extent });
        }
        Ok(())
    }

    /// Adds extents of other files, in file order. The commit must have no ranges.
    pub fn with_extents(self, extents: Vec<ExtentRecord>) -> NewContent<'c> {
        let added = extents.into_iter().map(|extent| ExtentRecord { commit: self.number, ..extent }).collect();
        NewContent { added, ..self }
    }

    /// Returns true if the commit copies exactly the bytes of its base.
    pub fn is_whole_copy(&self, base: &FoundVersion) -> bool {
        let is_in_place = |range: &EditedRange| range.source == RangeSource::Base(range.span.offset);
        base.undone.is_none() && base.version.size == self.commit.size && self.commit.ranges.iter().all(is_in_place)
    }

    /// Returns the digests of the base, if they are also those of the result.
    fn copied_digests(&self, base: Option<&FoundVersion>) -> Option<Digests> {
        base.filter(|base| self.is_whole_copy(base))?.version.object.as_ref()?.digests.clone()
    }

    /// Returns the number of copies of the upload, if there is one.
    pub fn uploaded_copies(&self) -> Option<u8> {
        self.blob.as_ref().map(BlobRecord::copies)
    }

    /// Finds the base, if there is one. Fails with [`Refusal::NotFound`] if it can no longer be read.
    pub fn base(&self, tx: &Transaction<'_>) -> Result<Option<FoundVersion>, MetadataError> {
        let Some(base) = self.commit.base else { return Ok(None) };
        Ok(Some(version::find(&tx.state, Some(tx.counters.time), base)?.ok_or(Refusal::NotFound)?))
    }

    /// Writes a new version: the ranges, and what they leave of the base.
    pub fn replace(
        &self,
        tx: &mut Transaction<'_>,
        (inode, wanted): Owner,
        base: Option<&FoundVersion>,
    ) -> Result<NewVersion, MetadataError> {
        let (number, size, mut extents) = (self.number, self.commit.size, self.added.clone());
        if let Some(base) = base {
            let known = extent::all(&tx.state, base, (0..size).into(), &mut { self.room })?;
            let edited: RangeSet<u64> = self.commit.ranges.iter().map(|range| range.span.range()).collect();
            for gap in edited.gaps(&(0..size)) {
                extents.extend(extent::within(&known, gap.into()).map(|kept| ExtentRecord { commit: number, ..kept }));
            }
        }
        let id = VersionId { inode, created: number };
        let EditedLayout { layout, crowded } = match extents[..] {
            [ExtentRecord { span, blob, .. }]
                if span.length == size && BLOBS.referred(&tx.state, blob)?.length() == Some(size) =>
            {
                uses::add(tx, [blob].into(), id, wanted)?;
                EditedLayout { layout: VersionLayout::Whole(blob), crowded: Vec::new() }
            }
            _ => {
                let mut editor = ExtentEditor::create(id);
                extents.into_iter().try_for_each(|extent| editor.insert(tx, extent))?;
                editor.finish(tx, wanted)?
            }
        };
        let chunk_size = match layout {
            // Readers of a whole blob use this size. The blob may be that of a part, or any one of the base.
            VersionLayout::Whole(blob) => Some(BLOBS.referred(&tx.state, blob)?.chunk_size),
            _ => self.blob.as_ref().map(|blob| blob.chunk_size).or(base.map(|base| base.version.chunk_size)),
        };
        let version = VersionRecord {
            layout,
            created: number,
            commit: number,
            committed_at: tx.request.time,
            stored_at: tx.counters.time,
            object: self
                .copied_digests(base)
                .map(|it| Box::new(ObjectRecord { digests: Some(it), ..ObjectRecord::default() })),
            user: tx.request.user.clone(),
            size,
            chunk_size: chunk_size.unwrap_or_default(),
        };
        Ok(NewVersion { version, crowded })
    }

    /// Writes the ranges into the current version: where they say, or for an append after its end.
    pub fn add(
        &self,
        tx: &mut Transaction<'_>,
        (inode, wanted): Owner,
        current: &VersionRecord,
    ) -> Result<NewVersion, MetadataError> {
        let start = if self.commit.mode == CommitMode::Append { current.size } else { 0 };
        let size = start.checked_add(self.commit.size).filter(|size| *size <= EDITED_FILE_BYTES_MAX);
        let size = size.ok_or(Refusal::TooLarge)?;
        if self.commit.ranges.is_empty() && size == current.size {
            return Ok(NewVersion { version: current.clone(), crowded: Vec::new() });
        }
        let moved = |span: FileSpan| FileSpan { offset: start + span.offset, ..span };
        let mut editor = ExtentEditor::open(tx, current.id(inode), current, self.number)?;
        let edited = self.commit.ranges.iter().map(|range| moved(range.span));
        let truncated = FileSpan::from(size..current.size);
        for span in edited.chain([truncated]).filter_map(|span| span.overlap((0..current.size).into())) {
            editor.cut(tx, span)?;
        }
        self.added
            .iter()
            .try_for_each(|extent| editor.insert(tx, ExtentRecord { span: moved(extent.span), ..*extent }))?;
        editor.check_ranges(tx)?;
        let EditedLayout { layout, crowded } = editor.finish(tx, wanted)?;
        let (committed_at, user) = (tx.request.time, tx.request.user.clone());
        let (commit, stored_at) = (self.number, tx.counters.time);
        let version = VersionRecord { commit, committed_at, stored_at, user, size, layout, object: None, ..*current };
        Ok(NewVersion { version, crowded })
    }

    /// Writes the ranges into the current version, but only where it still has the bytes of the base.
    pub fn merge(
        &self,
        tx: &mut Transaction<'_>,
        (inode, wanted): Owner,
        current: &VersionRecord,
    ) -> Result<NewVersion, MetadataError> {
        let base = self.commit.base.map(|base| version::find(&tx.state, Some(tx.counters.time), base)).transpose()?;
        let base = base.flatten().filter(|base| base.version.created == current.created).ok_or(Refusal::Replaced)?;
        if base.undone.is_none() && self.commit.size != current.size {
            return Err(Refusal::InconsistentCommit.into());
        }
        let (Some(first), Some(last)) = (self.added.first(), self.added.last()) else {
            return Ok(NewVersion { version: current.clone(), crowded: Vec::new() });
        };
        let (merged, mut room) = (FileSpan::from(first.span.offset..last.span.end()), self.room);
        let read = extent::all(&tx.state, &base, merged, &mut room)?;
        let present = extent::all(&tx.state, &FoundVersion { undone: None, ..base }, merged, &mut room)?;
        let mut changed = differences(&read, &present);
        changed.extend((current.size < merged.end()).then(|| current.size..merged.end()));

        let mut editor = ExtentEditor::open(tx, current.id(inode), current, self.number)?;
        for extent in &self.added {
            for part in changed.gaps(&extent.span.range()).filter_map(|gap| extent.within(gap.into())) {
                editor.cut(tx, part.span)?;
                editor.insert(tx, part)?;
            }
            // No revision has these bytes. They go the way of displaced ones, so the blob is freed even if nothing of it is used.
            for unused in
                changed.overlapping(extent.span.range()).filter_map(|range| extent.within(range.clone().into()))
            {
                editor.displace(tx, unused);
            }
        }
        let EditedLayout { layout, crowded } = editor.finish(tx, wanted)?;
        Ok(NewVersion { version: VersionRecord { layout, ..current.clone() }, crowded })
    }
}

/// Returns the offsets at which two lists of extents do not refer to the same byte of the same blob, unless both have a hole.
fn differences(first: &[ExtentRecord], second: &[ExtentRecord]) -> RangeSet<u64> {
    let mut bounds: Vec<u64> = first.iter().chain(second).flat_map(|it| [it.span.offset, it.span.end()]).collect();
    bounds.sort_unstable();
    bounds.dedup();
    let parts = bounds.windows(2).map(|pair| FileSpan::from(pair[0]..pair[1]));
    let source = |extents, part| extent::within(extents, part).next().map(|extent| (extent.blob, extent.from));
    parts.filter(|part| source(first, *part) != source(second, *part)).map(FileSpan::range).collect()
}
