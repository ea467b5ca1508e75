//! Decides the owner, mode, ACLs and extended attributes of each entry in a target.
//!
//! | | a new entry gets from its source | an existing entry gets |
//! |---|---|---|
//! | from or to this machine | the mode | no permission that its source lacks; in a mirror, the mode |
//! | within a cluster | everything | the same; in a mirror, all but the owner |
//! | between clusters, and with `archive` | everything | everything |
//!
//! Without `archive`, an existing root only closes to the users whom its source keeps out. An
//! upload without it adds no permission for another group than the source's, and neither does a
//! copy of a stored entry that has no owner.
//!
//! Deliberately absent: disks and networks.

use crate::entry::EntryAttributes;
use crate::save::SaveOptions;
use dfs_client::Preserve;
use dfs_client::report::Omissions;
use dfs_core::types::name::NameBytes;
use dfs_core::wire::metadata::{
    ACCESS_ACL, CAPABILITY_ATTRIBUTE, FileMode, FileOwner, is_acl, is_internal_attribute,
    is_privileged_attribute, is_security_label,
};
use rustix::process::{getegid, geteuid, getgroups};

const SET_ID_BITS: u32 = 0o6000;
pub(crate) const SET_GROUP_ID: u32 = 0o2000;
const STICKY: u32 = 0o1000;
const READ_BY_OTHERS: u32 = 0o044;
const OWNER_BITS: u32 = 0o700;
const GROUP_BITS: u32 = 0o070;
const OTHER_BITS: u32 = 0o007;
/// The label that SELinux gives every file. It can be changed, but not removed.
const SELINUX_LABEL: &str = "security.selinux";

/// Which attributes a transfer keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fidelity {
    /// All that `rsync -aHAXS` keeps.
    Archive,
    /// Those that a copy keeps by default.
    Plain,
}

/// Whether the transfer created a target directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TargetDirectory {
    New,
    Existing,
}

/// The rules by which one command copies attributes.
#[derive(Clone, Debug)]
pub struct Preservation {
    direction: Direction,
    is_archive: bool,
    /// What an existing or replaced entry gets from its source.
    existing: Preserve,
    user: LocalUser,
}

/// Where a command copies from and to.
#[derive(Clone, Copy, Debug)]
pub enum Direction {
    /// From this machine to a cluster.
    Upload,
    /// From a cluster to this machine.
    Download(SaveOptions),
    /// From a cluster to the same cluster.
    WithinCluster,
    /// From a cluster to another one.
    BetweenClusters,
}

/// The state of a directory after a transfer.
pub struct DirectoryGoal {
    pub attributes: EntryAttributes,
    /// The source's attributes that the directory does not get.
    pub omissions: Omissions,
}

/// The ids with which this process creates local files.
#[derive(Clone, Debug)]
struct LocalUser {
    ids: FileOwner,
    supplementary_groups: Vec<u32>,
}

impl LocalUser {
    fn of_process() -> LocalUser {
        let groups = getgroups().unwrap_or_default();
        LocalUser {
            ids: FileOwner { user: geteuid().as_raw(), group: getegid().as_raw() },
            supplementary_groups: groups.into_iter().map(|group| group.as_raw()).collect(),
        }
    }

    /// Returns as much of `owner` as chown(2) lets this user give to a file of `current`.
    fn assignable(&self, owner: FileOwner, current: FileOwner) -> FileOwner {
        let is_member =
            owner.group == self.ids.group || self.supplementary_groups.contains(&owner.group);
        match self.ids.user {
            0 => owner,
            user if user == current.user && is_member => FileOwner { user, group: owner.group },
            _ => current,
        }
    }
}

impl Preservation {
    /// Returns the rules of a copy. With `Fidelity::Archive`, it keeps all that `rsync -aHAXS`
    /// keeps.
    #[must_use]
    pub fn new(direction: Direction, fidelity: Fidelity) -> Preservation {
        let sets_all =
            fidelity == Fidelity::Archive || matches!(direction, Direction::BetweenClusters);
        let existing = if sets_all { Preserve::All } else { Preserve::Nothing };
        Preservation {
            direction,
            is_archive: fidelity == Fidelity::Archive,
            existing,
            user: LocalUser::of_process(),
        }
    }

