//! Recovers the metadata as the runbook says: runs `meta recover`, and follows its advice.

use super::backup_chain::{BACKUP_INTERVAL_MS, FOOTER_BYTES, Holder, add_increment};
use super::{finish_recovery, override_settings, small_content};
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::cluster::fault::{Fault, FaultKind};
use crate::cluster::inspect::StoredBackup;
use crate::cluster::test_cluster::TestCluster;
use crate::cluster::{Member, NodeName};
use crate::workload::checked_user::CheckedUser;
use crate::world::random::Random;
use dfs_client::FileName;
use dfs_core::model::RecoveryAdmin;
use dfs_core::operator::survey::Doubt;
use dfs_core::settings::SettingKey::BackupIntervalMs;
use dfs_core::types::checksum::crc32c;
use dfs_nodes::{RecoveryError, RecoveryRequest, RecoverySource};
use std::io::IoSlice;
use std::time::Duration;
use tokio::time::sleep;

/// Name of the guarantee that the advised recovery restores the newest genuine metadata.
pub const ADVISED_RECOVERY_IS_NEWEST: &str = "advised-recovery-is-newest";

/// The operation under which reports count these recoveries, with the hazard as its outcome.
const OPERATION: &str = "advised-recovery";
/// The name of the last directory before the loss, and the name that a forger gives it.
const GENUINE: &str = "genuine";
const FORGERY: &str = "forgery";
/// The number of commands after which the operator must have succeeded.
const COMMANDS_MAX: usize = 4;

/// What could mislead the operator or the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hazard {
    /// Nothing could.
    None,
    /// A holder missed the last change, and the operator first tries its backup.
    OutdatedHolder,
    /// A holder is offline.
    SilentHolder,
    /// A holder's backup is damaged.
    DamagedBackup,
    /// A stolen holder offers a forgery with a later history.
    ForgedNewer,
    /// A stolen holder offers a forgery under the name of the genuine backup.
    ForgedTwin,
    /// The recovering node has kept its metadata.
    Survivor,
    /// The recovering node has kept its metadata, but missed the last change.
    OutdatedSurvivor,
}

impl Hazard {
    pub const ALL: [Hazard; 8] = [
        Hazard::None,
        Hazard::OutdatedHolder,
        Hazard::SilentHolder,
        Hazard::DamagedBackup,
        Hazard::ForgedNewer,
        Hazard::ForgedTwin,
        Hazard::Survivor,
        Hazard::OutdatedSurvivor,
    ];

    fn name(self) -> &'static str {
        match self {
            Hazard::None => "none",
            Hazard::OutdatedHolder => "outdated-holder",
            Hazard::SilentHolder => "silent-holder",
            Hazard::DamagedBackup => "damaged-backup",
            Hazard::ForgedNewer => "forged-newer",
            Hazard::ForgedTwin => "forged-twin",
            Hazard::Survivor => "survivor",
            Hazard::OutdatedSurvivor => "outdated-survivor",
        }
    }
}

/// The nodes that a disaster affects.
#[derive(Clone, Copy)]
struct Disaster {
    hazard: Hazard,
    /// The metadata node on which the operator recovers.
    survivor: NodeName,
    /// The holder that the hazard affects.
    victim: NodeName,
}

