//! Repeats the mount's tests while nodes fail. The target `extended` does the same with its tests.

use super::{programs, semantics, sharing};
use dfs_tests::mount::repeat_during_a_chaos_tour;
use dfs_tests::needs;

/// Repeats the basic mount tests while `chaos` injects one fault after another into the cluster.
#[test]
#[ignore = "takes MOUNT_MINUTES, ten by default, and breaks the cluster that other tests share"]
fn the_basics_work_during_a_chaos_tour() {
    needs!();
    let tests = [
        programs::sqlite_keeps_a_database,
        programs::a_program_is_edited_built_and_run,
        semantics::names_behave_as_in_a_local_directory,
        semantics::attributes_are_stored,
        semantics::an_open_file_survives_the_loss_of_its_name,
        semantics::holes_take_no_space,
        semantics::what_is_not_supported_is_refused,
        sharing::every_open_sees_what_was_closed_before,
        sharing::writes_of_two_mounts_to_one_file_are_combined,
    ];

    repeat_during_a_chaos_tour(|_| {
        for test in tests {
            test();
        }
    });
}
