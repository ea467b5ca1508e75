//! The operations on an erasure-coded cluster between two periods, and the checks after them.

use super::{ErasureRun, SETTLES};
use crate::check::verdict::{Failure, Verdict};
use crate::cluster::fault::{Fault, FaultKind};
use crate::cluster::operator::{read_backup, replace_metadata};
use crate::workload::checked_user::CheckedUser;
use dfs_client::{ClientSettings, FileName, Verification};
use dfs_core::health::ProblemKind;
use dfs_core::id::{NodeName, Role};
use dfs_core::settings::{SettingChange, SettingKey};
use dfs_core::wire::metadata::NodeMode;
use std::time::Duration;
use tokio::time::Instant;

/// Name of the guarantee that `status`, `fsck` and `verify` judge a stripe by its margin.
const IS_HONEST: &str = "stripes-are-judged-by-margin";
/// Name of the guarantee that a cluster that has lost a host rebuilds its shards on the others.
const GETS_TEMPORARY_REPLICAS: &str = "lost-hosts-get-stand-ins";

/// What can happen between two periods. Each entry is equally likely.
const OPERATIONS: [&str; 13] = [
    "switch",
    "switch",
    "write",
    "write",
    "copies",
    "outage",
    "outage",
    "destroy",
    "rot",
    "drain",
    "lost-host",
    "recovery",
    "recovery",
];

impl ErasureRun {
    /// Runs one random operation.
    pub(super) async fn operate(&mut self) -> Verdict {
        let what = OPERATIONS[self.random.index(OPERATIONS.len())];
        self.shared.trace.record("operator", format_args!("{what}"));
        self.shared.tally.operation(what, "done");
        if !self.is_on && !["switch", "recovery"].contains(&what) && self.random.chance(700_000) {
            self.switch(true).await?;
        }
        match what {
            "switch" => self.switch(!self.is_on).await,
            "write" => Box::pin(self.replace_file()).await,
            "copies" => self.change_copies().await,
            "outage" => Box::pin(self.survive_outage()).await,
            "destroy" => Box::pin(self.destroy_disks()).await,
            "rot" => Box::pin(self.damage_shards()).await,
            "drain" => Box::pin(self.drain()).await,
            "lost-host" => Box::pin(self.lose_host()).await,
            _ => Box::pin(self.recover()).await,
        }
    }

    pub(super) async fn switch(&mut self, is_on: bool) -> Verdict {
        let changes =
            [(SettingKey::Erasure, is_on.into()), (SettingKey::ErasureAfterMs, self.random.within(0..=20_000))];
        self.client().admin().change_settings(changes.map(|(key, value)| SettingChange { key, value }).into()).await?;
        self.is_on = is_on;
        Ok(())
    }

    pub(super) async fn write_file(&mut self) -> Verdict {
        self.files.add(self.users[0].client(), &mut self.random).await
    }

    /// Adds a file and deletes another. The deleted file may survive as an older version or in a snapshot.
    async fn replace_file(&mut self) -> Verdict {
        self.write_file().await?;
        let client = self.users[0].client();
        let place = self.files.0.iter().position(|file| file.has_name).ok_or("no file has a name")?;
        let mut old = self.files.0.remove(place);
        let (name, text) = (old.info.name.clone(), old.info.name.to_string());
        let reference = match text.strip_prefix("files/") {
            None => Some("kept-as-version"),
            Some(last) if self.random.chance(500_000) => {
                client.snapshots(FileName::new("files").ok()).create(last).await?;
                old.info = client.tree().stat(FileName::new(format!("files/.snapshots/{last}/{last}"))?).await?;
                Some("kept-in-snapshot")
            }
            Some(_) => None,
        };
        client.tree().delete(name, None).await?;
        if let Some(reference) = reference {
            self.shared.tally.operation(reference, "done");
            old.has_name = false;
            self.files.0.push(old);
        }
        Ok(())
    }

