//! Tests the time limits of a snapshot transfer.

use super::Cluster;
use crate::disk::DiskFile;
use crate::raft::snapshot::SnapshotFile;
use crate::raft::transfer::read_frame_to_send;
use dfs_transport::exchange::CallError;
use dfs_transport::lock::Mutex;
use futures_util::FutureExt;
use std::io;
use std::pin::pin;
use std::sync::{Arc, mpsc};
use std::time::Duration;

/// A file whose reads hang until the channel closes.
struct HungFile(Mutex<mpsc::Receiver<()>>);

impl DiskFile for HungFile {
    fn read_at(&self, _: u64, _: &mut [u8]) -> io::Result<usize> {
        let _ = self.0.lock().recv();
        Ok(0)
    }

    fn write_at(&self, _: u64, _: &[io::IoSlice<'_>]) -> io::Result<()> {
        unreachable!()
    }

    fn sync_data(&self) -> io::Result<()> {
        unreachable!()
    }

    fn allocate(&self, _: u64, _: u64) -> io::Result<()> {
        unreachable!()
    }

    fn deallocate(&self, _: u64, _: u64) -> io::Result<bool> {
        unreachable!()
    }

    fn length(&self) -> io::Result<u64> {
        unreachable!()
    }

    fn set_length(&self, _: u64) -> io::Result<()> {
        unreachable!()
    }
}

#[tokio::test]
async fn a_sender_whose_disk_hangs_ends_the_transfer() {
    let cluster = Cluster::start(1).await;
    let machine = &cluster.node(1).local.network.machine;
    let (_hang, receiver) = mpsc::channel();
    let file = Arc::new(HungFile(Mutex::new(receiver)));
    let snapshot = SnapshotFile { file, length: 1 << 20, header: 0, key: None };

    let mut read = pin!(read_frame_to_send(machine, &snapshot, 0));
    assert!(read.as_mut().now_or_never().is_none());

    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(120)).await;
    tokio::time::resume();
    assert_eq!(super::within(read).await.err(), Some(CallError::TimedOut));
}
