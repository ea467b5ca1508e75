//! Decides the owner, mode, ACLs and extended attributes of new and changed inodes.
//!
//! The command line, mounts and S3 all use these rules. `docs/reference/interfaces.md` has them as a
//! table.

use super::{bucket, inodes};
use crate::record::InodeRecord;
use crate::state::{Transaction, USERS};
use crate::table::StateError;
use dfs_core::limit::EXTENDED_ATTRIBUTES_BYTES_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    ACCESS_ACL, Acl, AttributeChange, CAPABILITY_ATTRIBUTE, DEFAULT_ACL, ExtendedAttributes,
    ExtendedChange, FileAttributes, FileMode, FileType, InodeOrigin, NewAttributes,
    PosixPermissions, WEBDAV_ATTRIBUTE, is_security_label,
};
use dfs_core::types::id::InodeId;

/// The read, write and execute bits for the owner, the group and others.
const PERMISSION_BITS: u32 = 0o777;

/// Decides the attributes of a file that takes the name of the file `old`.
///
/// The file keeps the old owner, and gives nobody more than the old file or its source does. A
/// mode or an owner in `overrides` is set regardless.
pub fn replace(
    mut new: NewAttributes,
    tx: &Transaction<'_>,
    origin: InodeOrigin,
    directory: InodeId,
    old: &InodeRecord,
    overrides: AttributeChange,
) -> Result<NewAttributes, StateError> {
    let has_same_type = old.attributes.file_type == new.attributes.file_type;
    if !has_same_type {
        return complete(new, tx, origin, directory, Some(old));
    }

    let source = new.attributes.mode.map(|_| new.permissions());
    new.attributes.owner = overrides.owner.or(old.attributes.owner);

    // A PUT keeps a file's properties, and a COPY brings its own (RFC 4918, sections 9.7.1, 9.8.2).
    if tx.request.is_device
        && origin == InodeOrigin::File
        && let Some(properties) = old.extended.0.get(WEBDAV_ATTRIBUTE)
    {
        new.extended.0.insert(WEBDAV_ATTRIBUTE.to_owned(), properties.clone());
    }

    // Privileges stay only with an owner that the request has set.
    if overrides.owner.is_none() {
        new.attributes.mode = new.attributes.mode.map(FileMode::without_set_id);
        new.extended.0.remove(CAPABILITY_ATTRIBUTE);

        let labels = old.extended.0.iter().filter(|(name, _)| is_security_label(name));
        new.extended.0.extend(labels.map(|(name, value)| (name.clone(), value.clone())));
    }
    if overrides.mode.is_some() || new.attributes.file_type == FileType::Symlink {
        let has_own_acl = new.extended.0.contains_key(ACCESS_ACL);
        let mut file = complete(new, tx, origin, directory, Some(old))?;

        // Limit the old file's ACL as chmod(2) does, even if its stored mode was the same.
        if let Some(mode) = overrides.mode.filter(|_| !has_own_acl) {
            file.permissions().acl.with_mode(mode).assign(&mut file.attributes, &mut file.extended);
        }
        return Ok(file);
    }

    new.attributes.mode = old.attributes.mode.map(FileMode::without_set_id);
    let old_permissions = PosixPermissions::of_file(&old.attributes, &old.extended);
    let acl = match source {
        Some(source) => old_permissions.narrowed(&source),
        None if old.attributes.mode.is_some() => old_permissions.acl,
        None => return Ok(new),
    };
    acl.assign(&mut new.attributes, &mut new.extended);
    Ok(new)
}

