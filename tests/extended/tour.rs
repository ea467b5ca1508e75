//! Runs the commands in the tour.

use dfs_tests::document::run_commands_of;

#[test]
fn the_commands_of_the_longer_tour_succeed() {
    run_commands_of("docs/using/command-line.md");
}
