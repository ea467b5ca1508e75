//! Tests encrypted stores. The tests of power cuts and damage run a second time here.
#![allow(clippy::duplicate_mod, reason = "the same tests run with and without encryption")]

#[path = "damage.rs"]
mod damage;
#[path = "long_reads.rs"]
mod long_reads;
#[path = "power.rs"]
mod power;
#[path = "sectors.rs"]
mod sectors;
#[path = "short_reads.rs"]
mod short_reads;

use super::{deletion, machine};
use crate::chunk_store::conformance::{
    self, InitialData, Place, chunk, content, data_key, get, new_data_key, open, put,
};
use crate::chunk_store::record::Layout;
use crate::chunk_store::segment::path;
use crate::chunk_store::{ChunkStore, RecordKey, StoreError};
use dfs_core::limit::BLOCK_BYTES;
use dfs_core::model::encryption::EncryptionKey;
use dfs_core::model::token::StoreKey;
use dfs_core::types::checksum::{ChunkSums, crc32c};
use dfs_core::types::id::{ClusterId, Epoch};
use dfs_transport::world::World;
use machine::Machine;
use std::ops::Bound::Unbounded;

const IS_ENCRYPTED: bool = true;
/// The size of a chunk with three blocks.
const SIZE: u32 = 150_000;

/// Opens the store as its node does at first: without asking for the key.
async fn open_without_key(machine: &Machine, world: &World) -> ChunkStore {
    open(Place { is_encrypted: false, ..machine.place(world) }).await
}

fn segment(machine: &Machine, number: u32) -> Vec<u8> {
    machine.with_file(&path(number), |bytes| bytes.clone())
}

#[tokio::test]
async fn an_encrypted_store_keeps_its_guarantees() {
    let world = World::production("test");
    let machine = Machine::with_encryption(true);

    conformance::run(|initial_data| {
        if initial_data == InitialData::WithoutIndex {
            machine.lose_index();
        }
        machine.place(&world)
    })
    .await;
}

#[tokio::test]
async fn only_a_plain_store_has_content_checksums_or_keys_on_its_disk() {
    let world = World::production("test");
    for is_encrypted in [false, true] {
        let machine = Machine::with_encryption(is_encrypted);
        let store = open(machine.place(&world)).await;
        store.join(ClusterId(5).into(), StoreKey([0x5a; 32]), None).await.unwrap();

        let mut secrets = vec![vec![0x5a; 32]];
        secrets.extend(is_encrypted.then(|| data_key(&store).0.to_vec()));
        for (number, size) in [(0, 100), (1, SIZE)] {
            let bytes = content(number, size);
            put(&store, chunk(number), Epoch(1), &bytes).await.unwrap();

            let sums = ChunkSums::of(&bytes);
            secrets.extend(bytes.chunks(BLOCK_BYTES as usize).map(|block| block[..16].to_vec()));
            secrets.extend(sums.digests.iter().map(|digest| digest.0.to_vec()));
            secrets.extend(sums.crcs.iter().map(|crc| crc.to_le_bytes().to_vec()).take(1));
            secrets.push(sums.checksum().0.to_vec());
        }
        store.close().await;

        let mut disk = segment(&machine, 0);
        disk.extend(machine.with_file("STORE", |bytes| bytes.clone()));
        for (key, value) in machine.place(&world).index.scan(Unbounded, Unbounded, 99).unwrap() {
            disk.extend([key, value].concat());
        }

        for secret in secrets {
            // The four bytes of a CRC occur by chance in the ciphertext, so skip most of that.
            let end_of_disk = disk.len() - 8192;
            let parts = if secret.len() == 4 {
                [&disk[..4096], &disk[end_of_disk..]]
            } else {
                [&disk[..], &[]]
            };
            let is_found = parts.concat().windows(secret.len()).any(|window| window == secret);
            assert_eq!(is_found, !is_encrypted, "{secret:?}");
        }
    }
}

