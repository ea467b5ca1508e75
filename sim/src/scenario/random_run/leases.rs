//! The feature `leases`: mounts cache the [hot tree](crate::workload::mount::hot) while it changes.
//!
//! Holders drift, freeze, lose their network, get killed and misbehave. The report shows how far a
//! run got: `hot-read` counts the reads from a cache, and `lease-wait` what changes waited for.

use super::participant::{FaultsOver, Participant, Run};
use super::plan::{RunPlan, ScheduledFault};
use crate::check::verdict::{AnyError, Verdict};
use crate::cluster::NodeName;
use crate::cluster::fault::{Fault, FaultKind};
use crate::workload::checked_user::CheckedUser;
use crate::workload::mount::hot::{
    CLOCK_RATES_PERCENT, ChangeKind, HotMachines, HotMount, HotTree, Misconduct, RawHolder, Reader,
    Subject, Writer,
};
use crate::world::random::Random;
use async_trait::async_trait;
use dfs_core::limit::WRITE_BACK_RETURN_MAX;
use dfs_core::settings::{SettingChange, SettingKey};
use dfs_core::types::id::{MountId, NodeId, Role};
use futures_util::future::try_join_all;
use std::ops::RangeInclusive;
use std::time::Duration;
use tokio::time::timeout;

/// The machine of [`HotMount::Holder`]. User 1 is the operator, and stays connected.
pub(super) const HOLDER_MACHINE: NodeName = NodeName { role: Role::Client, id: NodeId(2) };

/// Time between two changes of a subject. It is mostly too long to make the directory busy.
const CHANGE_PAUSE_MS: RangeInclusive<u64> = 2_000..=30_000;
/// Time between two reads of a holder.
const CACHED_READ_PAUSE_MS: RangeInclusive<u64> = 1..=2_000;
/// Time between two reads without leases, which cost more.
const PLAIN_READ_PAUSE_MS: RangeInclusive<u64> = 1..=6_000;
/// Time between two disturbances, and the length of one.
const DISTURBANCE_MS: RangeInclusive<u64> = 500..=12_000;
/// Length of the faults that this feature adds. Some are shorter than a lease's term.
const FAULT_MS: RangeInclusive<u64> = 500..=8_000;
/// How long a holder has a narrow link.
const NARROW_LINK_MS: RangeInclusive<u64> = 5_000..=40_000;

pub(super) struct Leases<'w> {
    tree: HotTree<'w>,
    subjects: Vec<Subject>,
    random: Random,
}

pub(super) async fn start<'w>(run: &Run<'w>, random: Random) -> Result<Leases<'w>, AnyError> {
    let admins = run.admins();
    let guest =
        CheckedUser { number: run.plan.shape.users + 1, user: run.colleague(), ..run.judge };
    let machines = HotMachines { holder: admins[1], admin: admins[0], guest };
    // The feature `objects` kills all gateways but the last.
    let gateway = run.cluster.cluster.gateways.last().ok_or("there is no gateway")?;
    let tree = HotTree::create(machines, gateway).await?;

    let mut subjects = Vec::new();
    for kind in ChangeKind::ALL {
        subjects.push(tree.add_subject(kind).await?);
    }
    Ok(Leases { tree, subjects, random })
}

/// Draws a fault that silences a holder within `period`, often together with a metadata node.
///
/// Some silences outlast any revocation. Some rounds also narrow the holder's link.
pub(super) fn draw_faults(
    plan: &RunPlan,
    period: Duration,
    random: &mut Random,
) -> Vec<ScheduledFault> {
    let begins = draw_time(0..=period.as_millis() as u64, random);
    let kind = [FaultKind::Pause, FaultKind::Unplug][random.index(2)];
    let mut faults = vec![Fault { kind, node: HOLDER_MACHINE, other: plan.victim }];

    if random.chance(500_000) {
        let kind = [FaultKind::Crash, FaultKind::CutOff][random.index(2)];
        faults.push(Fault { kind, node: plan.metadata_node(random), other: plan.victim });
    }

    let schedule =
        |fault| ScheduledFault { begins, ends: begins + draw_time(FAULT_MS, random), fault };
    let mut faults: Vec<_> = faults.into_iter().map(schedule).collect();
    if random.chance(300_000) {
        faults[0].ends += WRITE_BACK_RETURN_MAX;
    }

    if random.chance(400_000) {
        let begins = draw_time(0..=period.as_millis() as u64, random);
        let fault = Fault { kind: FaultKind::NarrowLink, node: HOLDER_MACHINE, other: plan.victim };
        let ends = begins + draw_time(NARROW_LINK_MS, random);
        faults.push(ScheduledFault { begins, ends, fault });
    }
    faults
}

