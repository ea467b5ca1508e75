//! One state of the model, the steps that lead on from it, and the invariants.

use super::fingerprint::{Shared, fingerprint};
use super::leader::{Leader, Message, Progress, Reader, Reply};
use super::mount::Mount;
use super::*;
use std::hash::{Hash, Hasher};

#[derive(Clone, Copy, Debug)]
pub enum Step {
    Begin { action: usize },
    Deliver { request: usize, leader: usize },
    AdvanceKernelLease(MountName),
    AdvanceTime { has_tick: bool },
}

#[derive(Clone, Hash)]
struct Request {
    action: usize,
    /// The leader that has served the previous stage, or 0.
    leader: usize,
    progress: Progress,
}

#[derive(Clone)]
pub struct System<'c> {
    configuration: &'c Configuration,
    /// One bit for each action.
    begun_actions: u32,
    /// The time on the mounts' clocks.
    now: Duration,
    /// All but the last are deposed.
    leaders: Vec<Shared<Leader>>,
    mounts: [Shared<Mount>; 2],
    requests: Vec<Shared<Request>>,
    /// The latest versions that any client was told or shown.
    known_versions: Versions,
    /// The events of the running step.
    events: Vec<Event>,
}

impl Hash for System<'_> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.begun_actions, self.now, &self.leaders, &self.mounts, self.known_versions)
            .hash(hasher);

        // The requests have no order.
        hasher.write_u64(self.requests.iter().map(fingerprint).fold(0, u64::wrapping_add));
    }
}

