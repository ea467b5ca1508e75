//! A mount in the model: the real cache, and a kernel that borrows names from it.

use super::*;

/// The version of each file that a program would get without a request.
pub type Answers = [Option<u64>; FILES.len()];

#[derive(Clone, Hash)]
pub struct Mount {
    pub cache: LeaseCache,
    /// The holder for which the mount has not sent `EndLeases` yet.
    pub holder: Option<HolderId>,
    pub has_epoch: bool,
    pub cache_answers: Answers,
    /// The running changes, by the index of their action.
    pub changes: BTreeMap<usize, OwnChange>,
    listing: Option<KernelListing>,
}

/// A reply to a listing, with names that the kernel may cache.
#[derive(Clone, Hash)]
struct KernelListing {
    kernel_lease: KernelLease,
    answers: Answers,
    leased_at: Duration,
    /// Absent until the kernel has started its timers.
    expires_at: Option<Duration>,
    is_confirmed: bool,
}

impl Mount {
    pub fn new() -> Mount {
        Mount {
            cache: LeaseCache::new(usize::MAX),
            holder: None,
            has_epoch: false,
            cache_answers: Answers::default(),
            changes: BTreeMap::new(),
            listing: None,
        }
    }

    pub fn start(&mut self, id: HolderId, sent_at: Duration) {
        self.cache.handle_started(id, sent_at);
        self.holder = Some(id);
    }

    /// Reads all files from the cache, and expires the kernel's names.
    pub fn refresh(&mut self, now: Duration) {
        self.has_epoch = self.cache.header(now).is_some();
        self.cache_answers =
            FILES.map(|file| match self.cache.find(file.inode(), now).ok()?.entry {
                Some(ListEntry::File(info)) => Some(info.commit.0),
                entry => panic!("the cache has {entry:?} for {file:?}"),
            });

        // The protocol assumes that the kernel starts its timers within this time, or never.
        let delay_max = KERNEL_LEASE_MAX - KERNEL_NAME_TIME - KERNEL_TIMER_SLACK;
        self.listing.take_if(|listing| match listing.expires_at {
            Some(end) => now >= end,
            None => now > listing.leased_at + delay_max,
        });
    }

    pub fn begin_change(&mut self, action: usize, file: File, now: Duration) -> OwnChange {
        // The cache leaves it to the mount to keep its kernel coherent with its own changes.
        if let Some(listing) = &mut self.listing {
            listing.answers[file as usize] = None;
        }

        let targets = [FileTarget::Inode(file.inode())];
        let change = self.cache.begin_change(request_id(action), &targets, now).unwrap();
        self.changes.insert(action, change.clone());
        change
    }

    /// Replies to the kernel from a listing that was read at the start.
    pub fn lease_to_kernel(&mut self, now: Duration) {
        let Some(kernel_lease) = self.cache.lease_to_kernel(DIRECTORY, None, now) else { return };
        let answers = FILES.map(|file| self.cache.covers(DIRECTORY, &file.info(0)).then_some(0));
        self.listing = Some(KernelListing {
            kernel_lease,
            answers,
            leased_at: now,
            expires_at: None,
            is_confirmed: false,
        });
    }

    pub fn has_unconfirmed_kernel_lease(&self) -> bool {
        self.listing.as_ref().is_some_and(|listing| !listing.is_confirmed)
    }

    /// Starts the kernel's timers, or confirms that they were started.
    pub fn advance_kernel_lease(&mut self, now: Duration) {
        let listing = self.listing.as_mut().unwrap();
        if listing.expires_at.is_none() {
            listing.expires_at = Some(now + listing.kernel_lease.validity + KERNEL_TIMER_SLACK);
        } else {
            self.cache.confirm_kernel_lease(listing.kernel_lease.id, now);
            listing.is_confirmed = true;
        }
    }

    pub fn kernel_answers(&self) -> Answers {
        match &self.listing {
            Some(KernelListing { answers, expires_at: Some(_), .. }) => *answers,
            _ => Answers::default(),
        }
    }
}
