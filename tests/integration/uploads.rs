//! Tests uploads that are interrupted.

use dfs_tests::cluster::{Cluster, CommandResult, bytes, wait_until};
use dfs_tests::upload::{CHUNK, CHUNKS, arguments, interrupt_upload};
use rustix::process::Signal;

fn chunks_stored(cluster: &Cluster) -> u64 {
    let nodes = cluster.json(&["nodes"]);
    nodes["storage"].as_array().expect("nodes").iter().map(|node| node["chunks"].as_u64().unwrap_or(0)).sum()
}

fn json(result: &CommandResult) -> serde_json::Value {
    serde_json::from_str(&result.stdout).unwrap_or_else(|error| panic!("{error}: {} {}", result.stdout, result.stderr))
}

/// Tests promises A15 and A16 (`docs/GUARANTEES.md`). The upload resumes even after SIGKILL, because the cluster knows
/// which chunks are finished.
#[test]
fn a_killed_upload_resumes_without_sending_finished_chunks_again() {
    let cluster = Cluster::start(1, 3);
    let scratch = cluster.scratch();
    let (file, content) = (scratch.path().join("source"), bytes(CHUNKS * CHUNK, 15));
    std::fs::write(&file, &content).unwrap();
    interrupt_upload(&cluster, &file, "a15", Signal::KILL);
    assert!(cluster.names("").is_empty(), "the file does not exist yet");
    let mut again = arguments(&file, "a15");
    again.push("--json".to_owned());
    let done = json(&cluster.run(&again).succeeds());
    let resumed = done["resumed_bytes"].as_u64().unwrap() / CHUNK as u64;
    assert!((CHUNKS as u64 / 2 - 5..CHUNKS as u64).contains(&resumed), "{done}");
    assert_eq!((&done["outcome"], &done["bytes"]), (&"uploaded".into(), &((CHUNKS * CHUNK) as u64).into()), "{done}");
    assert!(cluster.get("a15") == content);
    // Each missing chunk copy was sent once. Some copies of the interrupted chunk may exist twice.
    let mut stored = 0;
    wait_until("the nodes have reported their chunks", || {
        let before = std::mem::replace(&mut stored, chunks_stored(&cluster));
        stored == before && stored >= 3 * CHUNKS as u64
    });
    assert!(stored <= 3 * CHUNKS as u64 + 6, "{stored} copies of {CHUNKS} chunks");
}
