//! Tests when the record of a clean stop reaches the next process.

use super::machine::Machine;
use crate::chunk_store::StoreError;
use crate::chunk_store::conformance::{chunk, content, open, put};
use crate::chunk_store::segment::path;
use dfs_core::types::id::Epoch;
use dfs_formats::Catalog;
use dfs_transport::world::World;
use std::io::IoSlice;

/// Returns a machine whose store has one chunk of two pages, and was stopped cleanly.
async fn stopped_machine(world: &World) -> Machine {
    let machine = Machine::new();
    let store = open(machine.place(world)).await;
    put(&store, chunk(0), Epoch(1), &content(0, 5000)).await.unwrap();

    let stop = Catalog::default().sample().value;
    store.close_with(Some(stop)).await;
    machine
}

#[tokio::test]
async fn a_cleanly_stopped_store_takes_no_chunk_before_its_node_has_registered() {
    let world = World::production("test");
    let machine = stopped_machine(&world).await;

    let store = open(machine.place(&world)).await;
    assert_eq!(put(&store, chunk(1), Epoch(1), b"new").await.err(), Some(StoreError::Stopping));
    assert!(store.take_clean_stop().is_some());
    put(&store, chunk(1), Epoch(1), b"new").await.unwrap();
}

#[tokio::test]
async fn a_clean_stop_does_not_count_with_an_older_copy_of_the_last_segment() {
    let world = World::production("test");
    let machine = stopped_machine(&world).await;
    let file = machine.disk().open(&path(0)).unwrap();
    file.write_at(0, &[IoSlice::new(&[0; 8192])]).unwrap();

    assert_eq!(open(machine.place(&world)).await.take_clean_stop(), None);
}