    /// Returns the rules of a mirror, which also sets the modes of existing entries.
    pub(crate) fn for_mirror(self) -> Preservation {
        let existing = if self.existing == Preserve::All { Preserve::All } else { Preserve::Mode };
        Preservation { existing, ..self }
    }

    /// Returns what an existing or replaced entry gets from its source.
    pub(crate) fn existing(&self) -> Preserve {
        self.existing
    }

    /// Returns how local files are saved, or `None` if the target is a cluster.
    pub(crate) fn saving(&self) -> Option<SaveOptions> {
        if let Direction::Download(saving) = self.direction { Some(saving) } else { None }
    }

    /// True if a new entry gets its source's owner, ACLs and extended attributes.
    pub(crate) fn copies_everything(&self) -> bool {
        self.is_archive
            || matches!(self.direction, Direction::WithinCluster | Direction::BetweenClusters)
    }

    fn ignores_source(&self) -> bool {
        self.saving().is_some_and(|saving| saving.no_preserve)
    }

    fn withholds_privileges(&self) -> bool {
        self.saving().is_some_and(|saving| !saving.privileged)
    }

    /// Returns the mtime, owner and mode with which a copy of `source` is created.
    ///
    /// They give nobody more than the final attributes do, so the copy can be interrupted.
    pub(crate) fn initial(&self, source: &EntryAttributes) -> EntryAttributes {
        let EntryAttributes { modified, mode, owner, .. } = *source;
        let mut initial = EntryAttributes { modified, mode, ..EntryAttributes::default() };

        if let Some(saving) = self.saving() {
            // A local entry belongs to this user at first, so keep an archive's entry private.
            let private = |mode| FileMode::from(u32::from(mode) & OWNER_BITS);
            initial.mode = saving.mode(if self.is_archive { mode.map(private) } else { mode });
        } else if self.copies_everything() {
            // Give the group no more than others: its bits become the mask of an inherited ACL.
            let limit = |mode: u32| mode & (!GROUP_BITS | (mode & OTHER_BITS) << 3);
            initial.mode = mode.map(|mode| limit(mode.into()).into());
            initial.owner = owner;
        }
        initial
    }

    /// Returns the final attributes of a new entry, which was created with `current`.
    pub(crate) fn of_new(
        &self,
        source: &EntryAttributes,
        current: &EntryAttributes,
    ) -> EntryAttributes {
        match self.direction {
            _ if self.copies_everything() => self.merge(source, current, Preserve::All),
            // Undo the umask.
            Direction::Download(_) => self.merge(source, current, Preserve::Mode),
            _ => self.of_existing(source, current),
        }
    }

    /// Returns the attributes that an entry with `current` gets while it keeps its inode.
    pub(crate) fn of_existing(
        &self,
        source: &EntryAttributes,
        current: &EntryAttributes,
    ) -> EntryAttributes {
        let mut entry = self.merge(source, current, self.existing);
        remove_bits(&mut entry, self.withheld_bits(source, current));
        entry
    }

    /// Decides the final attributes of the directory at `path`, which may be the root.
    pub(crate) fn of_directory(
        &self,
        path: &NameBytes,
        source: &EntryAttributes,
        current: &EntryAttributes,
        target: TargetDirectory,
    ) -> DirectoryGoal {
        if path.is_empty() && target == TargetDirectory::Existing && !self.is_archive {
            let attributes = self.of_existing_root(source, current);
            // Do not count the owner: the advice to use `--archive` could give a home away.
            let omissions = Omissions { owners: 0, ..self.omissions(source, Some(&attributes)) };
            return DirectoryGoal { attributes, omissions };
        }

        let attributes = if target == TargetDirectory::New {
            self.of_new(source, current)
        } else {
            self.of_existing(source, current)
        };
        let outcome = if self.may_change_mode(current) { &attributes } else { current };
        DirectoryGoal { omissions: self.omissions(source, Some(outcome)), attributes }
    }

