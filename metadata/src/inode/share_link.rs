//! Stores share links, and keeps each with its file while names change.
//!
//! Removing a name ends its links. So a move or a replacement must [`attach`] them again, and any
//! other way of losing a name is safe without further code.
//!
//! Many editors save by renaming the file to a backup's name, and then putting a new file in its
//! place. After such a rename, the links go to the next file that soon gets the old name.

use super::{description, inodes};
use crate::record::{EntryKey, LinkGrant, ShareLinkRecord};
use crate::state::{INODES, SHARE_LINKS, SHARED_NAMES, Transaction, USER_SHARE_LINKS};
use crate::table::{StateError, StateReader};
use dfs_core::limit::{DEPTH_MAX, SAVE_BY_RENAME_WITHIN};
use dfs_core::model::{Right, Rights, ShareId};
use dfs_core::types::id::InodeId;
use dfs_core::types::name::FileName;

/// A link with its id.
pub type ShareRow = (ShareId, ShareLinkRecord);

impl LinkGrant {
    /// Returns the rights on exactly this inode, as if it had a grant.
    pub fn on(self, inode: InodeId) -> Rights {
        if inode == self.inode { self.rights } else { Rights::NONE }
    }

    /// Returns the rights on an inode that has a name: on the shared one, and on all below it.
    pub fn at(self, view: &dyn StateReader, mut inode: InodeId) -> Result<Rights, StateError> {
        for _ in 0..=DEPTH_MAX + 1 {
            match inodes::get(view, inode)?.as_ref().and_then(|record| record.first_link()) {
                Some(link) if inode != self.inode => inode = link.directory,
                _ => return Ok(self.on(inode)),
            }
        }
        Err(INODES.damaged(inode).into())
    }

    /// Returns the right to finish reading a file that has just lost the full path `name`.
    pub fn at_former(self, view: &dyn StateReader, name: &[u8]) -> Result<Rights, StateError> {
        let record = inodes::referred(view, self.inode)?;
        let own: FileName = description::name_of(view, self.inode, &record)?;
        let is_covered = name == own.as_bytes() || name.starts_with(&own.prefix());
        Ok(if is_covered { self.rights & Right::Read.into() } else { Rights::NONE })
    }
}

/// Returns the links that have this name, or that wait for a file to get it.
fn indexed(view: &dyn StateReader, entry: &EntryKey) -> Result<Vec<ShareRow>, StateError> {
    let row = |id| (entry.0, entry.1.clone(), id);
    let mut keys = SHARED_NAMES.range(row(ShareId(0))..=row(ShareId(u64::MAX))).scan();

    let mut links = Vec::new();
    while let Some(((_, _, id), ())) = keys.next(view)? {
        links.push((id, SHARE_LINKS.referred(view, id)?));
    }
    Ok(links)
}

/// Returns the links that have this name.
pub fn at(view: &dyn StateReader, entry: &EntryKey) -> Result<Vec<ShareRow>, StateError> {
    let mut links = indexed(view, entry)?;
    links.retain(|(_, record)| record.entry.as_ref() == Some(entry));
    Ok(links)
}

/// Like [`at`], but reads nothing in a cluster that never had a link.
pub fn before_change(tx: &Transaction<'_>, entry: &EntryKey) -> Result<Vec<ShareRow>, StateError> {
    if *tx.counters.has_share_links { at(&tx.state, entry) } else { Ok(Vec::new()) }
}

/// Writes or deletes a link, and its rows in the indexes.
pub fn store(
    tx: &mut Transaction<'_>,
    id: ShareId,
    record: Option<&ShareLinkRecord>,
) -> Result<(), StateError> {
    let name_rows = |record: &ShareLinkRecord| {
        let vacated = record.vacated.clone().map(|(entry, _)| entry);
        let entries = record.entry.clone().into_iter().chain(vacated);
        entries.map(move |(directory, name)| (directory, name, id))
    };

    if let Some(old) = SHARE_LINKS.get(&tx.state, id)? {
        name_rows(&old).for_each(|row| tx.delete(SHARED_NAMES, row));
        tx.delete(USER_SHARE_LINKS, (old.user, id));
        tx.delete(SHARE_LINKS, id);
    }
    if let Some(new) = record {
        name_rows(new).for_each(|row| tx.put(SHARED_NAMES, row, &()));
        tx.put(USER_SHARE_LINKS, (new.user.clone(), id), &());
        tx.put(SHARE_LINKS, id, new);
        tx.counters.has_share_links = true.into();
    }
    Ok(())
}

/// Ends the links of a name that is removed.
pub fn handle_removal(tx: &mut Transaction<'_>, entry: &EntryKey) -> Result<(), StateError> {
    for (id, record) in before_change(tx, entry)? {
        store(tx, id, Some(&ShareLinkRecord { entry: None, vacated: None, ..record }))?;
    }
    Ok(())
}

/// Gives a new name the links of the file that has just left it for a backup's name.
pub fn handle_arrival(tx: &mut Transaction<'_>, entry: &EntryKey) -> Result<(), StateError> {
    if !*tx.counters.has_share_links {
        return Ok(());
    }

    for (id, mut record) in indexed(&tx.state, entry)? {
        if let Some((_, time)) = record.vacated.take_if(|(vacated, _)| vacated == entry) {
            if tx.counters.time.since(time) < SAVE_BY_RENAME_WITHIN {
                record.entry = Some(entry.clone());
            }
            store(tx, id, Some(&record))?;
        }
    }
    Ok(())
}

/// Gives links the name `entry`. They are from [`before_change`], so they have their old name.
pub fn attach(
    tx: &mut Transaction<'_>,
    links: Vec<ShareRow>,
    entry: &EntryKey,
) -> Result<(), StateError> {
    for (id, mut record) in links {
        let old = record.entry.replace(entry.clone()).filter(|old| old != entry);
        if let Some(old) = old {
            record.vacated = is_backup_of(entry, &old).then_some((old, tx.counters.time));
        }
        store(tx, id, Some(&record))?;
    }
    Ok(())
}

/// Returns true if programs give the name `backup` to the file `original` while they save it.
///
/// Examples are `a~` (Vim, Emacs), `~WRL0001.tmp` (Word), `5F3A91C0` (Excel) and `a.sb-1f-x`
/// (macOS). Names that people choose too count only in the same directory, and a date never does.
/// The name of a directory never matches.
pub fn is_backup_of(backup: &EntryKey, original: &EntryKey) -> bool {
    let name = backup.1.to_ascii_lowercase();
    let ends_with = |suffixes: &[&str]| suffixes.iter().any(|end| name.ends_with(end.as_bytes()));

    let is_of_editor = matches!(name[..], [b'~', ..] | [b'.', b'~', ..])
        || ends_with(&["~", "___jb_old___"])
        || name.windows(4).any(|part| part == b".sb-");
    let is_date = name.iter().all(u8::is_ascii_digit)
        && matches!(name[..], [b'2', b'0', ..] | [.., b'2', b'0', _, _]);
    let is_random = name.len() == 8 && name.iter().all(u8::is_ascii_hexdigit) && !is_date;
    let is_common = is_random || ends_with(&[".tmp", ".bak", ".orig"]);

    (is_of_editor || (is_common && backup.0 == original.0)) && !name.ends_with(b"/")
}
