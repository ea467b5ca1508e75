//! A reader gets neither a file's overwritten bytes, nor a say over the disks of its data.

use dfs_client::{Client, FileName, ReadCache};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{GroupIndex, Role};
use dfs_core::wire::chunk::{ChunkRead, ReadAnswer, ReadChunks, ReadRanges};
use dfs_core::wire::metadata::{FileInfo, LocateGroups, PermitRead};
use dfs_tests::cluster::{Cluster, CommandResult, add_user, bytes, executable, wait_until};
use dfs_tests::fault::{flip_bits, restart_with};
use dfs_tests::peer::{TestPeer, destination};
use dfs_transport::exchange::CallError;
use std::path::{Path, PathBuf};

/// Runs a command line as the user of a client file.
fn run_as(user: &Path, line: &str) -> CommandResult {
    let mut command = executable();
    command.args(line.split(' ')).arg("--cluster").arg(user);
    CommandResult::run(command)
}

/// Adds the user `bob`, who may read the new directory `shared`. Returns his client file.
fn add_reader(cluster: &Cluster) -> PathBuf {
    let bob = add_user(cluster, "bob");
    cluster.run(&["mkdir", "shared"]).succeeds();
    cluster.run(&["grant", "shared", "--user", "bob", "--allow", "list,read"]).succeeds();
    bob
}

/// Overwrites some bytes of `private/file`, and then moves it to `shared/file`.
///
/// Returns the revision before the edit. `content` gets the same edit.
async fn redact_and_share(cluster: &Cluster, content: &mut [u8]) -> FileInfo {
    let client = Client::connect(cluster.path()).await.unwrap();
    let original = client.tree().stat(FileName::new("private/file").unwrap()).await.unwrap();
    client.overwrite(&original, 500, &b"xxxxxx"[..]).await.unwrap();
    content[500..506].fill(b'x');

    cluster.run(&["mv", "private/file", "shared/file"]).succeeds();
    original
}

async fn read_shared(user: &Path) -> Vec<u8> {
    let client = Client::connect(user).await.unwrap();
    client.get("shared/file").await.unwrap()
}

/// Tests guarantee 141.
#[tokio::test]
async fn a_reader_gets_no_bytes_that_were_overwritten_before_the_file_was_shared() {
    let cluster = Cluster::start(1, 1);
    let bob = add_reader(&cluster);
    let mut content = bytes(5_000_000, 1);
    cluster.put("private/file", &content);
    let original = redact_and_share(&cluster, &mut content).await;

    // Every way to read the file works.
    assert!(read_shared(&bob).await == content);
    let client = Client::connect(&bob).await.unwrap();
    let file = client.tree().stat(FileName::new("shared/file").unwrap()).await.unwrap();
    let revision = dfs_client::FileRevision::new(file.clone());
    let cache = ReadCache::new(1 << 20, 1 << 20);
    let part = client.read_cached(&cache, &revision, (490..520).into()).await.unwrap();
    assert_eq!(part, content[490..520]);
    run_as(&bob, "verify shared/file").succeeds();
    run_as(&bob, "cp shared/file home/bob/copy").succeeds();
    assert!(cluster.get("home/bob/copy") == content);

    let undelete = format!("undelete --id {} --to home/bob/old", original.revision());
    assert_ne!(run_as(&bob, &undelete).code, 0);

    // The blob's locations have no checksum, and their token allows no read.
    let peer = TestPeer::new(&cluster, Role::Client, "bob");
    let leader = destination(&cluster, &cluster.leader());
    let storage = destination(&cluster, "storage-1");
    let blob = original.blob.unwrap();
    let locate = LocateGroups { inode: file.inode, blob, first: GroupIndex(0), limit: 1 };
    let page = peer.call(&leader, &locate).await.unwrap();
    assert_eq!(page.groups[0].chunks[0].checksum, Digest::UNKNOWN);

    let spans = vec![(0..1000).into()];
    let request = PermitRead { revision: file.revision(), spans, needs_rebuild: false };
    let permitted = peer.call(&leader, &request).await.unwrap().chunks.swap_remove(0);
    assert_eq!(permitted.ranges, [0..500, 506..1000]);

    let chunk = permitted.chunk;
    let supplier = permitted.suppliers[0].clone();
    for (token, refusal) in
        [(page.tokens[0], Refusal::NotPermitted), (supplier.token, Refusal::TokenInvalid)]
    {
        let epoch = supplier.supply.epoch;
        let read = ChunkRead { chunk, epoch, offset: 0, length: 9, token, needs_digests: true };
        let answer = peer.call(&storage, &ReadChunks::from(read)).await;
        assert_eq!(answer, Err(CallError::Refused(refusal)));
    }

    // A permit covers exactly its ranges.
    let ranges = permitted.ranges;
    let mut read = ReadRanges { chunk, ranges, supply: supplier.supply, token: supplier.token };
    let answer = peer.call(&storage, &read).await.unwrap();
    assert!(matches!(answer, ReadAnswer::Found(_) | ReadAnswer::Waiting), "{answer:?}");
    read.ranges[0].end += 1;
    assert_eq!(peer.call(&storage, &read).await, Err(CallError::Refused(Refusal::TokenInvalid)));

    // The node verifies the bytes in the reader's place.
    assert!(flip_bits(&cluster, "storage-1", &content[2000..2032]) > 0);
    restart_with(&cluster, "storage-1", "");
    assert_ne!(run_as(&bob, "cat shared/file").code, 0);
}