/// Destroys the metadata cluster, and recovers it. Returns the doubts that the command reported.
///
/// The hazard affects the holder number `victim`, modulo their count. Other users must be idle.
pub async fn recover_as_advised(
    cluster: &mut TestCluster,
    judge: CheckedUser<'_>,
    hazard: Hazard,
    victim: usize,
    random: &mut Random,
) -> Result<Vec<Doubt>, AnyError> {
    let client = judge.user.client();
    let history = client.admin().status().await?.history.number();
    judge.shared.trace.record("operator", format_args!("{OPERATION} {}", hazard.name()));

    let settings = override_settings(judge, &[(BackupIntervalMs, BACKUP_INTERVAL_MS)]).await?;
    let name = format!("advised/{history}/file");
    let content = small_content(history);
    client.put(&name, &content[..]).await?;
    cluster.until_healthy(judge.user).await?;
    let stored_chunks = cluster.stored_chunks()?;

    let holders =
        add_increment(cluster, judge, &format!("advised/{history}/first"), random).await?;
    let metadata = &cluster.cluster.metadata;
    let disaster = Disaster {
        hazard,
        survivor: metadata[random.index(metadata.len())].name(),
        victim: holders[victim % holders.len()].node,
    };

    let last_directory = format!("advised/{history}/{GENUINE}");
    disaster.strike(cluster, judge, &last_directory, random).await?;
    let spoilt_backup = disaster.spoil_backup(cluster)?;
    let doubts = disaster.follow_advice(cluster, judge).await?;

    // Later checks expect each node's newest backup to be genuine.
    if let Some(path) = spoilt_backup {
        let disk = cluster.machine(disaster.victim)?.disk().mount();
        let _ = disk.remove(&path);
        disk.sync_directory("backups")?;
    }
    finish_recovery(cluster, judge, &stored_chunks).await?;
    settings.restore().await?;

    let read_result = client.get(&name).await.map(|bytes| bytes == content);
    let directory = client.tree().find(FileName::new(last_directory)?).await?;
    let must_ask = matches!(hazard, Hazard::SilentHolder | Hazard::ForgedNewer);
    if !matches!(read_result, Ok(true)) || directory.is_none() || (must_ask && doubts.is_empty()) {
        let detail = format!(
            "{hazard:?}: {name}: {read_result:?}; the last directory: {directory:?}; {doubts:?}"
        );
        return Err(Failure::correctness(ADVISED_RECOVERY_IS_NEWEST, detail).into());
    }

    judge.shared.tally.checked(ADVISED_RECOVERY_IS_NEWEST, 1);
    judge.shared.tally.operation(OPERATION, hazard.name());
    Ok(doubts)
}

impl Disaster {
    /// Creates `directory`, waits until it is backed up, and destroys the metadata nodes.
    async fn strike(
        self,
        cluster: &mut TestCluster,
        judge: CheckedUser<'_>,
        directory: &str,
        random: &mut Random,
    ) -> Verdict {
        let nodes: Vec<NodeName> = cluster.cluster.metadata.iter().map(Member::name).collect();
        let absent_node = match self.hazard {
            Hazard::OutdatedHolder | Hazard::SilentHolder => Some(self.victim),
            Hazard::OutdatedSurvivor if nodes.len() >= 3 => Some(self.survivor),
            _ => None,
        };
        if let Some(node) = absent_node {
            cluster.inject(Fault::new(FaultKind::PowerCut, node)).await?;
        }

        // Give all holders the time to catch up.
        add_increment(cluster, judge, directory, random).await?;
        sleep(Duration::from_millis(5 * BACKUP_INTERVAL_MS)).await;

        let keeps_disk = matches!(self.hazard, Hazard::Survivor | Hazard::OutdatedSurvivor);
        for node in nodes.into_iter().filter(|node| Some(*node) != absent_node) {
            let survives = keeps_disk && node == self.survivor;
            let kind = if survives { FaultKind::PowerCut } else { FaultKind::EmptyDisk };
            cluster.inject(Fault::new(kind, node)).await?;
        }

        if self.hazard == Hazard::OutdatedHolder {
            cluster.recover(self.victim).await?;
        }
        // Let the holders finish what they have already fetched.
        sleep(Duration::from_secs(1)).await;
        Ok(())
    }

    /// Damages or forges the victim's newest backup, if the hazard says so. Returns its path.
    fn spoil_backup(self, cluster: &TestCluster) -> Result<Option<String>, AnyError> {
        let disk = cluster.machine(self.victim)?.disk();
        let Some(mut backup) = StoredBackup::newest(disk) else { return Ok(None) };
        let mut bytes = backup.read(disk)?;

        match self.hazard {
            Hazard::DamagedBackup => bytes[20] ^= 1,
            Hazard::ForgedTwin => forge(&mut bytes),
            Hazard::ForgedNewer => {
                forge(&mut bytes);
                backup.history += 1;
            }
            _ => return Ok(None),
        }

        let file = disk.mount().open_or_create(&backup.path())?;
        file.write_at(0, &[IoSlice::new(&bytes)])?;
        file.sync_data()?;
        disk.mount().sync_directory("backups")?;
        Ok(Some(backup.path()))
    }

