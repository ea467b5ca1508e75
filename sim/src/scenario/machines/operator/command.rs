//! Runs commands on a machine through power cuts, and records the disks that they release.

use super::{ChosenDisk, Operator};
use crate::check::verdict::{self, AnyError, Verdict};
use crate::scenario::machines::COMMANDS_CAN_BE_REPEATED;
use crate::scenario::machines::drive::Release;
use crate::scenario::machines::host::Host;
use dfs_client::failure::Failure;
use dfs_client::{Client, World};
use dfs_core::wire::metadata::InvitedRole;
use dfs_machine::disk::NamedPath;
use dfs_machine::disks::{self, DiskChoice, Removal};
use dfs_machine::enrolment::{HostOptions, Waivers};
use dfs_machine::file::MachineFile;
use dfs_machine::join::Joining;
use dfs_machine::leave::{Departure, leave};
use dfs_machine::replace::Replacement;
use std::future::pending;
use std::path::Path;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// After this time, the operator interrupts a command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(180);
/// Probability that the power fails during a command, in parts per million.
///
/// It applies twice: to a cut at a random file change, and to a cut at a random time.
const CUT_PPM: u32 = 220_000;
/// Probability that another command holds the machine's lock, in parts per million.
const CONTENDED_PPM: u32 = 400_000;

fn named(path: &Path) -> NamedPath {
    path.as_os_str().to_owned().into()
}

/// Returns the run's failure for a command that had to succeed but failed.
fn must_succeed(command: &str, failure: &Failure) -> AnyError {
    verdict::Failure::liveness(COMMANDS_CAN_BE_REPEATED, format!("{command}: {failure}")).into()
}

/// Where a replacement disk is mounted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MountPoint {
    Same,
    New,
}

impl<'o> Operator<'o> {
    /// Interferes with a command at random, by cutting the power or holding the machine's lock.
    async fn disturb(&self, host: &Host) {
        let power_cut = async {
            if self.chance(CUT_PPM) {
                self.pause(Duration::from_secs(4)).await;
                host.system.has_power.send_replace(false);
            }
        };

        let contention = async {
            if self.chance(CONTENDED_PPM) {
                let _lock = host.directory.lock().await;
                self.pause(Duration::from_secs(15)).await;
            }
        };

        tokio::join!(biased; power_cut, contention);
    }

    /// Runs a command, and repeats it after each power cut.
    ///
    /// `line` is the command line, for the trace.
    async fn run<T>(
        &self,
        host: &Host,
        line: &str,
        command: impl AsyncFn(&World) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        loop {
            self.trace.record("operator", format_args!("{}: {line}", host.name()));

            // Sometimes schedule a power cut at one of the next file changes.
            let steps = if self.chance(500_000) { 6 } else { 30 };
            host.system.state.lock().cut_after =
                if self.chance(CUT_PPM) { Some(self.up_to(steps)) } else { None };

            // Disturb the command in the background. Only the command's own end finishes the
            // `select!`.
            let disturbance = async {
                self.disturb(host).await;
                pending().await
            };

            // Let the user write files while the command runs.
            self.is_busy.set(true);
            let outcome = tokio::select! {
                biased;
                never = disturbance => never,
                outcome = host.process("command", async |world| timeout(COMMAND_TIMEOUT, command(world)).await) => outcome,
            };
            self.is_busy.set(false);
            host.system.state.lock().cut_after = None;

            if let Some(outcome) = outcome {
                let outcome = outcome.unwrap_or_else(|_| Err(Failure::interrupted()));
                self.trace.record(
                    "operator",
                    format_args!("{}: {line}: {:?}", host.name(), outcome.as_ref().map(drop)),
                );
                self.tally.operation("command", if outcome.is_ok() { "done" } else { "failed" });
                return outcome;
            }

            // The power failed. Restore it after a while, and try again.
            self.tally.fault("power-cut");
            sleep(Duration::from_secs(1)).await;
            self.pause(Duration::from_secs(20)).await;
            host.restore_power();
        }
    }

    /// Runs a command on a machine that has joined the cluster, and repeats it after power cuts.
    ///
    /// The command receives the machine's configuration and a cluster client. `line` names it in
    /// the trace.
    async fn run_joined<T>(
        &self,
        host: &Host,
        line: &str,
        command: impl AsyncFn(&World, &MachineFile, &Client) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        self.run(host, line, async |world| {
            let file = host.directory.read()?;
            command(world, &file, &host.directory.client(world, &file)?).await
        })
        .await
    }

    /// Records that `command` declared a disk safe to wipe, and checks that no file needs such a
    /// disk.
    ///
    /// `drive_index` is an index into the host's drives.
    fn release(&self, host: &Host, drive_index: Option<usize>, command: &str) -> Verdict {
        if let Some(drive_index) = drive_index {
            let drive = &mut host.system.state.lock().drives[drive_index];
            drive.release = Some(Release { by: command.to_owned(), records: drive.records()? });
        }
        self.files.check(self.hosts)
    }

