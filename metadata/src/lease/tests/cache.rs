//! The cache's prefetching, eviction and kernel leases, and its handling of unusual replies.

use super::*;
use dfs_core::wire::metadata::Recall;

const OTHER_DIRECTORY: InodeId = InodeId(11);

fn new_cache(bytes_max: usize) -> LeaseCache {
    let mut cache = LeaseCache::new(bytes_max);
    cache.handle_started(HOLDER, START);
    cache
}

fn file_in(directory: InodeId, number: u32) -> FileInfo {
    file_info(InodeId(directory.0 * 100_000 + u64::from(number)), &format!("f{number}"), 0)
}

fn numbered_listing(directory: InodeId, file_count: u32) -> LeaseFacts {
    listing(directory, (0..file_count).map(|number| file_in(directory, number)))
}

fn receive(cache: &mut LeaseCache, query: &LeaseQuery, facts: LeaseFacts) {
    let ticket = cache.begin_read(START).unwrap();
    cache.finish_read(ticket, query, grants_of(vec![facts]));
}

fn receive_listing(cache: &mut LeaseCache, directory: InodeId, file_count: u32) {
    receive(cache, &first_page(directory), numbered_listing(directory, file_count));
}

/// Looks up absent names in a directory, and returns the number of the miss that would list it.
fn misses_until_listing(cache: &mut LeaseCache, entry_count: u64) -> Option<u32> {
    (1..=2 * MISSES_PER_PAGE).find(|number| {
        let name = name(&format!("absent{number}"));
        let CacheMiss(query) = cache.look_up(DIRECTORY, &name, START).unwrap_err();
        let subject = found(Some(directory_entry(DIRECTORY, "d", InodeId::ROOT, entry_count)));
        receive(
            cache,
            &query,
            LeaseFacts { subject, names: vec![LeasedName::Absent(name)], listed: None },
        );
        matches!(query, LeaseQuery::Name { listing: Some(_), .. })
    })
}

fn recall(cache: &mut LeaseCache, last: u64, lease: InodeId) {
    cache.handle_recalls(HOLDER, &Recalls::Listed { last, recalls: vec![Recall::Lease(lease)] });
}

fn intent_items(cache: &LeaseCache, targets: &[FileTarget], now: Duration) -> Vec<CachedItem> {
    cache.clone().begin_change(RequestId(1), targets, now).unwrap().intent.items
}

#[test]
fn a_file_changes_alone_until_anything_else_may_have_affected_it() {
    let file = file_in(DIRECTORY, 0);
    let target = [FileTarget::Inode(file.inode)];
    let mut cache = new_cache(usize::MAX);
    receive_listing(&mut cache, DIRECTORY, 2);
    let change = cache.begin_change(RequestId(1), &target, START).unwrap();

    let is_alone_after = |event: &dyn Fn(&mut LeaseCache)| {
        let mut cache = cache.clone();
        event(&mut cache);
        cache.is_changing_alone(file.revision(), START)
    };
    let is_alone_beside = |target: FileTarget| {
        let targets = [target];
        is_alone_after(&|cache| drop(cache.begin_change(RequestId(2), &targets, START)))
    };

    assert!(is_alone_beside(FileTarget::Inode(file_in(DIRECTORY, 1).inode)));
    assert!(!is_alone_beside(FileTarget::Inode(file.inode)));
    assert!(!is_alone_beside(path_target(DIRECTORY, "f0")));
    assert!(!is_alone_after(&|cache| recall(cache, 1, DIRECTORY)));
    assert!(!is_alone_after(&LeaseCache::end));
    assert!(!is_alone_after(&|cache| cache.abandon_change(change.clone())));
    assert!(!is_alone_after(&|cache| cache.finish_change(change.clone(), grants_of(Vec::new()))));
    assert!(!cache.is_changing_alone(file.revision(), START + READ_LEASE_TERM));
    assert!(!cache.is_changing_alone(file_info(file.inode, "f0", 1).revision(), START));
}

