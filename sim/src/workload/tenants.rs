//! Tenants: users without administrator rights, who test access control and quotas.
//!
//! They work in a few directories, whose grants, quotas and locations an administrator keeps
//! changing.
//!
//! There are two top-level directories, the *areas*. Each has two subdirectories, the *rooms*,
//! which have quotas and contain the files. A *slot* is a path at which a room can be. The
//! administrator swaps rooms between slots, even across areas, so that a path gets different grants
//! and a directory gets a different parent.
//!
//! The owner has all rights on both areas. The guest and the intruder send raw requests of every
//! kind, regardless of their current rights. They know all names and ids, and steal the owner's
//! secrets. At some point the guest is locked out. [`model`] checks every reply.

mod administration;
mod crowd;
mod file;
mod history;
mod lock_out;
mod model;
mod probe;
mod secret;
mod tenant;
mod theft;

pub use crowd::UploadBurst;
pub use lock_out::LockOut;

use crate::check::verdict::{AnyError, Verdict};
use crate::cluster::User;
use crate::workload::checked_user::{CheckedUser, SharedRecords};
use crate::workload::work_gate::WorkGate;
use crate::world::random::Random;
use dfs_core::types::id::InodeId;
use dfs_core::wire::metadata::QuotaAmount;
use file::StoredFile;
use futures_util::future::try_join_all;
use lock_out::Leftovers;
use model::{AREAS, Directory, ROOMS, RightsModel};
use std::cell::{Cell, OnceCell, RefCell};
use std::time::Duration;
use tenant::Tenant;

pub const NAMES_STAY_SECRET: &str = "names-stay-secret";
pub const BYTES_STAY_SECRET: &str = "bytes-stay-secret";
pub const CHANGES_NEED_RIGHTS: &str = "changes-need-rights";
pub const STOLEN_IDS_ARE_USELESS: &str = "stolen-ids-are-useless";
pub const GRANTS_WORK: &str = "grants-work";
pub const REVOKED_USERS_STAY_OUT: &str = "revoked-users-stay-out";
pub const QUOTAS_HOLD: &str = "quotas-hold";
pub const USAGE_MATCHES_LISTINGS: &str = "usage-matches-listings";

const OWNER: &str = "alice";
const GUEST: &str = "bob";
const INTRUDER: &str = "mallory";

/// The user names in the tenants' certificates.
pub const TENANTS: [&str; 3] = [OWNER, GUEST, INTRUDER];

/// How fast the tenants and their administrator work.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    /// Maximum pause between two steps of a tenant or of the administrator.
    pub pause: Duration,
    /// Probability of each rare event (a burst of uploads, locking a user out) per administrator
    /// step, in parts per million.
    pub rare_ppm: u32,
}

/// The tenants of a run, their directories and their files.
pub struct Tenants<'w> {
    admin: &'w User,
    /// The machines of the [`TENANTS`].
    users: Vec<&'w User>,
    shared: &'w SharedRecords,
    /// The top-level test directories.
    areas: [InodeId; AREAS],
    /// The subdirectories of the areas. They have quotas, and contain the files.
    rooms: [InodeId; ROOMS],
    model: RefCell<RightsModel>,
    /// The files whose creation was acknowledged.
    files: RefCell<Vec<StoredFile>>,
    /// The ceiling on each subdirectory's usage: its quota, or its usage when the quota was set,
    /// whichever is higher.
    ceilings: RefCell<[QuotaAmount; ROOMS]>,
    /// The tokens and the request that the guest prepared before it was locked out.
    leftovers: OnceCell<Leftovers>,
    /// Number of upload bursts so far. Each gets its own directory.
    burst_count: Cell<u64>,
}

impl<'w> Tenants<'w> {
    /// Adds the users, and creates their directories with some grants and files.
    ///
    /// The last entries of `users` must be the [`TENANTS`].
    pub async fn start(
        admin: CheckedUser<'w>,
        users: &[&'w User],
        random: &mut Random,
    ) -> Result<Self, AnyError> {
        let mut tenants = Tenants {
            admin: admin.user,
            users: users[users.len() - TENANTS.len()..].to_vec(),
            shared: admin.shared,
            // These ids are placeholders until `set_up` creates the directories.
            areas: [InodeId::ROOT; AREAS],
            rooms: [InodeId::ROOT; ROOMS],
            model: RefCell::default(),
            files: RefCell::default(),
            ceilings: RefCell::default(),
            leftovers: OnceCell::new(),
            burst_count: Cell::new(0),
        };

        tenants.set_up(random).await?;
        for _ in 0..ROOMS {
            tenants.tenant(OWNER).upload(random).await?;
        }
        Ok(tenants)
    }

    /// Runs the tenants and the administrator until `gate` stops the work.
    ///
    /// No request is in flight while the gate is closed, so a metadata recovery loses none of their
    /// changes.
    pub async fn run(&self, mut random: Random, gate: &WorkGate, pace: Pace) -> Verdict {
        // `None` stands for the administrator.
        let actors = TENANTS.map(Some).into_iter().chain([None]).map(|name| {
            let mut random = random.fork();
            gate.work(async move {
                loop {
                    gate.rest(Duration::from_millis(
                        random.within(0..=pace.pause.as_millis() as u64),
                    ))
                    .await;
                    if gate.is_over.get() {
                        return Verdict::Ok(());
                    }

                    match name {
                        Some(name) => self.tenant(name).step(&mut random).await?,
                        None => self.administer(&mut random, pace.rare_ppm).await?,
                    }
                }
            })
        });

        try_join_all(actors).await.map(drop)
    }

    /// Checks the quotas and the usage totals, and that a locked-out user stays out. No fault may
    /// be active.
    pub async fn finish(self) -> Verdict {
        // A room is a test subdirectory, and its ceiling is the highest usage that its quota
        // allows.
        for room in 0..ROOMS {
            self.check_ceiling(room).await?;
        }

        self.check_usage().await?;
        self.check_lock_out().await
    }

    fn tenant(&self, name: &'static str) -> Tenant<'_> {
        let index = TENANTS
            .iter()
            .position(|tenant| *tenant == name)
            .expect("this is the name of a tenant");
        Tenant { name, user: self.users[index], all: self }
    }

    fn id_of(&self, directory: Directory) -> InodeId {
        match directory {
            Directory::Area(area) => self.areas[area],
            Directory::Room(room) => self.rooms[room],
        }
    }
}