#[tokio::test]
async fn a_store_without_its_key_recovers_and_deletes_but_neither_reads_nor_writes() {
    let world = World::production("test");
    let machine = Machine::with_encryption(true);
    let store = open(machine.place(&world)).await;
    for number in 0..2 {
        put(&store, chunk(number), Epoch(1), &content(number, SIZE)).await.unwrap();
    }
    drop(store);
    machine.crash(1);
    machine.lose_index();

    let store = open_without_key(&machine, &world).await;
    assert!(store.is_waiting_for_key() && store.key().is_none());
    let load = store.load();
    assert!(load.is_waiting_for_key && load.refuses_chunks && load.chunk_count == 2);
    assert_eq!(get(&store, chunk(0), Epoch(1)).await, Err(StoreError::WaitingForKey));
    assert_eq!(put(&store, chunk(2), Epoch(1), b"new").await, Err(StoreError::WaitingForKey));
    let key = RecordKey { chunk: chunk(1), epoch: Epoch(1) };
    assert_eq!(store.delete_records(vec![key]).await.unwrap().chunks, 1);

    // A missing key is no damage.
    assert_eq!(damage::take_reports(&store), []);
    store.unlock(data_key(&store));
    store.until_unlocked().await;
    assert!(get(&store, chunk(0), Epoch(1)).await.unwrap() == content(0, SIZE));

    // Another key opens nothing, not even a record in the leaf cache.
    machine.set_page_cache(true);
    let key = RecordKey { chunk: chunk(0), epoch: Epoch(1) };
    store.read_range(key, 0..1).await.unwrap();
    store.unlock(EncryptionKey([1; 32]));
    assert_eq!(store.read_range(key, 0..1).await.err(), Some(StoreError::Damaged));
    assert_eq!(get(&store, chunk(0), Epoch(1)).await, Err(StoreError::Damaged));
}

#[tokio::test]
async fn a_store_never_changes_its_data_key_and_a_plain_one_gets_none() {
    let world = World::production("test");
    let join = async |store: &ChunkStore| {
        let key = new_data_key(store, &world.entropy);
        store.join(ClusterId(5).into(), StoreKey([1; 32]), Some(key)).await
    };

    let store = open(Machine::with_encryption(true).place(&world)).await;
    let wrapped_key = store.wrapped_key();
    join(&store).await.unwrap();
    assert_eq!(store.wrapped_key(), wrapped_key);

    let store = open(Machine::new().place(&world)).await;
    put(&store, chunk(0), Epoch(1), b"plain").await.unwrap();
    assert_eq!(join(&store).await, Err(StoreError::NotEncrypted));
}

/// Someone changes the ciphertext, and corrects all CRCs. Only a tag can reveal that.
#[tokio::test]
async fn a_wrong_tag_counts_as_damage() {
    let world = World::production("test");
    let layout = Layout::new(SIZE, true);
    let payload = layout.payload_offset as usize;
    let trailer = layout.trailer_offset() as usize;
    let trailer_crc = trailer + layout.trailer_bytes() - 4;

    // Offsets in the first block, in its tag, and in the sealed checksums of the blocks.
    for offset in [payload + 9, trailer + 112 + 3 * 4, trailer_crc - 1] {
        let machine = Machine::with_encryption(true);
        let store = open(machine.place(&world)).await;
        put(&store, chunk(0), Epoch(1), &content(0, SIZE)).await.unwrap();
        store.close().await;

        machine.with_file(&path(0), |bytes| {
            bytes[offset] ^= 1;
            let crc = crc32c(&bytes[payload..][..BLOCK_BYTES as usize]);
            bytes[trailer + 112..][..4].copy_from_slice(&crc.to_le_bytes());
            let crc = crc32c(&bytes[trailer..trailer_crc]);
            bytes[trailer_crc..][..4].copy_from_slice(&crc.to_le_bytes());
        });
        machine.lose_index();

        let store = open(machine.place(&world)).await;
        assert_eq!(store.load().chunk_count, 1, "the CRCs are right");
        assert_eq!(get(&store, chunk(0), Epoch(1)).await, Err(StoreError::Damaged));
        assert_eq!(damage::take_reports(&store), [(chunk(0), Epoch(1))]);
        put(&store, chunk(0), Epoch(1), &content(0, SIZE)).await.unwrap();
        assert!(get(&store, chunk(0), Epoch(1)).await.unwrap() == content(0, SIZE));
    }
}

/// Two copies of a disk write the same chunk at the same place, with the same sequence number.
#[tokio::test]
async fn copies_of_a_disk_share_no_key_stream() {
    let world = World::production("test");
    let original = Machine::with_encryption(true);
    open(original.place(&world)).await.close().await;

    let mut payloads = Vec::new();
    for machine in [original.duplicate(), original] {
        let store = open(machine.place(&world)).await;
        put(&store, chunk(0), Epoch(1), &[0; SIZE as usize]).await.unwrap();
        let start = Layout::new(SIZE, true).payload_offset as usize;
        let payload = &segment(&machine, 0)[start..][..SIZE as usize];
        payloads.extend(payload.chunks(BLOCK_BYTES as usize).map(|block| block[..16].to_vec()));
    }

    payloads.sort();
    payloads.dedup();
    assert_eq!(payloads.len(), 6);
}
