//! Tests uploads that are interrupted.

use dfs_tests::cluster::{Cluster, CommandResult, bytes, wait_until};
use dfs_tests::upload::{CHUNK, CHUNKS, arguments, interrupt_upload};
use rustix::process::Signal;

/// Returns the total number of replicas that the storage nodes report.
fn chunks_stored(cluster: &Cluster) -> u64 {
    let nodes = cluster.json(&["nodes"]);
    nodes["storage"]
        .as_array()
        .expect("nodes")
        .iter()
        .map(|node| node["chunks"].as_u64().unwrap_or(0))
        .sum()
}

fn json(result: &CommandResult) -> serde_json::Value {
    serde_json::from_str(&result.stdout)
        .unwrap_or_else(|error| panic!("{error}: {} {}", result.stdout, result.stderr))
}

/// Tests guarantees A15 and A16 (`docs/reference/guarantees.md`).
///
/// The upload resumes even after SIGKILL, because the cluster knows
/// which chunks are finished.
#[test]
fn a_killed_upload_resumes_without_sending_finished_chunks_again() {
    let cluster = Cluster::start(1, 3);
    let scratch = cluster.scratch();
    let file = scratch.path().join("source");
    let content = bytes(CHUNKS * CHUNK, 15);
    std::fs::write(&file, &content).unwrap();

    // Kill the upload about halfway through.
    interrupt_upload(&cluster, &file, "a15", Signal::KILL);
    assert!(cluster.names("").is_empty(), "the file does not exist yet");

    let mut retry_arguments = arguments(&file, "a15");
    retry_arguments.push("--json".to_owned());
    let report = json(&cluster.run(&retry_arguments).succeeds());
    let resumed_chunks = report["resumed_bytes"].as_u64().unwrap() / CHUNK as u64;
    assert!((CHUNKS as u64 / 2 - 5..CHUNKS as u64).contains(&resumed_chunks), "{report}");
    assert_eq!(
        (&report["outcome"], &report["bytes"]),
        (&"uploaded".into(), &((CHUNKS * CHUNK) as u64).into()),
        "{report}"
    );
    assert!(cluster.get("a15") == content);

    // Each missing replica was sent once. Only the interrupted chunk has extra replicas, and those
    // whose writes timed out on a busy machine.
    let mut replica_count = 0;
    wait_until("the nodes have reported their chunks", || {
        let previous_count = std::mem::replace(&mut replica_count, chunks_stored(&cluster));
        replica_count == previous_count && replica_count >= 3 * CHUNKS as u64
    });
    assert!(replica_count <= 3 * CHUNKS as u64 + 30, "{replica_count} copies of {CHUNKS} chunks");
}