    /// Closes an existing root to the classes of users that `source` keeps out.
    ///
    /// It may hold other people's files, so they keep their other permissions. A sticky directory,
    /// such as `/tmp`, stays as it is.
    fn of_existing_root(
        &self,
        source: &EntryAttributes,
        current: &EntryAttributes,
    ) -> EntryAttributes {
        let mut root = EntryAttributes { modified: None, ..current.clone() };
        let is_shared = current.mode.is_some_and(|mode| u32::from(mode) & STICKY != 0);
        if is_shared || self.ignores_source() || !self.may_change_mode(current) {
            return root;
        }

        if let Some(limit) = mode_limit(source, current) {
            let closed_classes =
                [GROUP_BITS, OTHER_BITS].into_iter().filter(|bits| limit & bits == 0);
            remove_bits(&mut root, closed_classes.sum());
        }
        root
    }

    /// False for a local entry of another user.
    fn may_change_mode(&self, current: &EntryAttributes) -> bool {
        let user = self.user.ids.user;
        self.saving().is_none() || user == 0 || current.owner.is_none_or(|owner| owner.user == user)
    }

    /// True if only a new file can take from others the permission to read that `goal` denies.
    pub(crate) fn cannot_close(&self, current: &EntryAttributes, goal: &EntryAttributes) -> bool {
        let readers =
            |entry: &EntryAttributes| entry.posix_mode().map_or(0, u32::from) & READ_BY_OTHERS;
        !self.may_change_mode(current) && readers(current) & !readers(goal) != 0
    }

    /// Returns the part of a directory's final `attributes` to set after its last entry.
    ///
    /// That is usually only the mtime, so a change that its owner makes meanwhile is not undone.
    pub(crate) fn remaining(
        &self,
        attributes: EntryAttributes,
        current: &EntryAttributes,
    ) -> EntryAttributes {
        // A transfer makes a local directory writable while it changes the entries.
        let is_made_writable = self.saving().is_some()
            && current.mode.is_some_and(|mode| u32::from(mode) & OWNER_BITS != OWNER_BITS);

        if is_made_writable || attributes.changes_more_than_time(current) {
            attributes
        } else {
            attributes.time()
        }
    }

    /// Returns the attributes of a new local file with `current` that replaces one with `old`.
    ///
    /// `current` already has as much of the old owner as this user could set. In a cluster, the
    /// commit decides this.
    pub(crate) fn of_replacement(
        &self,
        source: &EntryAttributes,
        old: &EntryAttributes,
        current: &EntryAttributes,
    ) -> EntryAttributes {
        let mut file =
            EntryAttributes { mode: old.mode.map(FileMode::without_set_id), ..current.clone() };
        file.copy_extended(old, |name| {
            name == ACCESS_ACL || self.user.ids.user == 0 && is_security_label(name)
        });
        if file.owner != old.owner {
            file.narrow(old);
        }

        if self.existing == Preserve::Nothing && source.mode.is_some() && !self.ignores_source() {
            file.narrow(source);
        }
        self.of_existing(source, &file)
    }

    /// True if a file with `old` may be replaced by a hard link to a file with `first`.
    pub(crate) fn may_link(&self, first: &EntryAttributes, old: &EntryAttributes) -> bool {
        match self.existing {
            Preserve::All => true,
            Preserve::Mode => first.owner == old.owner,
            Preserve::Nothing => {
                first.owner == old.owner && !first.allows_more_than(old) && set_id_bits(first) == 0
            }
        }
    }

