//! Selects the metadata for a recovery, downloads it if necessary, and loads it into the state.

use super::survey::destination;
use super::{LoadedState, RecoverRaft, RecoveryError, RecoverySource};
use crate::directory_level::DirectoryLevel;
use crate::raft::backup::{BackupDefect, BackupSource, RestoreProgress};
use dfs_core::operator::survey::{Candidate, Choice, Doubt, Survey};
use dfs_core::types::backup::BackupId;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::metadata::{BackupBytes, DownloadBackup};
use dfs_transport::exchange::CallError;
use dfs_transport::peers::ConnectionClass;
use std::io::IoSlice;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The file that a download fills.
pub(super) const DOWNLOAD: &str = "recovery.tmp";
/// Maximum time for one part of a download.
const PART_WITHIN: Duration = Duration::from_secs(60);
/// The pauses, in seconds, before a failed part is requested again.
const RETRY_PAUSES_S: [u64; 2] = [1, 4];

impl RecoverRaft<'_> {
    /// Loads the metadata that the request names, or else the newest.
    pub(super) async fn select(&self) -> Result<(LoadedState, Survey), RecoveryError> {
        let (own, roster) = self.inspect_own().await?.unzip();
        if let RecoverySource::Backup(backup) = &self.request.source {
            self.check_can_restore(own.as_ref())?;
            return self.select_file(backup).await;
        }
        if own.is_none() && matches!(self.request.source, RecoverySource::Own) {
            return Err(RecoveryError::Nothing);
        }

        let findings = self.ask_storage_nodes(roster).await;
        let mut survey = findings.survey(own.clone(), self.address);

        // Check the other members before any download. One that has its metadata is the better
        // candidate.
        if let Some(roster) = &findings.undisputed
            && !matches!(self.request.source, RecoverySource::DryRun | RecoverySource::Own)
        {
            self.check_others(&roster.members).await?;
        }
        if survey.candidates.is_empty() && survey.silent.is_empty() {
            return Err(RecoveryError::Nothing);
        }

        let choice = self.choose(&survey).map_err(|doubt| undecided(doubt, &survey))?;
        if choice != Choice::Own {
            self.check_can_restore(own.as_ref())?;
        }

        let state = match choice {
            Choice::Own => Ok(self.load_own().await?),
            Choice::AnyOf(backups) => self.load_any(&mut survey, backups).await?,
            Choice::TwoOf { backups, until } => {
                self.load_confirmed(&mut survey, backups, until).await?
            }
        };

        // One backup that the key does not open may be forged. If it opens none, it is wrong.
        let wrong_key = RecoveryError::WrongKey;
        let has_wrong_key = |candidate: &Candidate| candidate.note == wrong_key.to_string();
        let mut failed = survey.candidates.iter().filter(|candidate| !candidate.is_usable);
        if matches!(state, Err(Doubt::Unusable))
            && failed.next().is_some_and(has_wrong_key)
            && failed.all(has_wrong_key)
        {
            return Err(wrong_key);
        }
        Ok((state.map_err(|doubt| undecided(doubt, &survey))?, survey))
    }

    /// Loads a backup file. Only its state shows its history, and where the storage nodes are.
    async fn select_file(
        &self,
        backup: &BackupSource,
    ) -> Result<(LoadedState, Survey), RecoveryError> {
        let state = self.load_backup(backup).await?;
        let roster = state.roster().await?;
        let id = roster.as_of;
        let survey = self.ask_storage_nodes(Some(roster)).await.survey(None, self.address);

        if let Err(doubt) = self.check_not_older(id, &survey) {
            self.discard(state).await?;
            return Err(undecided(doubt, &survey));
        }
        Ok((state, survey))
    }

    fn choose(&self, survey: &Survey) -> Result<Choice, Doubt> {
        let is_named = |candidate: &Candidate| match self.request.source {
            RecoverySource::Node { node, backup, .. } => {
                candidate.node == node && backup.is_none_or(|id| id == candidate.backup.id)
            }
            _ => candidate.is_own(),
        };
        let index = match self.request.source {
            RecoverySource::DryRun => return Err(Doubt::DryRun),
            RecoverySource::Newest => return survey.choose(),
            _ => survey.candidates.iter().position(is_named).ok_or(Doubt::Unusable)?,
        };

        let candidate = &survey.candidates[index];
        let id = candidate.backup.id;
        self.check_not_older(BackupId { entry: self.until().unwrap_or(id.entry), ..id }, survey)?;
        Ok(if candidate.is_own() { Choice::Own } else { Choice::AnyOf(vec![index]) })
    }

    /// Returns the log entry at which the operator wants a storage node's backup to end.
    fn until(&self) -> Option<u64> {
        if let RecoverySource::Node { until, .. } = self.request.source { until } else { None }
    }

    fn check_not_older(&self, id: BackupId, survey: &Survey) -> Result<(), Doubt> {
        let is_refused = survey.has_newer_than(id) && !self.request.allows_older;
        if is_refused { Err(Doubt::Older(id)) } else { Ok(()) }
    }

    fn check_can_restore(&self, own: Option<&Candidate>) -> Result<(), RecoveryError> {
        match (own, &self.request.source) {
            _ if !self.request.may_restore => Err(RecoveryError::NeedsKey),
            (Some(_), RecoverySource::Newest) => Err(RecoveryError::Outdated),
            (Some(_), _) => Err(RecoveryError::NotEmpty),
            (None, _) => Ok(()),
        }
    }

    /// Loads the first intact one of these candidates.
    async fn load_any(
        &self,
        survey: &mut Survey,
        backups: Vec<usize>,
    ) -> Result<Result<LoadedState, Doubt>, RecoveryError> {
        for index in backups {
            if let Some(state) = self.try_load(&mut survey.candidates[index], self.until()).await? {
                return Ok(Ok(state));
            }
        }
        Ok(Err(Doubt::Unusable))
    }

    /// Loads these candidates in turn, until two on different hosts have had the same state.
    ///
    /// Holders fetch their snapshots at different times, so only the restored states can be equal.
    async fn load_confirmed(
        &self,
        survey: &mut Survey,
        backups: Vec<usize>,
        until: u64,
    ) -> Result<Result<LoadedState, Doubt>, RecoveryError> {
        let mut witnesses: Vec<(_, Candidate)> = Vec::new();
        for index in backups {
            let candidate = &mut survey.candidates[index];
            let Some(state) = self.try_load(candidate, Some(until)).await? else { continue };
            let digest = state.machine.digest_without_secret().await?;

            if let Some((_, other)) = witnesses.iter().find(|(other, _)| *other != digest) {
                candidate.note = format!("differs from the backup on {}", other.node);
            }
            if witnesses.iter().any(|(seen, other)| *seen == digest && other.host != candidate.host)
            {
                return Ok(Ok(state));
            }

            witnesses.push((digest, candidate.clone()));
            self.discard(state).await?;
        }
        Ok(Err(if witnesses.is_empty() { Doubt::Unusable } else { Doubt::Unconfirmed }))
    }

    /// Downloads and loads a backup. If that fails, notes the reason and returns `None`.
    async fn try_load(
        &self,
        candidate: &mut Candidate,
        until: Option<u64>,
    ) -> Result<Option<LoadedState>, RecoveryError> {
        let load = async {
            let backup = BackupSource { until, ..self.download(candidate).await? };
            self.load_backup(&backup).await
        };

        match load.await {
            Ok(state) => Ok(Some(state)),
            Err(
                error @ (RecoveryError::OtherRuns(_)
                | RecoveryError::Silent(_)
                | RecoveryError::Encrypted),
            ) => Err(error),
            // Even a full disk can be the fault of one backup, if a stolen node has inflated it.
            Err(error) => {
                candidate.is_usable = false;
                candidate.note = match error {
                    RecoveryError::Backup(BackupDefect::Damaged {
                        intact_until: Some(index),
                        ..
                    }) => format!("{error}; --until {index} restores the intact part"),
                    _ => error.to_string(),
                };
                Ok(None)
            }
        }
    }

    /// Copies a storage node's backup into the data directory. The caller verifies it.
    async fn download(&self, candidate: &Candidate) -> Result<BackupSource, RecoveryError> {
        let disk = self.disk.clone();
        let levels = self.levels;
        let file = self
            .blocking(move || {
                // A directory with files but without a format level would count as an old one.
                DirectoryLevel::open(disk.clone(), levels)?;
                let file = disk.open_or_create(DOWNLOAD)?;
                file.set_length(0)?;
                Ok(file)
            })
            .await?;

        let progress = self.request.progress.clone();
        let size = candidate.backup.bytes;
        for offset in (0..size).step_by(BackupBytes::PART_BYTES) {
            progress(RestoreProgress::Downloading(candidate.node, offset * 100 / size));
            let BackupBytes(bytes) = self.download_part(candidate, offset).await?;
            let is_last = bytes.len() < BackupBytes::PART_BYTES;

            let target = file.clone();
            self.blocking(move || Ok(target.write_at(offset, &[IoSlice::new(&bytes)])?)).await?;
            if is_last {
                break;
            }
        }

        let named_last = Some(candidate.backup.id.entry);
        Ok(BackupSource { file, named_last, until: None, progress })
    }

    async fn download_part(
        &self,
        candidate: &Candidate,
        offset: u64,
    ) -> Result<BackupBytes, CallError> {
        let to = destination(NodeAddress { node: candidate.node.id, address: candidate.address });
        let request = DownloadBackup { id: candidate.backup.id, offset };

        let mut pauses_s = RETRY_PAUSES_S.into_iter();
        loop {
            let deadline = Instant::now() + PART_WITHIN;
            let reply = self.peers.call(&to, ConnectionClass::Bulk, &request, deadline).await;
            match pauses_s.next() {
                Some(pause_s) if reply.is_err() => sleep(Duration::from_secs(pause_s)).await,
                _ => return reply,
            }
        }
    }
}

fn undecided(doubt: Doubt, survey: &Survey) -> RecoveryError {
    RecoveryError::Undecided(doubt, Box::new(survey.clone()))
}