    /// Gives a file three or four copies. With four, the file is no longer erasure coded.
    async fn change_copies(&mut self) -> Verdict {
        let (file, copies) = (&self.files.0[self.random.index(self.files.0.len())], self.random.within(3..=4) as u8);
        if file.has_name {
            self.client().tree().set_replication(file.info.name.clone(), Some(copies)).await?;
        }
        Ok(())
    }

    /// Picks disks whose loss the cluster must survive: up to two disks, or all disks of one host (of up to two, with seven hosts).
    fn choose_losses(&mut self) -> Vec<NodeName> {
        let (disks, hosts) = (self.hosts.concat(), &self.hosts);
        let mut chosen = match self.random.index(2) {
            0 => vec![disks[self.random.index(disks.len())], disks[self.random.index(disks.len())]],
            _ => (0..if hosts.len() > 6 { 2 } else { 1 })
                .flat_map(|_| hosts[self.random.index(hosts.len())].clone())
                .collect(),
        };
        chosen.sort_unstable();
        chosen.dedup();
        chosen
    }

    async fn inject_all(&mut self, kind: FaultKind, nodes: &[NodeName]) -> Verdict {
        for node in nodes {
            self.cluster.inject(Fault::new(kind, *node)).await?;
        }
        Ok(())
    }

    /// Reads all files with a client that knows of no failure yet.
    async fn read_afresh(&self) -> Verdict {
        let client = self.users[0].new_client(ClientSettings::default())?;
        let read = self.files.read_all(&client, &self.shared).await;
        client.close().await;
        read
    }

    /// Takes disks away. All files must be readable at once, and the cluster must not report a chunk as unavailable.
    async fn survive_outage(&mut self) -> Verdict {
        self.settle().await?;
        let (lost, kind) = (self.choose_losses(), [FaultKind::PowerCut, FaultKind::Pause][self.random.index(2)]);
        self.inject_all(kind, &lost).await?;
        self.read_afresh().await?;
        self.watch(Duration::from_secs(40)).await?;
        let (status, counted) =
            (self.client().admin().status().await?, self.client().admin().count_copies(None, drop).await?);
        self.shared.tally.checked(IS_HONEST, 1);
        if status.has(ProblemKind::ChunksUnavailable) || counted.unavailable > 0 {
            return Err(
                Failure::correctness(IS_HONEST, format!("without {lost:?}: {:?}, {counted:?}", status.repair)).into()
            );
        }
        self.cluster.recover_all().await?;
        self.cluster.until_whole(&self.users[0]).await.map(drop)
    }

    /// Replaces disks by empty ones. Repair must rebuild the stripe shards that were on them.
    async fn destroy_disks(&mut self) -> Verdict {
        self.settle().await?;
        let lost = self.choose_losses();
        self.inject_all(FaultKind::EmptyDisk, &lost).await?;
        self.read_afresh().await?;
        self.cluster.recover_all().await?;
        self.cluster.until_whole(&self.users[0]).await?;
        self.settle().await?;
        self.verify(0).await
    }

    /// Damages two chunks of a file. `verify` must find them, which triggers their repair, and must report no chunk as lost.
    async fn damage_shards(&mut self) -> Verdict {
        self.settle().await?;
        let blob = self.files.0[self.random.index(self.files.0.len())].info.blob.ok_or("a file has several blobs")?;
        let chunks = self
            .cluster
            .newest_state()
            .ok_or("there is no state")?
            .chunks
            .values()
            .filter(|it| it.chunk.blob.number == blob);
        let mut copies =
            Vec::from_iter(chunks.flat_map(|known| known.holders.iter().map(|node| (*node, known.chunk.index))));
        for _ in 0..2 {
            let (node, index) = copies.swap_remove(self.random.index(copies.len()));
            self.cluster.flip_bit(NodeName { role: Role::Storage, id: node }, blob, index)?;
        }
        self.read_afresh().await?;
        self.verify(2).await?;
        self.watch(Duration::from_secs(10)).await?;
        self.settle().await?;
        self.verify(0).await
    }

