//! Tests what happens when nodes are stopped with SIGTERM.

use bytes::Bytes;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::checksum::ChunkSums;
use dfs_core::wire::chunk::{ReadTrailer, WriteAnswer, WriteTrailer};
use dfs_tests::chunk_writer::ChunkWriter;
use dfs_tests::cluster::{Cluster, TIMEOUT, bytes, executable, finish, signal, wait_until};
use dfs_transport::exchange::CallError;
use rustix::process::Signal;
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

/// How long a storage node may take to exit: the time limit for running transfers, plus a margin.
const ENDS_WITHIN: Duration = Duration::from_secs(12);

/// A node that runs as a child process of the test, so that the test can check its exit code.
struct ChildNode(Option<Child>);

impl ChildNode {
    /// Stops a node of the cluster and starts the same node again as a child process.
    fn start(cluster: &Cluster, node: &str) -> ChildNode {
        cluster.launcher(&["stop", node]).succeeds();

        let (role, _) = node.split_once('-').expect("a role and a number");
        let mut command = executable();
        command.current_dir(cluster.path().join("nodes").join(node)).args([
            "node",
            role,
            "--config",
            "node.toml",
        ]);
        command.stdout(Stdio::null());
        ChildNode(Some(command.spawn().expect("the executable starts")))
    }

    fn terminate(&self) {
        signal(self.0.as_ref().expect("the process runs"), Signal::TERM);
    }

    fn wait(mut self) -> Output {
        finish(self.0.take().expect("the process runs"), TIMEOUT)
    }
}