#[async_trait(?Send)]
impl Participant for Leases<'_> {
    async fn during_faults(&mut self, faults_over: &FaultsOver) -> Verdict {
        let mut random = self.random.fork();
        let round = Round { tree: &self.tree, subjects: &self.subjects, faults_over };
        self.tree.expects_faults.set(true);

        let readers = HotMount::ALL.map(Reader::Mount).into_iter().chain([Reader::Client]);
        let reads = try_join_all(readers.map(|reader| round.keep_reading(reader, random.fork())));
        let changes = try_join_all(
            self.subjects.iter().map(|subject| round.keep_changing(subject, random.fork())),
        );
        tokio::try_join!(biased; reads, changes, round.keep_disturbing(random.fork()))?;

        self.tree.expects_faults.set(false);
        Ok(())
    }

    async fn after_faults(&mut self, run: &mut Run<'_>) -> Verdict {
        run.set(SettingKey::ReadLeases, 1).await?;
        for subject in self.subjects.iter_mut().filter(|subject| subject.is_abandoned.get()) {
            *subject = self.tree.add_subject(subject.kind).await?;
        }

        for subject in &self.subjects {
            for mount in HotMount::ALL {
                self.tree.read(Reader::Mount(mount), subject).await?;
            }
        }
        Box::pin(self.change_behind_silent_holder(run)).await
    }

    async fn finish(self: Box<Self>, _run: &mut Run<'_>) -> Verdict {
        for mount in HotMount::ALL {
            self.tree.unmount(mount).await?;
        }
        Ok(())
    }
}

impl Leases<'_> {
    /// Cuts off a holder, and changes what it has cached. Every other round replaces the leader too.
    ///
    /// Random faults seldom put a change into the three seconds in which this matters.
    async fn change_behind_silent_holder(&mut self, run: &mut Run<'_>) -> Verdict {
        let subject = &self.subjects[self.random.index(self.subjects.len())];
        if !self.tree.is_cached(HotMount::Holder, subject).await? {
            return Ok(());
        }

        run.cluster.inject(Fault::new(FaultKind::Unplug, HOLDER_MACHINE)).await?;
        let has_election = !run.round.is_multiple_of(2);
        if has_election {
            let leader = NodeName::metadata(run.client().admin().status().await?.leader.node);
            run.cluster.inject(Fault::new(FaultKind::Crash, leader)).await?;
            run.cluster.recover(leader).await?;
        }

        self.tree.change_among_readers(Writer::Client, subject).await?;
        run.judge
            .shared
            .tally
            .operation("lease-wait", if has_election { "election" } else { "expiry" });
        run.heal().await
    }
}

/// The work during the faults of one round.
struct Round<'r, 'w> {
    tree: &'r HotTree<'w>,
    subjects: &'r [Subject],
    faults_over: &'r FaultsOver,
}

impl Round<'_, '_> {
    /// Waits for a random time. Returns false as soon as the faults are over.
    async fn pause(&self, range_ms: RangeInclusive<u64>, random: &mut Random) -> bool {
        timeout(draw_time(range_ms, random), self.faults_over.wait()).await.is_err()
    }

