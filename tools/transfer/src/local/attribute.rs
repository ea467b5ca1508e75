//! Reads and sets the owner, mode, ACLs, extended attributes and mtime of local entries.
//!
//! Changes go through a descriptor, so another user cannot redirect them with a symbolic link.

use crate::entry::EntryAttributes;
use crate::local::special_file::{attributes, file_type};
use dfs_client::failure::plain;
use dfs_client::local_file::{Links, modification_timestamps};
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{
    ACCESS_ACL, CAPABILITY_ATTRIBUTE, ExtendedAttributes, FileOwner, FileType, is_acl,
    is_internal_attribute, is_privileged_attribute,
};
use rustix::fs::{self, AtFlags, CWD, Mode, OFlags, XattrFlags};
use rustix::io::Errno;
use std::fs::{File, Metadata};
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::{MetadataExt, chown, fchown};
use std::path::Path;

/// Maximum size of a value, and of a list of names, in bytes. See xattr(7).
const VALUE_BYTES_MAX: usize = 64 * 1024;
/// The buffer size that is tried first, in bytes.
const USUAL_VALUE_BYTES: usize = 512;
const OWNER_BITS: u32 = 0o700;
const OWNER_WRITE: u32 = 0o200;

/// Opens an entry of any type for its attributes, without following a symbolic link.
///
/// Fails unless it has `expected_type`, which is `Regular` for a directory.
pub fn open(directory: impl AsFd, path: &Path, expected_type: FileType) -> io::Result<File> {
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let file = File::from(fs::openat(directory, path, flags, Mode::empty())?);
    if file_type(&file.metadata()?) != expected_type {
        return Err(io::Error::other("a file of a different type has the same name"));
    }
    Ok(file)
}

/// Returns the attributes of an open entry.
pub fn read(file: &File) -> io::Result<EntryAttributes> {
    collect(
        &file.metadata()?,
        |names| {
            or_by_path(file, fs::flistxattr(file, &mut *names), |path| fs::listxattr(path, names))
        },
        |name, value| {
            or_by_path(file, fs::fgetxattr(file, name, &mut *value), |path| {
                fs::getxattr(path, name, value)
            })
        },
    )
}

/// Returns the attributes of the entry at `path`, which has `metadata`.
pub fn read_at(path: &Path, metadata: &Metadata, links: Links) -> io::Result<EntryAttributes> {
    match links {
        Links::Followed => collect(
            metadata,
            |names| Ok(fs::listxattr(path, names)?),
            |name, value| Ok(fs::getxattr(path, name, value)?),
        ),
        Links::Refused => collect(
            metadata,
            |names| Ok(fs::llistxattr(path, names)?),
            |name, value| Ok(fs::lgetxattr(path, name, value)?),
        ),
    }
}

/// Combines `metadata` with the extended attributes that `list` and `get` read.
fn collect(
    metadata: &Metadata,
    list: impl Fn(&mut [u8]) -> io::Result<usize>,
    get: impl Fn(&str, &mut [u8]) -> io::Result<usize>,
) -> io::Result<EntryAttributes> {
    let mut entry = EntryAttributes {
        owner: Some(FileOwner { user: metadata.uid(), group: metadata.gid() }),
        is_directory: metadata.is_dir(),
        ..attributes(metadata)?.into()
    };

    let names = match read_value(list) {
        Err(cause) if has_code(&cause, Errno::NOTSUP) => Vec::new(),
        result => result?,
    };
    let mut extended = ExtendedAttributes::default();
    for name in names.split(|byte| *byte == 0).filter(|name| !name.is_empty()) {
        let Some(name) = str::from_utf8(name).ok().filter(|name| is_portable(name)) else {
            entry.has_unsupported = true;
            continue;
        };

        match read_value(|value| get(name, value)) {
            Ok(value) => drop(extended.0.insert(name.to_owned(), value)),
            // The attribute was just removed.
            Err(cause) if has_code(&cause, Errno::NODATA) => {}
            Err(cause) if has_code(&cause, Errno::ACCESS) && !is_acl(name) => {
                entry.has_unsupported = true
            }
            Err(cause) => return Err(cause),
        }
    }
    entry.extended = Some(extended);

    // Replace the mode, whose group bits are the ACL's mask and not the group's permissions.
    if let Some(acl) = entry.acl() {
        entry.set_acl(&acl);
    }
    Ok(entry)
}

/// True if an extended attribute means the same on every file system.
fn is_portable(name: &str) -> bool {
    name.starts_with("user.") || is_acl(name) || is_privileged_attribute(name)
}

/// Returns the bytes that `read` puts into a large enough buffer.
fn read_value(read: impl Fn(&mut [u8]) -> io::Result<usize>) -> io::Result<Vec<u8>> {
    let read_into = |buffer: &mut [u8]| read(buffer).map(|length| buffer[..length].to_vec());
    match read_into(&mut [0; USUAL_VALUE_BYTES]) {
        Err(cause) if has_code(&cause, Errno::RANGE) => read_into(&mut vec![0; VALUE_BYTES_MAX]),
        result => result,
    }
}

