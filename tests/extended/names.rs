//! Tests moving files and directories, listing single directory levels, and deleting by prefix.

use dfs_tests::cluster::{Cluster, CommandResult};

/// Tests promise A11 (`docs/GUARANTEES.md`). A listing during a move shows all files under the old name or all under the
/// new one, never a mix.
#[test]
fn a_directory_moves_atomically() {
    let cluster = Cluster::shared();
    for file in 0..5 {
        cluster.put(&format!("a11-half/d0/{file}"), b"");
    }
    for turn in 0..6 {
        let (from, to) = (format!("a11-half/d{turn}"), format!("a11-half/d{}", turn + 1));
        let mut moving = cluster.command(&["move", "--from", &from, "--to", &to]);
        let moving = moving.spawn().unwrap();
        let all = |directory: &str| (0..5).map(|file| format!("{directory}/{file}")).collect::<Vec<_>>();
        let seen = cluster.names("a11-half/");
        assert!(seen == all(&from) || seen == all(&to), "{seen:?}");
        CommandResult::wait(moving).succeeds();
        assert_eq!(cluster.names("a11-half/"), all(&to));
    }
}
