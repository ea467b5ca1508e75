//! The extended attributes that record a volume's identity and size on its directory.
//!
//! A mirror copies them, unlike inode numbers and quotas. Mounts neither show nor change them.

use crate::volume_id::{Origin, VolumeId};
use dfs_client::{Client, ClientError, FileName, FileTarget, InodeId};
use dfs_core::wire::metadata::{AttributeChange, ExtendedAttributes, ExtendedChange, Quota};

/// Marks a directory as a volume. The value is the id of the volume's source, if any.
pub(crate) const SOURCE_ATTRIBUTE: &str = "csi.source";
/// Contains the id with which the volume was created.
pub(crate) const LABEL_ATTRIBUTE: &str = "csi.volume";

/// Returns the id that the volume at `directory` records.
///
/// Ignores a label that was copied from another directory.
pub(crate) fn recorded_id(
    directory: &FileName,
    attributes: &ExtendedAttributes,
) -> Option<VolumeId> {
    let text = str::from_utf8(attributes.0.get(LABEL_ATTRIBUTE)?).ok()?;
    VolumeId::parse(text).ok().filter(|id| id.directory == *directory)
}

/// Returns true if the controller created the directory that has these attributes.
pub(crate) fn is_volume(attributes: &ExtendedAttributes) -> bool {
    attributes.0.contains_key(SOURCE_ATTRIBUTE)
}

/// Returns true if `id` names the directory that is now at its path.
///
/// `location` is that directory's cluster and inode.
pub(crate) fn identifies(id: &VolumeId, location: Origin, attributes: &ExtendedAttributes) -> bool {
    let Some(origin) = id.origin else { return true };

    match recorded_id(&id.directory, attributes) {
        Some(own_id) => own_id == *id,
        None => location == origin,
    }
}

/// Records a volume's limits. This does not enforce them.
pub(crate) async fn record_quota(
    client: &Client,
    volume: InodeId,
    quota: Quota,
) -> Result<(), ClientError> {
    let limits = [quota.bytes, quota.files].map(|limit| limit.unwrap_or(u64::MAX).to_be_bytes());
    set_attribute(client, volume, Quota::VOLUME_ATTRIBUTE, limits.concat()).await
}

/// Sets one of the driver's attributes.
pub(crate) async fn set_attribute(
    client: &Client,
    directory: InodeId,
    name: &str,
    value: Vec<u8>,
) -> Result<(), ClientError> {
    let change = ExtendedChange { name: name.to_owned(), value: Some(value) };
    let target = FileTarget::Inode(directory);
    client.tree().set_attributes(target, AttributeChange::default(), Some(change)).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_core::types::id::ClusterId;

    const AT_FIRST_SITE: Origin = Origin { cluster: ClusterId(1), inode: InodeId(10) };
    const AT_SECOND_SITE: Origin = Origin { cluster: ClusterId(2), inode: InodeId(20) };
    /// Another directory with the same name at the first site.
    const RECREATED: Origin = Origin { inode: InodeId(11), ..AT_FIRST_SITE };

    fn id(origin: Origin) -> VolumeId {
        VolumeId { directory: "k8s/v".parse().unwrap(), origin: Some(origin) }
    }

    /// Returns the locations at which the first site's id names a volume with this label.
    fn matches(label: Option<VolumeId>) -> Vec<Origin> {
        let mut attributes = ExtendedAttributes::default();
        attributes.0.insert(SOURCE_ATTRIBUTE.to_owned(), Vec::new());
        attributes
            .0
            .extend(label.map(|label| (LABEL_ATTRIBUTE.to_owned(), label.to_string().into())));

        let mut locations = vec![AT_FIRST_SITE, AT_SECOND_SITE, RECREATED];
        locations.retain(|location| identifies(&id(AT_FIRST_SITE), *location, &attributes));
        locations
    }

    #[test]
    fn an_id_follows_its_label_and_names_no_later_volume() {
        assert_eq!(matches(Some(id(AT_FIRST_SITE))).len(), 3);
        assert_eq!(matches(Some(id(RECREATED))), []);
        assert_eq!(matches(Some(id(AT_SECOND_SITE))), []);
    }

    #[test]
    fn a_directory_without_its_own_label_is_identified_by_its_inode() {
        let other = VolumeId { directory: "k8s/other".parse().unwrap(), ..id(RECREATED) };
        for label in [None, Some(other)] {
            assert_eq!(matches(label), [AT_FIRST_SITE]);
        }
    }
}
