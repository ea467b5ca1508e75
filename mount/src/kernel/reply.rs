//! Turns the results of operations into replies to the kernel.

use crate::inode::Inode;
use crate::limit::CACHE_TIME;
use crate::volume::{OpenDirectory, OpenFile, Volume};
use bytes::Bytes;
use dfs_core::limit::COMPONENT_BYTES_MAX;
use dfs_core::wire::metadata::ClusterSummary;
use fuser::{
    Errno, FileHandle, FopenFlags, Generation, ReplyAttr, ReplyCreate, ReplyData, ReplyDirectoryPlus, ReplyEmpty,
    ReplyEntry, ReplyOpen, ReplyStatfs, ReplyWrite, ReplyXattr,
};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedMutexGuard;

/// An inode number never belongs to two files.
const GENERATION: Generation = Generation(0);

pub trait Reply: Send + 'static {
    type Value: Send;

    fn send(self, volume: &Volume, outcome: Result<Self::Value, Errno>);
}

pub struct XattrValue {
    pub bytes: Vec<u8>,
    /// The size of the program's buffer in bytes; zero if it asks for the size.
    pub room: u32,
}

macro_rules! replies {
    ($($reply:ty: $value:ty => $send:expr;)+) => {$(
        impl Reply for $reply {
            type Value = $value;

            fn send(self, volume: &Volume, outcome: Result<$value, Errno>) {
                let send: fn($reply, &Volume, $value) = $send;
                match outcome {
                    Ok(value) => send(self, volume, value),
                    Err(error) => self.error(error),
                }
            }
        }
    )+};
}

replies! {
    ReplyEmpty: () => |reply, _, ()| reply.ok();
    ReplyData: Bytes => |reply, _, bytes| reply.data(&bytes);
    ReplyWrite: u32 => |reply, _, length| reply.written(length);
    ReplyOpen: (FopenFlags, FileHandle) => |reply, _, (flags, handle)| reply.opened(handle, flags);
    ReplyAttr: Arc<Inode> => |reply, volume, inode| reply.attr(&CACHE_TIME, &volume.attributes(&inode));
    ReplyEntry: Arc<Inode> => entry;
    ReplyCreate: OpenFile => created;
    ReplyDirectoryPlus: (OwnedMutexGuard<OpenDirectory>, u64) => entries;
    ReplyStatfs: ClusterSummary => space;
    ReplyXattr: XattrValue => extended;
}

/// The kernel must not cache the name of a file. So each `open` has a lookup, which is its only request to the cluster.
fn entry(reply: ReplyEntry, volume: &Volume, inode: Arc<Inode>) {
    let name_time = if inode.state.lock().is_directory() { CACHE_TIME } else { Duration::ZERO };
    volume.inodes.lock().remember(&inode);
    reply.entry_with_ttls(&CACHE_TIME, &name_time, &volume.attributes(&inode), GENERATION);
}

fn created(reply: ReplyCreate, volume: &Volume, file: OpenFile) {
    let (attributes, flags) = (volume.attributes(&file.inode), file.flags());
    volume.inodes.lock().remember(&file.inode);
    reply.created(&Duration::ZERO, &attributes, GENERATION, volume.files.insert(file), flags);
}

fn entries(mut reply: ReplyDirectoryPlus, volume: &Volume, (directory, offset): (OwnedMutexGuard<OpenDirectory>, u64)) {
    volume.list(&directory, offset, |next, name, time, attributes| {
        reply.add(attributes.ino, next, name, &time, attributes, GENERATION)
    });
    reply.ok();
}

/// Reports how much fits into files with the cluster's number of copies.
fn space(reply: ReplyStatfs, _: &Volume, cluster: ClusterSummary) {
    const BLOCK_BYTES: u32 = 4096;
    let blocks = |bytes: u64| bytes / u64::from(BLOCK_BYTES);
    let (total, free) = (blocks(cluster.usable.total_bytes), blocks(cluster.usable.free_bytes));
    reply.statfs(total, free, free, cluster.files + free, free, BLOCK_BYTES, COMPONENT_BYTES_MAX as u32, BLOCK_BYTES);
}

fn extended(reply: ReplyXattr, _: &Volume, XattrValue { bytes, room }: XattrValue) {
    match room {
        0 => reply.size(bytes.len() as u32),
        _ if bytes.len() > room as usize => reply.error(Errno::ERANGE),
        _ => reply.data(&bytes),
    }
}
