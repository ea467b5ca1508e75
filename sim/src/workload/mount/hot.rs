//! A tree that mounts read all the time, and that changes rarely enough for them to hold leases.
//!
//! Each [`Subject`] has a directory of its own, and changes in one way. Reads run concurrently with
//! its changes, and [each is checked](crate::check::freshness) when it returns.

mod change;
mod hostile;
mod read;
mod subject;

pub use change::Writer;
pub use hostile::{Misconduct, RawHolder};
pub use read::Reader;
pub use subject::{ChangeKind, Subject};

use super::interface::{mount_settings, mount_with};
use super::kernel::Program;
use crate::check::verdict::{AnyError, Verdict};
use crate::cluster::Gateway;
use crate::workload::checked_user::CheckedUser;
use dfs_client::{Client, FileName, InodeId, Right};
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{CreateBucket, Principal};
use dfs_mount::{Errno, MountSettings};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// The rates of a holder's clock that leases tolerate, in percent of the leader's.
pub const CLOCK_RATES_PERCENT: RangeInclusive<u32> = 91..=109;

/// The name of the tree's directory and bucket.
const ROOT: &str = "hot";
const BUCKET_OWNER: &str = "publisher";
/// The memory for each mount's metadata. The whole tree fits.
const CACHE_BYTES: usize = 1 << 20;

/// One of the tree's mounts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HotMount {
    /// The holder of leases whose machine gets frozen and cut off.
    Holder,
    /// A holder on the administrator's machine.
    Peer,
    /// A mount without leases, on the administrator's machine.
    Plain,
    /// A holder whose user may list the tree, and read only where it has a grant.
    Guest,
}

impl HotMount {
    pub const ALL: [HotMount; 4] =
        [HotMount::Holder, HotMount::Peer, HotMount::Plain, HotMount::Guest];
}

/// The machines that use the tree.
#[derive(Clone, Copy)]
pub struct HotMachines<'w> {
    pub holder: CheckedUser<'w>,
    /// Also runs the plain client.
    pub admin: CheckedUser<'w>,
    /// An existing user who is no administrator. Also runs the hostile holders.
    pub guest: CheckedUser<'w>,
}

/// The tree, with the mounts and clients that use it.
pub struct HotTree<'w> {
    pub machines: HotMachines<'w>,
    pub bucket: InodeId,
    /// True if calls may fail because of injected faults.
    pub expects_faults: Cell<bool>,
    root: FileName,
    /// A gateway's client, which acts for the bucket's owner.
    gateway: Client,
    /// The first process of each running mount. A mount starts when it is needed.
    mounts: RefCell<BTreeMap<HotMount, Program<'w>>>,
    subject_count: Cell<u64>,
}

impl<'w> HotTree<'w> {
    /// Creates the tree without subjects. No fault may be active.
    pub async fn create(
        machines: HotMachines<'w>,
        gateway: &Gateway,
    ) -> Result<HotTree<'w>, AnyError> {
        let admin = machines.admin.user.client();
        let root = FileName::new(ROOT)?;
        admin.tree().make_directory(root.clone(), FileTime(1)).await?;

        admin.users().add(BUCKET_OWNER, None).await?;
        let request = CreateBucket {
            name: ROOT.parse()?,
            owner: Some(BUCKET_OWNER.to_owned()),
            adopts: true,
            has_locking: false,
            acl: Default::default(),
        };
        let bucket = admin.buckets().create(&request).await?.directory;
        let signer = admin.access_keys().create(Some(BUCKET_OWNER)).await?.info.signer();

        let tree = HotTree {
            machines,
            bucket,
            expects_faults: Cell::new(false),
            root,
            gateway: gateway.signed_by(&signer),
            mounts: RefCell::default(),
            subject_count: Cell::new(0),
        };
        admin.grants().grant(tree.root.clone(), tree.guest(), Right::List.broad()).await?;
        Ok(tree)
    }

    /// Starts a process in a mount, and mounts the tree first if necessary.
    pub async fn program(&self, mount: HotMount) -> Result<Program<'w>, Errno> {
        if let Some(program) = self.mounts.borrow().get(&mount) {
            return Ok(program.spawn());
        }

        let machine = self.machine_of(mount);
        let settings = MountSettings {
            uses_leases: mount != HotMount::Plain,
            inode_cache_bytes: CACHE_BYTES,
            ..mount_settings(&self.root)
        };
        let kernel = Box::pin(mount_with(machine.user, settings)).await.map_err(|error| {
            machine.shared.trace.record("hot", format_args!("{mount:?} does not start: {error}"));
            Errno::IO
        })?;

        let program = Program::first_on(machine, kernel);
        Ok(self.mounts.borrow_mut().entry(mount).or_insert(program).spawn())
    }

    /// Kills a mount once its running calls have ended. It does not return its leases.
    pub fn kill(&self, mount: HotMount) {
        self.machines.admin.shared.trace.record("hot", format_args!("{mount:?} is killed"));
        self.mounts.borrow_mut().remove(&mount);
    }

    /// Stops a mount as `umount` does.
    pub async fn unmount(&self, mount: HotMount) -> Verdict {
        let Some(program) = self.mounts.borrow_mut().remove(&mount) else { return Ok(()) };
        Ok(program.files().stop().await?)
    }

    /// Sets the rate of the clock by which a mount's machine counts the terms of its leases.
    pub fn set_clock_rate(&self, mount: HotMount, percent: u32) {
        let machine = self.machine_of(mount);
        machine.shared.trace.record("clock", format_args!("{mount:?} runs at {percent} %"));
        machine.user.wall_clock().set_rate_percent(percent);
    }

    fn machine_of(&self, mount: HotMount) -> CheckedUser<'w> {
        match mount {
            HotMount::Holder => self.machines.holder,
            HotMount::Peer | HotMount::Plain => self.machines.admin,
            HotMount::Guest => self.machines.guest,
        }
    }

    fn guest(&self) -> Principal {
        Principal::User(self.machines.guest.user.client().identity().name.clone())
    }
}

/// Converts an absolute path in the mounts to a name in the cluster.
fn full_name(path: &str) -> FileName {
    FileName::new(format!("{ROOT}{path}")).expect("the name is valid")
}
