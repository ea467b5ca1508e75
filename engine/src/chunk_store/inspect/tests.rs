use super::*;
use crate::chunk_store::conformance::{chunk, content, open, put};
use crate::chunk_store::record::{HEADER_BYTES, Layout, PAGE_BYTES, State};
use crate::chunk_store::tests::machine::Machine;
use crate::chunk_store::{BeginWrite, ChunkStore};
use crate::disk::Disk;
use bytes::Bytes;
use dfs_core::model::token::StoreKey;
use dfs_core::types::checksum::ChunkSums;
use dfs_core::types::id::{ClusterId, Epoch};
use dfs_transport::world::World;
use std::io::IoSlice;
use std::sync::Arc;

const SIZE: u32 = 70_000;

fn records(disk: &dyn Disk) -> io::Result<Vec<StoredRecord>> {
    super::records(disk, None, &mut VerifiedSums::default())
}

/// Opens a store and writes the chunks 0 to 2.
async fn store() -> (World, Arc<dyn Disk>, ChunkStore) {
    let world = World::production("test");
    let machine = Machine::new();
    let place = machine.place(&world);
    let disk = place.disk.clone();
    let store = open(place).await;

    for number in 0..3 {
        put(&store, chunk(number), Epoch(2), &content(number, SIZE)).await.unwrap();
    }

    (world, disk, store)
}

/// Flips one bit at `offset` in the first segment.
fn flip(disk: &dyn Disk, offset: u64) {
    let file = disk.open(&segment_path(0)).unwrap();
    let mut byte = [0];
    file.read_at(offset, &mut byte).unwrap();
    file.write_at(offset, &[IoSlice::new(&[byte[0] ^ 1])]).unwrap();
}

/// Inspecting the disk finds the store's identity and the three chunks that `store()` wrote.
#[tokio::test]
async fn the_records_of_a_running_store_are_read_from_its_segments() {
    let (_world, disk, store) = store().await;
    store.join(ClusterId(9).into(), StoreKey([9; 32]), None).await.unwrap();
    let store_info = owner(&*disk).unwrap().unwrap();
    assert_eq!(
        (store_info.owner.store, store_info.cluster),
        (store.id(), Some(ClusterId(9).into()))
    );

    let records = records(&*disk).unwrap();
    assert_eq!(records.len(), 3);
    for (number, record) in (0..).zip(&records) {
        assert_eq!(record.key, RecordKey { chunk: chunk(number), epoch: Epoch(2) });
        assert_eq!(record.whole(), Some(ChunkSums::of(&content(number, SIZE)).checksum()));
        assert_eq!(
            (record.length, record.end),
            (SIZE, record.position.offset + Layout::of(SIZE).record_length)
        );
    }
}

#[tokio::test]
async fn an_empty_disk_has_no_store_and_no_records() {
    let world = World::production("test");
    let machine = Machine::new();
    let disk = machine.place(&world).disk;
    assert_eq!(owner(&*disk).unwrap(), None);
    assert!(records(&*disk).unwrap().is_empty());
}

#[tokio::test]
async fn every_kind_of_damage_is_told_apart() {
    let (_world, disk, store) = store().await;
    // Besides the store's three complete records, leave one half-written.
    let BeginWrite::Write(mut writer) = store.begin_write(chunk(7), Epoch(1), SIZE).await.unwrap()
    else {
        panic!("nobody wrote it before");
    };
    writer.write(Bytes::from(content(7, SIZE / 2))).await.unwrap();
    let intact_records = records(&*disk).unwrap();
    let condition = |number: usize| records(&*disk).unwrap()[number].condition;
    let layout = Layout::of(SIZE);

    // Damage the first record's payload, the second's trailer and the third's header.
    flip(&*disk, intact_records[0].position.offset + u64::from(layout.payload_offset) + 5);
    assert_eq!(condition(0), RecordCondition::Damaged(intact_records[0].whole().unwrap()));

    flip(&*disk, intact_records[1].position.offset + layout.trailer_offset() + 50);
    assert_eq!(condition(1), RecordCondition::NoTrailer);

    flip(&*disk, intact_records[2].position.offset + 50);
    let keys: Vec<_> = records(&*disk).unwrap().iter().map(|record| record.key.chunk).collect();
    assert!(!keys.contains(&chunk(2)), "a record without a header is none");
    drop(writer);
}

/// A record counts as damaged if its payload matches its CRCs but not its SHA-256 digests.
#[tokio::test]
async fn stored_bytes_that_are_not_those_of_the_tree_are_damaged() {
    let (_world, disk, store) = store().await;

    // Finish a chunk with correct CRCs but wrong digests, as a node that does not check SHA-256
    // would.
    let mut sums = ChunkSums::of(&content(8, SIZE));
    let other = ChunkSums::of(&content(9, SIZE));
    sums.digests = other.digests;
    let BeginWrite::Write(mut writer) = store.begin_write(chunk(8), Epoch(1), SIZE).await.unwrap()
    else {
        panic!("nobody wrote it before");
    };
    writer.write(Bytes::from(content(8, SIZE))).await.unwrap();
    writer.finish(&sums).await.unwrap();

    // Pretend that another replica with the right bytes was already verified.
    let mut verified_sums = VerifiedSums(
        [(sums.checksum(), ChunkSums { crcs: vec![0; sums.crcs.len()], ..sums.clone() })].into(),
    );
    let record = *super::records(&*disk, None, &mut verified_sums).unwrap().last().unwrap();
    assert_eq!(
        (record.key.chunk, record.condition),
        (chunk(8), RecordCondition::Damaged(sums.checksum()))
    );
}

#[tokio::test]
async fn a_record_that_was_taken_away_is_dead() {
    let (_world, disk, _store) = store().await;
    let record = records(&*disk).unwrap()[1];

    // Mark the second record as dead in its header.
    let file = disk.open(&segment_path(0)).unwrap();
    let mut bytes = [0; HEADER_BYTES];
    file.read_at(record.position.offset, &mut bytes).unwrap();
    let owner = owner(&*disk).unwrap().unwrap().owner;
    let header = Header::decode(&bytes, &owner, record.position).unwrap();
    let dead = Header { state: State::Dead, ..header }.encode();
    file.write_at(record.position.offset, &[IoSlice::new(&dead)]).unwrap();

    let records_after = records(&*disk).unwrap();
    assert_eq!((records_after[1].condition, records_after.len()), (RecordCondition::Dead, 3));
    assert_eq!(record.end % PAGE_BYTES, 0);
}
