//! Tests the descriptions of all stories. `dfs-sim stories` runs them.

#![cfg(simulator)]

use dfs_sim::scenario::story::Story;
use std::collections::BTreeSet;

#[test]
fn every_story_has_its_own_name_and_a_sentence() {
    let stories = Story::all();
    let names: BTreeSet<&str> = stories.iter().map(Story::name).collect();
    assert_eq!(names.len(), stories.len());
    for story in stories {
        assert!(story.sentence().ends_with('.') && story.sentence().contains(' '), "{}", story.name());
    }
}
