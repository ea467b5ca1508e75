//! The file system that `dav-server` calls during one exchange.

use crate::entry::Entry;
use crate::exchange::Exchange;
use crate::failure::Failure;
use crate::request::{Method, name_of};
use crate::{change, property, upload};
use axum::http::StatusCode;
use bytes::{Buf, Bytes};
use dav_server::davpath::DavPath;
use dav_server::fs::{
    DavDirEntry, DavFile, DavFileSystem, DavMetaData, DavProp, FsError, FsFuture, FsStream,
    OpenOptions, ReadDirMeta,
};
use dfs_client::{
    ClientError, DownloadRequest, FileName, FileReader, FileRevision, InodeId, OperationId,
    ParentCheck,
};
use dfs_core::limit::LIST_PAGE_MAX;
use dfs_core::types::range::FileSpan;
use dfs_core::wire::metadata::{AttributeChange, ListEntry, ListLevel};
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::io::SeekFrom;
use std::time::SystemTime;
use tokio::sync::Mutex;

/// Number of chunks that one transfer has in flight.
pub const PARALLEL_CHUNKS: usize = 3;
/// The most that a download reads at once, in bytes.
const READ_BYTES_MAX: usize = 256 * 1024;

impl DavFileSystem for Exchange {
    fn metadata<'a>(&'a self, path: &'a DavPath) -> FsFuture<'a, Box<dyn DavMetaData>> {
        self.attempt(async {
            let name = name_of(path)?;
            let request = &self.request;
            let is_opaque = matches!(request.method, Method::Delete | Method::Copy | Method::Move)
                && name.is_some()
                && [&request.target, &request.destination].contains(&&name);
            Ok(self.find(name).await?.map(|entry| Entry { is_opaque, ..entry }.boxed()))
        })
    }

    fn symlink_metadata<'a>(&'a self, path: &'a DavPath) -> FsFuture<'a, Box<dyn DavMetaData>> {
        self.metadata(path)
    }

