//! Listing and counting the valid replicas of chunks.

use super::*;
use dfs_core::limit::{COUNTED_GROUPS_MAX, MESSAGE_BYTES_MAX};
use dfs_core::wire::metadata::CountCopies;

/// Returns all known chunks, reading pages of `limit`.
fn all(machine: &Machine, limit: usize) -> Vec<KnownChunk> {
    let mut all_chunks = Vec::new();
    let mut after = None;

    loop {
        let KnownPage { chunks, last } = known_chunks(&machine.state, after, limit).unwrap();
        all_chunks.extend(chunks);
        if last.is_none() {
            return all_chunks;
        }
        after = last;
    }
}

#[test]
fn every_chunk_is_listed_with_the_copies_that_count() {
    let mut machine = Machine::with_nodes(3);
    // `a` has two chunks on nodes 1 and 2. The open upload `b` reports its chunks 3 and 4.
    let first = machine.upload_blob("a", 2);
    let second = machine.open(1, "b");
    let mut request = allocate_request(second, 1, 0, 2);
    request.reports =
        vec![report(0, 1, vec![chunk(3, CHUNK, 5, &[2, 3]), chunk(4, CHUNK, 5, &[1, 3])])];
    machine.allocate(request, &[1, 2, 3]).unwrap();

    let known_chunk = |blob, index: u32, content, holders: &[u64]| KnownChunk {
        chunk: chunk_id(blob, ChunkIndex(index)),
        epoch: Epoch(1),
        checksum: checksum(index, content),
        holders: ids(holders),
    };
    let expected = [
        known_chunk(first, 0, 0, &[1, 2]),
        known_chunk(first, 1, 0, &[1, 2]),
        known_chunk(second, 3, 5, &[2, 3]),
        known_chunk(second, 4, 5, &[3, 1]),
    ];
    assert_eq!(all(&machine, 100), expected);
    assert_eq!(all(&machine, 1), expected, "whatever the pages");

    // Node 2 restarts with a new store.
    machine.register(2, 51, 777).unwrap();
    let holders: Vec<_> = all(&machine, 100).into_iter().map(|known| known.holders).collect();
    assert_eq!(
        holders,
        [ids(&[1]), ids(&[1]), ids(&[3]), ids(&[3, 1])],
        "another store has none of the old one's copies"
    );
}

#[test]
fn a_page_of_files_at_risk_fits_a_message_however_long_their_names_are() {
    let mut machine = Machine::with_nodes(3);
    let directory = vec!["x".repeat(255); 127].join("/");
    for number in 0..COUNTED_GROUPS_MAX {
        machine.upload(&format!("{directory}/{number}"), 1);
    }

    // Every file has too few replicas, so the pages must list all of them.
    let mut request = CountCopies { without: None, after: None };
    let mut files = 0;
    let mut chunks = 0;
    loop {
        let page =
            crate::count_copies(&machine.access(), request, &std::collections::BTreeMap::new())
                .unwrap();
        assert!(dfs_core::wire::encode(&page).len() < MESSAGE_BYTES_MAX);
        files += page.files.len();
        chunks += page.totals.chunks as usize;
        let Some(next) = page.next else { break };
        request = CountCopies { without: None, after: Some(next) };
    }

    assert_eq!([files, chunks], [COUNTED_GROUPS_MAX; 2]);
}
