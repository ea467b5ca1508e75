//! Reads the subjects of the hot tree, and checks that no result is stale.

use super::subject::{ChangeKind, Observation, Probe, Subject};
use super::{HotMount, HotTree, full_name};
use crate::check::freshness::{KnownVersion, READS_ARE_FRESH};
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::workload::mount::call::{Call, Reply};
use crate::workload::mount::interface::{errno, execute_with_client};
use dfs_core::limit::{KERNEL_NAME_TIME, LEASE_BAN_TIME};
use dfs_core::wire::metadata::ListEntry;
use dfs_mount::Errno;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// How long a glance waits for a mount that has to ask the leader.
const GLANCE_TIME: Duration = Duration::from_millis(20);
/// Time between two attempts to fill a cache. The kernel forgets the names of files meanwhile.
const WARM_UP_PAUSE: Duration = Duration::from_millis(250);

/// Who reads a subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reader {
    Mount(HotMount),
    Client,
}

/// A read that has begun.
struct RunningRead<'r> {
    reader: Reader,
    subject: &'r Subject,
    probe: &'r Probe,
    /// The virtual time of its start.
    began_at: Duration,
    /// What the clients knew at that time.
    known: KnownVersion,
    /// The oldest version that it may show.
    oldest: u64,
}

impl Reader {
    /// Returns true if this is the mount whose change of `subject` is unfinished.
    fn is_author_of(self, subject: &Subject) -> bool {
        subject.author.get().map(Reader::Mount) == Some(self)
    }

    fn can_make(self, probe: &Probe) -> bool {
        let is_guest = self == Reader::Mount(HotMount::Guest);
        match probe {
            Probe::Open(_) => is_guest,
            Probe::Content(_) => !is_guest && self != Reader::Client,
            Probe::Exists(_) | Probe::Size(_) | Probe::Links(_) | Probe::List(_) => true,
        }
    }
}

