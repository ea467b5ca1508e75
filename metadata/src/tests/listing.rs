//! Checks recursive listings against a sorted list of names.

use super::*;
use dfs_core::limit::{COMPONENT_BYTES_MAX, LIST_PAGE_BYTES_MAX, LIST_PAGE_MAX};
use proptest::collection::vec;
use proptest::prelude::*;

/// Creates these files, skipping conflicting names, and returns the created names in sorted order.
fn machine_with<'a>(names: impl IntoIterator<Item = &'a String>) -> (Machine, Vec<String>) {
    let mut machine = Machine::with_nodes(0);
    let mut sorted_names = Vec::new();
    for text in names {
        if machine.once(new_file(text, Expect::Absent, 0)).is_ok() {
            sorted_names.push(text.clone());
        }
    }

    sorted_names.sort();
    (machine, sorted_names)
}

fn texts(page: &EntryPage) -> Vec<String> {
    page.entries.iter().map(|entry| entry.text().to_string()).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, max_shrink_iters: 2_000, ..ProptestConfig::default() })]

    #[test]
    fn a_page_is_a_slice_of_the_sorted_names(
        names in vec("[ab!0]{1,2}(/[ab!0]{1,2}){0,3}", 0..60),
        prefix in "[ab!0/]{0,4}",
        after in proptest::option::of("[ab!0]{1,2}(/[ab!0]{1,2}){0,3}/?"),
        limit in 0_u32..40,
    ) {
        let (machine, sorted_names) = machine_with(&names);
        let is_selected = |text: &&String| text.starts_with(&prefix) && after.as_ref().is_none_or(|after| *text > after);
        let expected: Vec<&String> = sorted_names.iter().filter(is_selected).collect();

        let page = machine.list(&prefix, after.as_deref(), limit);
        let count = expected.len().min(limit as usize);
        prop_assert!(texts(&page).iter().eq(expected[..count].iter().copied()));
        prop_assert_eq!(page.more, expected.len() > count);
    }
}

#[test]
fn the_pages_of_a_listing_have_all_files() {
    let names: Vec<String> = (0..500).map(|i| format!("d{}/e{}/f{i}", i % 7, i % 3)).collect();
    let (machine, sorted_names) = machine_with(&names);

    for limit in [1, 3, 64, 1000] {
        let mut listed_names = Vec::new();
        let mut after = None::<String>;
        loop {
            let page = machine.list("d", after.as_deref(), limit);
            listed_names.extend(texts(&page));
            after = listed_names.last().cloned();
            if !page.more {
                break;
            }
        }
        assert_eq!(listed_names, sorted_names, "pages of {limit}");
    }

    assert!(machine.state.scan_limit_max.get() <= 128, "no scan grows with the namespace");
}

#[test]
fn a_page_of_the_longest_names_fits_a_message() {
    let component = "x".repeat(COMPONENT_BYTES_MAX - 4);
    let names: Vec<String> = (0..400)
        .map(|i| format!("{component}/{component}/{component}/{component}{i:04}"))
        .collect();
    let (machine, sorted_names) = machine_with(&names);

    let page = machine.list("", None, u32::MAX);
    assert!(page.more && page.entries.len() > 100);
    assert!(wire::encode(&page).len() <= LIST_PAGE_BYTES_MAX);
    assert_eq!(texts(&page), sorted_names[..page.entries.len()]);
}

#[test]
fn a_page_has_no_more_files_than_its_bound() {
    let names: Vec<String> = (0..LIST_PAGE_MAX + 5).map(|i| format!("{i:05}")).collect();
    let (machine, _) = machine_with(&names);
    let page = machine.list("", None, u32::MAX);
    assert_eq!((page.entries.len(), page.more), (LIST_PAGE_MAX, true));
}

#[test]
fn a_prefix_longer_than_any_name_lists_nothing() {
    let (machine, _) = machine_with(&["a".to_owned()]);
    assert_eq!(machine.list(&"a".repeat(100_000), None, 10), EntryPage::default());
}
