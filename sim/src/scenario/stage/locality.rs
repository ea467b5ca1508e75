//! Steps of a reader that runs on the machine of a storage node.

use super::{Nodes, Stage, require};
use crate::check::history::Outcome;
use crate::cluster::User;
use crate::workload::checked_user::{CheckedUser, OpenBy};
use crate::world::network::Link;
use crate::world::offload::WorkDelays;
use dfs_client::FileName;
use std::ops::RangeInclusive;
use std::time::Duration;

/// Number of times that one step reads its file.
const READS: u32 = 8;

/// A client on the machine of a storage node. It exits when it is dropped.
pub struct LocalReader(User);

impl LocalReader {
    /// Starts a client with the rights of the stage's user on the machine of `node`.
    pub async fn start(stage: &Stage<'_>, node: Nodes) -> LocalReader {
        let start = async {
            let name = stage.find(node).await?[0];
            let cluster = stage.cluster();
            let machine = cluster.machine(name)?;

            // Turn off packet loss within the machine, and the disk's rare stalls. After either, a
            // reader may avoid the node for a while.
            cluster.network.set_link(machine.address(), machine.address(), Some(Link::default()));
            machine.set_work_delays(WorkDelays { stall_ppm: 0, ..WorkDelays::default() });
            stage.user.user.start_beside(machine).map(LocalReader)
        };
        stage.step(format_args!("start a reader beside {node:?}"), start).await
    }

    /// Delays the packets between the reader and the local node, and no others.
    pub async fn set_local_delay(&self, stage: &Stage<'_>, delay: Duration) {
        let address = self.0.address();
        let link = Link { delay, ..Link::default() };
        let change = async {
            stage.cluster().network.set_link(address, address, Some(link));
            Ok(())
        };
        stage.step(format_args!("delay local packets by {delay:?}"), change).await;
    }

    /// Reads a file several times, and requires that the local node sends `percent` of the bytes.
    pub async fn expect_local_share(
        &self,
        stage: &Stage<'_>,
        name: &str,
        percent: RangeInclusive<u64>,
    ) {
        let reader = CheckedUser { user: &self.0, ..stage.user };
        let count_bytes = || {
            let cluster = stage.cluster();
            let sent_by = |sender| cluster.network.delivered_bytes(sender, self.0.address());
            let senders = cluster.cluster.storage.iter().map(|node| node.machine().address());
            (sent_by(self.0.address()), senders.map(sent_by).sum::<u64>())
        };

        let reads = async {
            let (local_before, total_before) = count_bytes();
            for _ in 0..READS {
                let result = reader.read(&FileName::new(name)?, OpenBy::Name).await?;
                require(matches!(result.outcome, Outcome::Found(_)), || result.message.clone())?;
            }

            let (local, total) = count_bytes();
            let share = 100 * (local - local_before) / (total - total_before);
            reader.shared.trace.record("measured", format_args!("{share} % from the local node"));
            require(percent.contains(&share), || format!("it sent {share} %"))
        };
        stage.step(format_args!("the local node sends {percent:?} % of {name}"), reads).await;
    }
}

impl Drop for LocalReader {
    fn drop(&mut self) {
        self.0.crash();
    }
}
