#[path = "../../../../engine/tests/conformance/key_value.rs"]
mod conformance;

use super::*;
use crate::world::random::Seed;
use std::collections::BTreeSet;

fn put(store: &Arc<dyn KeyValue>, key: &str, value: &str, durability: Durability) {
    let mut batch = Batch::new();
    batch.put(key, value);
    store.commit(batch, durability).unwrap();
}

fn keys(store: &dyn KeyValueView) -> Vec<String> {
    let pairs = store.scan(Bound::Unbounded, Bound::Unbounded, usize::MAX).unwrap();
    pairs.into_iter().map(|(key, _)| String::from_utf8(key).unwrap()).collect()
}

/// Runs `prepare` and a power cut with many seeds. Returns each set of surviving keys.
fn outcomes(prepare: impl Fn(&Arc<dyn KeyValue>)) -> BTreeSet<Vec<String>> {
    (0..100)
        .map(|seed| {
            let stores = ModelStores::default();
            prepare(&stores.mount().open("s").unwrap());
            stores.crash(Crash::Power, &mut Seed::new(seed).random());
            keys(&*stores.mount().open("s").unwrap())
        })
        .collect()
}

#[test]
fn a_power_cut_keeps_synced_batches_and_a_prefix_of_the_rest() {
    let key_sets = outcomes(|store| {
        put(store, "a", "", Durability::Buffered);
        put(store, "b", "", Durability::Synced);
        put(store, "c", "", Durability::Buffered);
        put(store, "d", "", Durability::Buffered);
    });

    let expected =
        ["a b", "a b c", "a b c d"].map(|keys| keys.split(' ').map(str::to_owned).collect());
    assert_eq!(key_sets, BTreeSet::from(expected));
}

#[test]
fn persist_makes_all_earlier_batches_durable() {
    let key_sets = outcomes(|store| {
        put(store, "a", "", Durability::Buffered);
        store.persist().unwrap();
    });
    assert_eq!(key_sets, BTreeSet::from([vec!["a".to_owned()]]));
}

#[test]
fn a_killed_process_loses_only_its_handles() {
    let stores = ModelStores::default();
    let store = stores.mount().open("s").unwrap();
    put(&store, "a", "1", Durability::Buffered);

    stores.crash(Crash::Process, &mut Seed::new(1).random());
    assert!(store.get(b"a").is_err());
    assert!(store.commit(Batch::new(), Durability::Synced).is_err());

    let reopened_store = stores.mount().open("s").unwrap();
    drop(store);
    assert!(stores.mount().open("s").is_err(), "a handle of an earlier incarnation closes nothing");
    assert_eq!(reopened_store.get(b"a").unwrap().unwrap(), b"1");

    let is_ever_lost = (0..50).any(|seed| {
        let stores = ModelStores::default();
        put(&stores.mount().open("s").unwrap(), "a", "1", Durability::Buffered);
        stores.crash(Crash::Process, &mut Seed::new(seed).random());
        stores.crash(Crash::Power, &mut Seed::new(seed).random());
        keys(&*stores.mount().open("s").unwrap()).is_empty()
    });
    assert!(is_ever_lost, "a later power cut may lose what was never synced");
}

#[test]
fn a_snapshot_does_not_change_and_leaves_no_versions_behind() {
    let stores = ModelStores::default();
    let store = stores.mount().open("s").unwrap();
    put(&store, "a", "1", Durability::Buffered);
    put(&store, "b", "1", Durability::Buffered);
    let first_snapshot = store.snapshot();
    put(&store, "a", "2", Durability::Buffered);
    let second_snapshot = store.snapshot();

    let mut batch = Batch::new();
    batch.delete("a");
    batch.delete("b");
    batch.put("c", "3");
    store.commit(batch, Durability::Buffered).unwrap();

    assert_eq!(keys(&*store), ["c"]);
    assert_eq!(
        (keys(&*first_snapshot), first_snapshot.get(b"a").unwrap().unwrap()),
        (vec!["a".into(), "b".into()], b"1".to_vec())
    );
    assert_eq!(second_snapshot.get(b"a").unwrap().unwrap(), b"2");
    assert_eq!(
        first_snapshot.last(Bound::Unbounded, Bound::Excluded(b"b")).unwrap().unwrap().0,
        b"a"
    );

    drop(first_snapshot);
    assert_eq!(second_snapshot.get(b"a").unwrap().unwrap(), b"2");

    // Once both snapshots are gone, only the row of "c" remains.
    drop(second_snapshot);
    let state = stores.state();
    assert_eq!(state.stores["s"].table.lock().row_count(), 1);
}

