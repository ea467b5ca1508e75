//! Limits on the size of the state and on the number of log entries.

use super::*;
use dfs_core::limit::{CHUNK_BYTES_DEFAULT, COMPONENT_BYTES_MAX};

/// The tables that grow with the files.
const ALL: [u8; 19] = [
    ENTRIES.number(),
    INODES.number(),
    LINKS.number(),
    EXTENTS.number(),
    RANGES.number(),
    SHARES.number(),
    CHANGES.number(),
    DISPLACED.number(),
    OLD_VERSIONS.number(),
    OLD_REVISIONS.number(),
    TRASH.number(),
    REMOVED.number(),
    BLOBS.number(),
    USES.number(),
    UPLOADS.number(),
    GROUPS.number(),
    PLACED_ON.number(),
    FREED.number(),
    REPAIR_NEEDS.number(),
];

/// Uploads a file of full groups, with replicas on `nodes`.
///
/// Like a real client, it reports each group when it allocates the next one.
pub fn upload_groups(machine: &mut Machine, text: &str, groups: u32, nodes: &[u64]) -> BlobNumber {
    let chunk_size = ChunkSize::try_from(CHUNK_BYTES_DEFAULT).unwrap();
    let blob =
        machine.create(CreateBlob { chunk_size, ..create_request(1, text) }, nodes).unwrap().blob;
    // A full group has 16 chunks. The upload's nonce and each group's placement epoch are 1.
    let reports = |group: u32| {
        let chunks = (0..16).map(|slot| chunk(group * 16 + slot, CHUNK_BYTES_DEFAULT, 0, nodes));
        vec![report(group, 1, chunks.collect())]
    };

    for group in 1..groups {
        let mut request = allocate_request(blob, 1, group, 1);
        request.reports = reports(group - 1);
        machine.allocate(request, nodes).unwrap();
    }

    let size = u64::from(groups) * 16 * u64::from(CHUNK_BYTES_DEFAULT);
    machine.commit(finished_upload(blob, 1, size, reports(groups - 1))).unwrap();
    blob
}

#[test]
fn a_chunk_of_a_full_group_costs_at_most_100_bytes() {
    let mut machine = Machine::with_nodes(0);
    let nodes = [10_000, 20_000, u64::MAX];
    for node in nodes {
        for boot in 1..300_u128 {
            // Register with a new store each time. This raises the node's generation number, which
            // then takes more bytes to encode.
            machine.register(node, boot, boot).unwrap();
        }
    }

    // Upload 40 groups of 16 chunks.
    upload_groups(&mut machine, "a", 40, &nodes);
    let bytes = machine.bytes_of(&ALL);
    assert!(bytes <= 100 * 16 * 40, "{} bytes per chunk", bytes / (16 * 40));
    assert!(bytes <= 42 * 16 * 40, "{} bytes per chunk: it was 40 once", bytes / (16 * 40));
}

#[test]
fn a_file_and_its_directory_cost_at_most_300_bytes_besides_their_names() {
    // The cases: short names in the root, one directory per file, and the longest allowed names.
    for (directory, padding) in [("", 8), ("one for each ", 8), ("", COMPONENT_BYTES_MAX - 3)] {
        let mut machine = Machine::with_nodes(3);
        let names: Vec<String> = (0..100)
            .map(|i| match directory {
                "" => format!("{i:03}{}", "x".repeat(padding)),
                _ => format!("{directory}{i}/{i:03}{}", "x".repeat(padding)),
            })
            .collect();
        for text in &names {
            machine.upload(text, 1);
        }

        // Each name is stored twice: in its entry and in its inode.
        let overhead = machine.bytes_of(&ALL) - 2 * names.iter().map(String::len).sum::<usize>();
        assert!(
            overhead / names.len() <= 300,
            "{} bytes for a file like {}",
            overhead / names.len(),
            names[0]
        );
    }
}

/// Measures the metadata of a small file in realistic cases: with the attributes that a mount sets,
/// and also with the longer ids that follow a recovery.
#[test]
fn a_plain_small_file_takes_one_entry_and_at_most_400_bytes_besides_its_name() {
    const FILES: usize = 100;
    for is_recovered in [false, true] {
        let mut machine = Machine::with_nodes(3);
        if is_recovered {
            super::recovery::recover(&mut machine, 1_800_000_000);
        }
        let first_blob = machine.apply(ReserveIds { random: 0 }).unwrap().ids.start.0 + 100_000;

        // Measure the results that are stored for retries separately, because they expire.
        let request_tables = [REQUESTS.number(), REQUEST_ORDER.number()];
        let other_tables: Vec<u8> =
            (0..ENGINE_TABLES).filter(|table| !request_tables.contains(table)).collect();
        let entries_before = machine.log.len();
        let bytes_before = machine.bytes_of(&other_tables);

        let mode = Some(0o644.into());
        let owner = Some(FileOwner { user: 1000, group: 1000 });
        for number in 0..FILES {
            let blob = super::small_file::small(&machine, BlobNumber(first_blob + number as u64));
            let blob = SmallBlob { chunk: chunk(0, 4096, 0, &[1, 2, 3]), ..blob };
            let attributes = AttributeChange { mode, owner, ..AttributeChange::default() };
            let commit =
                Commit { attributes, ..new_file(&format!("{number:08}"), Expect::Absent, 4096) };
            machine.once(commit.with_upload(Some(CheckedUpload::Small(Box::new(blob))))).unwrap();
        }

        // Each name has 8 bytes.
        let bytes_per_file = (machine.bytes_of(&other_tables) - bytes_before) / FILES - 8;
        let bytes_per_result = machine.bytes_of(&request_tables) / FILES;
        println!(
            "a small file takes {bytes_per_file} bytes besides its name, and its result \
             {bytes_per_result} (recovered: {is_recovered})"
        );
        assert_eq!(machine.log.len() - entries_before, FILES);
        assert!(bytes_per_file <= 400, "{bytes_per_file} bytes");
    }
}

/// Uploading 1 GiB takes at most 40 log entries, and uploading a single chunk takes two.
#[test]
fn an_upload_of_one_gibibyte_costs_at_most_forty_entries_and_one_of_a_chunk_two() {
    let mut machine = Machine::with_nodes(3);
    let entries_before = machine.log.len();
    upload_groups(&mut machine, "large", 16, &[1, 2, 3]);
    assert!(machine.log.len() - entries_before <= 40);
    assert_eq!(machine.stat("large").unwrap().size, 1 << 30);

    let entries_before = machine.log.len();
    machine.upload("small", 1);
    assert_eq!(machine.log.len() - entries_before, 2);
}

#[test]
fn a_page_of_locations_fits_a_message() {
    let mut machine = Machine::with_nodes(3);
    // The file has 70 groups of chunks, and a page holds 64.
    let blob = upload_groups(&mut machine, "a", 70, &[1, 2, 3]);

    let groups = machine.locate(blob);
    assert_eq!(groups.len(), 64);
    assert!(wire::encode(&groups).len() < dfs_core::limit::MESSAGE_BYTES_MAX / 2);

    let inode = machine.stat("a").unwrap().inode;
    let request = LocateGroups { inode, blob, first: GroupIndex(64), limit: u32::MAX };
    let rest = locate(&machine.state, &request).unwrap();
    assert_eq!(
        rest.iter().map(|group| group.group.0).collect::<Vec<_>>(),
        [64, 65, 66, 67, 68, 69]
    );

    let past_the_end = LocateGroups { inode, blob, first: GroupIndex(u32::MAX), limit: 9 };
    assert_eq!(locate(&machine.state, &past_the_end).unwrap(), vec![]);
}
