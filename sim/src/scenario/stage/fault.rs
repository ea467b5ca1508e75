//! Steps that inject faults, and steps that undo them.

use super::{Nodes, Stage, eventually, require};
use crate::check::verdict::Verdict;
use crate::cluster::SETTLE_TIMEOUT;
use crate::cluster::fault::{Fault, FaultKind};
use crate::cluster::test_cluster::TestCluster;
use dfs_client::{FileTarget, InodeId};
use dfs_core::types::id::{ChunkIndex, NodeName};
use dfs_core::wire::metadata::Quota;
use dfs_nodes::RecoverySource;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Time between two checks of the number of transferred bytes.
const COUNT_INTERVAL: Duration = Duration::from_millis(2);

/// Free space that storage nodes reserve by default, in bytes.
const RESERVE_BYTES: u64 = 1024 * 1024 * 1024;

/// The time that a new storage node needs to allocate its spare file, which reserves disk space.
const SPARE_FILE_DELAY: Duration = Duration::from_secs(10);

impl Stage<'_> {
    /// Injects a fault into the selected nodes, and returns them.
    ///
    /// A single node is returned by its id, so that later steps affect the same node even if its
    /// role changes.
    pub async fn inject(&self, kind: FaultKind, nodes: Nodes) -> Nodes {
        self.change(kind.name(), nodes, async |cluster, node| {
            cluster.inject(Fault::new(kind, node)).await
        })
        .await
    }

    /// Gives each of these nodes a link with this many kbit/s, until all faults are undone.
    pub async fn narrow_link(&self, nodes: Nodes, kilobits: u64) -> Nodes {
        // `change` runs the closure on each selected node, as one step of the scenario.
        self.change("narrow the link of", nodes, async |cluster, node| {
            cluster.narrow_link(node, kilobits)
        })
        .await
    }

    /// Lets these nodes run only for a tenth of each `period`, until all faults are undone.
    pub async fn starve(&self, nodes: Nodes, period: Duration) {
        self.change("starve", nodes, async |cluster, node| cluster.starve(node, period)).await;
    }

    /// Cuts the power of all machines at the same moment.
    pub async fn blackout(&self) {
        // A blackout affects every machine, so it does not matter which node is named.
        self.inject(FaultKind::Blackout, Nodes::Metadata(1)).await;
    }

    /// Drops all packets from `from` to `to`. Packets in the other direction still arrive.
    pub async fn mute(&self, from: Nodes, to: Nodes) {
        let mute = async {
            for node in self.find(from).await? {
                for other in self.find(to).await? {
                    self.cluster().inject(Fault { kind: FaultKind::Mute, node, other }).await?;
                }
            }
            Ok(())
        };

        self.step(format_args!("mute {from:?} to {to:?}"), mute).await;
    }

    /// Drops all packets from these nodes to the user. Packets in the other direction still arrive.
    pub async fn lose_replies(&self, nodes: Nodes) -> Nodes {
        let user = self.user.user.address();
        let cut = async |cluster: &mut TestCluster, node| {
            cluster.network.cut(cluster.machine(node)?.address(), user);
            Ok(())
        };

        self.change("lose replies of", nodes, cut).await
    }

    /// Lets packets from these nodes reach the user again, after [`Stage::lose_replies`].
    pub async fn deliver_replies(&self, nodes: Nodes) {
        let user = self.user.user.address();
        let fix = async |cluster: &mut TestCluster, node| {
            cluster.network.fix(cluster.machine(node)?.address(), user);
            Ok(())
        };

        self.change("deliver replies of", nodes, fix).await;
    }

    /// Undoes all faults of these nodes, and restarts the stopped ones.
    pub async fn recover(&self, nodes: Nodes) {
        self.change("recover", nodes, async |cluster, node| cluster.recover(node).await).await;
    }

    /// Starts nodes that [`FaultKind::Stop`] has stopped. Their other faults stay.
    pub async fn start(&self, nodes: Nodes) {
        self.undo(FaultKind::Stop, nodes).await;
    }

    /// Undoes one kind of fault on these nodes. Their other faults stay.
    pub async fn undo(&self, kind: FaultKind, nodes: Nodes) {
        let verb = format!("undo {} on", kind.name());
        self.change(&verb, nodes, async |cluster, node| cluster.undo(Fault::new(kind, node)).await)
            .await;
    }

    /// Makes a stopped metadata node the only member of a recovered metadata cluster.
    pub async fn recover_metadata(&self, node: Nodes) {
        let recover = async |cluster: &mut TestCluster, node: NodeName| {
            cluster.recover_metadata(node, RecoverySource::Own, self.users[1].user).await
        };

        self.change("recover the metadata on", node, recover).await;
    }

    /// Undoes all faults, and starts all nodes that are not running.
    pub async fn recover_all(&self) {
        self.step("recover all", async { self.cluster().recover_all().await }).await;
    }

    /// Restarts nodes one after the other, and waits for the cluster to recover after each.
    pub async fn rolling_restart(&self, nodes: Nodes) {
        let observer = self.users[1].user;
        let restart = async |cluster: &mut TestCluster, node| {
            cluster.inject(Fault::new(FaultKind::Stop, node)).await?;
            cluster.recover(node).await?;
            cluster.until_healthy(observer).await.map(drop)
        };

        self.change("restart", nodes, restart).await;
    }

    /// Saves the data of a node, which a later [`FaultKind::OlderDisk`] restores.
    pub async fn snapshot(&self, node: Nodes) {
        self.change("snapshot", node, async |cluster, node| cluster.snapshot(node)).await;
    }

    /// Starts a second process of a metadata node at another address.
    ///
    /// The process uses the data that [`Stage::snapshot`] saved.
    pub async fn start_clone(&self, node: Nodes) {
        self.change("start a clone of", node, async |cluster, node| {
            cluster.start_clone(node).await
        })
        .await;
    }

    /// Turns the disks of these nodes into HDDs, and restarts the nodes.
    pub async fn use_hdds(&self, nodes: Nodes) {
        let replace = async |cluster: &mut TestCluster, node| {
            cluster.machine(node)?.disk().make_hdd();
            Ok(())
        };

        self.change("give an HDD to", nodes, replace).await;
        self.rolling_restart(nodes).await;
    }

    /// Makes the file systems of these nodes copy-on-write, and restarts the nodes.
    pub async fn use_copy_on_write(&self, nodes: Nodes) {
        let convert = async |cluster: &mut TestCluster, node| {
            cluster.machine(node)?.disk().make_copy_on_write();
            Ok(())
        };

        self.change("give a copy-on-write file system to", nodes, convert).await;
        self.rolling_restart(nodes).await;
    }

    /// Disables hole punching on the file systems of these nodes.
    pub async fn keep_holes(&self, nodes: Nodes) {
        let keep = async |cluster: &mut TestCluster, node| {
            cluster.machine(node)?.disk().keep_holes();
            Ok(())
        };

        self.change("keep the holes of", nodes, keep).await;
    }

    /// Makes metadata backups fail on these storage nodes.
    pub async fn block_backups(&self, nodes: Nodes) {
        let block = async |cluster: &mut TestCluster, node| {
            // Occupy the name of a temporary file that every backup needs with a directory.
            let disk = cluster.machine(node)?.disk().mount();
            eventually(async || disk.create_directory("backups/state.tmp").ok()).await?;
            Ok(disk.sync_directory("backups")?)
        };

        self.change("block the backups of", nodes, block).await;
    }

    /// Deletes the backups of the metadata on these storage nodes, as an operator could.
    pub async fn delete_backups(&self, nodes: Nodes) {
        let delete = async |cluster: &mut TestCluster, node| {
            let disk = cluster.machine(node)?.disk().mount();
            for name in disk.list("backups").unwrap_or_default() {
                disk.remove(&format!("backups/{name}"))?;
            }
            Ok(())
        };

        self.change("delete the backups of", nodes, delete).await;
    }

    /// Sets the root directory's quota in bytes, or removes it if `bytes` is `None`.
    pub async fn limit_root(&self, bytes: Option<u64>) {
        let tree = self.observer().tree();
        let quota = Quota { bytes, files: None };
        let set =
            async { Ok(tree.set_quota(FileTarget::Inode(InodeId::ROOT), quota).await.map(drop)?) };
        self.step(format_args!("limit the root to {bytes:?} bytes"), set).await;
    }

    /// Resizes the disks of these storage nodes, so that each has `bytes` of free space for chunks.
    pub async fn leave_space(&self, nodes: Nodes, bytes: u64) {
        // Wait until the nodes have allocated their spare files, which would otherwise use up the
        // free space.
        sleep(SPARE_FILE_DELAY).await;

        let shrink = async |cluster: &mut TestCluster, node| {
            cluster.machine(node)?.disk().leave_free(RESERVE_BYTES + bytes);
            Ok(())
        };

        self.change("shrink the disk of", nodes, shrink).await;
    }

    /// Flips a bit in the replicas of a chunk on these nodes.
    pub async fn flip_bit(&self, name: &str, chunk: u32, nodes: Nodes) {
        let flip = async {
            let blob = self.blob_of(name).await?;
            for node in self.find(nodes).await? {
                self.cluster().flip_bit(node, blob, ChunkIndex(chunk))?;
            }
            Ok(())
        };

        self.step(format_args!("flip a bit of {name}:{chunk} on {nodes:?}"), flip).await;
    }

    /// Makes a sector unreadable in the replicas of a chunk on these nodes.
    pub async fn break_sector(&self, name: &str, chunk: u32, nodes: Nodes) {
        let damage = async {
            let blob = self.blob_of(name).await?;
            for node in self.find(nodes).await? {
                self.cluster().break_sector(node, blob, ChunkIndex(chunk))?;
            }
            Ok(())
        };

        self.step(format_args!("break a sector of {name}:{chunk} on {nodes:?}"), damage).await;
    }

    /// Waits until the leader has sent another `bytes` bytes to a node.
    pub async fn until_received(&self, node: Nodes, bytes: u64) {
        let wait = async {
            let leader = self.find(Nodes::Leader).await?[0];
            let node = self.find(node).await?[0];

            let network = self.cluster().network.clone();
            let from = self.cluster().machine(leader)?.address();
            let to = self.cluster().machine(node)?.address();

            let start = Instant::now();
            let initial_bytes = network.delivered_bytes(from, to);
            while network.delivered_bytes(from, to) < initial_bytes + bytes {
                require(start.elapsed() < SETTLE_TIMEOUT, || {
                    format!("not within {SETTLE_TIMEOUT:?}")
                })?;
                sleep(COUNT_INTERVAL).await;
            }
            Ok(())
        };

        self.step(format_args!("{node:?} receives {bytes} bytes"), wait).await;
    }

    /// Allows these nodes to exit without failing the scenario, until their next start.
    pub async fn excuse(&self, nodes: Nodes) {
        let excuse = async |cluster: &mut TestCluster, node| {
            cluster.excuse(node);
            Ok(())
        };

        self.change("excuse", nodes, excuse).await;
    }

    /// Waits until these nodes exit with an error message that contains `reason`.
    pub async fn expect_exit(&self, nodes: Nodes, reason: &str) {
        let wait_for_exit = async |cluster: &mut TestCluster, node| {
            cluster.excuse(node);
            let member = cluster.cluster.member(node)?;
            let message = eventually(async || Some(member.check().err()?.to_string())).await?;
            require(message.contains(reason), || message.clone())
        };

        self.change("expect the end of", nodes, wait_for_exit).await;
    }

    /// Applies `change` to each selected node in a single step, and returns the nodes.
    ///
    /// A single node is returned by its id, so that a selection such as `Leader` stays fixed.
    pub(super) async fn change(
        &self,
        verb: &str,
        nodes: Nodes,
        change: impl AsyncFn(&mut TestCluster, NodeName) -> Verdict,
    ) -> Nodes {
        let change_all = async {
            let names = self.find(nodes).await?;
            for node in &names {
                change(&mut self.cluster(), *node).await?;
            }
            Ok(if let [node] = names[..] { node.into() } else { nodes })
        };

        self.step(format_args!("{verb} {nodes:?}"), change_all).await
    }
}