    /// Returns `current` with the source's mtime, and with the attributes that `preserve` names.
    fn merge(
        &self,
        source: &EntryAttributes,
        current: &EntryAttributes,
        preserve: Preserve,
    ) -> EntryAttributes {
        let modified = source.modified.filter(|_| !self.ignores_source());
        let mut entry = EntryAttributes { modified, ..current.clone() };
        if self.ignores_source() {
            return entry;
        }
        if preserve == Preserve::Nothing {
            // A directory keeps the bits that its owner needs, and those that restrict or inherit.
            let kept_bits = STICKY | if entry.is_directory { OWNER_BITS | SET_ID_BITS } else { 0 };
            if let Some(limit) = mode_limit(source, current) {
                remove_bits(&mut entry, !(limit | kept_bits));
            }
            return entry;
        }

        if preserve == Preserve::All {
            entry.owner = self.assignable_owner(source, current);
        }
        if source.mode.is_some() {
            self.copy_permissions(source, &mut entry);
        }
        // A directory without a group takes part in that of a set-group-ID one, as with cp(1).
        if entry.is_directory && source.owner.is_none() && self.leaves_group_to_cluster(source) {
            let inherited_bit = current.mode.map_or(0, u32::from) & SET_GROUP_ID;
            entry.mode = entry.mode.map(|mode| (u32::from(mode) | inherited_bit).into());
        }
        if self.copies_everything() {
            entry
                .copy_extended(source, |name| name != ACCESS_ACL && !is_privileged_attribute(name));
        }

        // If the source's group could not be set, do not give its permissions to another group.
        let lacks_group = source
            .owner
            .zip(entry.owner)
            .is_some_and(|(source, entry)| source.group != entry.group);
        if preserve == Preserve::All && lacks_group {
            entry.narrow(source);
        }

        if self.may_copy_privileges(source, &entry) {
            if self.copies_everything() {
                let has_label = source.extended_value(SELINUX_LABEL).is_some();
                entry.copy_extended(source, |name| {
                    is_privileged_attribute(name) && (has_label || name != SELINUX_LABEL)
                });
            }
        } else {
            withhold_privileges(&mut entry, current);
        }
        entry
    }

    /// True if the cluster chooses the group of a copy whose mode was meant for another one.
    pub(crate) fn leaves_group_to_cluster(&self, source: &EntryAttributes) -> bool {
        match self.direction {
            Direction::Upload => !self.is_archive && source.owner.is_some(),
            Direction::WithinCluster | Direction::BetweenClusters => source.owner.is_none(),
            Direction::Download(_) => false,
        }
    }

    /// Returns the bits of the source's mode that `copy` must not gain, because of its group.
    pub(crate) fn withheld_bits(&self, source: &EntryAttributes, copy: &EntryAttributes) -> u32 {
        let has_other_group = copy
            .owner
            .is_some_and(|copy| source.owner.is_none_or(|source| source.group != copy.group));

        if self.leaves_group_to_cluster(source) && has_other_group {
            source.group_privileges() & !copy.posix_mode().map_or(0, u32::from)
        } else {
            0
        }
    }

    /// Returns the source's owner, as far as an entry with `current` can get it.
    fn assignable_owner(
        &self,
        source: &EntryAttributes,
        current: &EntryAttributes,
    ) -> Option<FileOwner> {
        match (self.direction, source.owner) {
            (Direction::Download(_), Some(owner)) => {
                Some(self.user.assignable(owner, current.owner.unwrap_or(self.user.ids)))
            }
            _ => source.owner.or(current.owner),
        }
    }

    /// Gives `entry` the source's mode, and its access ACL if ACLs are copied.
    fn copy_permissions(&self, source: &EntryAttributes, entry: &mut EntryAttributes) {
        let Some(mode) = mode_limit(source, entry) else { return };
        entry.mode = source.mode;

        if self.copies_everything() {
            entry.copy_extended(source, |name| name == ACCESS_ACL);
        } else if let Some(acl) = entry.acl() {
            entry.set_acl(&acl.with_mode(mode.into()));
        }
    }

    /// True if `entry` may get the source's set-ID bits and privileged extended attributes.
    ///
    /// A program must not run as a third user, whose file it has merely replaced. In an archive,
    /// it must not run as the caller in place of its owner either.
    fn may_copy_privileges(&self, source: &EntryAttributes, entry: &EntryAttributes) -> bool {
        let belongs_to_caller = entry
            .owner
            .is_none_or(|owner| self.saving().is_some() && owner.user == self.user.ids.user);
        let has_source_owner = entry.owner == source.owner;
        let needs_source_owner = self.is_archive && source.owner.is_some();

        !self.withholds_privileges()
            && (entry.is_directory
                || has_source_owner
                || (belongs_to_caller && !needs_source_owner))
    }

