//! Switches a command that runs as root to the service user.
//!
//! New files then belong to that user, and that user's symbolic links cannot redirect the command
//! to root's files. The switch affects only the calling thread and threads started later, so it
//! must happen before any other thread starts.

use dfs_client::failure::Failure;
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
        Owner {
            user: rustix::process::geteuid().as_raw(),
            group: rustix::process::getegid().as_raw(),
        }
    }

    /// Returns the user with this name, if there is one.
    pub fn named(name: &str) -> Option<Owner> {
        let account = nix::unistd::User::from_name(name).ok()??;
        Some(Owner { user: account.uid.as_raw(), group: account.gid.as_raw() })
    }
}

/// Returns the name of a user, or else its number.
pub fn user_name(user: u32) -> String {
    nix::unistd::User::from_uid(user.into())
        .ok()
        .flatten()
        .map_or_else(|| user.to_string(), |account| account.name)
}

/// The two users that a command switches between: the service user and its caller.
#[derive(Clone, Copy, Debug)]
pub struct Privileges {
    /// The user of the service.
    pub owner: Owner,
    /// The user who started the command.
    caller: Owner,
}

impl Privileges {
    /// Switches this thread to `owner` if the caller is root.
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

    /// Returns privileges that always stay with the service user, even if root ran the command.
    ///
    /// Use them for paths that the service user can change, which root must not trust.
    pub(super) fn of_owner(self) -> Privileges {
        Privileges { caller: self.owner, ..self }
    }

    /// Returns true if root started the command.
    pub fn is_root(self) -> bool {
        self.caller.user == 0
    }

    /// Returns true if root started the command, but it runs as an unprivileged service user.
    fn is_lowered(self) -> bool {
        self.is_root() && self.owner.user != 0
    }

    /// Runs `work` as the user who started the command.
    pub fn as_caller<T>(self, work: impl FnOnce() -> Result<T, Failure>) -> Result<T, Failure> {
        if !self.is_lowered() {
            return work();
        }

        act_as(self.caller)?;
        let outcome = work();
        act_as(self.owner).and(outcome)
    }

    /// Drops root privileges permanently, for child processes too.
    pub fn renounce(self) -> Result<(), Failure> {
        let user = Uid::from_raw(self.owner.user);
        let group = Gid::from_raw(self.owner.group);

        if self.is_lowered() {
            // Set the real, effective and saved ids, which leaves no way back to root.
            set_thread_res_gid(group, group, group).map_err(failed)?;
            set_thread_res_uid(user, user, user).map_err(failed)?;
        }
        Ok(())
    }
}

/// Sets this thread's effective ids. The real and saved user stay root, to allow switching back.
fn act_as(Owner { user, group }: Owner) -> Result<(), Failure> {
    // Become root first, because only root can switch to an arbitrary group.
    set_thread_res_uid(Uid::ROOT, Uid::ROOT, Uid::ROOT).map_err(failed)?;
    set_thread_res_gid(None, Gid::from_raw(group), None).map_err(failed)?;
    set_thread_res_uid(Uid::ROOT, Uid::from_raw(user), Uid::ROOT).map_err(failed)
}

/// Returns the error for a failed switch of the user or group id.
fn failed(cause: rustix::io::Errno) -> Failure {
    Failure::other(format_args!(
        "cannot change the user of this process: {}",
        io::Error::from(cause)
    ))
}
