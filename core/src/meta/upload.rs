//! Uploads: the commands that create, allocate and commit. Repeating a command has no further effect, and a refused
//! command changes nothing.

use super::error::{MetadataError, StateError};
use super::generation::StoreGenerations;
use super::group::{GroupRecord, PlacedNode};
use super::record::{
    CommittedFile, ExtentRecord, FileContent, FileRecord, FileState, NameClaim, OpenFile, group_count,
};
use super::tables::{FILES, GROUPS, NONCES};
use super::transaction::Transaction;
use super::tree::read_named;
use super::view::StateReader;
use super::{
    Allocation, CreateUpload, CreatedUpload, PlaceGroup, edit, quorum, removal, report, resume, tree, version,
};
use super::{extent, replication};
use crate::id::{ChunkIndex, Epoch, FileId, GroupIndex, NodeId, UploadNonce};
use crate::name::FileName;
use crate::refusal::Refusal;
use crate::settings::{ClusterSettings, write_quorum};
use crate::unit::ChunkSize;
use crate::wire::metadata::{
    AllocateGroup, CommitFile, CreateFile, Edit, ExtendedAttributes, FileInfo, Lineage, RemovalReason, Replace,
};
use std::collections::BTreeSet;

/// Opens an upload, and assigns storage nodes to its first group of chunks.
pub fn create(tx: &mut Transaction<'_>, command: &CreateUpload) -> Result<CreatedUpload, MetadataError> {
    let CreateUpload { request, nodes, random } = command;
    let settings = tx.cluster()?.settings;
    if let Some(created) = created(&tx.state, request.nonce)? {
        return Ok(created);
    }
    let claim = version::claim(&tx.state, &request.name, request.replace)?;
    let replication = copies_of_upload(&tx.state, request, &settings, tx.counters.storage_nodes)?;
    // The file to append to may have been replaced since the leader chose the nodes, by one with fewer copies.
    let fewer = usize::from(replication).min(nodes.len());
    let nodes = if matches!(request.replace, Replace::Append | Replace::Edit) { &nodes[..fewer] } else { &nodes[..] };
    let placed =
        if nodes.is_empty() && request.size_hint == Some(0) { None } else { Some(place(tx, nodes, replication)?) };
    let file = tx.draw_file();
    let open = OpenFile {
        name: request.name.clone(),
        nonce: request.nonce,
        size_hint: request.size_hint,
        progress: tx.counters.time,
        groups: u32::from(placed.is_some()),
        reported: 0,
        highest: None,
        short: None,
        claim,
        losses: tx.counters.losses,
    };
    let record = FileRecord {
        random: *random,
        chunk_size: request.chunk_size,
        replication,
        asked_replication: replication,
        attributes: request.attributes,
        content: FileContent::Whole,
        state: FileState::Open(open),
        lineage: Lineage::default(),
        extended: ExtendedAttributes::default(),
    };
    let group = placed.map(|nodes| GroupRecord::new(Epoch::FIRST, nodes));
    let first_group = group.as_ref().map(|group| allocation(&tx.state, (file, &record), GroupIndex(0), group));
    let first_group = first_group.transpose()?;
    if let Some(group) = &group {
        tx.put_group(file, GroupIndex(0), group, replication)?;
    }
    tx.put(FILES, file, &record);
    tx.put(NONCES, request.nonce, &file);
    resume::enter(tx, &request.name, file)?;
    tx.counters.open_uploads += 1;
    Ok(CreatedUpload { file, replication, first_group })
}

/// Returns the number of copies that each chunk of a new upload should have. If the client does not ask for a number,
/// bytes that are added to a file get as many copies as the file has.
pub fn copies_of_upload(
    view: &dyn StateReader,
    request: &CreateFile,
    settings: &ClusterSettings,
    storage_nodes: u64,
) -> Result<u8, MetadataError> {
    if request.replication.is_none()
        && matches!(request.replace, Replace::Append | Replace::Splice(_) | Replace::Edit)
        && let Some(present) = tree::find(view, &request.name)?
    {
        return Ok(FILES.referred(view, present)?.asked_replication);
    }
    replication::of_new_file(view, &request.name, request.replication, settings, storage_nodes)
}