/// Fills in the attributes that the request did not set.
///
/// They come from the replaced file, or else from the caller and the parent directory.
pub fn complete(
    mut new: NewAttributes,
    tx: &Transaction<'_>,
    origin: InodeOrigin,
    directory: InodeId,
    replaced: Option<&InodeRecord>,
) -> Result<NewAttributes, StateError> {
    let stated_attributes = new.attributes;
    let replaced = replaced.filter(|old| old.attributes.file_type == new.attributes.file_type);
    new.attributes = replaced
        .map_or(stated_attributes, |old| inherit_from_replaced(stated_attributes, old.attributes));

    // Apply the requested mode to an ACL. Skip a mode that equals the ACL's own permission
    // bits, because applying it would take rights away.
    let apply_mode = |acl: Acl| match stated_attributes.mode {
        Some(mode) if u32::from(mode) & PERMISSION_BITS != u32::from(acl.safe_permissions()) => {
            acl.with_mode(mode)
        }
        _ => acl,
    };
    let inherited_acl = match replaced {
        Some(old) => Acl::stored(&old.extended, ACCESS_ACL).map(apply_mode),
        None => {
            let mut parent = inodes::referred(&tx.state, directory)?;
            if bucket::has_private_mode(&tx.state, directory, &parent)? {
                parent.attributes.mode = None;
            }
            let InodeRecord { attributes, extended, .. } = parent;
            let user = match new.attributes.owner {
                Some(_) => None,
                None => USERS.get(&tx.state, tx.request.user.clone())?,
            };
            let caller = user.and_then(|user| user.settings.owner);
            new.inherit(origin, &NewAttributes { attributes, extended }, caller)
        }
    };
    let own_acl = Acl::stored(&new.extended, ACCESS_ACL).map(apply_mode);

    // A copy inherits an ACL only from a file that it replaces, and only if it states no mode.
    let may_inherit =
        origin != InodeOrigin::Copy || (stated_attributes.mode.is_none() && replaced.is_some());
    let acl = if may_inherit { own_acl.or(inherited_acl) } else { own_acl };
    if let Some(acl) = acl {
        acl.assign(&mut new.attributes, &mut new.extended);
    }
    Ok(new)
}

/// Returns `record` with the attributes `new`.
pub fn assign(new: NewAttributes, record: InodeRecord) -> InodeRecord {
    InodeRecord { attributes: new.attributes, extended: new.extended, ..record }
}

/// Fills in a new file's missing mode and owner from the file that it replaces.
fn inherit_from_replaced(new: FileAttributes, old: FileAttributes) -> FileAttributes {
    // Clear the set-ID bits, as a write does, if the mode or the owner comes from the old file.
    let uses_old_attributes = new.mode.is_none() || new.owner.is_none() && old.owner.is_some();
    let mode = new
        .mode
        .or(old.mode)
        .map(|mode| if uses_old_attributes { mode.without_set_id() } else { mode });
    FileAttributes { mode, owner: new.owner.or(old.owner), ..new }
}

/// Changes the times, the owner or the mode. A new mode also updates the access ACL.
pub fn change(record: &mut InodeRecord, change: AttributeChange) {
    change.apply_with_acl(&mut record.attributes, &mut record.extended);
    change.clear_masked_set_id(&mut record.attributes, &record.extended);
}

/// Sets or removes one extended attribute. A new access ACL also updates the mode.
pub fn change_extended(record: &mut InodeRecord, change: &ExtendedChange) -> Result<(), Refusal> {
    if change.name == DEFAULT_ACL && change.value.is_some() && record.directory().is_none() {
        return Err(Refusal::NotDirectory);
    }

    change.apply(&mut record.attributes, &mut record.extended)?;
    check_size(&record.extended)
}

/// Drops the extended attributes that describe a file's content. Call it when the content changes.
pub fn drop_outdated(extended: &mut ExtendedAttributes, is_outdated: fn(&str) -> bool) {
    extended.0.retain(|name, _| !is_outdated(name));
    extended.0.remove(CAPABILITY_ATTRIBUTE);
}

/// Fails with [`Refusal::TooLarge`] if the extended attributes exceed the size limit.
pub fn check_size(extended: &ExtendedAttributes) -> Result<(), Refusal> {
    (extended.bytes() <= EXTENDED_ATTRIBUTES_BYTES_MAX).ok_or(Refusal::TooLarge)
}
