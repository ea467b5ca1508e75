//! Runs the commands of a machine through power cuts, and notes the disks that they release.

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
use dfs_machine::leave::leave;
use dfs_machine::replace::Replacement;
use std::future::pending;
use std::path::Path;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// After this time, the operator interrupts a command.
const PATIENCE: Duration = Duration::from_secs(180);
/// Probability that the power fails during a command, at a step or at some time, in parts per million each.
const CUT_PPM: u32 = 220_000;
/// Probability that another command has the lock of the machine for a while, in parts per million.
const CONTENDED_PPM: u32 = 400_000;

fn named(path: &Path) -> NamedPath {
    path.as_os_str().to_owned().into()
}

fn must_succeed(command: &str, failure: &Failure) -> AnyError {
    verdict::Failure::liveness(COMMANDS_CAN_BE_REPEATED, format!("{command}: {failure}")).into()
}

impl<'o> Operator<'o> {
    /// Runs a command, and repeats it after each power cut.
    async fn run<T>(
        &self,
        host: &Host,
        line: &str,
        command: impl AsyncFn(&World) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        loop {
            self.trace.record("operator", format_args!("{}: {line}", host.name()));
            let steps = if self.chance(500_000) { 6 } else { 30 };
            host.system.state.lock().cut_after = self.chance(CUT_PPM).then(|| self.up_to(steps));
            let disturb = async {
                let cut = async {
                    if self.chance(CUT_PPM) {
                        self.pause(Duration::from_secs(4)).await;
                        host.system.has_power.send_replace(false);
                    }
                };
                let contend = async {
                    if self.chance(CONTENDED_PPM) {
                        let _lock = host.directory.lock().await;
                        self.pause(Duration::from_secs(15)).await;
                    }
                };
                tokio::join!(biased; cut, contend);
                pending().await
            };
            self.is_busy.set(true);
            let ended = tokio::select! {
                biased;
                never = disturb => never,
                ended = host.process("command", async |world| timeout(PATIENCE, command(world)).await) => ended,
            };
            self.is_busy.set(false);
            host.system.state.lock().cut_after = None;
            if let Some(ended) = ended {
                let ended = ended.unwrap_or_else(|_| Err(Failure::interrupted()));
                self.trace.record("operator", format_args!("{}: {line}: {:?}", host.name(), ended.as_ref().map(drop)));
                self.tally.operation("command", if ended.is_ok() { "done" } else { "failed" });
                return ended;
            }
            self.tally.fault("power-cut");
            sleep(Duration::from_secs(1)).await;
            self.pause(Duration::from_secs(20)).await;
            host.restore_power();
        }
    }

    /// Like [`Operator::run`], for a command of a machine that has joined.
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

    /// Records that the command `by` has released the disk of `host` with the index `place`. Then checks that no file needs a released disk.
    fn release(&self, host: &Host, place: Option<usize>, by: &str) -> Verdict {
        if let Some(place) = place {
            let drive = &mut host.system.state.lock().drives[place];
            drive.release = Some(Release { by: by.to_owned(), records: drive.records()? });
        }
        self.files.check(self.hosts)
    }

    pub async fn join(&self) -> Verdict {
        let host = self.unused_host();
        let invitation =
            self.user.client().joining().invite(InvitedRole::Storage, 1, Duration::from_secs(3600)).await?;
        let joining = Joining {
            data: (0..=self.up_to(1) + 1).map(|_| named(&host.mount(None))).collect(),
            host: HostOptions {
                address: Some(host.address()),
                name: Some(host.name().to_owned()),
                ..HostOptions::default()
            },
            ..Joining::default()
        };
        let joined = self.run(host, "join", async |world| joining.run(world, &host.directory, &invitation).await).await;
        joined.map_err(|failure| must_succeed("join", &failure))?;
        host.is_enabled.send_replace(true);
        self.members.borrow_mut().push(host);
        Ok(())
    }

    pub(super) async fn add(&self, host: &'o Host) -> Result<ChosenDisk<'o>, AnyError> {
        let point = host.mount(None);
        let (line, data) = (format!("disks add {}", point.display()), [named(&point)]);
        let add = async |world: &World, file: &MachineFile, client: &Client| {
            disks::add(world, &host.directory, file, client, &data, Waivers::default()).await
        };
        let (file, _) = self.run_joined(host, &line, add).await.map_err(|failure| must_succeed(&line, &failure))?;
        let node = file.nodes.iter().find(|node| node.data.as_ref() == Some(&point));
        Ok(ChosenDisk::of(host, node.ok_or("the new disk has no node")?))
    }

    pub(super) async fn remove(&self, disk: &ChosenDisk<'o>) -> Verdict {
        let (host, line) = (disk.host, format!("disks remove {}", disk.node));
        let remove = async |world: &World, file: &MachineFile, client: &Client| {
            disks::remove(world, &host.directory, file, client, &DiskChoice::Node(disk.node)).await
        };
        match self.run_joined(host, &line, remove).await {
            Ok((_, Removal::Drained | Removal::Unregistered)) => self.release(host, host.place_of(&disk.point), &line),
            Ok((_, Removal::Earlier)) | Err(_) => Ok(()),
        }
    }

    pub(super) async fn leave(&self, host: &'o Host) -> Verdict {
        let command = async |world: &World| leave(world, &host.directory, host.directory.read()?, false).await;
        let left = self.run(host, "leave", command).await;
        // Count "revoked" as success: after a power cut that follows the removal, the repeated command only sees that its key is revoked.
        let has_left = left.as_ref().map_or_else(|failure| failure.message.contains("revoked"), |_| true);
        if has_left || host.directory.find()?.is_none() {
            self.members.borrow_mut().retain(|member| member.name() != host.name());
        }
        for data in left.into_iter().flatten().filter(|data| data.removal != Some(Removal::Earlier)) {
            self.release(host, host.place_of(&data.directory), "leave")?;
        }
        Ok(())
    }

    /// Replaces a disk by one that is mounted in its place, or elsewhere. Returns false if that is refused; the old disk is then back.
    pub(super) async fn replace(&self, disk: &ChosenDisk<'o>, is_in_place: bool) -> Result<bool, AnyError> {
        let (host, old) = (disk.host, disk.host.place_of(&disk.point));
        let point = host.mount(is_in_place.then_some(&disk.point));
        let line = format!("disks replace {} {}", disk.node, point.display());
        let (new, before) = (Some(named(&point)), host.directory.read()?.nodes);
        let replacement =
            Replacement { old: DiskChoice::Node(disk.node), new, keep_data: false, same_disk: false, force: false };
        let replace = async |world: &World, file: &MachineFile, client: &Client| {
            replacement.run(world, &host.directory, file, client).await
        };
        // Also accept a changed list of nodes as success: an attempt may have finished just before a power cut.
        if self.run_joined(host, &line, replace).await.is_ok() || host.directory.read()?.nodes != before {
            return self.release(host, old, &line).map(|()| true);
        }
        let drives = &mut host.system.state.lock().drives;
        drives.last_mut().into_iter().for_each(|new| new.is_mounted = false);
        old.into_iter().for_each(|old| drives[old].is_mounted = true);
        Ok(false)
    }
}