/// Returns the open upload with this nonce (random id), if there is one.
pub fn created(view: &dyn StateReader, nonce: UploadNonce) -> Result<Option<CreatedUpload>, StateError> {
    let Some(file) = NONCES.get(view, nonce)? else { return Ok(None) };
    let record = FILES.referred(view, file)?;
    let group = GROUPS.get(view, (file, GroupIndex(0)))?;
    let first_group = group.map(|group| allocation(view, (file, &record), GroupIndex(0), &group)).transpose()?;
    Ok(Some(CreatedUpload { file, replication: record.replication, first_group }))
}

/// Assigns storage nodes to a group of chunks: for the first time, or other nodes than before.
pub fn allocate(tx: &mut Transaction<'_>, command: &PlaceGroup) -> Result<Allocation, MetadataError> {
    let PlaceGroup { request, nodes } = command;
    let (record, mut open) = find_open(&tx.state, request.file, request.nonce)?;
    report::take(tx, request.file, &record, &mut open, &request.reports)?;
    let known = check_wanted(&tx.state, request, &open)?;
    let group = match known {
        Some(group) if group.current().epoch >= request.epoch => group,
        known => {
            let placed = place(tx, nodes, record.replication)?;
            let group = match known {
                Some(mut group) => {
                    group.replace(request.epoch, placed);
                    group
                }
                None => {
                    open.groups += 1;
                    GroupRecord::new(request.epoch, placed)
                }
            };
            open.progress = tx.counters.time;
            tx.put_group(request.file, request.group, &group, record.replication)?;
            group
        }
    };
    let allocation = allocation(&tx.state, (request.file, &record), request.group, &group)?;
    tx.put(FILES, request.file, &FileRecord { state: FileState::Open(open), ..record });
    Ok(allocation)
}

/// Checks a client's request for storage nodes. Returns the requested group, or `None` if it is a new one. Fails if the
/// request skips a group or an epoch, or if the group is too far ahead of the reported chunks.
pub fn check_wanted(
    view: &dyn StateReader,
    request: &AllocateGroup,
    open: &OpenFile,
) -> Result<Option<GroupRecord>, MetadataError> {
    if request.group.0 < open.groups {
        let group = GROUPS.referred(view, (request.file, request.group))?;
        let next = group.current().epoch.0.checked_add(1);
        let can_come = request.epoch <= group.current().epoch || Some(request.epoch.0) == next;
        return if can_come { Ok(Some(group)) } else { Err(Refusal::Malformed.into()) };
    }
    let can_come = request.group.0 == open.groups
        && request.epoch == Epoch::FIRST
        && request.group.0 < open.groups_max()
        && request.group <= ChunkIndex(u32::MAX).group();
    if can_come { Ok(None) } else { Err(Refusal::Malformed.into()) }
}

/// Commits an upload, which makes the file visible. The file takes the place of the version that it replaces, if any.
pub fn commit(tx: &mut Transaction<'_>, request: &CommitFile) -> Result<FileInfo, MetadataError> {
    // The record is gone if the upload has expired, but also if the file was committed, deleted and freed.
    let known = tx.get(FILES, request.file)?.ok_or(Refusal::OutcomeUnknown)?;
    if let Some(committed) = committed(&tx.state, request.file, &known, request.nonce)? {
        return Ok(committed);
    }
    let (record, mut open) = find_open(&tx.state, request.file, request.nonce)?;
    report::take(tx, request.file, &record, &mut open, &request.reports)?;
    check_complete(&open, record.chunk_size, request.size)?;
    if open.losses != tx.counters.losses {
        check_copies(&tx.state, request.file, &record, &open)?;
    }
    // Deletes groups that got storage nodes in advance but are beyond the end of the file. `OpenFile::groups_max`
    // limits their number.
    let expected = record.chunk_size.chunk_count(request.size);
    let unreached = u32::try_from(group_count(expected)).map_or(open.groups, |first| first.min(open.groups));
    for group in unreached..open.groups {
        tx.delete_group(request.file, GroupIndex(group), record.replication)?;
    }
    resume::close(tx, &open, request.file)?;
    let upload = CompleteUpload { file: request.file, record, name: open.name, nonce: open.nonce, size: request.size };
    upload.commit(tx, open.claim, request.edit.as_deref())
}

/// An upload whose chunks are all durable.
pub struct CompleteUpload {
    pub file: FileId,
    /// Its state is ignored.
    pub record: FileRecord,
    pub name: FileName,
    pub nonce: UploadNonce,
    /// Number of uploaded bytes.
    pub size: u64,
}

