//! Checks that decoders accept the encoders' output, and never panic on other input.

use super::*;
use crate::record::{EntryTarget, GroupRecord, InodePlace, InodeRecord, Link, PlacedNode};
use crate::repair::{GroupScan, ScanRange};
use proptest::collection::vec;
use proptest::prelude::*;

/// One row of each table.
static ROWS: std::sync::LazyLock<Pairs> = std::sync::LazyLock::new(|| {
    let mut rows: Pairs = full_machine().state.pairs.into_iter().collect();
    rows.dedup_by_key(|(key, _)| key[0]);
    rows
});

/// Runs all decoders on the bytes, and uses the decoded values to see that nothing panics.
fn decode_all(bytes: &[u8]) {
    let _ = wire::decode::<Entry>(bytes).map(|entry| entry.to_string());
    let _ = wire::decode::<Outcome>(bytes);
    for (key, _) in &ROWS[..] {
        let _ = inspect::record(key, bytes);
    }

    if let Some(mut group) = GroupRecord::from_bytes(bytes) {
        for slot in 0..16 {
            let _ = (group.placement_of(slot).is_some(), group.checksum(slot));
            group.put_chunk(slot, checksum(slot, 0));
            assert!(group.is_sound());
        }
        group.replace(Epoch(u32::MAX), vec![]);
    }
}

/// Returns a cluster whose state has many kinds of records.
fn full_machine() -> Machine {
    let mut machine = Machine::with_nodes(3);

    // An upload that a recovery abandons, and one that stays open.
    machine.open(1, "abandoned");
    machine.upload("d/e/f", 3);
    super::recovery::recover(&mut machine, 0);
    machine.leadership = LeadershipId(1);
    machine.open(2, "open/file");

    // A deleted file, a repair receipt and a replaced file.
    machine.upload("g", 1);
    machine.delete(1, "g").unwrap();
    machine.register(3, 4, 3).unwrap();
    super::receipts::copy(&mut machine, BlobNumber(2), 0, 3, 1002);
    let old = machine.upload("h", 1);
    machine.send(new_file("h", Expect::Any, 0)).unwrap();
    assert!(machine.by_id(old.inode).is_ok());

    // A moved directory, an edited copy and a hard link.
    machine.upload("i/j", 1);
    machine.rename(3, "i", "k/l").unwrap();
    let original = machine.upload("m", 1);
    let copy = machine.send(copy_of(&original, "copy", Expect::Absent)).unwrap();
    machine.send(write(&copy, 5..9)).unwrap();
    machine.link(original.inode, "link").unwrap();

    // Empty the trash, then refill it with an old version, overwritten extents and a file.
    machine.now += delete_grace_ms();
    machine.apply(ReclaimSpace::default()).unwrap();
    machine.once(ReserveInodes).unwrap();
    let file = machine.upload("n", 1);
    machine.send(rewrite(&file, 5)).unwrap();
    machine.send(write(&machine.stat("copy").unwrap(), 7..12)).unwrap();
    machine.delete(5, "n").unwrap();

    machine
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, max_shrink_iters: 2_000, ..ProptestConfig::default() })]

    #[test]
    fn arbitrary_bytes_never_panic(mut bytes in vec(any::<u8>(), 0..400)) {
        decode_all(&bytes);

        // Try again with a valid record version, so that decoding gets past the first byte.
        if let Some(version) = bytes.first_mut() {
            *version = 1;
        }
        decode_all(&bytes);
    }

    #[test]
    fn damaged_records_and_entries_never_panic(
        pick in any::<prop::sample::Index>(), place in any::<prop::sample::Index>(), byte: u8, operation in 0..3,
    ) {
        let machine = full_machine();
        let mut encodings: Vec<Vec<u8>> = machine.state.pairs.values().cloned().collect();
        encodings.extend(machine.log.iter().map(wire::encode));

        // Pick one encoding, and damage it at one position.
        let bytes = &mut encodings[pick.index(machine.state.pairs.len() + machine.log.len())];
        let place = place.index(bytes.len());
        match operation {
            0 => bytes[place] = byte,
            1 => bytes.truncate(place),
            _ => bytes.insert(place, byte),
        }

        decode_all(bytes);
    }

    #[test]
    fn a_damaged_key_never_causes_a_panic(
        pick in any::<prop::sample::Index>(), place in any::<prop::sample::Index>(), byte: u8, operation in 0..3,
    ) {
        let machine = full_machine();
        let (key, value) = machine.state.pairs.iter().nth(pick.index(machine.state.pairs.len())).unwrap();
        let mut key = key.clone();

        let place = place.index(key.len());
        match operation {
            0 => key[place] = byte,
            1 => key.truncate(place),
            _ => key.insert(place, byte),
        }

        let _ = inspect::record(&key, value);
    }

    #[test]
    fn a_damaged_state_never_causes_a_panic(
        pick in any::<prop::sample::Index>(), place in any::<prop::sample::Index>(), byte: u8,
    ) {
        let mut machine = full_machine();
        let mut files = Vec::from(["d/e/f", "h", "copy", "link"].map(|text| machine.stat(text).unwrap()));
        files.extend(machine.deleted_files());

        // Damage one byte of one row.
        let key = machine.state.pairs.keys().nth(pick.index(machine.state.pairs.len())).unwrap().clone();
        let value = machine.state.pairs.get_mut(&key).unwrap();
        let place = place.index(value.len());
        value[place] = byte;

        // Run queries and replay the log. They may fail, but must not panic.
        let _ = list(&machine.state, &ListFiles { prefix: "".into(), after: None, limit: 10 });
        for info in &files {
            let inode = info.inode;
            let revision = info.revision();
            let _ = (stat(&machine.state, &FileTarget::Inode(inode)), stat(&machine.state, &FileTarget::Revision(revision)));
            let page = list_extents(&machine.state, &ListExtents { revision, span: (0..u64::MAX).into() });
            for Extent { blob, .. } in page.into_iter().flat_map(|list| list.extents) {
                let _ = locate(&machine.state, &LocateGroups { inode, blob, first: GroupIndex(0), limit: 9 });
            }
        }

        let request = ListDeleted { prefix: "".into(), whole_name: false, after: None, limit: 10 };
        let _ = crate::list_deleted(&machine.access(), timestamp(machine.now), &request);

        for range in [ScanRange::All, ScanRange::OnReplacedStores, ScanRange::OnNode(NodeId(1))] {
            let scan = GroupScan { range, after: None, number: 0 };
            let (places, _) = scan_groups(&machine.state, &scan, 100).unwrap_or_default();
            let _ = (group_facts(&machine.state, &places), unindexed_groups(&machine.state, &places));
        }
        let _ = receipts(&machine.state, None, 100);

        for entry in &machine.log {
            if let Ok(change) = apply(&machine.state, entry) {
                machine.state.write(change.changes);
            }
        }
    }
}

