//! Turns the results of operations into replies to the kernel.

use crate::limit::REQUEST_BYTES_MAX;
use crate::{Attributes, DirectoryPage, Entry, FileKind, HandleNumber, Opened, SpaceUse};
use bytes::Bytes;
use dfs_core::limit::COMPONENT_BYTES_MAX;
use fuser::{
    FileAttr, FileHandle, FileType, FopenFlags, Generation, INodeNo, ReplyAttr, ReplyCopyFileRange,
    ReplyCreate, ReplyData, ReplyDirectoryPlus, ReplyEmpty, ReplyEntry, ReplyLseek, ReplyOpen,
    ReplyStatfs, ReplyStatx, ReplyWrite, ReplyXattr, StatxAttr,
};
use rustix::io::Errno;

/// The block size that is reported for the file system and its directories.
const BLOCK_BYTES: u32 = 4096;

/// The unit of `st_blocks`: stat(2).
const SECTOR_BYTES: u64 = 512;

/// A reply that can carry a `T`.
pub trait Reply<T>: Send + 'static {
    fn send(self, outcome: Result<T, Errno>);
}

/// The result of getxattr(2) or listxattr(2).
pub struct XattrValue {
    pub bytes: Vec<u8>,
    /// The size of the program's buffer in bytes; zero if it asks for the size.
    pub buffer_size: u32,
}

/// Implements [`Reply`] for each line of the form `reply type: value type => sender`.
macro_rules! replies {
    ($($reply:ty: $value:ty => $send:expr;)+) => {$(
        impl Reply<$value> for $reply {
            fn send(self, outcome: Result<$value, Errno>) {
                let send: fn($reply, $value) = $send;
                match outcome {
                    Ok(value) => send(self, value),
                    Err(error) => self.error(fuser::Errno::from_i32(error.raw_os_error())),
                }
            }
        }
    )+};
}

replies! {
    ReplyEmpty: () => |reply, ()| reply.ok();
    ReplyData: Bytes => |reply, bytes| reply.data(&bytes);
    ReplyWrite: u32 => ReplyWrite::written;
    ReplyCopyFileRange: u32 => |reply, length| reply.copied(length.into());
    ReplyLseek: u64 => ReplyLseek::offset;
    ReplyOpen: Opened => |reply, file| reply.opened(FileHandle(file.handle.0), flags(file));
    ReplyOpen: HandleNumber => |reply, directory| reply.opened(FileHandle(directory.0), FopenFlags::empty());
    ReplyAttr: Attributes => |reply, inode| reply.attr(&inode.valid, &attributes(inode));
    ReplyStatx: Attributes => send_statx;
    ReplyEntry: Entry => send_entry;
    ReplyCreate: (Entry, Opened) => |reply, (entry, file)| send_created(reply, entry, file);
    ReplyDirectoryPlus: DirectoryPage => send_entries;
    ReplyStatfs: SpaceUse => send_space;
    ReplyXattr: XattrValue => send_extended;
}

fn attributes(inode: Attributes) -> FileAttr {
    FileAttr {
        ino: INodeNo(inode.number.0),
        size: inode.size,
        blocks: inode.stored_bytes.div_ceil(SECTOR_BYTES),
        atime: inode.accessed.into(),
        mtime: inode.modified.into(),
        ctime: inode.changed.into(),
        crtime: inode.modified.into(),
        kind: match inode.kind {
            FileKind::File => FileType::RegularFile,
            FileKind::Directory => FileType::Directory,
            FileKind::Link => FileType::Symlink,
            FileKind::Fifo => FileType::NamedPipe,
            FileKind::Socket => FileType::Socket,
            FileKind::CharacterDevice => FileType::CharDevice,
            FileKind::BlockDevice => FileType::BlockDevice,
        },
        perm: inode.mode,
        nlink: inode.links,
        uid: inode.owner.user,
        gid: inode.owner.group,
        rdev: u32::try_from(inode.device).unwrap_or(0),
        blksize: if inode.kind == FileKind::Directory {
            BLOCK_BYTES
        } else {
            REQUEST_BYTES_MAX as u32
        },
        flags: 0,
    }
}

/// Returns the FUSE flags that tell the kernel how to cache an opened file.
fn flags(file: Opened) -> FopenFlags {
    let mut flags = FopenFlags::empty();
    flags.set(FopenFlags::FOPEN_KEEP_CACHE, file.keeps_cache);
    flags.set(FopenFlags::FOPEN_DIRECT_IO, file.is_direct);
    flags
}

fn send_statx(reply: ReplyStatx, inode: Attributes) {
    let btime = inode.created.map(Into::into);
    reply.statx(&inode.valid, &StatxAttr { btime, ..attributes(inode).into() });
}

fn send_entry(reply: ReplyEntry, entry: Entry) {
    reply.entry_with_ttls(
        &entry.attributes_valid,
        &entry.name_valid,
        &attributes(entry.attributes),
        Generation(entry.attributes.generation),
    );
}

fn send_created(reply: ReplyCreate, entry: Entry, file: Opened) {
    // This reply has only one timeout for both the name and the attributes, so use the shorter one.
    let cache_time = entry.name_valid.min(entry.attributes_valid);
    reply.created(
        &cache_time,
        &attributes(entry.attributes),
        Generation(entry.attributes.generation),
        FileHandle(file.handle.0),
        flags(file),
    );
}

/// Replies to `readdirplus` with as many of the page's entries as fit in the kernel's buffer.
fn send_entries(mut reply: ReplyDirectoryPlus, page: DirectoryPage) {
    page.fill(|next_offset, name, entry| {
        let cache_time = entry.name_valid.min(entry.attributes_valid);
        let attributes = attributes(entry.attributes);
        reply.add(
            next_offset,
            name,
            &cache_time,
            &attributes,
            Generation(entry.attributes.generation),
        )
    });

    reply.ok();
}

fn send_space(reply: ReplyStatfs, space: SpaceUse) {
    let blocks = |bytes: u64| bytes / u64::from(BLOCK_BYTES);
    let total = blocks(space.total_bytes);
    let free = blocks(space.free_bytes);

    // Without a quota on files, report one free inode for each free block.
    let free_files = space.free_files.unwrap_or(free);
    let files = space.files.saturating_add(free_files);

    // The first three arguments are the total blocks, the free blocks, and those available to
    // unprivileged users.
    reply.statfs(
        total,
        free,
        free,
        files,
        free_files,
        BLOCK_BYTES,
        COMPONENT_BYTES_MAX as u32,
        BLOCK_BYTES,
    );
}

/// Replies with an extended attribute's value, or only its size if `buffer_size` is zero.
fn send_extended(reply: ReplyXattr, XattrValue { bytes, buffer_size }: XattrValue) {
    if buffer_size == 0 {
        reply.size(bytes.len() as u32);
    } else if bytes.len() > buffer_size as usize {
        reply.error(fuser::Errno::ERANGE);
    } else {
        reply.data(&bytes);
    }
}
