//! Streams files and directories as a ZIP archive (PKWARE's APPNOTE 6.3.10), without compression.
//!
//! The archive's index comes last, and only if every file was read. After an error the response
//! also breaks off, so neither a browser nor an unpacker takes the archive for complete.

use crate::listing::{common_parent, name_of, prefix};
use crate::server::Site;
use crate::session::Connection;
use crate::transfer::{self, PARALLEL_CHUNKS, PIECE_BYTES, SILENCE_MAX, TRANSFER_MIB};
use crate::visit::is_offered;
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use crc_fast::CrcAlgorithm;
use dfs_client::failure::Failure;
use dfs_client::{Client, ClientError, DownloadRequest, FileName, FileReader, Listing, NameBytes};
use dfs_core::wire::metadata::{FileMode, FileType, ListEntry, ShareId};
use futures_util::stream;
use parking_lot::Mutex;
use rawzip::extra_fields::ExtraFieldId;
use rawzip::path::EntryPath;
use rawzip::time::UtcDateTime;
use rawzip::{DataDescriptorOutput, Header, ZipArchiveWriter};
use std::collections::{BTreeSet, VecDeque};
use std::io::{self, Write};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

/// Maximum number of files that are read ahead. Together they fit in one transfer's memory.
const FILES_AHEAD_MAX: usize = 64;
/// Maximum number of files and directories in an archive.
const ENTRIES_MAX: u64 = 250_000;
/// The most memory for an archive's index, in MiB.
const INDEX_MIB_MAX: usize = 128;
/// The memory for one entry of the index, without its name, in bytes.
const INDEX_ENTRY_BYTES: usize = 256;
/// The file types in a Unix mode. See inode(7).
const DIRECTORY: u32 = 0o040_000;
const REGULAR: u32 = 0o100_000;
const SYMLINK: u32 = 0o120_000;

/// Sends `names` with everything below them. Paths in the archive begin below their common parent.
pub async fn download(
    site: &Site,
    connection: Arc<Connection>,
    names: Vec<FileName>,
) -> Result<Response, Failure> {
    let directory = common_parent(&names);
    let title = if let [name] = &names[..] { Some(name) } else { directory.as_ref() };
    let file_name = NameBytes::concat(&[title.map_or(b"files", FileName::base), b".zip"]);
    let headers = transfer::attachment("application/zip", &file_name);

    // Refuse what cannot work now, while the browser can still show why.
    let client = connection.client.pinning_snapshots();
    let mut count = 0;
    let mut selection = VecDeque::new();
    for name in names {
        let entry = client.tree().find(name.clone()).await?;
        if let Some(ListEntry::Directory(_)) = entry
            && let Ok(found) = client.tree().usage(name.clone()).await
        {
            count += found.usage.files + found.usage.directories;
        }
        selection.push_back(entry.ok_or(ClientError::NotFound { target: name.into() })?);
    }
    if count > ENTRIES_MAX {
        return Err(too_many());
    }
    if transfer::must_wait(&connection, u64::MAX) {
        return Err(Failure::unavailable("too many large transfers are running; try again later"));
    }

    let permits = transfer::reserve(&site.memory, &connection, u64::MAX).await?;
    let index = IndexMemory { pool: Arc::clone(&site.memory), permits: Vec::new(), bytes: 0 };
    let (sender, mut receiver) = mpsc::channel(1);
    site.world.scope.spawn_request(async move {
        let _permits = permits;
        let output = Output { buffer: Mutex::default(), sender };
        let is_for_visitor = ShareId::of_session(&client.identity().name).is_some();
        let entries =
            Entries { client, is_for_visitor, selection, listing: None, ahead: VecDeque::new() };
        let write =
            async { Ok(write(entries, prefix(directory.as_ref()).len(), index, &output).await) };

        let end = connection.while_open(write).await.map_err(Failure::from).flatten();
        let _ = output.sender.send_timeout(end.map(|()| None), SILENCE_MAX).await;
    });

    // Only `None` ends the body properly. A task that is cancelled never sends it.
    let mut first = Some(Ok(receiver.recv().await.ok_or(ClientError::Stopped)??));
    let body = stream::poll_fn(move |context| {
        let piece =
            first.take().map_or_else(|| receiver.poll_recv(context), |first| Some(first).into());
        piece.map(|piece| match piece {
            Some(Ok(piece)) => piece.map(Ok),
            _ => Some(Err(io::Error::other("the archive is incomplete"))),
        })
    });
    Ok((headers, Body::from_stream(body)).into_response())
}