impl HotTree<'_> {
    /// Reads a subject in every way.
    ///
    /// # Errors
    /// A read is stale, hangs, or fails without a fault.
    pub async fn read(&self, reader: Reader, subject: &Subject) -> Verdict {
        for probe in subject.probes() {
            self.probe(reader, subject, &probe).await?;
        }
        Ok(())
    }

    /// Reads the size of a subject's file through a mount.
    pub async fn stat(&self, mount: HotMount, subject: &Subject) -> Verdict {
        let path = subject.path(subject.versions.borrow().latest);
        self.probe(Reader::Mount(mount), subject, &Probe::Size(path)).await
    }

    /// Reads what a running mount shows at once, so that it does not wait for a faulty one.
    pub async fn glance(&self, mount: HotMount, subject: &Subject) -> Verdict {
        if !self.mounts.borrow().contains_key(&mount) {
            return Ok(());
        }
        timeout(GLANCE_TIME, self.read_metadata(mount, subject)).await.unwrap_or(Ok(()))
    }

    /// Reads a subject's names and attributes. Returns true if that needed no request.
    pub async fn is_cached(&self, mount: HotMount, subject: &Subject) -> Result<bool, AnyError> {
        let began_at = Instant::now();
        self.read_metadata(mount, subject).await?;
        Ok(began_at.elapsed().is_zero())
    }

    /// Reads a subject until a mount answers from its cache. Its kernel then has the listed names.
    pub async fn warm_up(&self, mount: HotMount, subject: &Subject) -> Verdict {
        let time_limit = 2 * LEASE_BAN_TIME;
        let began_at = Instant::now();

        while began_at.elapsed() < time_limit {
            self.read(Reader::Mount(mount), subject).await?;
            sleep(WARM_UP_PAUSE).await;
            if self.is_cached(mount, subject).await? {
                return Ok(());
            }
        }

        let detail =
            format!("{mount:?} still asks the leader about {subject} after {time_limit:?}");
        Err(Failure::liveness(READS_ARE_FRESH, detail).into())
    }

    async fn read_metadata(&self, mount: HotMount, subject: &Subject) -> Verdict {
        for probe in subject.probes() {
            if !matches!(probe, Probe::Open(_) | Probe::Content(_)) {
                self.probe(Reader::Mount(mount), subject, &probe).await?;
            }
        }
        Ok(())
    }

    /// Makes and checks one read, if the reader can make it.
    async fn probe(&self, reader: Reader, subject: &Subject, probe: &Probe) -> Verdict {
        if !reader.can_make(probe) {
            return Ok(());
        }
        let _page_guard = match (reader, probe) {
            (Reader::Mount(mount), Probe::Content(_)) => {
                let Ok(guard) = subject.page_locks[mount as usize].try_lock() else {
                    return Ok(());
                };
                Some(guard)
            }
            _ => None,
        };

        // On a frozen machine, the read begins at the moment at which the machine resumes.
        let machine = match reader {
            Reader::Mount(mount) => self.machine_of(mount),
            Reader::Client => self.machines.admin,
        };
        let checked_read = async {
            let read = self.begin_read(reader, subject, probe);
            match self.observe(&read).await {
                Ok(observation) => self.check_observation(&read, &observation),
                Err(error) => self.check_error(&read, error),
            }
        };
        machine.user.process().run(Box::pin(checked_read)).await
    }

    fn begin_read<'r>(
        &self,
        reader: Reader,
        subject: &'r Subject,
        probe: &'r Probe,
    ) -> RunningRead<'r> {
        let versions = subject.versions.borrow();
        let known = versions.known.clone();

        // The kernel updates its caches when its own change returns. Others can see it earlier.
        let author_listed_at =
            subject.author.get().and_then(|mount| subject.listed_at.borrow().get(&mount).copied());
        let may_be_cached =
            matches!(subject.kind, ChangeKind::MoveDirectory | ChangeKind::AddDirectory)
                || author_listed_at.is_some_and(|time| time.elapsed() < KERNEL_NAME_TIME);
        let awaits_own_change = reader.is_author_of(subject) && may_be_cached;
        let oldest = if awaits_own_change { versions.latest - 1 } else { known.number };

        let began_at = self.machines.admin.shared.trace.virtual_time();
        RunningRead { reader, subject, probe, began_at, known, oldest }
    }

    async fn observe(&self, read: &RunningRead<'_>) -> Result<Observation, Errno> {
        let call = match read.probe {
            Probe::Size(path) => {
                return self.size_at(read.reader, path).await.map(Observation::Size);
            }
            Probe::Links(path) => {
                return self.links_at(read.reader, path).await.map(Observation::Links);
            }
            Probe::Exists(path) => {
                return match self.size_at(read.reader, path).await {
                    Err(Errno::NOENT) => Ok(Observation::Absent),
                    result => result.map(|_| Observation::Present),
                };
            }
            Probe::Open(path) => Call::Identify(path.clone()),
            Probe::Content(path) => Call::ReadFile(path.clone()),
            Probe::List(path) => Call::List(path.clone()),
        };

        let result = match read.reader {
            Reader::Mount(mount) => {
                let result = self.program(mount).await?.call(call).await;
                if matches!(read.probe, Probe::List(_)) {
                    read.subject.listed_at.borrow_mut().insert(mount, Instant::now());
                }
                result
            }
            Reader::Client => {
                Box::pin(execute_with_client(self.machines.admin.user, &self.root, &call))
                    .await
                    .map_err(errno)
            }
        };

        match result {
            Ok(Reply::Bytes(bytes)) => Ok(Observation::Content(bytes)),
            Ok(Reply::Names(names)) => Ok(Observation::Names(names)),
            Ok(_) => Ok(Observation::Present),
            Err(Errno::ACCESS) if matches!(read.probe, Probe::Open(_)) => Ok(Observation::Denied),
            Err(error) => Err(error),
        }
    }

    async fn size_at(&self, reader: Reader, path: &str) -> Result<u64, Errno> {
        if let Reader::Mount(mount) = reader {
            return self.program(mount).await?.size_at(path).await;
        }

        match self.machines.admin.user.client().tree().find(full_name(path)).await.map_err(errno)? {
            Some(ListEntry::File(file)) => Ok(file.size),
            Some(ListEntry::Directory(_)) => Ok(0),
            None => Err(Errno::NOENT),
        }
    }

    async fn links_at(&self, reader: Reader, path: &str) -> Result<u64, Errno> {
        if let Reader::Mount(mount) = reader {
            return self.program(mount).await?.links_at(path).await.map(u64::from);
        }

        match self.machines.admin.user.client().tree().find(full_name(path)).await.map_err(errno)? {
            Some(ListEntry::Directory(directory)) => Ok(directory.subdirectories + 2),
            _ => Err(Errno::NOENT),
        }
    }

    fn check_observation(&self, read: &RunningRead<'_>, observation: &Observation) -> Verdict {
        let RunningRead { reader, subject, probe, began_at, known, oldest } = read;
        let shared = self.machines.admin.shared;
        let now = shared.trace.virtual_time();
        shared.tally.operation("hot-read", if now == *began_at { "cached" } else { "done" });
        shared.tally.checked(READS_ARE_FRESH, 1);

        let matches = |version| subject.expected(probe, version) == *observation;
        let version = subject.versions.borrow().explain(*oldest, matches);
        match version {
            // A mount shows its own change before that is stored.
            Some(_) if reader.is_author_of(subject) => {}
            Some(version) => {
                let evidence = format!("shown to {reader:?} by {probe:?} at {now:?}");
                subject.versions.borrow_mut().learn(version, evidence);
            }
            None if read.is_exempt(observation) => {}
            None => {
                let detail = format!(
                    "{subject}: {probe:?} by {reader:?} from {began_at:?} to {now:?} shows \
                     {observation:?}, but {known} has {:?}; the latest version is {}",
                    subject.expected(probe, known.number),
                    subject.versions.borrow().latest,
                );
                return Err(Failure::correctness(READS_ARE_FRESH, detail).into());
            }
        }
        Ok(())
    }

    fn check_error(&self, read: &RunningRead<'_>, error: Errno) -> Verdict {
        let RunningRead { reader, subject, probe, began_at, .. } = read;
        self.machines.admin.shared.tally.operation("hot-read", "unknown");

        let is_explained = match error {
            Errno::NOENT | Errno::TIMEDOUT => false,
            Errno::STALE if read.has_crossed_change() => true,
            _ => self.expects_faults.get(),
        };
        if is_explained {
            return Ok(());
        }

        let detail = format!("{subject}: {probe:?} by {reader:?} from {began_at:?} fails: {error}");
        Err(Failure::liveness(READS_ARE_FRESH, detail).into())
    }
}

impl RunningRead<'_> {
    fn has_crossed_change(&self) -> bool {
        self.oldest < self.subject.versions.borrow().latest
    }

    /// Returns true if a mount may show `observation` although no current version matches it.
    fn is_exempt(&self, observation: &Observation) -> bool {
        match observation {
            _ if self.reader == Reader::Client => false,
            // The mount cannot know whether its failed change has taken effect.
            _ if self.subject.is_abandoned.get() && self.reader.is_author_of(self.subject) => true,
            // POSIX lets a listing show both names of a concurrent rename, or neither.
            Observation::Names(names) => names.len() != 1 && self.has_crossed_change(),
            _ => false,
        }
    }
}