impl CompleteUpload {
    /// Makes the bytes a file, or a part of one.
    pub fn commit(
        self,
        tx: &mut Transaction<'_>,
        claim: NameClaim,
        edit: Option<&Edit>,
    ) -> Result<FileInfo, MetadataError> {
        if let Some(edit) = edit {
            return if claim == NameClaim::Edit {
                edit::commit(tx, self, edit)
            } else {
                Err(Refusal::Malformed.into())
            };
        }
        match (claim, version::check(&tx.state, &self.name, claim)?) {
            (NameClaim::Append, Some(target)) => extent::append(tx, self, target),
            (NameClaim::Splice(splice), _) => extent::splice(tx, self, splice),
            (_, present) => {
                let replaced = present.map(|present| (present, RemovalReason::Replaced));
                publish(tx, (self.file, self.record), self.name, (self.size, self.nonce), replaced)
            }
        }
    }

    /// Gives the upload at least as many copies as the file `target`.
    pub fn raised_to(self, tx: &mut Transaction<'_>, target: FileId) -> Result<CompleteUpload, MetadataError> {
        let record = replication::raise_to_file(tx, (self.file, self.record), self.size, target)?;
        Ok(CompleteUpload { record, ..self })
    }

    /// Prepares the upload to be the next version of the file `old`. `is_edit` is false if its bytes stay the same.
    pub fn following(
        mut self,
        tx: &mut Transaction<'_>,
        old: FileId,
        is_edit: bool,
    ) -> Result<CompleteUpload, MetadataError> {
        let FileRecord { lineage, extended, .. } = read_named(&tx.state, old)?.0;
        self.record.lineage = Lineage {
            origin: lineage.origin.or(Some(old)),
            last_edit: is_edit.then_some(self.file).or(lineage.last_edit),
        };
        self.record.extended = extended;
        self.raised_to(tx, old)
    }

    /// Makes the upload a file with these extents and this size. See [`publish`].
    pub fn publish(
        self,
        tx: &mut Transaction<'_>,
        (extents, size): (&[ExtentRecord], u64),
        replaced: Option<(FileId, RemovalReason)>,
    ) -> Result<FileInfo, MetadataError> {
        let record = extent::write(tx, (self.file, self.record), (self.size, size), extents)?;
        publish(tx, (self.file, record), self.name, (size, self.nonce), replaced)
    }
}

/// Returns the result of the commit with this nonce if it was executed before. `record` is that of the file version.
/// Fails with [`Refusal::OutcomeUnknown`] if the record no longer shows who has committed it, or whether anybody has.
pub fn committed(
    view: &dyn StateReader,
    file: FileId,
    record: &FileRecord,
    nonce: UploadNonce,
) -> Result<Option<FileInfo>, MetadataError> {
    Ok(match &record.state {
        FileState::Committed(committed) if committed.nonce == nonce => {
            let name = tree::name(view, committed.directory, &committed.component)?;
            Some(record.info_at(file, name, record.first_revision(committed.size)))
        }
        FileState::Removed(removed) if removed.nonce == nonce => {
            Some(record.info_at(file, removed.name.clone(), record.first_revision(removed.size)))
        }
        FileState::Appended(appended) if appended.nonce == nonce => Some(extent::appended(view, appended)?),
        FileState::Expired(_) | FileState::Freed | FileState::Abandoned => return Err(Refusal::OutcomeUnknown.into()),
        _ => None,
    })
}

/// Gives a name to a file version whose content is complete. The state in `record` is ignored. `replaced` is the version that
/// has the name now, if any, and why it loses the name.
pub fn publish(
    tx: &mut Transaction<'_>,
    (file, record): (FileId, FileRecord),
    name: FileName,
    (size, nonce): (u64, UploadNonce),
    replaced: Option<(FileId, RemovalReason)>,
) -> Result<FileInfo, MetadataError> {
    if let Some((replaced, reason)) = replaced {
        removal::remove(tx, replaced, name.clone(), reason)?;
    }
    let directory = tree::link(tx, &name, file)?;
    let component = name.base().to_owned();
    let state = FileState::Committed(CommittedFile { directory, component, size, nonce });
    let record = FileRecord { state, ..record };
    tx.put(FILES, file, &record);
    tx.counters.files += 1;
    tx.counters.file_bytes = tx.counters.file_bytes.saturating_add(size);
    Ok(record.info(file, name, size))
}

