//! Tells a volume that is gone from one that is in another cluster.
//!
//! In CSI, deleting a missing volume or snapshot succeeds, and Kubernetes then forgets it. With the
//! wrong cluster's Secret, its data would stay for ever. So a directory above the volumes records
//! its *sites*, the clusters in which it has been used. A mirror copies these attributes.

use crate::grpc::{Code, Status};
use crate::label;
use crate::volume_id::VolumeId;
use dfs_client::{Client, ClientError, ErrorKind, FileName, InodeId};
use dfs_core::types::id::ClusterId;

/// Returns the name of a site's attribute. Each has its own, so that writers cannot conflict.
pub(crate) fn attribute_name(site: ClusterId) -> String {
    format!("csi.site.{site}")
}

/// Records that the volumes below `directory` include those that were created at `site`.
pub(crate) async fn record(
    client: &Client,
    directory: InodeId,
    site: ClusterId,
) -> Result<(), ClientError> {
    label::set_attribute(client, directory, &attribute_name(site), Vec::new()).await
}

/// Records the site that created a volume in its `parent`, unless it is known.
pub(crate) async fn record_origin(
    client: &Client,
    volume: &VolumeId,
    parent: InodeId,
) -> Result<(), ClientError> {
    match unknown_origin(client, volume).await? {
        Some(site) => record(client, parent, site).await,
        None => Ok(()),
    }
}

/// Fails if a mirror keeps a volume's path read-only, because the volume is in use at another site.
pub(crate) async fn check_active(client: &Client, volume: &VolumeId) -> Result<(), Status> {
    if client.tree().find_with_rights(volume.directory.clone()).await?.is_read_only {
        return Err(Code::FAILED_PRECONDITION.because(format_args!(
            "a mirror keeps {} read-only in this cluster; apply the Secrets of the site that is in \
             use",
            volume.directory
        )));
    }
    Ok(())
}

/// Fails unless a volume that this cluster lacks can be regarded as deleted.
pub(crate) async fn check_gone(client: &Client, volume: &VolumeId) -> Result<(), Status> {
    if volume.is_static() {
        return Ok(());
    }

    if let Some(origin) = unknown_origin(client, volume).await? {
        let cluster = client.admin().cluster_id().await?;
        return Err(Code::FAILED_PRECONDITION.because(format_args!(
            "the volume is from the cluster {origin}, but the Secret is for {cluster}, which has no \
             copy of it"
        )));
    }
    check_active(client, volume).await
}

/// Returns the cluster that created a volume, if it is neither the client's nor a recorded site.
async fn unknown_origin(
    client: &Client,
    volume: &VolumeId,
) -> Result<Option<ClusterId>, ClientError> {
    let Some(origin) = volume.origin else { return Ok(None) };
    if origin.cluster == client.admin().cluster_id().await? {
        return Ok(None);
    }

    // Search upwards, because a StorageClass can use a subdirectory.
    let attribute = attribute_name(origin.cluster);
    let mut path = volume.directory.as_bytes();
    while let Some(slash) = path.iter().rposition(|byte| *byte == b'/') {
        path = &path[..slash];
        let ancestor = match client.tree().find(FileName::new(path.to_vec())?).await {
            Err(error) if error.kind() == ErrorKind::Denied => break,
            outcome => outcome?,
        };
        if ancestor.is_some_and(|entry| entry.extended().0.contains_key(attribute.as_str())) {
            return Ok(None);
        }
    }
    Ok(Some(origin.cluster))
}
