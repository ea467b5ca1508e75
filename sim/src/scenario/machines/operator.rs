//! The operator's actions in the `machines` scenario.

mod command;

use super::host::Host;
use super::stored_files::StoredFiles;
use super::{CLONES_CHANGE_NOTHING, COMMANDS_CAN_BE_REPEATED};
use crate::check::verdict::{AnyError, Failure, Tally, Verdict};
use crate::cluster::{Cluster, User};
use crate::scenario::machines::operator::command::MountPoint;
use crate::world::SimWorld;
use crate::world::disk::Crash;
use crate::world::random::Random;
use crate::world::trace::Trace;
use dfs_core::types::id::{NodeName, Role};
use dfs_core::wire::metadata::{Health, NodeMode, RecoveryAdmin};
use dfs_machine::directory::{FILE, HOST};
use dfs_machine::file::MachineNode;
use dfs_nodes::RecoverySource;
use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The operator adds a machine if there are fewer than this many.
const HOSTS_MIN: usize = 3;
/// Maximum time for a node to become alive, including the service's longest restart delay.
const ALIVE_WITHIN: Duration = Duration::from_secs(120);
/// A silence that is long enough for the leader to declare a node dead.
const DEAD_AFTER: Duration = Duration::from_secs(35);

/// A simulated administrator who adds and removes machines and disks.
pub struct Operator<'o> {
    user: &'o User,
    hosts: &'o [Host],
    files: &'o StoredFiles,
    /// The machines that are in the cluster, and can run commands.
    members: RefCell<Vec<&'o Host>>,
    /// The number of machines used so far, and so the index of the next unused one.
    used_hosts: Cell<usize>,
    /// True while the user should write files.
    pub is_busy: Cell<bool>,
    random: RefCell<Random>,
    trace: Trace,
    tally: Tally,
}

/// The disk that an operation acts on: its machine, storage node and mount point.
struct ChosenDisk<'o> {
    host: &'o Host,
    node: NodeName,
    point: PathBuf,
}

impl<'o> ChosenDisk<'o> {
    fn of(host: &'o Host, node: &MachineNode) -> ChosenDisk<'o> {
        ChosenDisk { host, node: node.name, point: node.data.clone().unwrap_or_default() }
    }

    fn set_broken(&self, is_broken: bool) {
        if let Some(drive) = self.host.system.state.lock().drive(&self.point) {
            drive.is_broken = is_broken;
        }
    }
}

impl<'o> Operator<'o> {
    pub fn new(
        world: &SimWorld,
        user: &'o User,
        hosts: &'o [Host],
        files: &'o StoredFiles,
    ) -> Operator<'o> {
        Operator {
            user,
            hosts,
            files,
            members: RefCell::default(),
            used_hosts: Cell::new(0),
            is_busy: Cell::new(false),
            random: world.random("operator").into(),
            trace: world.trace().clone(),
            tally: world.tally().clone(),
        }
    }

    fn chance(&self, ppm: u32) -> bool {
        self.random.borrow_mut().chance(ppm)
    }

    /// Returns a random number from zero to `limit`, inclusive.
    fn up_to(&self, limit: u64) -> u64 {
        self.random.borrow_mut().within(0..=limit)
    }

    /// Sleeps for a random time of at most `limit`.
    async fn pause(&self, limit: Duration) {
        sleep(Duration::from_millis(self.up_to(limit.as_millis() as u64))).await;
    }

    /// Lets the background user write files for eight seconds, so that the disks get data.
    async fn fill(&self) {
        self.is_busy.set(true);
        sleep(Duration::from_secs(8)).await;
        self.is_busy.set(false);
    }