fn too_many() -> Failure {
    Failure::refused("there are too many files for one archive; select fewer")
}

/// Lists the entries of an archive, and starts to read the next files.
struct Entries {
    client: Client,
    /// True if the archive is read through a share link.
    is_for_visitor: bool,
    selection: VecDeque<ListEntry>,
    /// The selected directory that is being listed.
    listing: Option<Listing>,
    /// The next entries. Only the last file can lack its reader, while it waits for memory.
    ahead: VecDeque<(ListEntry, Option<FileReader>)>,
}

impl Entries {
    /// Returns the next entry, with a reader if it is a file. The previous reader must be dropped.
    async fn next(&mut self) -> Result<Option<(ListEntry, Option<FileReader>)>, ClientError> {
        let request = DownloadRequest { parallel: Some(PARALLEL_CHUNKS), ..Default::default() };
        loop {
            let readers = self.ahead.iter().filter_map(|(_, reader)| reader.as_ref());
            let bytes_ahead: u64 = readers.map(FileReader::remaining).sum();
            let is_alone = self.ahead.len() == 1;
            if let Some((ListEntry::File(file), reader @ None)) = self.ahead.back_mut() {
                if !is_alone && bytes_ahead + file.size > TRANSFER_MIB << 20 {
                    break;
                }
                *reader = Some(self.client.download(file, &request)?);
            }

            if self.ahead.len() == FILES_AHEAD_MAX {
                break;
            }
            let Some(entry) = self.list_next().await? else { break };
            self.ahead.push_back((entry, None));
        }
        Ok(self.ahead.pop_front())
    }

    async fn list_next(&mut self) -> Result<Option<ListEntry>, ClientError> {
        loop {
            if let Some(listing) = &mut self.listing
                && let Some(entry) = listing.next_entry().await?
            {
                // The target of a symbolic link can name what a share link does not give.
                if self.is_for_visitor && !is_offered(&entry) {
                    continue;
                }
                return Ok(Some(entry));
            }
            match self.selection.pop_front() {
                Some(ListEntry::Directory(directory)) => {
                    self.listing = Some(self.client.tree().list(directory.name.prefix()));
                }
                file => return Ok(file),
            }
        }
    }
}

/// Takes memory from the console's pool as an archive's index grows.
struct IndexMemory {
    pool: Arc<Semaphore>,
    /// One for each MiB.
    permits: Vec<OwnedSemaphorePermit>,
    bytes: usize,
}

impl IndexMemory {
    fn add(&mut self, name: &[u8]) -> Result<(), Failure> {
        // At the end, the name is in the index and in the output.
        self.bytes += INDEX_ENTRY_BYTES + 2 * name.len();
        if self.bytes >> 20 > self.permits.len() {
            let permit = Arc::clone(&self.pool).try_acquire_owned().ok();
            self.permits
                .push(permit.filter(|_| self.permits.len() < INDEX_MIB_MAX).ok_or_else(too_many)?);
        }
        Ok(())
    }
}

/// Collects the bytes that the library writes, and passes them to the response.
struct Output {
    buffer: Mutex<Vec<u8>>,
    sender: mpsc::Sender<Result<Option<Bytes>, Failure>>,
}

impl Write for &Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.buffer.lock().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Output {
    /// Sends the collected bytes, if there are at least `bytes_min`.
    async fn send(&self, bytes_min: usize) -> Result<(), Failure> {
        if self.buffer.lock().len() < bytes_min {
            return Ok(());
        }
        let mut bytes = Bytes::from(std::mem::take(&mut *self.buffer.lock()));
        while !bytes.is_empty() {
            let piece = bytes.split_to(bytes.len().min(2 * PIECE_BYTES));
            self.sender.send_timeout(Ok(Some(piece)), SILENCE_MAX).await.map_err(Failure::other)?;
        }
        Ok(())
    }
}

