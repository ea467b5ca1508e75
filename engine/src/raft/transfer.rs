//! Sends a snapshot file to another metadata node, without the parts that this node already has.
//!
//! An interrupted transfer of the same file continues where it stopped. But a new leader has
//! another file, and so has a leader that took a newer snapshot. The receiver therefore lists the
//! digests of the pages in an older file, and copies the pages that are unchanged, as rsync does.
//! The older file is an interrupted download, or else the receiver's own snapshot.
//!
//! 1. The sender names the file with a [`SnapshotId`].
//! 2. The receiver replies with the offset at which to begin.
//! 3. The receiver sends a [`KnownPage`] for each of its pages, and then `None`. Meanwhile the
//!    sender sends a [`SnapshotPart`] for each frame. Both go by key, so neither needs an index.
//!
//! Deliberately absent: a download that outlasts the receiver's process.

use super::pace::{Pace, Pacer};
use super::snapshot::{FRAME_BYTES_MAX, SnapshotFile, write_back};
use super::state_machine::{StateMachine, TemporaryFile};
use super::types::SnapshotMeta;
use super::wire::{KnownPage, SnapshotId, SnapshotPart};
use bytes::Bytes;
use dfs_core::model::refusal::Refusal;
use dfs_transport::exchange::{CallError, ReceiveHalf, SendHalf};
use futures_util::future::try_join;
use std::io::{self, IoSlice};
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// An attempt fails if one frame takes this long.
const FRAME_WAIT: Duration = Duration::from_secs(60);
/// A wait that is practically unlimited. If the other node fails, the lost connection ends it.
pub(super) const UNLIMITED_WAIT: Duration = Duration::from_secs(30 * 24 * 60 * 60);
/// Leaves more than half of a gigabit link to log entries and clients.
const PACE: Pace = Pace::Rate(48 * 1024 * 1024);

/// Sends the frames of `snapshot` that the receiver lacks, and closes the sending half.
pub(super) async fn send_snapshot(
    machine: &StateMachine,
    snapshot: SnapshotFile,
    send: &mut SendHalf,
    receive: &mut ReceiveHalf,
) -> Result<(), CallError> {
    receive.set_deadline(Instant::now() + FRAME_WAIT);
    let mut offset: u64 = receive.receive_message().await?;

    let mut known_page = next_known_page(receive).await?;
    let mut pacer = Pacer::new(PACE);
    while offset < snapshot.length {
        let (frame, page) = read_frame_to_send(machine, &snapshot, offset).await?;
        offset += frame.len() as u64;

        // Skip the receiver's pages that come before this one.
        while let (Some(known), Some(page)) = (&known_page, &page)
            && known.first_key < page.first_key
        {
            known_page = next_known_page(receive).await?;
        }

        send.set_deadline(Instant::now() + FRAME_WAIT);
        if let (Some(known), Some(page)) = (&known_page, &page)
            && known.digest == page.digest
        {
            send.send_message(&SnapshotPart::Known(known.offset)).await?;
        } else {
            let length = frame.len() as u64;
            send.send_message(&SnapshotPart::Sent(length)).await?;
            send.send_payload(frame.into()).await?;
            pacer.pause_after(length).await;
        }
    }

    while known_page.is_some() {
        known_page = next_known_page(receive).await?;
    }
    send.finish()
}

async fn next_known_page(receive: &mut ReceiveHalf) -> Result<Option<KnownPage>, CallError> {
    receive.set_deadline(Instant::now() + FRAME_WAIT);
    receive.receive_message().await
}

/// Like [`read_frame`], but fails if the disk hangs, because the receiver waits without a limit.
pub(super) async fn read_frame_to_send(
    machine: &StateMachine,
    snapshot: &SnapshotFile,
    offset: u64,
) -> Result<(Vec<u8>, Option<KnownPage>), CallError> {
    let read = timeout(FRAME_WAIT, read_frame(machine, snapshot, offset));
    read.await.map_err(|_| CallError::TimedOut)?.map_err(|error| {
        // The snapshot may be damaged, so have the state machine verify it.
        machine.request_snapshot_check(&error);
        Refusal::StoreFailed.into()
    })
}