/// Fails if the reported chunks do not add up to a file of `size` bytes. The chunks themselves are not read: the file
/// is complete if the number of chunks and the highest position are as expected, and only the last chunk is short.
fn check_complete(open: &OpenFile, chunk_size: ChunkSize, size: u64) -> Result<(), Refusal> {
    let expected = chunk_size.chunk_count(size);
    let last = expected.checked_sub(1);
    let last_length = last.map_or(0, |last| chunk_size.chunk_length(size, last));
    let short = (last_length < chunk_size.bytes()).then_some(last_length).filter(|length| *length > 0);
    let is_complete = open.reported == expected
        && open.highest.map(|highest| u64::from(highest.0)) == last
        && open.short.map(|short| short.length) == short
        && open.short.is_none_or(|short| Some(u64::from(short.index.0)) == last);
    if is_complete { Ok(()) } else { Err(Refusal::Incomplete { reported: open.reported, expected }) }
}

/// Fails if a reported chunk no longer has enough copies for an acknowledged write. Since the upload was opened, nodes
/// may have registered with other data directories, copies may have been found missing or damaged, or hosts may have joined.
fn check_copies(
    view: &dyn StateReader,
    file: FileId,
    record: &FileRecord,
    open: &OpenFile,
) -> Result<(), MetadataError> {
    let (mut generations, mut chunks) = (StoreGenerations::default(), 0);
    for index in 0..open.groups {
        let group = GROUPS.referred(view, (file, GroupIndex(index)))?;
        if generations.is_confined(view, &group, record.replication)? {
            return Err(Refusal::CopiesConfined.into());
        }
        let safe = generations.safe(view, &group, record.replication)?;
        let lacking = group.known().without(safe);
        if !lacking.without(generations.surviving(view, &group)?).is_empty() {
            return Err(Refusal::CopiesLost.into());
        }
        chunks += u64::from(lacking.count());
    }
    if chunks == 0 { Ok(()) } else { Err(Refusal::CopiesPending { chunks }.into()) }
}

/// Returns the upload if it is open and `nonce` (its random id) shows that the caller owns it. Otherwise fails with
/// [`Refusal::UploadGone`].
pub fn find_open(
    view: &dyn StateReader,
    file: FileId,
    nonce: UploadNonce,
) -> Result<(FileRecord, OpenFile), MetadataError> {
    let record = FILES.get(view, file)?.ok_or(Refusal::UploadGone)?;
    match &record.state {
        FileState::Open(open) if open.nonce == nonce => {
            let open = open.clone();
            Ok((record, open))
        }
        _ => Err(Refusal::UploadGone.into()),
    }
}

/// Checks the storage nodes that the leader has chosen for a group. Returns them with the current generations of their
/// stores (data directories). Fails if there are too few or too many nodes, or if one is unknown or listed twice.
pub fn place(tx: &Transaction<'_>, nodes: &[NodeId], replication: u8) -> Result<Vec<PlacedNode>, MetadataError> {
    let needed = write_quorum(replication);
    if nodes.len() < usize::from(needed) {
        return Err(Refusal::TooFewNodes { needed, available: u32::try_from(nodes.len()).unwrap_or(u32::MAX) }.into());
    }
    let distinct: BTreeSet<NodeId> = nodes.iter().copied().collect();
    if distinct.len() != nodes.len() || nodes.len() > usize::from(replication) {
        return Err(Refusal::Malformed.into());
    }
    nodes
        .iter()
        .map(|node| {
            let record = tx.node(*node)?.ok_or(Refusal::Malformed)?;
            Ok(PlacedNode { node: *node, generation: record.generation })
        })
        .collect()
}

/// Returns the storage nodes that are currently assigned to a group, for the reply to a client.
pub fn allocation(
    view: &dyn StateReader,
    (file, record): (FileId, &FileRecord),
    index: GroupIndex,
    group: &GroupRecord,
) -> Result<Allocation, StateError> {
    let current = group.current();
    Ok(Allocation {
        blob: record.blob(file),
        group: index,
        epoch: current.epoch,
        chunk_size: record.chunk_size,
        write_quorum: quorum(view, record.replication)?,
        nodes: current.nodes.iter().map(|placed| placed.node).collect(),
    })
}
