//! What the operator of the `machines` scenario does.

mod command;

use super::host::Host;
use super::stored_files::StoredFiles;
use super::{CLONES_CHANGE_NOTHING, COMMANDS_CAN_BE_REPEATED};
use crate::check::verdict::{AnyError, Failure, Tally, Verdict};
use crate::cluster::{Cluster, User};
use crate::world::SimWorld;
use crate::world::disk::Crash;
use crate::world::random::Random;
use crate::world::trace::Trace;
use dfs_core::id::{NodeName, Role};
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
/// How long a node may need to be alive, with the longest pause of the service between two starts.
const ALIVE_WITHIN: Duration = Duration::from_secs(120);
/// After this time, a silent node is dead.
const DEATH: Duration = Duration::from_secs(35);

pub struct Operator<'o> {
    user: &'o User,
    hosts: &'o [Host],
    files: &'o StoredFiles,
    /// The machines that are in the cluster, and can run commands.
    members: RefCell<Vec<&'o Host>>,
    /// The number of machines that were used.
    used: Cell<usize>,
    /// True while files should be written.
    pub is_busy: Cell<bool>,
    random: RefCell<Random>,
    trace: Trace,
    tally: Tally,
}

/// A storage node with its machine and its directory.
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
        self.host.system.state.lock().drive(&self.point).into_iter().for_each(|drive| drive.is_broken = is_broken);
    }
}

impl<'o> Operator<'o> {
    pub fn new(world: &SimWorld, user: &'o User, hosts: &'o [Host], files: &'o StoredFiles) -> Operator<'o> {
        let (trace, tally, random) = (world.trace().clone(), world.tally().clone(), world.random("operator").into());
        let (members, used, is_busy) = Default::default();
        Operator { user, hosts, files, members, used, is_busy, random, trace, tally }
    }

    fn chance(&self, ppm: u32) -> bool {
        self.random.borrow_mut().chance(ppm)
    }

    fn up_to(&self, limit: u64) -> u64 {
        self.random.borrow_mut().within(0..=limit)
    }

    async fn pause(&self, limit: Duration) {
        sleep(Duration::from_millis(self.up_to(limit.as_millis() as u64))).await;
    }

    /// Lets the user write for a while.
    async fn fill(&self) {
        self.is_busy.set(true);
        sleep(Duration::from_secs(8)).await;
        self.is_busy.set(false);
    }

    fn unused_host(&self) -> &'o Host {
        &self.hosts[self.used.replace(self.used.get() + 1)]
    }

