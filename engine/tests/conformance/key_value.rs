//! A test for all implementations of key-value stores: production, memory and simulation.
//!
//! Deliberately absent: power failures. Only the simulator can test them, with its own model of a
//! disk.
//!
//! This crate and the simulator include this file with `#[path]`, so it uses only public items.

use dfs_engine::key_value::{Batch, Durability, KeyValue, KeyValueStores, KeyValueView};
use std::ops::Bound::{Excluded, Included, Unbounded};

const NAME: &str = "conformance";

/// Tests an implementation of key-value stores. Removes the stores that the test creates.
///
/// # Panics
/// An implementation does not behave as [`KeyValueStores`] describes.
pub fn check(stores: &dyn KeyValueStores) {
    names_and_removal(stores);

    for test in [gets, ranges, the_last_pair, atomic_batches, snapshots] {
        let store = stores.open(NAME).expect("a store opens");
        test(&*store);
        drop(store);
        stores.remove(NAME).expect("a closed store can be removed");
    }

    for test in [reopening, loading] {
        test(stores);
        stores.remove(NAME).expect("a closed store can be removed");
    }
}

/// Checks that stores can be listed, removed and set aside, and that their names can be reused.
fn names_and_removal(stores: &dyn KeyValueStores) {
    assert_eq!(stores.names().expect("stores have names"), Vec::<String>::new());

    for name in ["b", "a"] {
        let store = stores.open(name).expect("a store opens");
        put(&*store, &[(b"key", name.as_bytes())]);
    }
    assert_eq!(stores.names().expect("stores have names"), ["a", "b"]);

    stores.remove("a").expect("a closed store can be removed");
    stores.remove("a").expect("removing a store that does not exist succeeds");
    assert_eq!(stores.names().expect("stores have names"), ["b"]);

    let new_store = stores.open("a").expect("a removed store can be created again");
    assert_eq!(new_store.get(b"key").expect("a store is readable"), None);
    drop(new_store);
    stores.remove("a").expect("a closed store can be removed");

    stores.set_aside("a").expect("setting aside a store that does not exist succeeds");
    stores.set_aside("b").expect("a closed store can be set aside");
    assert_eq!(stores.names().expect("stores have names"), Vec::<String>::new());

    let new_store = stores.open("b").expect("the name of a store that was set aside is free");
    assert_eq!(new_store.get(b"key").expect("a store is readable"), None);
    drop(new_store);
    stores.remove("b").expect("a closed store can be removed");
}

/// Checks that `get` sees puts, overwrites and deletions.
fn gets(store: &dyn KeyValue) {
    assert_eq!(get(store, b"key"), None);

    put(store, &[(b"key", b"one"), (b"empty", b"")]);
    assert_eq!(get(store, b"key").as_deref(), Some(&b"one"[..]));
    assert_eq!(get(store, b"empty").as_deref(), Some(&b""[..]));

    put(store, &[(b"key", b"two")]);
    assert_eq!(get(store, b"key").as_deref(), Some(&b"two"[..]));

    delete(store, b"key");
    delete(store, b"missing");
    assert_eq!(get(store, b"key"), None);
}

/// Checks that `scan` returns keys in order, and respects its bounds and its limit.
fn ranges(store: &dyn KeyValue) {
    put(
        store,
        &[
            (b"b", b"2"),
            (b"a", b"1"),
            (b"d", b"4"),
            (b"c", b"3"),
            (b"c\0", b"3.5"),
            (b"\xff", b"9"),
        ],
    );
    delete(store, b"d");

    let scan_keys = |start, end, limit| -> Vec<Vec<u8>> {
        store
            .scan(start, end, limit)
            .expect("a store is readable")
            .into_iter()
            .map(|(key, _)| key)
            .collect()
    };
    let all_keys: Vec<&[u8]> = vec![b"a", b"b", b"c", b"c\0", b"\xff"];

    // The arguments are the start, the end and the maximum number of keys.
    assert_eq!(scan_keys(Unbounded, Unbounded, 10), all_keys);
    assert_eq!(scan_keys(Unbounded, Unbounded, 2), all_keys[..2]);
    assert_eq!(scan_keys(Unbounded, Unbounded, 0), all_keys[..0]);

    assert_eq!(scan_keys(Included(b"b"), Included(b"c"), 10), all_keys[1..3]);
    assert_eq!(scan_keys(Excluded(b"b"), Excluded(b"c\0"), 10), all_keys[2..3]);
    assert_eq!(scan_keys(Included(b"bb"), Unbounded, 10), all_keys[2..]);
    assert_eq!(scan_keys(Included(b"c"), Excluded(b"b"), 10), all_keys[..0]);
    assert_eq!(scan_keys(Excluded(b"c"), Excluded(b"c"), 10), all_keys[..0]);
    assert_eq!(scan_keys(Included(b"c"), Included(b"c"), 10), all_keys[2..3]);
}