    pub(super) async fn verify(&self, damaged_max: u64) -> Verdict {
        let results = Verification::default();
        for file in &self.files.0 {
            self.client().verify(&file.info, &results).await?;
        }
        let (report, copies) = (results.report(), results.report().copies());
        self.shared.tally.checked(IS_HONEST, 1);
        let is_right = report.lost_chunks == 0 && copies.damaged + copies.missing <= damaged_max;
        if is_right { Ok(()) } else { Err(Failure::correctness(IS_HONEST, format!("{report:?}")).into()) }
    }

    /// Drains a disk. The drain must end if the other disks can hold a whole stripe, but not while any data depends on the disk.
    async fn drain(&mut self) -> Verdict {
        self.settle().await?;
        let host = self.random.index(self.hosts.len());
        let node = self.hosts[host][0];
        let disks =
            self.hosts.iter().enumerate().map(|(other, disks)| (disks.len() - usize::from(other == host)).min(2));
        let (can_end, began) = (disks.sum::<usize>() >= 6, Instant::now());
        self.client().admin().set_node_mode(node.id, NodeMode::Draining).await?;
        while began.elapsed() < if can_end { super::SETTLES_WITHIN } else { Duration::from_secs(30) } {
            self.watch(Duration::from_secs(3)).await?;
            if self.client().admin().count_copies(Some(node.id), drop).await?.under_replicated == 0 {
                self.watch(Duration::ZERO).await?;
                self.check_spread(Some(node.id))?;
                return Ok(self.client().admin().set_node_mode(node.id, NodeMode::Active).await?);
            }
        }
        if can_end {
            return Err(Failure::liveness(SETTLES, format!("the drain of {node} does not end")).into());
        }
        Ok(self.client().admin().set_node_mode(node.id, NodeMode::Active).await?)
    }

    /// Keeps a host down until repair has rebuilt its stripe shards, as stand-ins if necessary. Then the files must survive one more lost disk.
    async fn lose_host(&mut self) -> Verdict {
        self.settle().await?;
        let host = self.random.index(self.hosts.len());
        let (lost, further) = (self.hosts[host].clone(), self.hosts[(host + 1) % self.hosts.len()][0]);
        let change = SettingChange { key: SettingKey::HostRepairDelayMs, value: 0 };
        self.client().admin().change_settings(vec![change]).await?;
        self.inject_all(FaultKind::PowerCut, &lost).await?;
        self.watch(Duration::from_secs(75)).await?;
        let status = self.client().admin().status().await?;
        self.shared.tally.checked(GETS_TEMPORARY_REPLICAS, 1);
        let has_coded = status.coding.is_some_and(|totals| totals.coded_bytes > 0);
        if status.has(ProblemKind::ChunksWithLastCopy)
            || has_coded && self.hosts.len() == 3 && status.repair.chunks_below == 0
        {
            return Err(
                Failure::liveness(GETS_TEMPORARY_REPLICAS, format!("without {lost:?}: {:?}", status.repair)).into()
            );
        }
        self.inject_all(FaultKind::PowerCut, &[further]).await?;
        self.read_afresh().await?;
        self.cluster.recover_all().await?;
        self.cluster.until_whole(&self.users[0]).await.map(drop)
    }

    /// Recovers the metadata from a backup that is older than a conversion, or than a part of it.
    async fn recover(&mut self) -> Verdict {
        let is_on = !self.is_on || self.random.chance(300_000);
        self.switch(is_on).await?;
        let time = Duration::from_millis(self.random.within(0..=40_000));
        self.watch(time).await?;
        let (stored, backup) = (self.cluster.stored_chunks()?, read_backup(self.client()).await?);
        let time = Duration::from_millis(self.random.within(0..=60_000));
        self.watch(time).await?;
        let (judge, survivor) =
            (CheckedUser { number: 0, user: &self.users[0], shared: &self.shared }, self.cluster.cluster.names()[0]);
        replace_metadata(&mut self.cluster, judge, survivor, Some(&backup), &stored).await?;
        // Wait for the inventories, because the recovered metadata does not know the copies that were made after the backup.
        self.settle().await?;
        self.read_afresh().await
    }
}
