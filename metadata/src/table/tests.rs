//! Tests keys, versions, ranges and queues.

use super::*;
use crate::tests::Memory;
use dfs_core::format::Added;
use dfs_core::types::id::InodeId;
use dfs_core::types::name::NameBytes;
use proptest::prelude::*;
use serde::Deserialize;
use std::cmp::Reverse;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Number(u64);

impl Record for Number {}

const NUMBERS: Table<u64, Number> = Table::new(2, "numbers");
const NEIGHBOURS: [Table<u64, Number>; 2] = [Table::new(1, "before"), Table::new(3, "after")];
const QUEUE: Queue<Number> = Queue::new(NUMBERS, Table::new(9, "bounds"));

/// Runs `change` on an overlay of the state, and writes its changes to `memory`.
fn change(memory: &mut Memory, change: impl FnOnce(&mut StateOverlay<'_>)) {
    let mut state = StateOverlay::new(memory);
    change(&mut state);
    memory.write(state.into_changes());
}

/// Returns a state with the rows 0 to 1001 in [`NUMBERS`] and in both neighbouring tables.
fn filled() -> Memory {
    let mut memory = Memory::default();
    for table in NEIGHBOURS.into_iter().chain([NUMBERS]) {
        change(&mut memory, |state| {
            for number in 0..1002 {
                table.put(state, number, &Number(number));
            }
        });
    }
    memory
}

/// A composite key with parts of many types.
type MixedKey = (NameBytes, u64, Reverse<InodeId>, (bool, u128));

fn mixed_keys() -> impl Strategy<Value = MixedKey> {
    let number = || (any::<u64>(), 0..64_u32).prop_map(|(number, shift)| number >> shift);
    (
        "[a/é]{0,2}".prop_map(NameBytes::from),
        number(),
        number().prop_map(|number| Reverse(InodeId(number))),
        any::<(bool, u128)>(),
    )
}

proptest! {
    #[test]
    fn keys_keep_their_order_and_are_read_back(a in mixed_keys(), b in mixed_keys()) {
        let table: Table<MixedKey, ()> = Table::new(1, "mixed");
        prop_assert_eq!(table.encode(&a).cmp(&table.encode(&b)), a.cmp(&b));
        prop_assert_eq!(table.decode_key(&table.encode(&a)), Ok(a.clone()));

        let encoded = table.encode(&a);
        prop_assert!(table.decode_key(&encoded[..encoded.len() - 1]).is_err());
        prop_assert!(table.decode_key(&[encoded, vec![0]].concat()).is_err());
    }
}

#[test]
fn a_record_is_written_in_the_version_of_the_level_and_unknown_versions_are_refused() {
    /// A later version of `Number`, with a field that the trial level added.
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Grown(Number, Added<{ FormatLevel::TRIAL.0 }, bool>);

    impl Record for Grown {
        const LATER: &[(u8, FormatLevel)] = &[(2, FormatLevel::TRIAL)];
    }

    let grown = Grown(Number(7), true.into());
    let [old, new] = [FormatLevel::OLDEST, FormatLevel::TRIAL].map(|level| grown.to_bytes(level));

    assert_eq!((Number::from_bytes(&old), Number::from_bytes(&new)), (Some(Number(7)), None));
    assert_eq!(Grown::from_bytes(&old), Some(Grown(Number(7), false.into())));
    assert_eq!(Grown::from_bytes(&new), Some(grown));
}

#[test]
#[should_panic(expected = "has no table numbers")]
fn a_table_of_a_later_level_is_never_changed() {
    let memory = Memory::default();
    let table = NUMBERS.since(FormatLevel::TRIAL);
    let mut state = StateOverlay::new(&memory);

    // The state is at the oldest level, so a delete is ignored and a put panics.
    table.delete(&mut state, 1);
    assert!(!table.is_changed_in(&state));

    table.put(&mut state, 1, &Number(1));
}

/// A paging cursor from a neighbouring table cannot make a query return rows outside its range.
#[test]
fn no_cursor_leads_out_of_a_range() {
    let memory = filled();
    // Returns the first key after `cursor`. `NEIGHBOURS` are the tables before and after `NUMBERS`.
    let first = |cursor: &[u8]| NUMBERS.range(10..20).after(Some(cursor)).keys(&memory, 1).unwrap();

    assert_eq!(first(&NUMBERS.encode(&10)), [11]);
    assert_eq!(first(&NEIGHBOURS[0].encode(&15)), [10]);
    assert_eq!(first(&NEIGHBOURS[1].encode(&15)), [0; 0]);
    assert_eq!(NUMBERS.range(..).keys(&memory, 5000).unwrap().len(), 1002);
}

#[test]
fn a_scan_reads_every_row_of_its_range_once() {
    let memory = filled();
    for count in [0, 1, 7, 8, 9, 24, 500, 990] {
        let mut scan = NUMBERS.range(10..10 + count).scan();
        let mut keys = Vec::new();
        while let Some((key, value)) = scan.next(&memory).unwrap() {
            assert_eq!(key, value.0);
            // Sometimes discard the rows that were read ahead, which forces the scan to read them
            // again.
            if keys.len() % 3 == 0 {
                scan.drop_batch();
            }
            keys.push(key);
        }

        assert!(keys.into_iter().eq(10..10 + count));
    }
}

#[test]
fn a_queue_keeps_its_newest_rows_and_never_reads_removed_ones() {
    let mut memory = Memory::default();
    // Push 100 rows with a capacity of 3, which leaves rows 97, 98 and 99.
    change(&mut memory, |state| {
        for number in 0..100 {
            QUEUE.push_within(state, &Number(number), 3).unwrap();
        }
    });
    // Remove row 97, and add a row at position 500, after a gap.
    change(&mut memory, |state| {
        QUEUE.pop(state, 97).unwrap();
        QUEUE.skip_to(state, 500).unwrap();
        QUEUE.push(state, &Number(500)).unwrap();
    });

    memory.touched.set(0);
    assert_eq!(
        QUEUE.rows(&memory, 0..u64::MAX, 10).unwrap(),
        [98, 99, 500].map(|number| (number, Number(number)))
    );
    assert_eq!(memory.touched.get(), 4, "the bounds and three rows");
}
