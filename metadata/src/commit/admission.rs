//! Admits uploads, based on the quotas above their targets and the limits of their users.

use super::upload;
use crate::blob::allocation::{self, Allocation, PlaceGroup};
use crate::blob::charge;
use crate::cluster::query;
use crate::inode::{fence, inodes, mark, quota};
use crate::record::{Amount, InodePlace, MarkedDirectories};
use crate::state::{SESSIONS, Transaction};
use crate::table::{MetadataError, StateReader};
use crate::tree::path;
use dfs_core::model::{Mirror, UploadTarget};
use dfs_core::types::id::InodeId;

/// The directories whose quotas an upload counts against, and its credit in those quotas.
pub struct ChargedTarget {
    /// The marked directories above the target.
    pub marked: MarkedDirectories,
    /// The amount that the commit will free by replacing a file. Quota checks subtract it.
    pub credit: Amount,
}

impl ChargedTarget {
    /// Finds the directories whose quotas an upload counts against, and its credit in them.
    ///
    /// The credit is the amount by which the upload may exceed those quotas. The target must exist.
    pub fn find(
        view: &dyn StateReader,
        target: &UploadTarget,
    ) -> Result<ChargedTarget, MetadataError> {
        let mut charged_target = ChargedTarget::find_marked(view, target)?;

        // While a mirror is updating its target, give unlimited credit. Only the mirror can upload
        // there, and quotas are checked when it finishes.
        if mirrors_above(view, target)?.iter().any(|(_, mirror)| mirror.session().is_some()) {
            charged_target.credit = Amount { bytes: u64::MAX.into(), files: u64::MAX.into() };
        }
        Ok(charged_target)
    }

    /// Finds the directories whose quotas an upload counts against, and its credit, ignoring
    /// mirrors.
    ///
    /// The credit is the amount that the commit will free by replacing or overwriting a file.
    fn find_marked(
        view: &dyn StateReader,
        target: &UploadTarget,
    ) -> Result<ChargedTarget, MetadataError> {
        // An existing file's credit is its stored size, unless it is in the trash and uses no
        // quota.
        let of_file = |id: InodeId| {
            let file = inodes::referred(view, id)?;
            let is_charged = !matches!(file.place, InodePlace::Trash(_));
            let credit =
                if is_charged { Amount::file(file.stored_bytes()) } else { Amount::default() };
            Ok::<_, MetadataError>(ChargedTarget {
                marked: mark::of_inode(view, id, &file)?,
                credit,
            })
        };

        match target {
            UploadTarget::Inode(id) => {
                let mut target = of_file(*id)?;
                // Add the lowest quota to the credit: an overwrite needs no free space, whatever
                // other uploads have reserved. The commit checks the quota.
                if target.credit.bytes > 0 {
                    target.credit.bytes +=
                        i128::from(quota::lowest_bytes(view, &target.marked)?.unwrap_or(0));
                }
                Ok(target)
            }
            UploadTarget::Nameless(directory) => {
                let (directory, record) = inodes::directory_or_root(view, *directory)?;
                Ok(ChargedTarget {
                    marked: mark::of_inode(view, directory, &record)?,
                    credit: Amount::default(),
                })
            }
            // An append frees no bytes, but it does not add a file if one exists.
            UploadTarget::Append(path) => match path::occupant(view, path)? {
                (_, Some(file)) => Ok(ChargedTarget { credit: Amount::file(0), ..of_file(file)? }),
                (directory, None) => Ok(ChargedTarget {
                    marked: mark::above(view, directory)?,
                    credit: Amount::default(),
                }),
            },
            UploadTarget::Create(path) | UploadTarget::Replace(path) => {
                let (directory, occupant) = path::occupant(view, path)?;
                let old_file = occupant.map(|file| inodes::referred(view, file)).transpose()?;

                // Credit the old file's bytes only if no other hard link keeps them.
                let credit = old_file.map(|file| {
                    Amount::file(if file.links() == 1 {
                        file.stored_bytes() - file.unused_bytes()
                    } else {
                        0
                    })
                });
                Ok(ChargedTarget {
                    marked: mark::above(view, directory)?,
                    credit: credit.unwrap_or_default(),
                })
            }
        }
    }

    /// Fails unless an upload of this many bytes can begin now.
    pub fn admit(&self, view: &dyn StateReader, bytes: u64) -> Result<(), MetadataError> {
        self.check_quotas(view, bytes)?;
        quota::check_trash(view, &self.marked, bytes.max(1))
    }

    /// Fails if a file of this size would exceed a quota.
    pub fn check_quotas(&self, view: &dyn StateReader, bytes: u64) -> Result<(), MetadataError> {
        quota::check_space(view, &self.marked, Amount::file(bytes), self.credit)
    }
}

/// Fails if an upload's target is inside a read-only mirror.
///
/// The user whose session is currently updating that mirror is exempt.
pub fn check_writable(
    view: &dyn StateReader,
    target: &UploadTarget,
    user: &str,
) -> Result<(), MetadataError> {
    for (_, mirror) in mirrors_above(view, target)? {
        let session = match mirror.session() {
            Some(id) => SESSIONS.get(view, id)?,
            None => None,
        };
        if session.is_none_or(|session| session.user != user) {
            mirror.check_writable()?;
        }
    }
    Ok(())
}

/// Returns the mirrored directories that contain an upload's target, the nearest first.
fn mirrors_above(
    view: &dyn StateReader,
    target: &UploadTarget,
) -> Result<Vec<(InodeId, Mirror)>, MetadataError> {
    if query::counters(view)?.mirrors == 0 {
        return Ok(Vec::new());
    }

    let directory = match target {
        UploadTarget::Nameless(_) => None,
        UploadTarget::Inode(id) => {
            inodes::get(view, *id)?.and_then(|file| Some(file.first_link()?.directory))
        }
        UploadTarget::Create(path) | UploadTarget::Replace(path) | UploadTarget::Append(path) => {
            Some(path::last_directory(view, path)?)
        }
    };

    let Some(directory) = directory else { return Ok(Vec::new()) };
    Ok(fence::mirrors_above(view, directory)?)
}

/// Records an upload's reports, and assigns storage nodes to one of its groups.
///
/// A new group must fit the quotas and the user's limits.
pub fn place_group(
    tx: &mut Transaction<'_>,
    request: &PlaceGroup,
) -> Result<Allocation, MetadataError> {
    let (_, open) = allocation::find_open(&tx.state, request.blob, request.nonce)?;
    let is_new = request.group.0 >= open.groups;
    let allocation = allocation::allocate(tx, request)?;

    if is_new {
        // Check the quotas, and that the trash leaves space for at least one more byte.
        quota::settle(tx)?;
        quota::check_trash(&tx.state, &upload::read(&tx.state, request.blob)?.upload.marked, 1)?;
        charge::check_unreported(tx)?;
    }
    Ok(allocation)
}