#[test]
fn misses_list_a_directory_sooner_if_it_is_small_and_never_if_it_does_not_fit() {
    let misses = |entry_count| misses_until_listing(&mut new_cache(1 << 20), entry_count);
    assert_eq!(misses(SMALL_DIRECTORY_ENTRIES), Some(2));
    assert_eq!(misses(SMALL_DIRECTORY_ENTRIES + 1), Some(MISSES_PER_PAGE));
    assert_eq!(misses(1_000_000), None);
}

#[test]
fn prefetching_stops_while_its_entries_go_unused() {
    let mut cache = new_cache(usize::MAX);
    let facts = numbered_listing(OTHER_DIRECTORY, 5 * LISTED_AHEAD_MAX);
    receive(&mut cache, &first_page(InodeId::ROOT), facts);

    // Only the first use of an entry counts.
    for _ in 0..LISTED_AHEAD_MAX {
        cache.find(file_in(OTHER_DIRECTORY, 0).inode, START).unwrap();
    }
    assert_eq!(misses_until_listing(&mut cache.clone(), 10), None);

    for number in 0..LISTED_AHEAD_MAX {
        cache.find(file_in(OTHER_DIRECTORY, number).inode, START).unwrap();
    }
    assert_eq!(misses_until_listing(&mut cache, 10), Some(2));
}

#[test]
fn a_listing_that_a_program_asked_for_costs_no_credit() {
    let mut cache = new_cache(usize::MAX);
    receive_listing(&mut cache, OTHER_DIRECTORY, 5 * LISTED_AHEAD_MAX);
    assert_eq!(misses_until_listing(&mut cache, 10), Some(2));
}

#[test]
fn a_listing_soon_after_that_of_its_parent_continues_a_walk() {
    let mut cache = new_cache(usize::MAX);
    for directory in [InodeId::ROOT, DIRECTORY] {
        let facts = LeaseFacts { listed: None, ..listing(directory, []) };
        receive(&mut cache, &LeaseQuery::Inode(directory), facts);
    }
    let mut walk_root = |directory, now| match cache.list(directory, &"".into(), 10, now) {
        Err(CacheMiss(LeaseQuery::Page { walk_root, .. })) => walk_root,
        result => panic!("unexpected {result:?}"),
    };

    assert_eq!(walk_root(InodeId::ROOT, START), None);
    assert_eq!(walk_root(DIRECTORY, START), Some(InodeId::ROOT));
    assert_eq!(walk_root(DIRECTORY, WALK_PAUSE_MAX), None);
}

#[test]
fn a_full_cache_keeps_the_directories_that_are_in_use() {
    let mut cache = new_cache(20_000);
    for directory in (DIRECTORY.0..100).map(InodeId) {
        receive_listing(&mut cache, directory, 10);
        assert!(cache.look_up(DIRECTORY, &name("f0"), START).is_ok());
        assert!(cache.bytes() <= 20_000);
    }
    assert!(cache.find(OTHER_DIRECTORY, START).is_err());
}

#[test]
fn a_repeated_recall_does_not_drop_a_newer_lease() {
    let mut cache = new_cache(usize::MAX);
    recall(&mut cache, 1, DIRECTORY);
    receive_listing(&mut cache, DIRECTORY, 1);

    cache.handle_recalls(HOLDER, &Recalls::All { last: 1 });
    cache.handle_recalls(
        HOLDER,
        &Recalls::Listed {
            last: 2,
            recalls: [DIRECTORY, OTHER_DIRECTORY].map(Recall::Lease).into(),
        },
    );
    assert!(cache.find(DIRECTORY, START).is_ok());

    cache.handle_recalls(HOLDER, &Recalls::All { last: 3 });
    assert!(cache.find(DIRECTORY, START).is_err());
}