impl<'c> System<'c> {
    pub fn new(configuration: &'c Configuration) -> System<'c> {
        let mut leader = Leader::new();
        let mounts = [A, B].map(|name| {
            let id = HolderId(name as u64);
            let mut mount = Mount::new();
            let is_warm = configuration.warm_mounts.contains(&name);
            if is_warm || configuration.actions.iter().any(|action| action.mount() == Some(name)) {
                leader.serve(RequestId(0), Message::Start { id, sent_at: START }, START);
                mount.start(id, START);
            }

            if is_warm {
                let ticket = mount.cache.begin_read(START).unwrap();
                let mark = leader.table.begin_read(ticket.header);
                leader.table.grant(LeaseKind::Content, id, mark, [&below_root(DIRECTORY)], START);
                mount.cache.finish_read(
                    ticket,
                    &first_page(DIRECTORY),
                    grants_of(facts(Some([0, 0]))),
                );
            }
            mount.refresh(START);
            Shared::new(mount)
        });

        System {
            configuration,
            begun_actions: 0,
            now: START,
            leaders: vec![Shared::new(leader)],
            mounts,
            requests: Vec::new(),
            known_versions: Versions::default(),
            events: Vec::new(),
        }
    }

    /// Returns all steps that are possible now.
    pub fn steps(&self) -> Vec<Step> {
        let actions =
            (0..self.configuration.actions.len()).filter(|action| self.can_begin(*action));
        let mut steps: Vec<_> = actions.map(|action| Step::Begin { action }).collect();

        let current = self.current_leader();
        for (index, request) in self.requests.iter().enumerate() {
            let Progress { result: None, next: Some(message) } = &request.progress else {
                continue;
            };
            let leaders = match message {
                Message::Renewal { .. } | Message::End(_) => 0..=current,
                // Raft lets a deposed leader neither commit nor begin a client's read.
                Message::Start { .. }
                | Message::WriteWithIntent(..)
                | Message::Proposal { .. }
                | Message::Read(Reader::Listing(_)) => current..=current,
                _ => request.leader..=request.leader,
            };
            steps.extend(leaders.map(|leader| Step::Deliver { request: index, leader }));
        }

        let lenders =
            [A, B].into_iter().filter(|name| self.mount(*name).has_unconfirmed_kernel_lease());
        steps.extend(lenders.map(Step::AdvanceKernelLease));
        if self.next_time().is_some() {
            steps.push(Step::AdvanceTime { has_tick: true });
            if self.configuration.skips_ticks {
                steps.push(Step::AdvanceTime { has_tick: false });
            }
        }
        steps
    }

    pub fn describe(&self, step: Step) -> String {
        let actions = self.configuration.actions;
        match step {
            Step::Begin { action } => format!("{:?} begins", actions[action]),
            Step::Deliver { request, leader } => {
                let request = &self.requests[request];
                let message = request.progress.next.as_ref().unwrap();
                format!("{:?}, leader {leader}: {message:?}", actions[request.action])
            }
            Step::AdvanceKernelLease(_) => format!("{step:?}"),
            Step::AdvanceTime { .. } => format!("{step:?} to {:?}", self.next_time().unwrap()),
        }
    }

    /// Takes a step and returns its events. Panics if it breaks an invariant.
    pub fn take(&mut self, step: Step) -> Vec<Event> {
        match step {
            Step::Begin { action } => self.begin(action),
            Step::Deliver { request, leader } => {
                let request = self.requests.remove(request);
                match request.progress.next.clone().unwrap() {
                    Message::Reply(reply) => self.receive(request.action, reply),
                    message => self.serve(request.action, leader, message),
                }
            }
            Step::AdvanceKernelLease(name) => self.update_mount(name, Mount::advance_kernel_lease),
            Step::AdvanceTime { has_tick } => self.advance_time(has_tick),
        }

        self.release_results();
        self.check_answers();
        std::mem::take(&mut self.events)
    }

    fn can_begin(&self, index: usize) -> bool {
        let actions = self.configuration.actions;
        let has_begun = |index: usize| self.begun_actions & (1 << index) != 0;

        // Equal actions are interchangeable, so they begin in one order.
        let awaits_twin =
            index > 0 && !has_begun(index - 1) && actions[index - 1] == actions[index];
        if has_begun(index) || awaits_twin {
            return false;
        }

        let Some(mount) = actions[index].mount().map(|name| self.mount(name)) else { return true };
        match actions[index] {
            Abandon(_) => !mount.changes.is_empty(),
            Restart(_) => !mount.has_epoch,
            End(_) => {
                let has_dropped_all = !mount.has_epoch
                    && mount.cache.kernel_wait(LeaseKind::Content, self.now).is_zero();
                has_dropped_all && mount.holder.is_some()
            }
            _ => mount.has_epoch,
        }
    }

    fn begin(&mut self, action: usize) {
        self.begun_actions |= 1 << action;
        let leader = self.current_leader();

        match self.configuration.actions[action] {
            List(name) => {
                let ticket = self.update_mount(name, |mount, now| mount.cache.begin_read(now));
                self.send(action, Message::Read(Reader::Listing(ticket.unwrap())));
            }
            Renew(name) => {
                let header = self.update_mount(name, |mount, now| mount.cache.header(now)).unwrap();
                self.send(action, Message::Renewal { header, sent_at: self.now });
            }
            OwnWrite(name, file) => {
                let change =
                    self.update_mount(name, |mount, now| mount.begin_change(action, file, now));
                for _ in 0..self.configuration.attempts {
                    self.send(action, Message::WriteWithIntent(file, change.clone()));
                }
            }
            Abandon(name) => self.update_mount(name, |mount, _| {
                let (_, change) = mount.changes.pop_last().unwrap();
                mount.cache.abandon_change(change);
            }),
            Lend(name) => self.update_mount(name, Mount::lease_to_kernel),
            Resign(name) => self.update_mount(name, |mount, _| mount.cache.end()),
            End(name) => {
                let id = self.update_mount(name, |mount, _| mount.holder.take()).unwrap();
                self.send(action, Message::End(id));
            }
            Restart(_) => {
                let id = HolderId((self.mounts.len() + action) as u64);
                self.send(action, Message::Start { id, sent_at: self.now });
            }

            Write(file, scope) => {
                let proposal = Message::Proposal { file, scope, author: None };
                for _ in 1..self.configuration.attempts {
                    self.send(action, proposal.clone());
                }
                self.serve(action, leader, proposal);
            }
            RefusedWrite(file) => self.serve(action, leader, Message::RefusedProposal(file)),
            PlainList => self.serve(action, leader, Message::PlainRead),
            Recall => self.update_leader(leader, |leader, now| {
                let invalidations = BTreeSet::from([Invalidation::Tree(DIRECTORY)]);
                leader
                    .table
                    .handle_change(AppliedChange { invalidations, ..Default::default() }, now);
            }),
            DismissAll => self.update_leader(leader, |leader, _| leader.table.dismiss_all()),
            Elect => {
                let successor = self.update_leader(leader, Leader::depose);
                self.leaders.push(Shared::new(successor));
            }
        }
    }

    fn send(&mut self, action: usize, message: Message) {
        self.requests.push(Shared::new(Request { action, leader: 0, progress: message.into() }));
    }

    fn serve(&mut self, action: usize, leader: usize, message: Message) {
        if leader != self.current_leader() {
            self.events.push(Event::DeposedLeaderServes);
        }
        if let Message::Proposal { .. } = message
            && let Some(author) = self.configuration.actions[action].mount()
            && !self.mount(author).changes.contains_key(&action)
        {
            self.events.push(Event::LateChange);
        }

        let progress = self
            .update_leader(leader, |leader, now| leader.serve(request_id(action), message, now));
        self.requests.push(Shared::new(Request { action, leader, progress }));
    }

    fn receive(&mut self, action: usize, reply: Reply) {
        let name = self.configuration.actions[action].mount().unwrap();
        self.update_mount(name, |mount, _now| match reply {
            Reply::Started { id, sent_at } => mount.start(id, sent_at),
            Reply::Renewed { id, sent_at, renewal } => {
                mount.cache.handle_renewal(id, sent_at, &renewal)
            }
            Reply::Listed { ticket, leased_versions } => {
                mount.cache.finish_read(
                    ticket,
                    &first_page(DIRECTORY),
                    grants_of(facts(leased_versions)),
                );
            }
            Reply::Written { leased_versions, recalls } => {
                if let Some(change) = mount.changes.remove(&action) {
                    mount.cache.handle_recalls(change.header.id, &recalls);
                    mount.cache.finish_change(change, grants_of(facts(leased_versions)));
                }
            }
        });
    }

    /// Moves all clocks on, and checks that no barrier is still closed after a term.
    fn advance_time(&mut self, has_tick: bool) {
        self.now = self.next_time().unwrap();
        for name in [A, B] {
            self.update_mount(name, |_, _| ());
        }
        if !has_tick {
            return;
        }

        for leader in 0..self.leaders.len() {
            self.update_leader(leader, |leader, now| leader.table.handle_tick(now));
        }
        for request in &self.requests {
            let Some(result) = &request.progress.result else { continue };
            if self.leaders[request.leader].table.is_open(&result.barrier) {
                self.events.push(Event::Expiry);
            } else {
                let wait = self.leader_time() - result.since;
                assert!(wait < READ_LEASE_TERM_AT_LEADER, "a barrier is closed after {wait:?}");
            }
        }
    }

    /// Counts a result as known as soon as its barrier is open, which is the strictest case.
    fn release_results(&mut self) {
        self.requests.retain_mut(|request| {
            if let Some(result) = &request.progress.result {
                if !self.leaders[request.leader].table.is_open(&result.barrier) {
                    self.events.push(Event::Wait);
                    return true;
                }

                for (known_version, version) in self.known_versions.iter_mut().zip(result.versions)
                {
                    *known_version = version.max(*known_version);
                }
                request.update(|request| request.progress.result = None);
            }
            request.progress.next.is_some()
        });
    }

    /// Checks that each cache and each kernel would answer with the latest known versions.
    ///
    /// A newer answer is wrong too: it would show a change whose barrier is still closed.
    fn check_answers(&mut self) {
        for (name, mount) in [A, B].iter().zip(&self.mounts) {
            let sources =
                [(Event::Hit, mount.cache_answers), (Event::KernelHit, mount.kernel_answers())];
            for (event, answers) in sources {
                for file in FILES {
                    let Some(version) = answers[file as usize] else { continue };
                    let known_version = self.known_versions[file as usize];
                    assert_eq!(version, known_version, "a stale {event:?} of {file:?} at {name:?}");
                    self.events.push(if version == 0 { event } else { Event::HitAfterChange });
                }
            }
        }
    }

    fn mount(&self, name: MountName) -> &Mount {
        &self.mounts[name as usize]
    }

    fn update_mount<R>(
        &mut self,
        name: MountName,
        change: impl FnOnce(&mut Mount, Duration) -> R,
    ) -> R {
        self.mounts[name as usize].update(|mount| {
            let result = change(mount, self.now);
            mount.refresh(self.now);
            result
        })
    }

    fn update_leader<R>(
        &mut self,
        index: usize,
        change: impl FnOnce(&mut Leader, Duration) -> R,
    ) -> R {
        let now = self.leader_time();
        self.leaders[index].update(|leader| {
            let result = change(leader, now);
            leader.table.take_wakeups();
            result
        })
    }

    fn current_leader(&self) -> usize {
        self.leaders.len() - 1
    }

    fn leader_time(&self) -> Duration {
        self.now * self.configuration.leader_rate_percent / 100
    }

    fn next_time(&self) -> Option<Duration> {
        let mut times = self.configuration.times_ms.iter().copied().map(Duration::from_millis);
        times.find(|time| *time > self.now)
    }
}

fn facts(leased_versions: Option<Versions>) -> Vec<LeaseFacts> {
    let Some(versions) = leased_versions else { return Vec::new() };
    vec![listing(DIRECTORY, FILES.map(|file| file.info(versions[file as usize])))]
}