/// Sets the attributes that are present in `new`.
///
/// After a failure, the entry allows no more than before or than `new`. A refused mode or mtime is
/// an error only if `is_strict`, because some file systems have fixed permissions.
pub fn write(file: &File, new: &EntryAttributes, is_strict: bool) -> io::Result<()> {
    let mut old = read(file)?;
    let tolerate = |result: io::Result<()>| if is_strict { result } else { Ok(()) };

    if new.changes_more_than_time(&old) {
        let owner = new.owner.filter(|owner| Some(*owner) != old.owner);
        let extended =
            new.extended.as_ref().filter(|_| owner.is_some() || new.extended != old.extended);
        let final_mode = new.posix_mode().or(old.posix_mode());

        // Make the entry private while it has a mix of old and new permissions. Its owner needs the
        // permission to write for `user.*` attributes.
        if let Some(mode) = old.posix_mode().map(u32::from) {
            if owner.is_some() || extended.is_some() && new.acl() != old.acl() {
                tolerate(set_mode(file, mode & OWNER_BITS | OWNER_WRITE))?;
            } else if extended.is_some() {
                tolerate(set_mode(file, mode | OWNER_WRITE))?;
            }
        }

        // Set the owner first, because that clears capabilities and set-ID bits.
        let mut old_extended = old.extended.take().unwrap_or_default();
        if let Some(owner) = owner {
            set_owner(file, owner)?;
            old_extended.0.remove(CAPABILITY_ATTRIBUTE);
        }
        if let Some(extended) = extended {
            set_extended(file, &old_extended, extended)?;
        }
        if let Some(mode) = final_mode {
            tolerate(set_mode(file, mode.into()))?;
        }
    }

    if let Some(modified) = new.modified.filter(|modified| Some(*modified) != old.modified) {
        let times = modification_timestamps(modified);
        let by_path = |path: &str| fs::utimensat(CWD, path, &times, AtFlags::empty());
        let result = or_by_path(file, fs::futimens(file, &times), by_path);
        tolerate(result.map_err(|cause| explain("modification time", &cause)))?;
    }
    Ok(())
}

/// Returns the ctime.
pub fn changed(metadata: &Metadata) -> FileTime {
    FileTime(metadata.ctime().saturating_mul(1_000_000_000).saturating_add(metadata.ctime_nsec()))
}

/// Sets the atime of an open entry.
pub fn set_accessed(file: &File, time: FileTime) -> io::Result<()> {
    let mut times = modification_timestamps(time);
    std::mem::swap(&mut times.last_access, &mut times.last_modification);
    let by_path = |path: &str| fs::utimensat(CWD, path, &times, AtFlags::empty());
    or_by_path(file, fs::futimens(file, &times), by_path)
}

/// Changes the permissions of an open entry.
pub fn set_mode(file: &File, mode: u32) -> io::Result<()> {
    let mode = Mode::from_raw_mode(mode);
    or_by_path(file, fs::fchmod(file, mode), |path| fs::chmod(path, mode))
        .map_err(|cause| explain("mode", &cause))
}

fn set_owner(file: &File, owner: FileOwner) -> io::Result<()> {
    let user = Some(owner.user);
    let group = Some(owner.group);
    or_by_path(file, fchown(file, user, group), |path| chown(path, user, group))
        .map_err(|cause| explain("owner", &cause))?;

    // Check the result: chown(2) ignores the id -1, and a set-ID program would then be root's.
    let metadata = file.metadata()?;
    if metadata.uid() != owner.user || metadata.gid() != owner.group {
        return Err(explain("owner", &Errno::INVAL.into()));
    }
    Ok(())
}

/// Changes the extended attributes from `old` to `new`.
fn set_extended(file: &File, old: &ExtendedAttributes, new: &ExtendedAttributes) -> io::Result<()> {
    for name in old.0.keys().filter(|name| !new.0.contains_key(*name)).map(String::as_str) {
        or_by_path(file, fs::fremovexattr(file, name), |path| fs::removexattr(path, name))
            .map_err(|cause| explain(name, &cause))?;
    }

    // Set the access ACL last, because it opens the entry.
    let mut updates: Vec<_> =
        new.0.iter().filter(|(name, value)| old.0.get(*name) != Some(value)).collect();
    updates.retain(|(name, _)| !is_internal_attribute(name));
    updates.sort_by_key(|(name, _)| *name == ACCESS_ACL);

    for (name, value) in updates {
        let name = name.as_str();
        if !is_portable(name) {
            return Err(explain(name, &Errno::NOTSUP.into()));
        }

        let flags = XattrFlags::empty();
        let by_path = |path: &str| fs::setxattr(path, name, value, flags);
        or_by_path(file, fs::fsetxattr(file, name, value, flags), by_path)
            .map_err(|cause| explain(name, &cause))?;
    }
    Ok(())
}

/// Returns the `result` of a call on a descriptor, or repeats the call through `/proc`.
///
/// Most calls refuse an `O_PATH` descriptor. Its link in `/proc` leads to the same inode, even if
/// that is a symbolic link.
fn or_by_path<T, E: Into<io::Error>>(
    file: &File,
    result: Result<T, E>,
    by_path: impl FnOnce(&str) -> Result<T, E>,
) -> io::Result<T> {
    match result.map_err(E::into) {
        Err(cause) if has_code(&cause, Errno::BADF) => {
            by_path(&format!("/proc/self/fd/{}", file.as_raw_fd())).map_err(E::into)
        }
        result => result,
    }
}

fn has_code(error: &io::Error, code: Errno) -> bool {
    Errno::from_io_error(error) == Some(code)
}

/// Adds the attribute's name to an error.
fn explain(attribute: &str, cause: &io::Error) -> io::Error {
    let message = format!("its {} could not be set: {}", attribute.escape_debug(), plain(cause));
    io::Error::new(cause.kind(), message)
}
