//! Tests the start of a node whose data directory reports a format level below its build's.

use super::*;
use dfs_core::format::{FormatLevel, LevelRange};
use dfs_core::model::{RaiseLevel, RequestKey};

#[tokio::test]
async fn a_node_at_level_1_starts_only_after_the_other_members_were_finalized() {
    let levels = LevelRange { oldest: FormatLevel::FIRST, newest: FormatLevel::FIRST };
    let mut cluster = Cluster::start_with(Build { levels, ..Build::default() }, 3).await;
    cluster.wait_for_equal_states().await;

    // Upgrade two members to the release before, and stop the third.
    cluster.build.levels.newest = FormatLevel::SECOND;
    for node in [NodeId(1), NodeId(2)] {
        let address = cluster.kill(node).await;
        cluster.start_node(node, address).await;
    }
    let node = NodeId(3);
    let address = cluster.kill(node).await;

    cluster.build = Build::default();
    let world = World::production("metadata-3");
    let endpoint = cluster.endpoint(&world, Role::Metadata, "3", ([127, 0, 0, 1], 0).into());
    let NodeData { directory, stores } = &cluster.directories[&node];
    let stores = Arc::new(stores.clone());
    let outcome = open(&world, node, address, &endpoint, directory.path(), stores, &[]).await;
    assert!(matches!(outcome, Err(RaftOpenError::NotFinalized(_))), "{outcome:?}");

    let first_tried = cluster.node(1).state().cluster_time;
    let key = RequestKey { first_tried, session: None, ..Catalog::default().sample().value };
    cluster.write(key.of(RaiseLevel { level: FormatLevel::SECOND })).await;
    cluster.start_node(node, address).await;
    wait_until("the node catches up", || cluster.node(3).state().level == FormatLevel::SECOND)
        .await;
}

#[tokio::test]
async fn a_single_node_that_lost_its_format_file_starts() {
    let mut cluster = Cluster::start(1).await;
    let address = cluster.kill(NodeId(1)).await;
    std::fs::remove_file(cluster.directories[&NodeId(1)].directory.path().join("FORMAT")).unwrap();

    cluster.start_node(NodeId(1), address).await;
    cluster.write(register(1)).await;
}
