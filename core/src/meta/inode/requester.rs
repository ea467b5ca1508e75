//! Finds the rights that the sender of a request has on directories, inodes and items of the trash.
//!
//! Rights are the union of the grants on a directory and above it. What has no name is judged by the present grants on the
//! marked directories that were above it. So a name that is used again gives no right on what had it before.

use super::{grants, inodes, mark};
use crate::id::InodeId;
use crate::limit::JUDGED_LINKS_MAX;
use crate::meta::record::{InodePlace, InodeRecord, MarkedDirectories, OldVersion, TrashItem, TrashRecord, UserRecord};
use crate::meta::state::{LINKS, TRASH, Transaction, USERS};
use crate::meta::table::{StateError, StateReader};
use crate::model::{ANONYMOUS, EVERYONE, Principal, Right, Rights, UserSettings};
use crate::name::NameBytes;
use crate::refusal::Refusal;
use std::collections::BTreeSet;

/// The user of requests without a key. No certificate and no grant can have this name.
pub const NOBODY: &str = "(anonymous)";

/// The sender of a request, with its groups.
#[derive(Clone, Debug)]
pub struct Requester {
    /// The name in its certificate, or the user of its access key.
    pub user: String,
    /// Its groups, without [`EVERYONE`]. They are not read for a privileged sender.
    pub groups: BTreeSet<String>,
    /// True for an administrator and for the cluster itself, which pass every check.
    pub is_privileged: bool,
    /// True if an administrator has disabled its user.
    pub is_disabled: bool,
    /// True for the user of a mirror, which has only its own grants.
    pub is_mirror: bool,
}

impl Requester {
    /// Reads the groups of a user.
    pub fn read(view: &dyn StateReader, user: &str, is_privileged: bool) -> Result<Requester, StateError> {
        let record = if is_privileged { None } else { USERS.get(view, user.to_owned())? };
        let UserRecord { groups, settings, .. } = record.unwrap_or_default();
        let UserSettings { is_disabled, is_mirror, .. } = *settings;
        Ok(Requester { user: user.to_owned(), groups, is_privileged, is_disabled, is_mirror })
    }

    /// Returns the caller of a log entry.
    pub fn of(tx: &Transaction<'_>) -> Result<Requester, StateError> {
        Ok(Requester::read(&tx.state, &tx.request.user, tx.request.is_privileged)?.signed(tx.request.is_signed))
    }

    /// Adds the group [`ANONYMOUS`] if the request comes through a gateway, because its sender could leave out the key.
    pub fn signed(mut self, is_signed: bool) -> Requester {
        self.groups.extend(is_signed.then(|| ANONYMOUS.to_owned()));
        self
    }

    /// Returns true if a grant to `principal` applies.
    pub fn is(&self, principal: &Principal) -> bool {
        match principal {
            Principal::User(user) => *user == self.user,
            Principal::Group(_) if self.is_mirror => false,
            Principal::Group(group) => (group == EVERYONE && self.user != NOBODY) || self.groups.contains(group),
        }
    }

    /// Returns the refusal for a right that it lacks on a name.
    pub fn lacks(&self, right: Right, name: NameBytes) -> Refusal {
        Refusal::AccessDenied { user: self.user.as_str().into(), right, name }
    }

    /// Returns the rights from the grants on a directory itself.
    pub fn granted_on(&self, view: &dyn StateReader, directory: InodeId) -> Result<Rights, StateError> {
        let own = grants::on(view, directory)?.0.into_iter().filter(|(principal, _)| self.is(principal));
        Ok(own.fold(Rights::NONE, |all, (_, rights)| all | rights))
    }

    /// Returns the rights in a directory of the tree.
    pub fn in_directory(&self, view: &dyn StateReader, directory: InodeId) -> Result<Rights, StateError> {
        if self.is_privileged {
            return Ok(Rights::ALL);
        }
        let marked = mark::above(view, directory)?.0;
        marked.into_iter().try_fold(Rights::NONE, |all, directory| Ok(all | self.granted_on(view, directory)?))
    }

    /// Returns the rights on what was below these marked directories. Those that are in the trash give none, because nobody
    /// can change their grants. The root is above everything, whether it was marked or not.
    pub fn below(&self, view: &dyn StateReader, marked: &MarkedDirectories) -> Result<Rights, StateError> {
        if self.is_privileged {
            return Ok(Rights::ALL);
        }
        let mut all = self.granted_on(view, InodeId::ROOT)?;
        for &directory in &marked.0 {
            let added = self.granted_on(view, directory)?.without(all);
            if !added.is_empty() && inodes::referred(view, directory)?.links() > 0 {
                all = all | added;
            }
        }
        Ok(all)
    }

    /// Returns the rights on an inode at its first name, or where it was last. The grants on a directory itself count.
    pub fn at_first_name(
        &self,
        view: &dyn StateReader,
        id: InodeId,
        record: &InodeRecord,
    ) -> Result<Rights, StateError> {
        match record.first_link() {
            _ if self.is_privileged => Ok(Rights::ALL),
            _ if record.links() == 0 => self.below(view, &mark::of_inode(view, id, record)?),
            Some(link) if record.version().is_some() => self.in_directory(view, link.directory),
            _ => self.in_directory(view, id),
        }
    }

    /// Returns the rights on a file at up to [`JUDGED_LINKS_MAX`] of its other names. They differ from those at the first name only
    /// if a grant was made after the link.
    pub fn at_other_names(
        &self,
        view: &dyn StateReader,
        id: InodeId,
        record: &InodeRecord,
    ) -> Result<Rights, StateError> {
        let InodePlace::Linked { count: 2.., .. } = record.place else { return Ok(Rights::NONE) };
        let key = |directory| (id, InodeId(directory), NameBytes::default());
        let links = LINKS.range(key(0)..key(u64::MAX)).keys(view, JUDGED_LINKS_MAX)?;
        let directories: BTreeSet<InodeId> = links.into_iter().map(|(_, directory, _)| directory).collect();
        directories.into_iter().try_fold(Rights::NONE, |all, directory| Ok(all | self.in_directory(view, directory)?))
    }

    /// Returns the rights at the place where a file had an old version.
    pub fn on_old_version(&self, view: &dyn StateReader, old: &OldVersion) -> Result<Rights, StateError> {
        self.below(view, &TRASH.referred(view, old.trash)?.marked)
    }

    /// Returns true if an item of the trash may be listed. A removed name is shown with the present state of its file, so the
    /// requester also needs a right where that is now.
    pub fn sees(&self, view: &dyn StateReader, item: &TrashRecord) -> Result<bool, StateError> {
        if !self.below(view, &item.marked)?.has(Right::List) {
            return Ok(false);
        }
        let (TrashItem::Entry(target), false) = (item.item, self.is_privileged) else { return Ok(true) };
        let Some(record) = inodes::get(view, target.inode())? else { return Ok(true) };
        Ok(!self.at_first_name(view, target.inode(), &record)?.is_empty())
    }
}