#[test]
fn a_renewal_cannot_give_more_than_a_term() {
    let mut cache = new_cache(usize::MAX);
    receive_listing(&mut cache, DIRECTORY, 1);
    let recalls = Recalls::Listed { last: 0, recalls: Vec::new() };
    cache.handle_renewal(HOLDER, START, &LeaseRenewal { term: Duration::MAX, recalls });
    assert!(cache.find(DIRECTORY, READ_LEASE_TERM).is_err());
}

#[test]
fn a_confirmed_kernel_lease_delays_an_acknowledgement_only_until_the_names_expire() {
    let mut cache = new_cache(usize::MAX);
    receive_listing(&mut cache, DIRECTORY, 1);
    let kernel_lease = cache.lease_to_kernel(DIRECTORY, None, START).unwrap();
    recall(&mut cache, 1, OTHER_DIRECTORY);
    assert_eq!(cache.header(START).unwrap().acknowledged, 1);

    recall(&mut cache, 2, DIRECTORY);
    assert_eq!(cache.kernel_wait(LeaseKind::Content, START), KERNEL_LEASE_MAX);
    cache.confirm_kernel_lease(kernel_lease.id, START);
    assert_eq!(cache.header(KERNEL_NAME_TIME).unwrap().acknowledged, 1);
    assert_eq!(cache.header(KERNEL_NAME_TIME + KERNEL_TIMER_SLACK).unwrap().acknowledged, 2);
}

#[test]
fn a_file_in_the_kernel_does_not_move_to_another_lease_without_a_recall() {
    let mut cache = new_cache(usize::MAX);
    receive_listing(&mut cache, DIRECTORY, 1);
    cache.lease_to_kernel(DIRECTORY, None, START).unwrap();

    let file = file_in(DIRECTORY, 0).inode;
    let rename = [path_target(DIRECTORY, "f0"), path_target(OTHER_DIRECTORY, "new")];
    let link = [FileTarget::Inode(file), path_target(OTHER_DIRECTORY, "new")];
    for targets in [&rename, &link] {
        assert!(!intent_items(&cache, targets, START).contains(&CachedItem::Inode(file)));
        assert!(intent_items(&cache, targets, KERNEL_LEASE_MAX).contains(&CachedItem::Inode(file)));
    }

    // After a refused change, the cache no longer knows which lease covers the file.
    let change = cache.begin_change(RequestId(2), &[FileTarget::Inode(file)], START).unwrap();
    cache.abandon_change(change);
    assert!(!intent_items(&cache, &link, START).contains(&CachedItem::Inode(file)));
}

#[test]
fn a_batch_caches_nothing_that_its_refused_changes_may_still_affect() {
    let mut cache = new_cache(1 << 20);
    let [applied, refused] = [0, 1].map(|number| file_in(DIRECTORY, number).inode);
    let items = vec![CachedItem::Inode(applied), CachedItem::Inode(refused)];

    let batch = cache.begin_batch(RequestId(1), items, START).unwrap();
    let facts = vec![numbered_listing(DIRECTORY, 2)];
    cache.finish_batch(batch, grants_of(facts), vec![CachedItem::Inode(refused)]);

    assert!(cache.find(applied, START).is_ok());
    assert!(cache.find(refused, START).is_err());
    assert_eq!(cache.header(START).unwrap().abandoned, 1);
}

#[test]
fn a_batch_that_names_all_entries_lists_its_directory() {
    let knows_absent_names = |name_count, rights| {
        let mut facts = LeaseFacts { listed: None, ..numbered_listing(DIRECTORY, 2) };
        facts.names.truncate(name_count);
        facts.subject.rights = rights;

        let mut cache = new_cache(1 << 20);
        let batch = cache.begin_batch(RequestId(1), Vec::new(), START).unwrap();
        cache.finish_batch(batch, grants_of(vec![facts]), Vec::new());
        cache.peek(DIRECTORY, &name("absent"), START).is_some()
    };

    assert!(knows_absent_names(2, Rights::ALL));
    assert!(!knows_absent_names(1, Rights::ALL));
    assert!(!knows_absent_names(2, Rights::NONE));
}