#[test]
fn a_record_with_a_byte_too_many_or_too_few_is_damaged() {
    let group = GroupRecord::new(Epoch(1), vec![PlacedNode { node: NodeId(1), generation: 0 }]);
    let mut bytes = group.to_bytes(FormatLevel::NEWEST);
    assert_eq!(GroupRecord::from_bytes(&bytes), Some(group));

    bytes.push(0);
    assert_eq!(GroupRecord::from_bytes(&bytes), None);
    bytes.truncate(bytes.len() - 2);
    assert_eq!(GroupRecord::from_bytes(&bytes), None);
    assert_eq!(GroupRecord::from_bytes(&[]), None);
}

#[test]
fn a_record_of_another_version_is_damaged() {
    let mut bytes = ClusterTime(1).to_bytes(FormatLevel::NEWEST);
    bytes[0] += 1;
    assert!(ClusterTime::from_bytes(&bytes).is_none());
}

#[test]
fn entries_and_outcomes_decode_to_what_was_encoded() {
    for entry in full_machine().log {
        assert_eq!(wire::decode(&wire::encode(&entry)), Ok(entry));
    }

    let outcome = Outcome::RegisterNode(Incarnation(3));
    assert_eq!(wire::decode::<Outcome>(&wire::encode(&outcome)), Ok(outcome));
}

#[test]
fn every_pair_of_the_state_belongs_to_a_table() {
    let mut kinds = std::collections::BTreeSet::new();
    for (key, value) in &full_machine().state.pairs {
        let record = inspect::record(key, value).unwrap().expect("it is the state machine's");
        let description = format!("{record:?}");
        kinds.extend(description.split('(').next().map(str::to_owned));

        let longer_key = [key.as_slice(), b"\xff"].concat();
        assert!(inspect::record(&longer_key, value).is_err(), "{description}");
    }

    assert_eq!(kinds.len(), 43, "{kinds:?}");
    // Table numbers from `ENGINE_TABLES` on belong to Raft and are skipped. An unused lower number
    // is an error.
    assert_eq!(inspect::record(&[ENGINE_TABLES], b"anything"), Ok(None));
    assert!(inspect::record(&[ENGINE_TABLES - 1], b"anything").is_err());
    assert!(inspect::record(&[], &[]).is_err());
}

#[test]
fn the_state_has_no_key_in_the_tables_of_the_raft_engine() {
    assert!(full_machine().state.pairs.keys().all(|key| key[0] < ENGINE_TABLES));
}

#[test]
fn directories_that_contain_each_other_are_an_error() {
    let mut machine = full_machine();
    let [outer, inner, file] = ["d", "d/e", "d/e/f"].map(|text| machine.inode(text));
    // Corrupt the tree with a cycle: `d` becomes a child of `d/e`, and `d/e` points back to `d`.
    let record = INODES.referred(&machine.state, outer).unwrap();
    let place =
        InodePlace::Linked { first: Link { directory: inner, component: "d".into() }, count: 1 };
    machine.tamper(|state| {
        ENTRIES.put(state, (outer, "e/".into()), &EntryTarget::Directory(outer));
        INODES.put(state, outer, &InodeRecord { place, ..record });
    });

    let request = ListFiles { prefix: "".into(), after: None, limit: 10 };
    assert!(list(&machine.state, &request).is_err());
    assert!(matches!(stat(&machine.state, &FileTarget::Inode(file)), Err(MetadataError::State(_))));
    assert!(matches!(
        show_replication(&machine.state, &by_name("d")),
        Err(MetadataError::State(_))
    ));
}