#[tokio::test]
async fn storage_nodes_decode_an_edited_file_for_its_readers() {
    let cluster = Cluster::empty();
    cluster.launcher(&["up", "-d", "-m", "1", "--hosts", "3", "-s", "6"]).succeeds();
    let settings = ["heartbeat_interval_ms=500ms", "backup_interval_ms=3s", "erasure_after_ms=0s"];
    cluster.run(&[&["settings", "set"][..], &settings].concat()).succeeds();
    cluster.run(&["erasure", "on", "--yes"]).succeeds();
    let bob = add_reader(&cluster);

    let mut content = bytes(3_000_001, 2);
    cluster.put("private/file", &content);
    let holders = || {
        let report = cluster.json(&["stat", "private/file"]);
        report["groups"][0]["chunks"][0]["holders"].as_array().unwrap().clone()
    };
    wait_until("the first chunk has only one replica", || {
        cluster.json(&["erasure", "status"])["coded_bytes"] != 0 && holders().len() == 1
    });
    let holder = holders()[0].to_string();

    redact_and_share(&cluster, &mut content).await;
    cluster.launcher(&["kill", &format!("storage-{holder}")]).succeeds();
    assert!(read_shared(&bob).await == content);
}

#[test]
fn a_reader_does_not_move_a_file_to_hdds_through_a_copy() {
    let cluster = Cluster::start(1, 2);
    restart_with(&cluster, "storage-1", "disk_class = \"ssd\"");
    restart_with(&cluster, "storage-2", "disk_class = \"hdd\"");
    let bob = add_reader(&cluster);
    wait_until("both classes exist", || {
        let nodes = cluster.json(&["nodes"]);
        nodes["storage"][0]["class"] == "ssd" && nodes["storage"][1]["class"] == "hdd"
    });
    cluster.run(&["class", "shared", "ssd"]).succeeds();
    cluster.put("shared/image", &bytes(2 << 20, 3));

    run_as(&bob, "cp shared/image home/bob/copy").succeeds();
    let result = run_as(&bob, "class home/bob hdd");
    assert!(result.stderr.contains("files that you do not manage share the data"), "{result:?}");
    run_as(&bob, "rm home/bob/copy").succeeds();

    assert_eq!(cluster.json(&["class", "shared", "ssd"])["changed_bytes"], 0);
}
