//! Tests moving files and directories, listing single directory levels, and deleting by prefix.

use dfs_tests::cluster::{Cluster, CommandResult};

/// Tests guarantee A11 (`docs/reference/guarantees.md`).
///
/// A listing during a move shows all files under the old name or all under the
/// new one, never a mix.
#[test]
fn a_directory_moves_atomically() {
    let cluster = Cluster::shared();
    for file in 0..5 {
        cluster.put(&format!("a11-half/d0/{file}"), b"");
    }

    for turn in 0..6 {
        let from = format!("a11-half/d{turn}");
        let to = format!("a11-half/d{}", turn + 1);
        let mover = cluster.command(&["move", "--from", &from, "--to", &to]).spawn().unwrap();

        let names_in =
            |directory: &str| (0..5).map(|file| format!("{directory}/{file}")).collect::<Vec<_>>();
        let listing = cluster.names("a11-half/");
        assert!(listing == names_in(&from) || listing == names_in(&to), "{listing:?}");

        CommandResult::wait(mover).succeeds();
        assert_eq!(cluster.names("a11-half/"), names_in(&to));
    }
}
