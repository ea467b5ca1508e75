//! Mounts and storage nodes that spread their transfers over several threads.

use dfs_tests::cluster::Cluster;
use dfs_tests::mount::Mounted;
use dfs_tests::needs;
use std::fs;

#[test]
fn nodes_with_different_numbers_of_threads_work_together() {
    needs!();
    let cluster = Cluster::start(1, 3);
    for (node, threads) in [("storage-1", 4), ("storage-2", 3), ("storage-3", 1)] {
        let file = cluster.settings_file(node);
        let settings = fs::read_to_string(&file).unwrap();
        fs::write(&file, format!("threads = {threads}\n{settings}")).unwrap();
        cluster.launcher(&["restart", node]).succeeds();
    }

    let first = Mounted::new(cluster, &["--threads", "4"]);
    first.run_with(
        &first.mount_again(&["--threads", "4"]),
        &format!(
            r#"head -c 40M /dev/urandom >f; sync f; cmp f $OTHER/f
            grep -qx transfers-4 /proc/{node}/task/*/comm"#,
            node = first.cluster.process("storage-1").as_raw_pid()
        ),
    );
}