/// Checks that `last` returns the highest key within the bounds.
fn the_last_pair(store: &dyn KeyValue) {
    assert_eq!(store.last(Unbounded, Unbounded).expect("a store is readable"), None);

    put(store, &[(b"a", b"1"), (b"b", b"2"), (b"c", b"3")]);
    let last =
        |start, end| store.last(start, end).expect("a store is readable").map(|(key, _)| key);
    assert_eq!(last(Unbounded, Unbounded).as_deref(), Some(&b"c"[..]));
    assert_eq!(last(Unbounded, Excluded(b"c")).as_deref(), Some(&b"b"[..]));
    assert_eq!(last(Included(b"bb"), Excluded(b"c")), None);
    assert_eq!(last(Included(b"c"), Included(b"a")), None);

    delete(store, b"c");
    assert_eq!(last(Unbounded, Unbounded).as_deref(), Some(&b"b"[..]));
}

/// Checks that a batch applies all its changes, and that the last change of each key wins.
fn atomic_batches(store: &dyn KeyValue) {
    put(store, &[(b"old", b"1")]);

    let mut batch = Batch::new();
    batch.put("a", "first");
    batch.delete("old");
    batch.put("a", "second");
    batch.put("b", "gone at once");
    batch.delete("b");
    batch.delete("c");
    batch.put("c", "there after all");
    store.commit(batch, Durability::Synced).expect("a store takes a batch");

    assert_eq!(get(store, b"old"), None);
    assert_eq!(
        get(store, b"a").as_deref(),
        Some(&b"second"[..]),
        "the last change of a key counts"
    );
    assert_eq!(get(store, b"b"), None);
    assert_eq!(get(store, b"c").as_deref(), Some(&b"there after all"[..]));

    store.commit(Batch::new(), Durability::Synced).expect("an empty batch is a batch");
}

/// Checks that later commits do not change a snapshot.
fn snapshots(store: &dyn KeyValue) {
    put(store, &[(b"a", b"1"), (b"b", b"2")]);
    let before = store.snapshot();
    put(store, &[(b"a", b"changed"), (b"c", b"new")]);
    delete(store, b"b");
    let after = store.snapshot();
    delete(store, b"a");

    assert_eq!(get(&*before, b"a").as_deref(), Some(&b"1"[..]));
    assert_eq!(get(&*before, b"c"), None);
    let pairs = before.scan(Unbounded, Unbounded, 10).expect("a snapshot is readable");
    assert_eq!(pairs, [(b"a".to_vec(), b"1".to_vec()), (b"b".to_vec(), b"2".to_vec())]);
    let last = before.last(Unbounded, Unbounded).expect("a snapshot is readable");
    assert_eq!(last, Some((b"b".to_vec(), b"2".to_vec())));

    assert_eq!(get(&*after, b"a").as_deref(), Some(&b"changed"[..]));
    assert_eq!(get(&*after, b"b"), None);

    assert_eq!(
        before.into_pages().map(|page| page.expect("a snapshot is readable")).collect::<Vec<_>>(),
        [pairs]
    );
}

/// Checks that all commits, synced or not, survive closing and reopening a store.
fn reopening(stores: &dyn KeyValueStores) {
    let store = stores.open(NAME).expect("a store opens");
    put(&*store, &[(b"a", b"1"), (b"b", b"2")]);
    delete(&*store, b"a");
    store.persist().expect("a store persists");

    let large_value = vec![7; 1024 * 1024];
    for number in 0..8_u8 {
        let mut batch = Batch::new();
        batch.put([number], large_value.clone());
        store.commit(batch, Durability::Buffered).expect("a store takes a batch");
    }
    drop(store);

    let store = stores.open(NAME).expect("a store opens again");
    assert_eq!(get(&*store, b"a"), None);
    assert_eq!(get(&*store, b"b").as_deref(), Some(&b"2"[..]));
    for number in 0..8_u8 {
        assert_eq!(get(&*store, &[number]).as_deref(), Some(&large_value[..]));
    }
}

/// Checks that loaded pairs survive reopening, and that later commits replace them.
fn loading(stores: &dyn KeyValueStores) {
    let mut pages = [b"a", b"b", b"c"].into_iter().map(|key| Ok(vec![(key.to_vec(), vec![1])]));
    let store = stores.load(NAME, &mut pages).expect("a store can be loaded");
    assert_eq!(get(&*store.snapshot(), b"a"), Some(vec![1]));
    drop(store);

    let store = stores.open(NAME).expect("a store opens again");
    put(&*store, &[(b"a", b"2")]);
    delete(&*store, b"b");
    drop(store);

    let store = stores.open(NAME).expect("a store opens again");
    let pairs = store.scan(Unbounded, Unbounded, 10).expect("a store is readable");
    assert_eq!(pairs, [(b"a".to_vec(), b"2".to_vec()), (b"c".to_vec(), vec![1])]);
}

fn get<V: KeyValueView + ?Sized>(view: &V, key: &[u8]) -> Option<Vec<u8>> {
    view.get(key).expect("a view is readable")
}

fn put(store: &dyn KeyValue, pairs: &[(&[u8], &[u8])]) {
    let mut batch = Batch::new();
    for (key, value) in pairs {
        batch.put(*key, *value);
    }
    store.commit(batch, Durability::Buffered).expect("a store takes a batch");
}

fn delete(store: &dyn KeyValue, key: &[u8]) {
    let mut batch = Batch::new();
    batch.delete(key);
    store.commit(batch, Durability::Buffered).expect("a store takes a batch");
}