    async fn keep_reading(&self, reader: Reader, mut random: Random) -> Verdict {
        let pause_ms = match reader {
            Reader::Client | Reader::Mount(HotMount::Plain) => PLAIN_READ_PAUSE_MS,
            Reader::Mount(_) => CACHED_READ_PAUSE_MS,
        };

        while self.pause(pause_ms.clone(), &mut random).await {
            // Prefer a change that is still hidden. If this read shows it, the holder must too.
            match self.subjects.iter().find(|subject| subject.is_changing()) {
                Some(subject) if random.chance(700_000) => {
                    self.tree.read(reader, subject).await?;
                    self.tree.glance(HotMount::Holder, subject).await?;
                }
                _ => self.tree.read(reader, self.draw_subject(&mut random)).await?,
            }
        }
        Ok(())
    }

    async fn keep_changing(&self, subject: &Subject, mut random: Random) -> Verdict {
        let writers = subject.kind.writers();

        while !subject.is_abandoned.get() && self.pause(CHANGE_PAUSE_MS, &mut random).await {
            let writer = writers[random.index(writers.len())];
            // This read also puts the directory's names into the holder's kernel.
            let is_leased =
                random.chance(500_000) && self.tree.is_cached(HotMount::Peer, subject).await?;

            self.tree.change(writer, subject).await?;
            for mount in [HotMount::Peer, HotMount::Holder] {
                self.tree.glance(mount, subject).await?;
            }

            if is_leased && writer != Writer::Mount(HotMount::Peer) && !subject.is_abandoned.get() {
                self.tree.machines.admin.shared.tally.operation("lease-wait", "recall");
            }
        }
        Ok(())
    }

    async fn keep_disturbing(&self, mut random: Random) -> Verdict {
        let tally = &self.tree.machines.admin.shared.tally;

        while self.pause(DISTURBANCE_MS, &mut random).await {
            let mount = [HotMount::Holder, HotMount::Peer, HotMount::Guest][random.index(3)];
            match random.index(10) {
                0..=3 => {
                    tally.fault("clock-drift");
                    let rates = [*CLOCK_RATES_PERCENT.start(), *CLOCK_RATES_PERCENT.end()];
                    self.tree.set_clock_rate(mount, rates[random.index(rates.len())]);
                }
                4 | 5 => {
                    tally.fault("holder-killed");
                    self.tree.kill(mount);
                }
                6 => {
                    tally.fault("leases-off");
                    self.switch_leases(false).await;
                    self.pause(FAULT_MS, &mut random).await;
                    self.switch_leases(true).await;
                }
                _ => {
                    tally.fault("hostile-holder");
                    let time = draw_time(DISTURBANCE_MS, &mut random);
                    timeout(time, self.attack(&mut random)).await.unwrap_or(Ok(()))?;
                }
            }
        }
        Ok(())
    }

    /// Tries to turn leases on or off. Reads must be fresh whatever the outcome is.
    async fn switch_leases(&self, is_on: bool) {
        let admin = self.tree.machines.admin;
        let change = SettingChange { key: SettingKey::ReadLeases, value: is_on.into() };
        let result = admin.user.client().admin().change_settings(vec![change]).await.map(drop);
        admin.shared.trace.record("operator", format_args!("leases on: {is_on}: {result:?}"));
    }

    /// Lets the guest use another user's holder id, and then misbehave with leases of its own.
    async fn attack(&self, random: &mut Random) -> Verdict {
        let HotMachines { admin, guest, .. } = self.tree.machines;
        if let Some(victim) = RawHolder::start(admin.user, MountId(random.number())).await {
            victim.impersonate(guest.user, self.draw_subject(random)).await?;
            victim.end().await;
        }

        if let Some(mut holder) = RawHolder::start(guest.user, MountId(random.number())).await {
            for subject in self.subjects {
                holder.lease(subject).await;
            }
            holder.misbehave(Misconduct::ALL[random.index(Misconduct::ALL.len())]).await;
        }
        Ok(())
    }

    fn draw_subject(&self, random: &mut Random) -> &Subject {
        &self.subjects[random.index(self.subjects.len())]
    }
}

fn draw_time(range_ms: RangeInclusive<u64>, random: &mut Random) -> Duration {
    Duration::from_millis(random.within(range_ms))
}