/// Writes the archive. Each path loses its first `prefix_bytes` bytes.
async fn write(
    mut entries: Entries,
    prefix_bytes: usize,
    mut index: IndexMemory,
    output: &Output,
) -> Result<(), Failure> {
    let mut archive = ZipArchiveWriter::new(output);
    let mut ambiguous_paths = BTreeSet::new();
    while let Some((entry, reader)) = entries.next().await? {
        let path = portable(&entry.text()[prefix_bytes..]);
        index.add(&path)?;

        // An unpacker would put one of two equal names over the other.
        if String::from_utf8_lossy(&path).contains(['\u{ff3c}', '\u{ff1a}']) {
            index.add(&path)?;
            if !ambiguous_paths.insert(path.clone()) {
                let name = name_of(&entry);
                let reason = "would have the same name as another file in the archive; rename it";
                return Err(Failure::refused(format!("{name} {reason}")));
            }
        }

        add(&mut archive, &entry, &path, reader, output).await.map_err(|failure| Failure {
            message: format!("{}: {}", name_of(&entry), failure.message),
            ..failure
        })?;
        output.send(PIECE_BYTES).await?;
    }

    archive.finish().map_err(Failure::other)?;
    output.send(0).await
}

/// Adds a directory, a regular file or a symbolic link. ZIP has no other types.
async fn add(
    archive: &mut ZipArchiveWriter<&Output>,
    entry: &ListEntry,
    path: &[u8],
    reader: Option<FileReader>,
    output: &Output,
) -> Result<(), Failure> {
    let attributes = entry.attributes();
    let time = UtcDateTime::from_unix(attributes.modified.0.div_euclid(1_000_000_000));
    let mode = |default| u32::from(attributes.mode.unwrap_or(default).without_set_id());

    // `unzip` reads the exact time from the local header, but the library puts it only in the index.
    let seconds = u32::try_from(time.to_unix().max(0)).unwrap_or(u32::MAX);
    let (id, timestamp) =
        (ExtraFieldId::EXTENDED_TIMESTAMP, [&[1][..], &seconds.to_le_bytes()].concat());

    let name = str::from_utf8(path).map_or(EntryPath::verbatim(path), EntryPath::conformant);
    let Some(mut reader) = reader else {
        let mode = DIRECTORY | mode(FileMode::DEFAULT_DIRECTORY);
        let header = archive.new_dir(name).last_modified(time).unix_permissions(mode);
        let header = header.extra_field(id, &timestamp, Header::LOCAL);
        return header.and_then(|header| header.create()).map(drop).map_err(Failure::other);
    };

    let mode = match attributes.file_type {
        FileType::Regular => REGULAR | mode(FileMode::DEFAULT_FILE),
        FileType::Symlink => SYMLINK | 0o777,
        _ => return Ok(()),
    };
    let header = archive.new_file(name).last_modified(time).unix_permissions(mode);
    let header = header.extra_field(id, &timestamp, Header::LOCAL);
    let (mut content, _) = header.and_then(|header| header.start()).map_err(Failure::other)?;

    // The library's own CRC does not use the processor's instructions.
    let mut crc = crc_fast::Digest::new(CrcAlgorithm::Crc32IsoHdlc);
    while let Some(piece) = reader.next_up_to(PIECE_BYTES).await? {
        crc.update(&piece);
        content.write_all(&piece).map_err(Failure::other)?;
        output.send(PIECE_BYTES).await?;
    }
    let totals = DataDescriptorOutput::new(crc.finalize() as u32, content.compressed_bytes());
    content.finish(totals).map(drop).map_err(Failure::other)
}

/// Replaces backslashes and colons by their full-width forms.
///
/// Windows takes them for a separator and a drive, so `..\a` would leave the target folder.
fn portable(path: &[u8]) -> Vec<u8> {
    let replace = |byte| match byte {
        &b'\\' => "\u{ff3c}".as_bytes(),
        &b':' => "\u{ff1a}".as_bytes(),
        other => std::slice::from_ref(other),
    };
    path.iter().flat_map(replace).copied().collect()
}