    /// Joins a new machine with two or three disks, and enables its service.
    pub async fn join(&self) -> Verdict {
        let host = self.unused_host();
        let uses = 1;
        let invitation = self
            .user
            .client()
            .joining()
            .invite(InvitedRole::Storage, uses, Duration::from_secs(3600))
            .await?;

        let joining = Joining {
            data: (0..=self.up_to(1) + 1).map(|_| named(&host.mount(None))).collect(),
            host: HostOptions {
                address: Some(host.address()),
                name: Some(host.name().to_owned()),
                ..HostOptions::default()
            },
            ..Joining::default()
        };

        let outcome = self
            .run(host, "join", async |world| joining.run(world, &host.directory, &invitation).await)
            .await;
        outcome.map_err(|failure| must_succeed("join", &failure))?;

        host.is_enabled.send_replace(true);
        self.members.borrow_mut().push(host);
        Ok(())
    }

    /// Mounts a new disk and runs `disks add`, which must succeed.
    pub(super) async fn add(&self, host: &'o Host) -> Result<ChosenDisk<'o>, AnyError> {
        let point = host.mount(None);
        let line = format!("disks add {}", point.display());
        let data = [named(&point)];

        let add = async |world: &World, file: &MachineFile, client: &Client| {
            disks::add(world, &host.directory, file, client, &data, Waivers::default()).await
        };
        let (file, _) = self
            .run_joined(host, &line, add)
            .await
            .map_err(|failure| must_succeed(&line, &failure))?;

        let node = file.nodes.iter().find(|node| node.data.as_ref() == Some(&point));
        Ok(ChosenDisk::of(host, node.ok_or("the new disk has no node")?))
    }

    /// Runs `disks remove`, and records if it declares the disk safe to wipe. A refusal is allowed.
    pub(super) async fn remove(&self, disk: &ChosenDisk<'o>) -> Verdict {
        let host = disk.host;
        let line = format!("disks remove {}", disk.node);
        let remove = async |world: &World, file: &MachineFile, client: &Client| {
            disks::remove(world, &host.directory, file, client, &DiskChoice::Node(disk.node)).await
        };

        match self.run_joined(host, &line, remove).await {
            Ok((_, Removal::Drained | Removal::Unregistered)) => {
                self.release(host, host.drive_index(&disk.point), &line)
            }
            // A disk that an earlier command removed may still hold the only replicas of some
            // chunks.
            Ok((_, Removal::Earlier)) | Err(_) => Ok(()),
        }
    }

    /// Runs `leave`, and records the disks that it declares safe to wipe. A refusal is allowed.
    pub(super) async fn leave(&self, host: &'o Host) -> Verdict {
        let command = async |world: &World| {
            leave(world, &host.directory, host.directory.read()?, Departure::Orderly).await
        };
        let outcome = self.run(host, "leave", command).await;

        // Count "revoked" as success: after a power cut that follows the removal, the repeated
        // command only sees that its key is revoked.
        let has_left = match &outcome {
            Ok(_) => true,
            Err(failure) => failure.message.contains("revoked"),
        };
        if has_left || host.directory.find()?.is_none() {
            self.members.borrow_mut().retain(|member| member.name() != host.name());
        }

        // Skip the disks that an earlier command removed: they may still hold needed replicas.
        for data in
            outcome.into_iter().flatten().filter(|data| data.removal != Some(Removal::Earlier))
        {
            self.release(host, host.drive_index(&data.directory), "leave")?;
        }
        Ok(())
    }

    /// Mounts a new disk and runs `disks replace`.
    ///
    /// With `MountPoint::Same`, the new disk takes over the old mount point. If the command is
    /// refused, mounts the old disk again and returns false.
    pub(super) async fn replace(
        &self,
        disk: &ChosenDisk<'o>,
        mount_point: MountPoint,
    ) -> Result<bool, AnyError> {
        let host = disk.host;
        let old_index = disk.host.drive_index(&disk.point);
        let point = host.mount((mount_point == MountPoint::Same).then_some(&disk.point));
        let line = format!("disks replace {} {}", disk.node, point.display());

        let new_path = Some(named(&point));
        let nodes_before = host.directory.read()?.nodes;
        let replacement = Replacement {
            old: DiskChoice::Node(disk.node),
            new: new_path,
            keep_data: false,
            same_disk: false,
            force: false,
        };
        let replace = async |world: &World, file: &MachineFile, client: &Client| {
            replacement.run(world, &host.directory, file, client).await
        };

        // Also accept a changed list of nodes as success: an attempt may have finished just before
        // a power cut.
        if self.run_joined(host, &line, replace).await.is_ok()
            || host.directory.read()?.nodes != nodes_before
        {
            return self.release(host, old_index, &line).map(|()| true);
        }

        // Undo the swap.
        let drives = &mut host.system.state.lock().drives;
        if let Some(new_drive) = drives.last_mut() {
            new_drive.is_mounted = false;
        }
        if let Some(index) = old_index {
            drives[index].is_mounted = true;
        }
        Ok(false)
    }
}