    /// Takes the next machine that this run has not used yet.
    fn unused_host(&self) -> &'o Host {
        let index = self.used_hosts.get();
        self.used_hosts.set(index + 1);
        &self.hosts[index]
    }

    /// Returns the disks that are configured on the cluster's machines.
    fn disks(&self) -> Result<Vec<ChosenDisk<'o>>, AnyError> {
        let mut disks = Vec::new();
        for host in self.members.borrow().iter() {
            disks.extend(
                host.directory
                    .read()?
                    .nodes_of(Role::Storage)
                    .map(|node| ChosenDisk::of(host, node)),
            );
        }
        Ok(disks)
    }

    /// Picks a random disk of the cluster.
    fn choose(&self) -> Result<ChosenDisk<'o>, AnyError> {
        let mut disks = self.disks()?;
        let index = self.random.borrow_mut().index(disks.len());
        Ok(disks.swap_remove(index))
    }

    /// Performs one random hardware change, such as adding, removing or replacing a disk.
    pub async fn act(&self) -> Verdict {
        // Keep only the machines that still have a disk. The others can take no further disks.
        let disks = self.disks()?;
        self.members
            .borrow_mut()
            .retain(|host| disks.iter().any(|disk| disk.host.name() == host.name()));
        if self.members.borrow().len() < HOSTS_MIN {
            return self.join().await;
        }

        // Wait until all storage nodes are up, and write files so that the disks hold data.
        self.until_alive().await?;
        self.fill().await;

        // Pick a disk and an action. To *retire* a disk is to remove it or its whole machine.
        let disk = self.choose()?;
        match self.up_to(11) {
            0 => self.join().await,
            1 => self.add(disk.host).await.map(drop),
            2 | 3 => self.retire(&disk).await,
            4..=6 => self.take_back_new_disk(disk.host).await,
            7 | 8 => self.replace_broken(&disk).await,
            9 => self.retire_removed(&disk).await,
            10 => self.leave_with_revoked_key(disk.host).await,
            _ => self.retire_on_clone(&disk).await,
        }
    }

    /// Removes a disk, or its whole machine.
    async fn retire(&self, disk: &ChosenDisk<'o>) -> Verdict {
        if self.chance(350_000) { self.leave(disk.host).await } else { self.remove(disk).await }
    }

    /// Adds a disk, and removes or replaces it while its node starts.
    async fn take_back_new_disk(&self, host: &'o Host) -> Verdict {
        let disk = self.add(host).await?;
        self.pause(Duration::from_millis(1500)).await;
        if self.chance(300_000) {
            self.replace(&disk, MountPoint::New).await.map(drop)
        } else {
            self.retire(&disk).await
        }
    }

    /// Breaks a disk and replaces it. Fixes the old disk if the replacement is refused.
    async fn replace_broken(&self, disk: &ChosenDisk<'o>) -> Verdict {
        self.tally.fault("broken-disk");
        disk.set_broken(true);
        self.pause(DEAD_AFTER).await;

        let mount_point = if self.chance(500_000) { MountPoint::Same } else { MountPoint::New };
        let was_replaced = self.replace(disk, mount_point).await?;
        if !was_replaced {
            disk.set_broken(false);
        }
        Ok(())
    }

    /// Removes a dead node from the cluster by force, and then removes its disk on its machine.
    async fn retire_removed(&self, disk: &ChosenDisk<'o>) -> Verdict {
        // Break the disk until the leader declares its node dead.
        disk.set_broken(true);
        sleep(DEAD_AFTER).await;

        let removal =
            self.user.client().admin().set_node_mode(disk.node.id, NodeMode::Removed).await;
        disk.set_broken(false);
        if removal.is_err() {
            return Ok(());
        }

        // A forced removal may lose the files on this disk, so stop requiring them.
        self.tally.fault("forced-removal");
        self.files.abandon(
            disk.host.system.state.lock().drive(&disk.point).ok_or("the disk is mounted")?,
        )?;
        self.retire(disk).await?;

        // If the machine is still configured, remove the disk: `leave` may have been refused.
        if disk.host.directory.find()?.is_some() { self.remove(disk).await } else { Ok(()) }
    }

    /// Revokes the key of a host, but not the keys of its nodes. Then runs `leave` on the host.
    async fn leave_with_revoked_key(&self, host: &'o Host) -> Verdict {
        self.tally.fault("revoked-host-key");
        self.user.client().admin().revoke_key(host.directory.identity(HOST)?.key_id()).await?;

        self.leave(host).await?;
        self.members.borrow_mut().retain(|member| member.name() != host.name());
        Ok(())
    }

    /// Clones a machine's system disk, and tries to retire a node from the clone.
    ///
    /// The clone has another address. The original node must stay active.
    async fn retire_on_clone(&self, disk: &ChosenDisk<'o>) -> Verdict {
        let clone = self.unused_host();
        let mut file = disk.host.directory.read()?;
        clone.system.state.lock().files = disk.host.system.state.lock().files.clone();
        file.address = clone.address();
        file.listen = clone.address();
        clone.directory.write(&file)?;

        self.retire(&ChosenDisk { host: clone, node: disk.node, point: disk.point.clone() })
            .await?;

        self.tally.checked(CLONES_CHANGE_NOTHING, 1);
        let nodes = self.user.client().admin().nodes().await?.storage;
        if nodes
            .iter()
            .any(|info| info.address.node == disk.node.id && info.mode == NodeMode::Active)
        {
            return Ok(());
        }

        let detail = format!("a copy of {}'s {FILE} has retired {}", disk.host.name(), disk.node);
        Err(Failure::correctness(CLONES_CHANGE_NOTHING, detail).into())
    }

    /// Recovers metadata that predates a disk, and retires the disk while its node is offline.
    pub async fn retire_forgotten_disk(&self, cluster: &mut Cluster) -> Verdict {
        if self.members.borrow().len() < HOSTS_MIN {
            self.join().await?;
        }

        let host = self.choose()?.host;
        let member = &mut cluster.metadata[0];
        let client = self.user.client();
        let old_metadata = member.machine().snapshot();

        // Add a disk that the saved metadata does not know, and write files to it.
        let disk = self.add(host).await?;
        self.until_alive().await?;
        for _ in 0..4 {
            self.fill().await;
        }

        // Stop the host's service, so that the recovered metadata does not hear from the new disk.
        host.is_enabled.send_replace(false);
        sleep(DEAD_AFTER).await;

        // Roll the metadata node back to the saved image, and recover the cluster from it.
        self.tally.fault("recovery");
        member.crash(Crash::Power);
        member.machine().restore(&old_metadata);
        let admin = RecoveryAdmin {
            key: client.key_id(),
            name: client.identity().name.clone(),
            host: None,
        };
        member.recover_metadata(RecoverySource::Own, Default::default(), Some(admin)).await?;
        member.start().await?;
        sleep(DEAD_AFTER).await;
        // After a recovery, the cluster waits for each storage node's list of revoked keys. Stop
        // waiting for the offline nodes.
        client.admin().skip_revocation_lists(client.admin().admission_waits().await?.lists).await?;

        disk.set_broken(self.chance(500_000));
        if self.chance(300_000) {
            self.replace(&disk, MountPoint::New).await.map(drop)
        } else {
            self.remove(&disk).await
        }
    }

    /// Waits until the nodes of all machines have sent a heartbeat.
    pub async fn until_alive(&self) -> Verdict {
        let started_at = Instant::now();
        let disks = self.disks()?;
        self.tally.checked(COMMANDS_CAN_BE_REPEATED, 1);

        loop {
            // Count only the nodes that sent a heartbeat after this wait began.
            let wait_time = started_at.elapsed();
            let mut nodes = self.user.client().admin().nodes().await?.storage;
            nodes.retain(|info| {
                info.health == Health::Alive && info.silent_ms < Some(wait_time.as_millis() as u64)
            });

            match disks
                .iter()
                .find(|disk| nodes.iter().all(|info| info.address.node != disk.node.id))
            {
                None => return Ok(()),
                Some(disk) if wait_time > ALIVE_WITHIN => {
                    let detail = format!("{} on {} is not alive", disk.node, disk.host.name());
                    return Err(Failure::liveness(COMMANDS_CAN_BE_REPEATED, detail).into());
                }
                Some(_) => sleep(Duration::from_millis(500)).await,
            }
        }
    }
}
