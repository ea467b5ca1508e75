//! Decides what a caller may do. Nothing outside this folder and [`Requester`] judges by grants.
//!
//! An [`Access`] is one caller in one view of the state. A log entry is checked in the state to which it is applied, and a
//! query in the state that it reads. So no change can come between a check and what it allows.
//!
//! Without a right, a name is refused with [`Refusal::AccessDenied`], whether it exists or not. An id is refused as if it did not
//! exist, unless the caller has another right there.
//!
//! Deliberately absent: grants that deny, grants on files, and any use of the mode bits and owners of inodes.

pub mod bucket;
pub mod bucket_setting;
pub mod change;
pub mod credential;
pub mod grant;
pub mod key;
mod listing;
mod lock;
pub mod lost_claim;
pub mod mirror;
mod object;
mod past;
mod permit;
mod query;
mod reference;
mod reserved_name;
mod snapshot;
mod upload;
mod usage;
pub mod user;
mod way;

use crate::format::FormatLevel;
use crate::meta::inode::past_file::PastFile;
pub use permit::Permit;

use crate::id::{InodeId, Revision, Role};
use crate::meta::cluster::{access_key, revocation};
use crate::meta::inode::requester::{NOBODY, Requester};
use crate::meta::inode::{description, inodes, version};
use crate::meta::record::Caller;
use crate::meta::table::{MetadataError, StateError, StateReader};
use crate::meta::tree::path;
use crate::model::{BucketRefusal, FilePath, FileTarget, OBSERVERS, Revoked, Right, Rights, Signer};
use crate::name::{FileName, NameBytes};
use crate::refusal::Refusal;

/// What one caller may do in one view of the state. Its public methods are the queries of clients.
pub struct Access<'v> {
    pub(super) view: &'v dyn StateReader,
    requester: Requester,
    /// False for a client whose build does not know snapshots, and could not list them completely.
    knows_snapshots: bool,
}

/// Returns the user whose rights a caller has. Fails if its access key is revoked.
pub(super) fn user_of(view: &dyn StateReader, caller: &Caller) -> Result<String, MetadataError> {
    match caller {
        Caller::Signed { signer: Signer::Anonymous, .. } => Ok(NOBODY.to_owned()),
        Caller::Signed { signer: Signer::Key(id, salt), .. } => match access_key::usable(view, id)?.info {
            info if info.salt == *salt => Ok(info.user),
            _ => Err(BucketRefusal::NoSuchAccessKey.into()),
        },
        _ => Ok(caller.name().to_owned()),
    }
}

/// How far a path leads.
struct Descent {
    /// The directory with the whole path, if there is one.
    directory: Option<InodeId>,
    /// The rights in the last directory on the path that exists.
    rights: Rights,
}