/// Reads and verifies the frame at `offset`. Also returns its description, if it is a page.
async fn read_frame(
    machine: &StateMachine,
    snapshot: &SnapshotFile,
    offset: u64,
) -> io::Result<(Vec<u8>, Option<KnownPage>)> {
    let snapshot = snapshot.clone();
    machine.scope().blocking(move || snapshot.read_described_frame(offset)).await?
}

/// The files of a snapshot that is being received. Dropping this value removes them.
#[derive(Default)]
pub(super) struct SnapshotDownload {
    newest: Option<PartialSnapshot>,
    /// The longest download of another file, whose pages the newest one can reuse.
    older: Option<PartialSnapshot>,
}

struct PartialSnapshot {
    id: SnapshotId,
    temporary: TemporaryFile,
    /// The whole frames that have arrived.
    received: SnapshotFile,
    /// The offset in the older file of the last page that was reused. The next list begins there.
    last_reused: u64,
}

impl SnapshotDownload {
    /// Removes the files if the state has applied all entries that they include.
    pub(super) fn discard_if_applied(&mut self, machine: &StateMachine) {
        if self.newest.as_ref().is_some_and(|partial| partial.id.last <= machine.applied()) {
            *self = SnapshotDownload::default();
        }
    }

    /// Receives the rest of the snapshot `id`, makes it durable, and verifies it.
    ///
    /// If the connection fails, or `cancel` completes before the last frame has arrived, the next
    /// call continues the download.
    pub(super) async fn receive(
        &mut self,
        machine: &StateMachine,
        id: SnapshotId,
        send: &mut SendHalf,
        receive: &mut ReceiveHalf,
        cancel: impl Future<Output = ()>,
    ) -> Result<(SnapshotFile, SnapshotMeta), Refusal> {
        match self.try_receive(machine, id, send, receive, cancel).await {
            Ok(snapshot) => Ok(snapshot),
            Err(DownloadError::Connection(_)) => Err(Refusal::DeadlineExceeded),
            Err(DownloadError::Disk(error)) => {
                tracing::error!(%error, "cannot store the leader's snapshot, or it is damaged");
                *self = SnapshotDownload::default();
                Err(Refusal::StoreFailed)
            }
        }
    }

    async fn try_receive(
        &mut self,
        machine: &StateMachine,
        id: SnapshotId,
        send: &mut SendHalf,
        receive: &mut ReceiveHalf,
        cancel: impl Future<Output = ()>,
    ) -> Result<(SnapshotFile, SnapshotMeta), DownloadError> {
        if let Some(other) = self.newest.take_if(|partial| partial.id != id) {
            let downloads = self.older.take().into_iter().chain([other]);
            self.older = downloads.max_by_key(|partial| partial.received.length);
        }
        let partial = match &mut self.newest {
            Some(partial) => partial,
            none => none.insert(PartialSnapshot::create(machine, id).await?),
        };
        let older_file = match &self.older {
            Some(older) => Some(older.received.clone()),
            None => machine.current_snapshot().map(|(_, file)| file),
        };

        tracing::info!(
            bytes = id.length,
            received_bytes = partial.received.length,
            older_bytes = older_file.as_ref().map(|file| file.length),
            "receiving a metadata snapshot"
        );

        send.set_deadline(Instant::now() + FRAME_WAIT);
        send.send_message(&partial.received.length).await?;
        let listing = list_pages(machine, older_file.as_ref(), partial.last_reused, send);
        let filling = partial.fill(machine, older_file.as_ref(), receive);
        tokio::select! {
            biased;
            () = cancel => return Err(CallError::Broken.into()),
            result = try_join(listing, filling) => result?,
        };
        self.older = None;

        // Make the file durable, because it may become this node's own snapshot.
        let file = partial.received.file.clone();
        let job = machine.scope().blocking(move || {
            file.sync_data()?;
            let snapshot = SnapshotFile::of(file)?;
            snapshot.verify().map(|meta| (snapshot, meta))
        });
        let (snapshot, meta) = job.await.map_err(io::Error::from)??;
        partial.temporary.offer(&snapshot);
        Ok((snapshot, meta))
    }
}

