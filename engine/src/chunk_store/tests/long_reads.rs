//! Tests the long reads of HDDs with idle readers and with damage.

use super::IS_ENCRYPTED;
use super::machine::Machine;
use crate::chunk_store::conformance::{chunk, content, get, open_with, put};
use crate::chunk_store::segment::path;
use crate::chunk_store::{RecordKey, StoreError, StoreSettings};
use dfs_core::limit::{BLOCK_BYTES, DISK_PIECE_BYTES, LONG_READS_MAX};
use dfs_core::placement::class::DiskClass;
use dfs_core::types::id::Epoch;
use dfs_transport::world::World;
use std::io::IoSlice;

#[tokio::test]
async fn idle_readers_hold_no_turn_and_long_reads_return_no_damaged_bytes() {
    let world = World::production("test");
    let machine = Machine::with_encryption(IS_ENCRYPTED);
    let settings = StoreSettings {
        reserve_bytes: Some(0),
        disk_class: Some(DiskClass::Hdd),
        ..StoreSettings::default()
    };
    let store = open_with(machine.place(&world), settings).await.unwrap();
    let key = RecordKey { chunk: chunk(0), epoch: Epoch(1) };
    let bytes = content(0, 700_001);
    put(&store, key.chunk, key.epoch, &bytes).await.unwrap();

    let mut idle_readers = Vec::new();
    for _ in 0..=LONG_READS_MAX {
        idle_readers.push(store.read_range(key, BLOCK_BYTES..u32::MAX).await.unwrap().0);
    }
    assert!(get(&store, key.chunk, key.epoch).await.unwrap() == bytes);
    let piece = idle_readers[0].read(BLOCK_BYTES, u32::MAX).await.unwrap();
    assert!(piece == bytes[BLOCK_BYTES as usize..][..DISK_PIECE_BYTES]);

    // Damage the second piece. The first stays readable.
    let file = machine.disk().open(&path(0)).unwrap();
    file.write_at(600_000, &[IoSlice::new(b"damage")]).unwrap();
    let (reader, _) = store.read_range(key, 0..u32::MAX).await.unwrap();
    assert!(reader.read(0, u32::MAX).await.unwrap() == bytes[..DISK_PIECE_BYTES]);
    assert_eq!(reader.read(DISK_PIECE_BYTES as u32, u32::MAX).await, Err(StoreError::Damaged));
    assert!(store.is_damaged(key.chunk, key.epoch));
}

/// After a restart no index entry is in memory, so one job opens the chunk and reads the piece.
#[tokio::test]
async fn the_first_piece_of_a_cold_chunk_is_checked() {
    let world = World::production("test");
    let machine = Machine::with_encryption(IS_ENCRYPTED);
    let settings = || StoreSettings { reserve_bytes: Some(0), ..StoreSettings::default() };
    let key = RecordKey { chunk: chunk(0), epoch: Epoch(1) };
    let bytes = content(0, 700_001);

    let store = open_with(machine.place(&world), settings()).await.unwrap();
    put(&store, key.chunk, key.epoch, &bytes).await.unwrap();
    store.close().await;
    drop(store);
    let store = open_with(machine.place(&world), settings()).await.unwrap();
    let file = machine.disk().open(&path(0)).unwrap();
    file.write_at(600_000, &[IoSlice::new(b"damage")]).unwrap();

    let read = async |block: u32| {
        let start = block * BLOCK_BYTES;
        store.read_range(key, start..start + BLOCK_BYTES).await.map(|(_, piece)| piece.bytes)
    };
    assert!(read(10).await.unwrap() == bytes[10 * BLOCK_BYTES as usize..]);
    assert!(read(11).await.unwrap().is_empty());
    assert_eq!(read(9).await, Err(StoreError::Damaged));
    assert!(store.is_damaged(key.chunk, key.epoch));
}
