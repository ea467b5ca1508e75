//! Lets a command that root has started work as the user of the service.
//!
//! Its files then belong to that user, and no link that this user has made can lead it to a file of root. The ids are those of the calling
//! thread, and threads inherit them, so they are lowered before any other thread starts.

use dfs_client::failure::{Failure, FailureKind};
use rustix::fs::{Gid, Uid};
use rustix::thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid};
use std::io;

/// The user and the group of the service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    /// The user id.
    pub user: u32,
    /// The group id.
    pub group: u32,
}

impl Owner {
    /// Returns the effective ids of this thread.
    pub fn of_process() -> Owner {
        Owner { user: rustix::process::geteuid().as_raw(), group: rustix::process::getegid().as_raw() }
    }

    /// Returns the user with this name, if there is one.
    pub fn named(name: &str) -> Option<Owner> {
        let found = nix::unistd::User::from_name(name).ok()??;
        Some(Owner { user: found.uid.as_raw(), group: found.gid.as_raw() })
    }
}

/// Returns the name of a user, or else its number.
pub fn user_name(user: u32) -> String {
    nix::unistd::User::from_uid(user.into()).ok().flatten().map_or_else(|| user.to_string(), |found| found.name)
}

/// The ids of a thread that works as the owner of a machine's directory.
#[derive(Clone, Copy, Debug)]
pub struct Privileges {
    /// The user of the service.
    pub owner: Owner,
    caller: Owner,
}

impl Privileges {
    /// Continues as `owner` if the caller is root.
    pub fn lower(owner: Owner) -> Result<Privileges, Failure> {
        let privileges = Privileges { owner, caller: Owner::of_process() };
        if privileges.is_lowered() {
            set_thread_groups(&[]).map_err(failed)?;
            act_as(owner)?;
        }
        Ok(privileges)
    }

    /// Returns privileges that never change the ids of a thread.
    pub(super) fn unchanged() -> Privileges {
        Privileges { owner: Owner::of_process(), caller: Owner::of_process() }
    }

    /// Returns privileges without those of the caller, for a path that the owner could have chosen.
    pub(super) fn of_owner(self) -> Privileges {
        Privileges { caller: self.owner, ..self }
    }

    /// Returns true if root has started the command.
    pub fn is_root(self) -> bool {
        self.caller.user == 0
    }

    fn is_lowered(self) -> bool {
        self.is_root() && self.owner.user != 0
    }

    /// Runs `work` as the user who has started the command.
    pub fn as_caller<T>(self, work: impl FnOnce() -> Result<T, Failure>) -> Result<T, Failure> {
        if !self.is_lowered() {
            return work();
        }
        act_as(self.caller)?;
        let outcome = work();
        act_as(self.owner).and(outcome)
    }

    /// Gives up the way back to root, also for child processes.
    pub fn renounce(self) -> Result<(), Failure> {
        let (user, group) = (Uid::from_raw(self.owner.user), Gid::from_raw(self.owner.group));
        if self.is_lowered() {
            set_thread_res_gid(group, group, group)
                .and_then(|()| set_thread_res_uid(user, user, user))
                .map_err(failed)?;
        }
        Ok(())
    }
}

fn act_as(Owner { user, group }: Owner) -> Result<(), Failure> {
    // Only root can choose any group.
    set_thread_res_uid(Uid::ROOT, Uid::ROOT, Uid::ROOT).map_err(failed)?;
    set_thread_res_gid(None, Gid::from_raw(group), None).map_err(failed)?;
    set_thread_res_uid(Uid::ROOT, Uid::from_raw(user), Uid::ROOT).map_err(failed)
}

fn failed(cause: rustix::io::Errno) -> Failure {
    Failure::new(FailureKind::Other, format_args!("cannot change the user of this process: {}", io::Error::from(cause)))
}