/// Why an attempt to receive a snapshot has failed.
#[derive(Debug, thiserror::Error)]
enum DownloadError {
    #[error(transparent)]
    Connection(#[from] CallError),
    /// A file cannot be written, or is damaged.
    #[error(transparent)]
    Disk(#[from] io::Error),
}

/// Tells the sender which pages `file` has from `offset` on, up to its end or its first damage.
async fn list_pages(
    machine: &StateMachine,
    file: Option<&SnapshotFile>,
    mut offset: u64,
    send: &mut SendHalf,
) -> Result<(), DownloadError> {
    // The sender reads the list only as fast as it sends the snapshot.
    send.set_deadline(Instant::now() + UNLIMITED_WAIT);

    while let Some(file) = file
        && let Ok((frame, page)) = read_frame(machine, file, offset).await
    {
        offset += frame.len() as u64;
        if page.is_some() {
            send.send_message(&page).await?;
        }
    }
    Ok(send.send_message(&None::<KnownPage>).await?)
}

impl PartialSnapshot {
    async fn create(machine: &StateMachine, id: SnapshotId) -> io::Result<PartialSnapshot> {
        let temporary = TemporaryFile::new(machine);
        let path = temporary.path().to_owned();
        let owner = machine.clone();
        let file = machine.scope().blocking(move || owner.disk().open_or_create(&path)).await??;

        let received = SnapshotFile { file, length: 0, header: 0, key: None };
        Ok(PartialSnapshot { id, temporary, received, last_reused: 0 })
    }

    /// Appends frames from the sender and from `older_file`, until the file is complete.
    async fn fill(
        &mut self,
        machine: &StateMachine,
        older_file: Option<&SnapshotFile>,
        receive: &mut ReceiveHalf,
    ) -> Result<(), DownloadError> {
        while self.received.length < self.id.length {
            // The sender may first have to skip many pages of the list. Each of its steps has a time
            // limit, and it resets the stream if one fails.
            receive.set_deadline(Instant::now() + UNLIMITED_WAIT);
            match receive.receive_message().await? {
                SnapshotPart::Known(offset) => {
                    let file = older_file.ok_or(CallError::Broken)?;
                    let (frame, _) = read_frame(machine, file, offset).await?;
                    self.append(machine, vec![frame.into()]).await?;
                    self.last_reused = offset;
                }
                SnapshotPart::Sent(length) if length <= FRAME_BYTES_MAX.into() => {
                    receive.set_deadline(Instant::now() + FRAME_WAIT);
                    receive.expect_payload(length);
                    let mut pieces = Vec::new();
                    while let Some(piece) = receive.receive_payload(usize::MAX).await? {
                        pieces.push(piece);
                    }
                    self.append(machine, pieces).await?;
                }
                SnapshotPart::Sent(_) => return Err(CallError::Broken.into()),
            }
        }
        Ok(())
    }

    /// Appends the pieces of one frame.
    async fn append(&mut self, machine: &StateMachine, pieces: Vec<Bytes>) -> io::Result<()> {
        let file = self.received.file.clone();
        let start = self.received.length;
        let end = start + pieces.iter().map(|piece| piece.len() as u64).sum::<u64>();

        let job = machine.scope().blocking(move || {
            let slices: Vec<IoSlice<'_>> = pieces.iter().map(|piece| IoSlice::new(piece)).collect();
            file.write_at(start, &slices)?;
            write_back(&*file, start..end)
        });
        job.await??;

        self.received.length = end;
        Ok(())
    }
}
