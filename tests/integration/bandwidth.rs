//! Tests `--bwlimit`. The tests check only minimum durations, because a busy machine slows
//! transfers down.

use dfs_tests::cluster::{Cluster, CommandResult, bytes};
use std::time::Duration;
use tokio::time::Instant;

#[test]
fn every_transfer_stays_below_the_limit() {
    let cluster = Cluster::shared();
    let scratch = cluster.scratch();
    std::fs::create_dir(scratch.path().join("tree")).unwrap();
    let content = bytes(300 << 10, 5);
    std::fs::write(scratch.path().join("file"), &content).unwrap();
    for (number, part) in content.chunks(30 << 10).enumerate() {
        std::fs::write(scratch.path().join(format!("tree/{number}")), part).unwrap();
    }

    // Each command moves 300 KiB, some of them in parallel transfers.
    for line in [
        "upload file throttled/file --chunk-size 64KiB",
        "append --file file --name throttled/log",
        "download throttled/log copy",
        "cat throttled/log",
        "cp file dfs:throttled/copy",
        "sync tree dfs:throttled/tree",
        "sync dfs:throttled/tree back",
    ] {
        let mut command = cluster.command(&line.split(' ').collect::<Vec<_>>());
        command.args(["--bwlimit", "300K"]).current_dir(scratch.path());

        let start = Instant::now();
        CommandResult::run(command).succeeds();
        assert!(start.elapsed() >= Duration::from_millis(850), "{line}: {:?}", start.elapsed());
    }

    assert!(std::fs::read(scratch.path().join("copy")).unwrap() == content);
}