impl Drop for ChildNode {
    fn drop(&mut self) {
        if let Some(mut child) = self.0.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

fn in_background(mut command: Command) -> Child {
    command.spawn().expect("the program starts")
}

#[track_caller]
fn assert_success(output: &Output) {
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(0), "{stderr}");
    assert!(!stderr.contains("panicked"), "{stderr}");
}

/// Tests guarantee A64 (`docs/reference/guarantees.md`).
///
/// The node finishes running transfers and refuses new ones. It waits only a limited time for a
/// transfer that hangs. Its exit code is 0.
#[tokio::test]
#[allow(clippy::disallowed_methods, reason = "this test runs outside of nodes")]
async fn a_stopping_storage_node_finishes_running_transfers() {
    let cluster = Cluster::start(1, 1);
    let node = ChildNode::start(&cluster, "storage-1");
    wait_until("the node has registered again", || {
        cluster.json(&["nodes"])["storage"][0]["starts"] == 2
    });

    // Use two clients, so that the upload of `writer` stays open. Otherwise the node would delete
    // its chunk.
    let reader = ChunkWriter::new(&cluster).await;
    let writer = ChunkWriter::new(&cluster).await;

    // The chunk is larger than all buffers, so that the node is still sending when it is stopped.
    let old_content = bytes(16_000_000, 64);
    let new_content = bytes(3_000_000, 65);
    let read_request = reader.store(&old_content).await;

    // Begin a read, a write, and another write that never sends its bytes.
    let (mut read_exchange, answer) = reader.begin_read(&read_request).await.unwrap();
    read_exchange.expect_payload(u64::from(answer.length));
    let mut received_bytes =
        read_exchange.receive_payload(100_000).await.unwrap().expect("payload").to_vec();
    let (mut write_exchange, answer) = writer.offer(1, new_content.len()).await.unwrap();
    assert_eq!(answer, WriteAnswer::Send);
    write_exchange.send_payload(Bytes::copy_from_slice(&new_content[..1_000_000])).await.unwrap();
    let (hanging_exchange, _) = writer.offer(2, 100).await.unwrap();

    node.terminate();
    let stop_time = Instant::now();
    // Keep offering chunk 3 until the node has noticed the signal. `WriteInProgress` only means
    // that it is still aborting the previous offer.
    let refusal = loop {
        assert!(stop_time.elapsed() < ENDS_WITHIN, "new transfers are refused soon");
        match writer.offer(3, 100).await {
            Ok((offer, _)) => drop(offer),
            Err(CallError::Refused(Refusal::WriteInProgress)) => {}
            Err(refusal) => break refusal,
        }
    };
    assert_eq!(refusal, CallError::Refused(Refusal::Stopping));

    // The running write and read still finish.
    write_exchange.send_payload(Bytes::copy_from_slice(&new_content[1_000_000..])).await.unwrap();
    write_exchange.send_message(&WriteTrailer { sums: ChunkSums::of(&new_content) }).await.unwrap();
    let written = ChunkWriter::wait_durable(&mut write_exchange).await.unwrap();
    assert_eq!(written.checksum, ChunkSums::of(&new_content).checksum());
    while let Some(piece) = read_exchange.receive_payload(1 << 20).await.unwrap() {
        received_bytes.extend_from_slice(&piece);
    }
    assert!(received_bytes == old_content);
    assert_eq!(read_exchange.receive_message::<ReadTrailer>().await.unwrap().siblings, []);

    let output = tokio::task::spawn_blocking(|| node.wait()).await.unwrap();
    assert_success(&output);
    assert!(stop_time.elapsed() < ENDS_WITHIN, "{:?}", stop_time.elapsed());
    drop(hanging_exchange);

    cluster.launcher(&["restart", "storage-1"]).succeeds();
    let held = writer.held(1).await.map(|held| held.checksum);
    assert_eq!(held, Some(written.checksum), "the acknowledged chunk is stored");
    assert_eq!(writer.held(2).await, None);
}

/// Tests guarantee A64 (`docs/reference/guarantees.md`).
///
/// The metadata leader and a storage node are stopped while users upload and
/// download files.
#[test]
fn users_do_not_notice_nodes_that_are_stopped() {
    let cluster = Cluster::start(3, 4);
    // Restart the nodes as child processes, so that the test can check their exit codes.
    let mut metadata: Vec<(String, ChildNode)> = (1..=3)
        .map(|number| {
            let name = format!("metadata-{number}");
            let node = ChildNode::start(&cluster, &name);
            wait_until("all metadata nodes respond", || {
                let status = cluster.run(&["status", "--json"]);
                status.code == 0 && status.stdout.contains("\"responding\": 3")
            });
            (name, node)
        })
        .collect();
    let storage = ChildNode::start(&cluster, "storage-2");
    wait_until("all storage nodes are alive", || {
        cluster.json(&["status"])["storage"]["alive"] == 4
    });

    let scratch = cluster.scratch();
    let content = bytes(48_000_000, 66);
    let large = scratch.path().join("large");
    let tree = scratch.path().join("tree");
    std::fs::write(&large, &content).unwrap();
    std::fs::create_dir(&tree).unwrap();
    for number in 0..400 {
        std::fs::write(tree.join(format!("f{number}")), bytes(500, number)).unwrap();
    }
    cluster.upload(&large, "there").succeeds();

    let copy = scratch.path().join("copy");
    let path = |path: &std::path::Path| path.to_str().unwrap().to_owned();
    let transfers = [
        in_background(cluster.command(&["upload", "-r", &path(&tree), "-n", "tree"])),
        in_background(cluster.command(&["upload", "-f", &path(&large), "-n", "new"])),
        in_background(cluster.command(&["download", "-n", "there", "-o", &path(&copy)])),
    ];
    wait_until("the uploads have started", || !cluster.names("tree/").is_empty());

    let leader = cluster.leader();
    let leader_index = metadata.iter().position(|(name, _)| *name == leader).expect("the leader");
    let leader_node = metadata.remove(leader_index).1;
    leader_node.terminate();
    storage.terminate();
    assert_success(&leader_node.wait());
    assert_success(&storage.wait());

    for child in transfers {
        // Three transfers at once take minutes on a busy machine.
        assert_success(&finish(child, 10 * TIMEOUT));
    }

    assert_ne!(cluster.leader(), leader);
    assert_eq!(cluster.names("tree/").len(), 400);
    assert!(std::fs::read(&copy).unwrap() == content);
    assert!(cluster.get("new") == content);
}
