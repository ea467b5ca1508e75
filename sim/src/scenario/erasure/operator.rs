//! The operations that run between the periods of the `erasure` scenario, and their checks.

use super::{ErasureRun, SETTLES, SHARDS_PER_STRIPE};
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

/// Name of the guarantee that `status`, `fsck` and `verify` never call a decodable stripe lost.
const IS_HONEST: &str = "stripes-are-judged-by-margin";
/// Name of the guarantee that the shards of a lost host are rebuilt on the other hosts.
const GETS_TEMPORARY_REPLICAS: &str = "lost-hosts-get-stand-ins";

/// The operator actions that can follow a period of faults. Duplicates make an action more likely.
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
        let operation = OPERATIONS[self.random.index(OPERATIONS.len())];
        self.shared.trace.record("operator", format_args!("{operation}"));
        self.shared.tally.operation(operation, "done");

        // Usually enable coding first, unless the operation changes that setting itself.
        let switches_coding = ["switch", "recovery"].contains(&operation);
        if !self.is_on && !switches_coding && self.random.chance(700_000) {
            self.switch(true).await?;
        }

        match operation {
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

    /// Turns erasure coding on or off, and picks a random delay before files are coded.
    pub(super) async fn switch(&mut self, is_on: bool) -> Verdict {
        let changes = vec![
            SettingChange { key: SettingKey::Erasure, value: is_on.into() },
            SettingChange {
                key: SettingKey::ErasureAfterMs,
                value: self.random.within(0..=20_000),
            },
        ];
        self.client().admin().change_settings(changes).await?;

        self.is_on = is_on;
        Ok(())
    }

    pub(super) async fn write_file(&mut self) -> Verdict {
        self.files.add(self.users[0].client(), &mut self.random).await
    }

    /// Adds a file and deletes another, which may survive as an older version or in a snapshot.
    async fn replace_file(&mut self) -> Verdict {
        self.write_file().await?;

        let client = self.users[0].client();
        let index =
            self.files.0.iter().position(|file| file.has_name).ok_or("no file has a name")?;
        let mut old_file = self.files.0.remove(index);
        let name = old_file.info.name.clone();
        let path = old_file.info.name.to_string();

        // A file outside `files/` is in the versioned bucket, which keeps it after the deletion.
        let reference = match path.strip_prefix("files/") {
            None => Some("kept-as-version"),
            Some(base_name) if self.random.chance(500_000) => {
                client.snapshots(FileName::new("files").ok()).create(base_name).await?;
                old_file.info = client
                    .tree()
                    .stat(FileName::new(format!("files/.snapshots/{base_name}/{base_name}"))?)
                    .await?;
                Some("kept-in-snapshot")
            }
            Some(_) => None,
        };

        client.tree().delete(name, None).await?;
        // If a version or snapshot still references the file, keep checking its bytes.
        if let Some(reference) = reference {
            self.shared.tally.operation(reference, "done");
            old_file.has_name = false;
            self.files.0.push(old_file);
        }
        Ok(())
    }

    /// Gives a file three or four replicas. With four, the file is no longer erasure coded.
    async fn change_copies(&mut self) -> Verdict {
        let file = &self.files.0[self.random.index(self.files.0.len())];
        let replicas = self.random.within(3..=4) as u8;
        if file.has_name {
            self.client().tree().set_replication(file.info.name.clone(), Some(replicas)).await?;
        }
        Ok(())
    }

    /// Picks disks whose loss the cluster must survive.
    ///
    /// These are up to two disks, or all disks of one host. With seven hosts, they can be all disks
    /// of two hosts.
    fn choose_losses(&mut self) -> Vec<NodeName> {
        let disks = self.hosts.concat();
        let hosts = &self.hosts;

        let mut victims = match self.random.index(2) {
            0 => vec![disks[self.random.index(disks.len())], disks[self.random.index(disks.len())]],
            _ => (0..self.tolerated_host_losses())
                .flat_map(|_| hosts[self.random.index(hosts.len())].clone())
                .collect(),
        };

        victims.sort_unstable();
        victims.dedup();
        victims
    }

    async fn inject_all(&mut self, kind: FaultKind, nodes: &[NodeName]) -> Verdict {
        for node in nodes {
            self.cluster.inject(Fault::new(kind, *node)).await?;
        }
        Ok(())
    }

    /// Reads all files with a new client, which does not yet know which nodes have failed.
    async fn read_with_new_client(&self) -> Verdict {
        let client = self.users[0].new_client(ClientSettings::default())?;
        let outcome = self.files.read_all(&client, &self.shared).await;
        client.close().await;
        outcome
    }

    /// Takes disks offline for a while.
    ///
    /// All files must be readable at once, and the cluster must not report a chunk as unavailable.
    async fn survive_outage(&mut self) -> Verdict {
        self.settle().await?;

        let lost_disks = self.choose_losses();
        let kind = [FaultKind::PowerCut, FaultKind::Pause][self.random.index(2)];
        self.inject_all(kind, &lost_disks).await?;

        self.read_with_new_client().await?;
        self.watch(Duration::from_secs(40)).await?;

        let status = self.client().admin().status().await?;
        let counts = self.client().admin().count_copies(None, drop).await?;
        self.shared.tally.checked(IS_HONEST, 1);
        if status.has(ProblemKind::ChunksUnavailable) || counts.unavailable > 0 {
            let detail = format!("without {lost_disks:?}: {:?}, {counts:?}", status.repair);
            return Err(Failure::correctness(IS_HONEST, detail).into());
        }

        self.cluster.recover_all().await?;
        self.cluster.until_healthy(&self.users[0]).await.map(drop)
    }

    /// Replaces disks with empty ones. Repair must rebuild the shards that were on them.
    async fn destroy_disks(&mut self) -> Verdict {
        self.settle().await?;

        let lost_disks = self.choose_losses();
        self.inject_all(FaultKind::EmptyDisk, &lost_disks).await?;
        self.read_with_new_client().await?;

        self.cluster.recover_all().await?;
        self.cluster.until_healthy(&self.users[0]).await?;
        self.settle().await?;

        // No replica may be damaged or missing after the repair.
        let damaged_max = 0;
        self.verify(damaged_max).await
    }

    /// Corrupts two shards or replicas of a file.
    ///
    /// `verify` must find them, which triggers their repair, and must report no chunk as lost.
    async fn damage_shards(&mut self) -> Verdict {
        self.settle().await?;

        let blob = self.files.0[self.random.index(self.files.0.len())]
            .info
            .blob
            .ok_or("a file has several blobs")?;
        let state = self.cluster.newest_state().ok_or("there is no state")?;
        let mut replicas = Vec::new();
        for record in state.chunks.values().filter(|record| record.chunk.blob.number == blob) {
            replicas.extend(record.holders.iter().map(|node| (*node, record.chunk.index)));
        }

        for _ in 0..2 {
            let (node, index) = replicas.swap_remove(self.random.index(replicas.len()));
            self.cluster.flip_bit(NodeName { role: Role::Storage, id: node }, blob, index)?;
        }

        // The argument of `verify` is the number of damaged replicas that it may find.
        self.read_with_new_client().await?;
        self.verify(2).await?;

        // After the repair, no damage may be left.
        self.watch(Duration::from_secs(10)).await?;
        self.settle().await?;
        self.verify(0).await
    }

    /// Verifies all files.
    ///
    /// Fails if a chunk is lost, or if more than `damaged_max` replicas are damaged or missing.
    pub(super) async fn verify(&self, damaged_max: u64) -> Verdict {
        let results = Verification::default();
        for file in &self.files.0 {
            self.client().verify(&file.info, &results).await?;
        }

        let report = results.report();
        let replicas = results.report().copies();
        self.shared.tally.checked(IS_HONEST, 1);
        if report.lost_chunks > 0 || replicas.damaged + replicas.missing > damaged_max {
            return Err(Failure::correctness(IS_HONEST, format!("{report:?}")).into());
        }
        Ok(())
    }

    /// Drains a disk, and then makes it active again.
    ///
    /// The drain must finish if the other disks can hold a whole stripe. It must not finish while
    /// any data depends on the disk.
    async fn drain(&mut self) -> Verdict {
        self.settle().await?;

        let host = self.random.index(self.hosts.len());
        let node = self.hosts[host][0];

        // Each remaining disk can hold one shard of a stripe, and each host at most two.
        let mut shard_slots = 0;
        for (index, disks) in self.hosts.iter().enumerate() {
            let remaining_disks = disks.len() - usize::from(index == host);
            shard_slots += remaining_disks.min(2);
        }
        let can_finish = shard_slots >= SHARDS_PER_STRIPE;
        let time_limit = if can_finish { super::SETTLES_WITHIN } else { Duration::from_secs(30) };

        let started_at = Instant::now();
        self.client().admin().set_node_mode(node.id, NodeMode::Draining).await?;
        while started_at.elapsed() < time_limit {
            self.watch(Duration::from_secs(3)).await?;
            // The drain is done once no chunk would be under-replicated without this disk.
            if self.client().admin().count_copies(Some(node.id), drop).await?.under_replicated == 0
            {
                // Refresh the view of the cluster, and check that no stripe needs the disk.
                self.watch(Duration::ZERO).await?;
                self.check_spread(Some(node.id))?;
                return Ok(self.client().admin().set_node_mode(node.id, NodeMode::Active).await?);
            }
        }

        if can_finish {
            return Err(
                Failure::liveness(SETTLES, format!("the drain of {node} does not end")).into()
            );
        }
        Ok(self.client().admin().set_node_mode(node.id, NodeMode::Active).await?)
    }

    /// Keeps a host offline until repair has rebuilt its shards, and then fails one more disk.
    ///
    /// Repair uses temporary replicas if necessary. All files must stay readable.
    async fn lose_host(&mut self) -> Verdict {
        self.settle().await?;

        let host = self.random.index(self.hosts.len());
        let lost_disks = self.hosts[host].clone();
        let extra_disk = self.hosts[(host + 1) % self.hosts.len()][0];

        let change = SettingChange { key: SettingKey::HostRepairDelayMs, value: 0 };
        self.client().admin().change_settings(vec![change]).await?;
        self.inject_all(FaultKind::PowerCut, &lost_disks).await?;
        self.watch(Duration::from_secs(75)).await?;

        let status = self.client().admin().status().await?;
        self.shared.tally.checked(GETS_TEMPORARY_REPLICAS, 1);

        // With only two hosts left, the status must still count coded chunks as under-replicated.
        let has_coded_data = status.coding.is_some_and(|totals| totals.coded_bytes > 0);
        let hides_shortage =
            has_coded_data && self.hosts.len() == 3 && status.repair.chunks_below == 0;
        if status.has(ProblemKind::ChunksWithLastCopy) || hides_shortage {
            let detail = format!("without {lost_disks:?}: {:?}", status.repair);
            return Err(Failure::liveness(GETS_TEMPORARY_REPLICAS, detail).into());
        }

        self.inject_all(FaultKind::PowerCut, &[extra_disk]).await?;
        self.read_with_new_client().await?;

        self.cluster.recover_all().await?;
        self.cluster.until_healthy(&self.users[0]).await.map(drop)
    }

    /// Recovers the metadata from a backup that was taken before or during a conversion.
    async fn recover(&mut self) -> Verdict {
        // Turn erasure coding on if it is off. Otherwise, usually turn it off.
        let is_on = !self.is_on || self.random.chance(300_000);
        self.switch(is_on).await?;
        let delay = Duration::from_millis(self.random.within(0..=40_000));
        self.watch(delay).await?;

        // Take the backup, and let the conversion continue beyond it.
        let stored_chunks = self.cluster.stored_chunks()?;
        let backup = read_backup(self.client()).await?;
        let delay = Duration::from_millis(self.random.within(0..=60_000));
        self.watch(delay).await?;

        let judge = CheckedUser { number: 0, user: &self.users[0], shared: &self.shared };
        let survivor = self.cluster.cluster.names()[0];
        replace_metadata(&mut self.cluster, judge, survivor, Some(&backup), &stored_chunks).await?;

        // Wait until the storage nodes have reported their chunks, because the recovered metadata
        // lacks the replicas that were made after the backup.
        self.settle().await?;
        self.read_with_new_client().await
    }
}