    /// Counts the attributes of `source` that its copy lacks.
    ///
    /// `copy` has the final attributes of an existing entry, if they are known.
    pub(crate) fn omissions(
        &self,
        source: &EntryAttributes,
        copy: Option<&EntryAttributes>,
    ) -> Omissions {
        if self.ignores_source() {
            return Omissions::default();
        }

        let blank = EntryAttributes::default();
        let preserve = if self.copies_everything() { Preserve::All } else { Preserve::Mode };
        let new_entry = self.merge(source, &blank, preserve);
        let copy = copy.unwrap_or(&new_entry);
        let lacks = |is_selected: fn(&str) -> bool| {
            let mut attributes = source.extended.iter().flat_map(|extended| &extended.0);
            attributes.any(|(name, value)| {
                is_selected(name)
                    && name != SELINUX_LABEL
                    && !is_internal_attribute(name)
                    && copy.extended_value(name) != Some(value)
            })
        };

        // A user who copies her own files from or to this machine loses no owner.
        let is_own = !self.copies_everything()
            && source.owner == Some(self.user.ids)
            && self.withheld_bits(source, copy) == 0;
        let lacks_owner = source.owner.is_some() && source.owner != copy.owner && !is_own;
        let lacks_set_id = set_id_bits(source) & !set_id_bits(copy) != 0;

        Omissions {
            owners: lacks_owner.into(),
            acls: lacks(is_acl).into(),
            extended_attributes: lacks(|name| !is_acl(name) && !is_privileged_attribute(name))
                .into(),
            privileges: (lacks_set_id || lacks(is_privileged_attribute)).into(),
            directory_modes: copy.is_more_open_than(source).into(),
            unsupported: source.has_unsupported.into(),
            hard_links: 0,
        }
    }
}

impl EntryAttributes {
    /// Returns the mode bits that give the group more than others, also on a directory's entries.
    pub(crate) fn group_privileges(&self) -> u32 {
        let mode = self.mode.map_or(0, u32::from);
        let inheritance = if self.is_directory { SET_GROUP_ID } else { 0 };
        mode & (GROUP_BITS & !(mode << 3) | inheritance)
    }
}

/// Returns the bits that chmod(2) may leave on `copy`. The source's mask is only safe for its ACL.
fn mode_limit(source: &EntryAttributes, copy: &EntryAttributes) -> Option<u32> {
    let (safe_mode, posix_mode) = source.mode.zip(source.posix_mode())?;
    let has_same_acl = source.acl() == copy.acl().map(|acl| acl.with_mode(posix_mode));
    Some(if has_same_acl { posix_mode } else { safe_mode }.into())
}

/// Clears bits of an entry's mode, as chmod(2) does.
pub(crate) fn remove_bits(entry: &mut EntryAttributes, bits: u32) {
    let default =
        if entry.is_directory { FileMode::DEFAULT_DIRECTORY } else { FileMode::DEFAULT_FILE };
    let old_mode = entry.posix_mode().unwrap_or(default);
    let mode = FileMode::from(u32::from(old_mode) & !bits);
    if mode == old_mode {
        return;
    }

    let acl = entry.acl();
    entry.mode = Some(mode);
    if let Some(acl) = acl {
        entry.set_acl(&acl.with_mode(mode));
    }
}

fn set_id_bits(attributes: &EntryAttributes) -> u32 {
    attributes.mode.map_or(0, u32::from) & SET_ID_BITS
}

/// Removes the privileges that `entry` would gain over `current`, or pass on to other users.
fn withhold_privileges(entry: &mut EntryAttributes, current: &EntryAttributes) {
    let kept_bits = if current.is_directory {
        // Keep set-group-ID, so that new entries still inherit the directory's group.
        set_id_bits(current) & SET_GROUP_ID
    } else if entry.permissions() == current.permissions() {
        set_id_bits(current) & set_id_bits(entry)
    } else {
        if let Some(extended) = &mut entry.extended {
            extended.0.remove(CAPABILITY_ATTRIBUTE);
        }
        0
    };
    entry.mode = entry.mode.map(|mode| (u32::from(mode.without_set_id()) | kept_bits).into());
}

#[cfg(test)]
mod tests;