#[test]
fn a_range_that_ends_before_it_starts_is_empty() {
    let store = ModelStores::default().mount().open("s").unwrap();
    put(&store, "b", "", Durability::Buffered);

    assert!(store.scan(Bound::Included(b"c"), Bound::Included(b"a"), 9).unwrap().is_empty());
    assert!(store.scan(Bound::Excluded(b"b"), Bound::Excluded(b"b"), 9).unwrap().is_empty());
    assert_eq!(store.scan(Bound::Included(b"b"), Bound::Included(b"b"), 9).unwrap().len(), 1);
}

#[test]
fn a_store_is_opened_once_and_removed_only_when_closed() {
    let stores = ModelStores::default().mount();
    let open_store = stores.open("b").unwrap();
    stores.open("a").unwrap();

    assert_eq!(stores.names().unwrap(), ["a", "b"]);
    assert!(stores.open("b").is_err());
    assert!(stores.remove("b").is_err());

    // A closed store can be removed, and removing it again is not an error.
    drop(open_store);
    stores.remove("b").unwrap();
    stores.remove("b").unwrap();
    assert_eq!(stores.names().unwrap(), ["a"]);
}

#[test]
fn a_failed_store_fails_until_the_machine_restarts() {
    let stores = ModelStores::default();
    let store = stores.mount().open("s").unwrap();

    stores.fail("s");
    assert!(store.persist().is_err());

    stores.crash(Crash::Process, &mut Seed::new(1).random());
    stores.mount().open("s").unwrap().persist().unwrap();
}

#[test]
fn a_damaged_store_does_not_open_until_it_is_set_aside() {
    let stores = ModelStores::default();
    drop(stores.mount().open("s").unwrap());
    stores.damage();
    stores.crash(Crash::Power, &mut Seed::new(1).random());

    let mount = stores.mount();
    assert!(matches!(mount.open("s"), Err(KeyValueError::Damaged(_))));

    mount.set_aside("s").unwrap();
    mount.open("s").unwrap();
}

#[test]
fn a_copy_has_what_is_durable_and_is_independent() {
    let stores = ModelStores::default();
    let store = stores.mount().open("s").unwrap();
    put(&store, "a", "1", Durability::Synced);
    let mut batch = Batch::new();
    batch.put("b", "2");
    batch.delete("a");
    store.commit(batch, Durability::Buffered).unwrap();

    let copy = stores.durable_copy();
    copy.crash(Crash::Power, &mut Seed::new(1).random());
    let copy = copy.mount().open("s").expect("a copy is not open");
    assert_eq!(keys(&*copy), ["a"]);

    put(&copy, "c", "", Durability::Synced);
    assert_eq!(keys(&*store), ["b"]);
}

#[test]
fn stores_are_restored_from_a_copy() {
    let stores = ModelStores::default();
    let store = stores.mount().open("s").unwrap();
    put(&store, "old", "", Durability::Synced);
    put(&store, "lost", "", Durability::Buffered);
    let snapshot = stores.durable_copy();
    put(&store, "new", "", Durability::Synced);
    stores.mount().open("other").unwrap();

    // Restore twice, to show that a write after the first restore does not change the copy.
    for _ in 0..2 {
        stores.restore(&snapshot);
        assert_eq!(stores.mount().names().unwrap(), ["s"]);
        let restored_store = stores.mount().open("s").unwrap();
        assert_eq!(keys(&*restored_store), ["old"]);
        put(&restored_store, "later", "", Durability::Synced);
    }
    assert!(store.get(b"old").is_err(), "older handles fail");

    stores.restore(&ModelStores::default());
    assert!(stores.mount().names().unwrap().is_empty());
}

#[test]
fn model_stores_pass_the_conformance_tests() {
    conformance::check(&*ModelStores::default().mount());
}