    fn read_dir<'a>(
        &'a self,
        _: &'a DavPath,
        _: ReadDirMeta,
    ) -> FsFuture<'a, FsStream<Box<dyn DavDirEntry>>> {
        let prefix = self.request.target.as_ref().map_or_default(FileName::prefix);
        let first =
            ListLevel { start: InodeId::ROOT, prefix, after: None, limit: LIST_PAGE_MAX as u32 };
        let pages = stream::try_unfold((self.clone(), Some(first)), async |(exchange, request)| {
            let Some(request) = request else { return Ok::<_, FsError>(None) };
            let read = async { Ok(Some(exchange.client.tree().list_level_page(&request).await?)) };
            let page = exchange.attempt(read).await?;

            let after = page.entries.last().filter(|_| page.more).map(ListEntry::text);
            let next = after.is_some().then_some(ListLevel { after, ..request });
            Ok(Some((stream::iter(page.entries).map(Ok), (exchange, next))))
        });

        let exchange = self.clone();
        let entries = pages.try_flatten().map_ok(move |info| {
            // The library asks for this entry's properties next.
            let entry = exchange.latest.lock().insert(Entry::from(info)).clone();
            Box::new(entry) as Box<dyn DavDirEntry>
        });
        Box::pin(async { Ok(entries.boxed()) })
    }

    fn open<'a>(&'a self, _: &'a DavPath, options: OpenOptions) -> FsFuture<'a, Box<dyn DavFile>> {
        self.attempt(async move {
            if options.write {
                Box::pin(upload::store(self, &options)).await?;
            }
            let Some(entry) = self.target.lock().clone() else { return Ok(None) };
            (!DavMetaData::is_symlink(&entry))
                .ok_or(Failure::forbidden("this is not a regular file"))?;
            let file =
                OpenFile { exchange: self.clone(), entry, offset: 0, reader: Mutex::default() };
            Ok(Some(Box::new(file) as Box<dyn DavFile>))
        })
    }

    fn create_dir<'a>(&'a self, _: &'a DavPath) -> FsFuture<'a, ()> {
        self.attempt(async {
            let exists = Failure::Invalid(StatusCode::METHOD_NOT_ALLOWED, "this name exists");
            if self.target.lock().is_some() {
                return Err(exists);
            }

            let path = ParentCheck::Exists.path(self.request.name()?.clone());
            match self.writer().tree().make_new_directory(path, self.world.wall_clock.now()).await {
                Err(ClientError::NameExists { .. }) => Err(exists),
                result => {
                    *self.target.lock() = Some(ListEntry::Directory(result?).into());
                    Ok(Some(()))
                }
            }
        })
    }

    fn remove_file<'a>(&'a self, path: &'a DavPath) -> FsFuture<'a, ()> {
        self.attempt(async {
            let Some(entry) = self.find(name_of(path)?).await? else { return Ok(None) };
            match self.request.destination {
                // The library clears a destination first. Keep it until the source has arrived.
                Some(_) => *self.replaced.lock() = Some(entry),
                None => change::remove(self.writer().tree(), &entry).await?,
            }
            Ok(Some(()))
        })
    }

    fn rename<'a>(&'a self, from: &'a DavPath, to: &'a DavPath) -> FsFuture<'a, ()> {
        self.copy(from, to)
    }

    fn copy<'a>(&'a self, _: &'a DavPath, _: &'a DavPath) -> FsFuture<'a, ()> {
        self.attempt(async {
            let Some(source) = self.target.lock().clone() else { return Ok(None) };
            let (writer, request) = (self.writer(), &self.request);
            let replaced = self.replaced.lock().take();
            match replaced.filter(|old| old.file().is_none() || source.file().is_none()) {
                Some(old) => {
                    let deletion = OperationId(self.world.entropy.number());
                    Box::pin(change::replace(writer.tree(), request, &source, &old, deletion))
                        .await?;
                }
                None => change::transfer(writer.tree(), request, &source).await?,
            }
            Ok(Some(()))
        })
    }

    fn set_modified<'a>(&'a self, _: &'a DavPath, time: SystemTime) -> FsFuture<'a, ()> {
        self.attempt(async move {
            let Some(entry) = self.target.lock().clone() else { return Ok(None) };
            if entry.modified() != Ok(time) {
                let change = AttributeChange { modified: Some(time.into()), ..Default::default() };
                self.writer().tree().set_attributes(entry.path().clone(), change, None).await?;
            }
            Ok(Some(()))
        })
    }

    fn have_props<'a>(&'a self, _: &'a DavPath) -> BoxFuture<'a, bool> {
        Box::pin(async { true })
    }

    fn get_props<'a>(&'a self, path: &'a DavPath, _: bool) -> FsFuture<'a, Vec<DavProp>> {
        self.attempt(async { Ok(self.find(name_of(path)?).await?.as_ref().map(property::read)) })
    }

    fn patch_props<'a>(
        &'a self,
        _: &'a DavPath,
        patch: Vec<(bool, DavProp)>,
    ) -> FsFuture<'a, Vec<(StatusCode, DavProp)>> {
        self.attempt(async {
            let Some(entry) = self.target.lock().clone() else { return Ok(None) };
            property::patch(self.writer().tree(), &entry, patch).await.map(Some)
        })
    }

    fn get_quota(&self) -> FsFuture<'_, (u64, Option<u64>)> {
        Box::pin(async {
            let inode = self.target.lock().as_ref().ok_or(FsError::NotFound)?.info.inode();
            // A listing is still right without these figures.
            let space = self.client.tree().space(inode).await.or(Err(FsError::NotImplemented))?;
            Ok((space.total_bytes.saturating_sub(space.free_bytes), Some(space.total_bytes)))
        })
    }
}

/// One revision of a file, of which the library reads one range. An upload is over when it opens.
#[derive(Debug)]
struct OpenFile {
    exchange: Exchange,
    entry: Entry,
    offset: u64,
    /// The lock only makes the reader `Sync`.
    reader: Mutex<Option<FileReader>>,
}

impl DavFile for OpenFile {
    fn metadata(&mut self) -> FsFuture<'_, Box<dyn DavMetaData>> {
        DavDirEntry::metadata(&self.entry)
    }

    fn seek(&mut self, position: SeekFrom) -> FsFuture<'_, u64> {
        let SeekFrom::Start(offset) = position else { unreachable!("ranges are absolute") };
        self.offset = offset;
        Box::pin(async move { Ok(offset) })
    }

    /// Returns the next bytes. `count` is the rest of the range.
    fn read_bytes(&mut self, count: usize) -> FsFuture<'_, Bytes> {
        let OpenFile { exchange, entry, offset, reader } = self;
        let reader = reader.get_mut().get_or_insert_with(|| {
            let file = FileRevision::new(entry.file().expect("only files are read").clone());
            let spans = vec![FileSpan { offset: *offset, length: count as u64 }];
            let request = DownloadRequest { parallel: Some(PARALLEL_CHUNKS), ..Default::default() };
            exchange.client.read_located(file, entry.locations.clone(), spans, &request)
        });
        exchange.attempt(async { Ok(reader.next_up_to(READ_BYTES_MAX).await?) })
    }

    fn write_buf(&mut self, _: Box<dyn Buf + Send>) -> FsFuture<'_, ()> {
        unreachable!("the library gets no body for a PUT")
    }

    fn write_bytes(&mut self, _: Bytes) -> FsFuture<'_, ()> {
        unreachable!("the library gets no body for a PUT")
    }

    fn flush(&mut self) -> FsFuture<'_, ()> {
        Box::pin(async { Ok(()) })
    }
}