impl<'v> Access<'v> {
    /// Reads the groups of a caller.
    ///
    /// # Errors
    /// [`Refusal::Revoked`] if the user was removed, [`Refusal::UserDisabled`], [`BucketRefusal::NoSuchAccessKey`].
    pub fn of(view: &'v dyn StateReader, caller: &Caller) -> Result<Access<'v>, MetadataError> {
        let user = user_of(view, caller)?;
        if *caller != Caller::Cluster && revocation::is_revoked(view, &Revoked::User(user.clone()))? {
            return Err(Refusal::Revoked.into());
        }
        let requester = Requester::read(view, &user, caller.is_privileged())?;
        if requester.is_disabled {
            return Err(Refusal::UserDisabled { user }.into());
        }
        Ok(Access::with(view, requester.signed(matches!(caller, Caller::Signed { .. }))))
    }

    fn with(view: &'v dyn StateReader, requester: Requester) -> Access<'v> {
        Access { view, requester, knows_snapshots: true }
    }

    /// Returns this access for a client whose build supports format levels only up to `level`.
    #[must_use]
    pub fn up_to(&self, level: FormatLevel) -> Access<'v> {
        Access { knows_snapshots: level >= FormatLevel::SECOND, ..Access::with(self.view, self.requester.clone()) }
    }

    /// Returns the name of the user whose rights the caller has.
    #[must_use]
    pub fn user(&self) -> &str {
        &self.requester.user
    }

    /// Checks that the caller is an administrator, or the cluster itself.
    ///
    /// # Errors
    /// [`Refusal::NotPermitted`].
    pub fn require_admin(&self) -> Result<(), Refusal> {
        if self.requester.is_privileged { Ok(()) } else { Err(Refusal::NotPermitted) }
    }

    /// Checks that the caller may see the state of the cluster.
    ///
    /// # Errors
    /// [`Refusal::NotObserver`].
    pub fn require_observer(&self) -> Result<(), Refusal> {
        if self.is_observer() { Ok(()) } else { Err(Refusal::NotObserver { user: self.requester.user.clone() }) }
    }

    fn is_observer(&self) -> bool {
        let is_host = self.requester.user.split_once('/').is_some_and(|(role, _)| role == Role::Host.word());
        self.requester.is_privileged || self.requester.groups.contains(OBSERVERS) || is_host
    }

    /// Returns true if the caller may use what belongs to `user`.
    pub(super) fn owns(&self, user: &str) -> bool {
        self.requester.is_privileged || self.requester.user == user
    }

    /// Checks that the caller has rights on a file or directory. The grants on a directory itself count.
    pub(super) fn require(&self, target: &FileTarget, needed: impl Into<Rights>) -> Result<Permit, MetadataError> {
        let (needed, permit) = (needed.into(), self.permit(target)?);
        match (needed.without(permit.rights).iter().next(), target) {
            (None, _) => Ok(permit),
            (Some(right), FileTarget::Path(path)) => Err(self.deny(path.start, path.name.as_bytes(), right)),
            (Some(_), _) if permit.rights.is_empty() && !self.is_on_the_way(target)? => Err(Refusal::NotFound.into()),
            (Some(right), FileTarget::Inode(id) | FileTarget::Revision(Revision { inode: id, .. })) => {
                Err(self.requester.lacks(right, self.shown_name(*id, permit)?).into())
            }
        }
    }

    /// Checks that the caller has rights in the directory that has a name, or would get it.
    pub(super) fn require_above(&self, path: &FilePath, needed: impl Into<Rights>) -> Result<Permit, MetadataError> {
        let rights = self.rights_at(path.start, directory_of(path.name.as_bytes()))?;
        match needed.into().without(rights).iter().next() {
            None => Ok(Permit::by_name(rights)),
            Some(right) => Err(self.deny(path.start, directory_of(path.name.as_bytes()), right)),
        }
    }

    /// Like [`Access::require_above`] for any target. The root has no parent, so only an administrator passes there.
    pub(super) fn require_on_parent(&self, target: &FileTarget, right: Right) -> Result<Permit, MetadataError> {
        let id = match target {
            _ if self.requester.is_privileged => return Ok(Permit::ALL),
            FileTarget::Path(path) => return self.require_above(path, right),
            FileTarget::Inode(id) | FileTarget::Revision(Revision { inode: id, .. }) => *id,
        };
        self.look_at(target)?.ok_or(Refusal::NotFound)?;
        match inodes::get(self.view, id)?.as_ref().and_then(|record| record.first_link()) {
            Some(link) => self.require(&FileTarget::Inode(link.directory), right),
            None if id == InodeId::ROOT => Err(Refusal::NotPermitted.into()),
            None => Err(Refusal::NotFound.into()),
        }
    }

    /// Returns what the caller may do with a file or directory. Without any right on an id, it need not exist.
    fn permit(&self, target: &FileTarget) -> Result<Permit, MetadataError> {
        Ok(match target {
            _ if self.requester.is_privileged => Permit::ALL,
            FileTarget::Path(path) => Permit::by_name(self.rights_at(path.start, path.name.as_bytes())?),
            FileTarget::Inode(id) => self.on_inode(*id)?.unwrap_or(Permit::NONE),
            FileTarget::Revision(revision) => self.on_revision(*revision)?,
        })
    }

    /// Returns what the caller may do with an inode, if that exists.
    fn on_inode(&self, id: InodeId) -> Result<Option<Permit>, StateError> {
        let Some(record) = inodes::get(self.view, id)? else { return Ok(None) };
        let first = self.requester.at_first_name(self.view, id, &record)?;
        let is_enough = first.has(Right::Read) && first.has(Right::Write);
        let others = if is_enough { Rights::NONE } else { self.requester.at_other_names(self.view, id, &record)? };
        Ok(Some(Permit { rights: first | others, shows_name: first.has(Right::List) }))
    }

    /// A revision is judged where its file is now. An old version can outlast its file, and is then judged where it was.
    fn on_revision(&self, revision: Revision) -> Result<Permit, StateError> {
        if let Some(file) = PastFile::of_revision(self.view, revision)? {
            let rights = file.rights(self.view, &self.requester)?;
            return Ok(Permit { rights, shows_name: rights.has(Right::List) });
        }
        let file = self.on_inode(revision.inode)?;
        if file.is_some_and(|permit| permit.rights.is_empty()) {
            return Ok(Permit::NONE);
        }
        let current = inodes::get(self.view, revision.inode)?.and_then(|record| Some(record.version()?.commit));
        let is_current = current == Some(revision.commit);
        let old = if is_current { None } else { version::find_old(self.view, None, revision)? };
        let Some(old) = old else { return Ok(file.unwrap_or(Permit::NONE)) };
        let then = self.requester.on_old_version(self.view, &old)?;
        let now = file.unwrap_or(Permit::by_name(then));
        Ok(Permit { shows_name: now.shows_name && then.has(Right::List), ..now })
    }

    /// Returns the rights in the last directory that exists on a path below `start`.
    fn rights_at(&self, start: InodeId, path: &[u8]) -> Result<Rights, MetadataError> {
        if self.requester.is_privileged { Ok(Rights::ALL) } else { Ok(self.descend(start, path)?.rights) }
    }

    /// Follows a path below `start`. It may be empty, or end with a slash.
    fn descend(&self, start: InodeId, path: &[u8]) -> Result<Descent, MetadataError> {
        path::check_start(self.view, start)?;
        let (mut directory, mut rights) = (start, self.requester.in_directory(self.view, start)?);
        for component in path.split_inclusive(|byte| *byte == b'/') {
            let component = component.strip_suffix(b"/").unwrap_or(component);
            let Some(inner) = path::directory_in(self.view, directory, component)? else {
                return Ok(Descent { directory: None, rights });
            };
            directory = inner;
            if rights != Rights::ALL {
                rights = rights | self.requester.granted_on(self.view, inner)?;
            }
        }
        Ok(Descent { directory: Some(directory), rights })
    }

    /// Returns the error for a name below `start` on which the caller lacks a right. It depends on nothing below `start`.
    fn deny(&self, start: InodeId, name: &[u8], right: Right) -> MetadataError {
        let refusal = || -> Result<Refusal, MetadataError> {
            let (name, permit) = (NameBytes::from(name), self.permit(&FileTarget::Inode(start))?);
            Ok(match start {
                InodeId::ROOT => self.requester.lacks(right, name.without_slash().into()),
                _ if permit.rights.is_empty() && !self.ways()?.contains(start) => Refusal::DirectoryGone,
                _ => {
                    let whole = NameBytes::concat(&[&self.shown_name(start, permit)?, b"/", &name]);
                    self.requester.lacks(right, whole.without_slash().into())
                }
            })
        };
        refusal().map_or_else(|error| error, Into::into)
    }

    /// Returns the whole name of an inode if the caller may see it, and otherwise its number.
    fn shown_name(&self, id: InodeId, permit: Permit) -> Result<NameBytes, StateError> {
        match inodes::get(self.view, id)? {
            Some(record) if permit.shows_name || id == InodeId::ROOT => {
                description::whole_name_of(self.view, id, &record)
            }
            _ => Ok((&FileName::of_nameless(id)).into()),
        }
    }
}

/// Returns the part of a name or prefix up to its last slash, with that slash.
fn directory_of(name: &[u8]) -> &[u8] {
    &name[..name.iter().rposition(|byte| *byte == b'/').map_or(0, |slash| slash + 1)]
}