    /// Returns all storage nodes that machines of the cluster should run.
    fn disks(&self) -> Result<Vec<ChosenDisk<'o>>, AnyError> {
        let mut disks = Vec::new();
        for host in self.members.borrow().iter() {
            disks.extend(host.directory.read()?.nodes_of(Role::Storage).map(|node| ChosenDisk::of(host, node)));
        }
        Ok(disks)
    }

    fn choose(&self) -> Result<ChosenDisk<'o>, AnyError> {
        let mut disks = self.disks()?;
        let place = self.random.borrow_mut().index(disks.len());
        Ok(disks.swap_remove(place))
    }

    /// Runs one random operation.
    pub async fn act(&self) -> Verdict {
        // Stop using machines that have no disk left, because no disk can be added to them.
        let disks = self.disks()?;
        self.members.borrow_mut().retain(|host| disks.iter().any(|disk| disk.host.name() == host.name()));
        if self.members.borrow().len() < HOSTS_MIN {
            return self.join().await;
        }
        self.until_alive().await?;
        self.fill().await;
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
        if self.chance(300_000) { self.replace(&disk, false).await.map(drop) } else { self.retire(&disk).await }
    }

    /// Breaks a disk, and replaces it. If the replacement is refused, the disk works again.
    async fn replace_broken(&self, disk: &ChosenDisk<'o>) -> Verdict {
        self.tally.fault("broken-disk");
        disk.set_broken(true);
        self.pause(DEATH).await;
        if !self.replace(disk, self.chance(500_000)).await? {
            disk.set_broken(false);
        }
        Ok(())
    }

    /// Removes a dead node from the cluster by force, and then removes its disk on its machine.
    async fn retire_removed(&self, disk: &ChosenDisk<'o>) -> Verdict {
        disk.set_broken(true);
        sleep(DEATH).await;
        let removed = self.user.client().admin().set_node_mode(disk.node.id, NodeMode::Removed).await;
        disk.set_broken(false);
        if removed.is_err() {
            return Ok(());
        }
        self.tally.fault("forced-removal");
        self.files.give_up(disk.host.system.state.lock().drive(&disk.point).ok_or("the disk is mounted")?)?;
        self.retire(disk).await?;
        // `leave` may have been refused.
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

    /// Copies the system disk of a machine to one with another address, and removes nodes there.
    async fn retire_on_clone(&self, disk: &ChosenDisk<'o>) -> Verdict {
        let (clone, mut file) = (self.unused_host(), disk.host.directory.read()?);
        clone.system.state.lock().files = disk.host.system.state.lock().files.clone();
        (file.address, file.listen) = (clone.address(), clone.address());
        clone.directory.write(&file)?;
        self.retire(&ChosenDisk { host: clone, node: disk.node, point: disk.point.clone() }).await?;
        self.tally.checked(CLONES_CHANGE_NOTHING, 1);
        let nodes = self.user.client().admin().nodes().await?.storage;
        if nodes.iter().any(|info| (info.address.node, info.mode) == (disk.node.id, NodeMode::Active)) {
            return Ok(());
        }
        let detail = format!("a copy of {}'s {FILE} has retired {}", disk.host.name(), disk.node);
        Err(Failure::correctness(CLONES_CHANGE_NOTHING, detail).into())
    }

    /// Recovers metadata from before a disk was added, and tries to give that disk up while its node is down.
    pub async fn retire_forgotten_disk(&self, cluster: &mut Cluster) -> Verdict {
        if self.members.borrow().len() < HOSTS_MIN {
            self.join().await?;
        }
        let (host, member, client) = (self.choose()?.host, &mut cluster.metadata[0], self.user.client());
        let older = member.machine().snapshot();
        let disk = self.add(host).await?;
        self.until_alive().await?;
        for _ in 0..4 {
            self.fill().await;
        }
        host.is_enabled.send_replace(false);
        sleep(DEATH).await;
        self.tally.fault("recovery");
        member.crash(Crash::Power);
        member.machine().restore(&older);
        let admin = RecoveryAdmin { key: client.key_id(), name: client.identity().name.clone(), host: None };
        member.recover_metadata(RecoverySource::Own, Default::default(), Some(admin)).await?;
        member.start().await?;
        sleep(DEATH).await;
        client.admin().skip_revocation_lists(client.admin().admission_waits().await?.lists).await?;
        disk.set_broken(self.chance(500_000));
        if self.chance(300_000) { self.replace(&disk, false).await.map(drop) } else { self.remove(&disk).await }
    }

    /// Waits until the nodes of all machines have sent a heartbeat.
    pub async fn until_alive(&self) -> Verdict {
        let (began, disks) = (Instant::now(), self.disks()?);
        self.tally.checked(COMMANDS_CAN_BE_REPEATED, 1);
        loop {
            let (waited, mut nodes) = (began.elapsed(), self.user.client().admin().nodes().await?.storage);
            nodes.retain(|info| info.health == Health::Alive && info.silent_ms < Some(waited.as_millis() as u64));
            match disks.iter().find(|disk| nodes.iter().all(|info| info.address.node != disk.node.id)) {
                None => return Ok(()),
                Some(disk) if waited > ALIVE_WITHIN => {
                    let detail = format!("{} on {} is not alive", disk.node, disk.host.name());
                    return Err(Failure::liveness(COMMANDS_CAN_BE_REPEATED, detail).into());
                }
                Some(_) => sleep(Duration::from_millis(500)).await,
            }
        }
    }
}
