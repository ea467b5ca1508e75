//! Tests that the release after an upgrade never applies a log entry of the old format level.

use super::*;
use crate::directory_level;
use dfs_core::format::{FormatLevel, LevelRange};
use dfs_core::model::{RaiseLevel, RequestKey};
use dfs_core::wire::metadata::BackupPosition;

/// The levels of a build that cannot apply an entry from before the trial level.
const AFTER_TRIAL: LevelRange =
    LevelRange { oldest: FormatLevel::TRIAL, newest: FormatLevel::TRIAL };

impl Cluster {
    /// Stops all nodes, and starts them with a build that supports `levels`.
    ///
    /// They lose their key-value stores, so they apply their whole logs after their snapshots.
    async fn replace_builds(&mut self, levels: LevelRange) {
        self.build.levels = levels;
        let mut addresses = BTreeMap::new();
        for node in self.nodes.keys().copied().collect::<Vec<_>>() {
            addresses.insert(node, self.kill(node).await);
        }

        for (node, address) in addresses {
            self.directories.get_mut(&node).unwrap().stores = MemoryStores::default();
            self.start_node(node, address).await;
        }
    }

    /// Raises the level to the trial one, and waits until no member has an older log entry.
    async fn finalize(&mut self) {
        self.wait_for_equal_states().await;
        self.replace_builds(LevelRange::WITH_TRIAL).await;
        self.write(Tick).await;

        let leader = self.leader().await;
        let first_tried = self.nodes[&leader].raft.state().cluster_time;
        let key = RequestKey { first_tried, session: None, ..Catalog::default().sample().value };
        self.write(key.of(RaiseLevel { level: FormatLevel::TRIAL })).await;

        let has_purged = |node: &Node| {
            let purged = node.raft.local.raft().metrics().borrow_watched().purged;
            let raised_at = node.raft.local.network.machine.raised_at();
            raised_at.is_some() && purged.map(|entry| entry.index) >= raised_at
        };
        wait_until("all members purge the old entries", || self.nodes.values().all(has_purged))
            .await;
    }
}

#[tokio::test]
async fn after_finalizing_no_member_needs_the_old_level() {
    let mut cluster = Cluster::start(3).await;
    cluster.finalize().await;

    cluster.replace_builds(AFTER_TRIAL).await;
    cluster.write(RegisterNode { build: cluster.build, ..register(1) }).await;
    cluster.wait_for_equal_states().await;
    assert!(cluster.nodes.values().all(|node| registered(&node.raft) == 1));
}

#[tokio::test]
async fn after_finalizing_a_backup_cannot_be_continued_and_begins_at_the_new_level() {
    let mut cluster = Cluster::start(1).await;
    cluster.finalize().await;

    let raft = cluster.node(1);
    let raised_at = raft.local.network.machine.raised_at();
    let increment = raised_at.map(BackupPosition::increment);
    assert_eq!(raft.read_backup(None, increment).await, Err(Refusal::BackupGone));

    let position = raft.read_backup(None, None).await.unwrap().next.unwrap();
    assert!(position.snapshot >= raised_at);
    assert_eq!(position.level, FormatLevel::TRIAL);
}

/// A crash can come between storing the new level and taking the snapshot.
#[tokio::test]
async fn a_build_exits_instead_of_applying_an_entry_of_a_dropped_level() {
    let mut cluster = Cluster::start(1).await;
    cluster.write(register(1)).await;
    let node = NodeId(1);
    let address = cluster.kill(node).await;
    let directory = cluster.directories[&node].directory.path();
    directory_level::write(&DirectoryDisk::open(directory).unwrap(), FormatLevel::TRIAL).unwrap();

    cluster.build.levels = AFTER_TRIAL;
    let world = World::production("metadata-1");
    let endpoint = cluster.endpoint(&world, Role::Metadata, "1", address);
    let stores = Arc::new(MemoryStores::default());
    let failure = match open(&world, node, address, &endpoint, directory, stores, &[]).await {
        Ok(raft) => {
            world.scope.spawn_request(raft.clone().watch_members());
            within(raft.failed()).await.to_string()
        }
        Err(error) => error.to_string(),
    };
    assert!(failure.contains("finalize the upgrade"), "{failure}");
}