    /// Runs `meta recover` until it succeeds, and returns the doubts that it reported.
    async fn follow_advice(
        self,
        cluster: &mut TestCluster,
        judge: CheckedUser<'_>,
    ) -> Result<Vec<Doubt>, AnyError> {
        let mut request = self.first_request(cluster, judge)?;
        let mut doubts = Vec::new();

        for _ in 0..COMMANDS_MAX {
            let survivor = cluster.cluster.member_mut(self.survivor)?;
            let Err(error) = Box::pin(survivor.run_recovery(request.clone())).await else {
                return Ok(doubts);
            };
            judge.shared.trace.record("recovery", format_args!("{}: {error}", self.survivor));

            match error.downcast_ref() {
                // The operator moves the data directory aside.
                Some(RecoveryError::Outdated | RecoveryError::NotEmpty) => {
                    cluster.inject(Fault::new(FaultKind::EmptyDisk, self.survivor)).await?;
                }
                // The operator takes the first row of the list, unless that node was stolen.
                Some(RecoveryError::Undecided(doubt, survey)) => {
                    let is_stolen = matches!(self.hazard, Hazard::ForgedNewer | Hazard::ForgedTwin);
                    let mut rows = survey.candidates.iter().filter(|row| row.is_usable);
                    let row = rows.find(|row| !is_stolen || row.node != self.victim);
                    let row = row.ok_or_else(|| format!("nothing is left in {survey:?}"))?;

                    let backup = (!row.is_own()).then_some(row.backup.id);
                    request.source = RecoverySource::Node { node: row.node, backup, until: None };
                    request.allows_older = survey.has_newer_than(row.backup.id);
                    doubts.push(*doubt);
                }
                _ => return Err(error),
            }
        }

        let detail = format!("{:?}: the advice leads nowhere: {doubts:?}", self.hazard);
        Err(Failure::liveness(ADVISED_RECOVERY_IS_NEWEST, detail).into())
    }

    fn first_request(
        self,
        cluster: &TestCluster,
        judge: CheckedUser<'_>,
    ) -> Result<RecoveryRequest, AnyError> {
        let backup = StoredBackup::newest(cluster.machine(self.victim)?.disk());
        let source = match backup.filter(|_| self.hazard == Hazard::OutdatedHolder) {
            Some(backup) => {
                RecoverySource::Backup(Holder { node: self.victim, backup }.open(cluster)?)
            }
            None => RecoverySource::Newest,
        };

        let client = judge.user.client();
        let admin = RecoveryAdmin {
            key: client.key_id(),
            name: client.identity().name.clone(),
            host: None,
        };
        let nodes = cluster.cluster.metadata.iter().map(Member::id);
        let lost = nodes.filter(|node| *node != self.survivor.id).collect();
        Ok(RecoveryRequest { lost, admin: Some(admin), ..RecoveryRequest::new(source) })
    }
}

/// Renames the last directory in a backup, and corrects the checksums of its frames.
fn forge(backup: &mut [u8]) {
    for start in 0..backup.len() {
        if backup[start..].starts_with(GENUINE.as_bytes()) {
            backup[start..][..FORGERY.len()].copy_from_slice(FORGERY.as_bytes());
        }
    }

    // A frame has a length, a checksum, and then the checked bytes: a kind and the payload.
    let mut rest = backup;
    while rest.len() > FOOTER_BYTES as usize {
        let length = u32::from_le_bytes([rest[0], rest[1], rest[2], rest[3]]) as usize;
        let Some((frame, others)) = rest.split_at_mut_checked(9 + length) else { return };
        let checksum = crc32c(&frame[8..]);
        frame[4..8].copy_from_slice(&checksum.to_le_bytes());
        rest = others;
    }
}
