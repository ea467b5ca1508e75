//! The ids of volumes and snapshots, and the names that they get in the cluster.
//!
//! | | id |
//! |---|---|
//! | a volume that the controller has created | `CLUSTER:INODE:DIRECTORY` |
//! | a static volume | `dfs:DIRECTORY` |
//! | a snapshot | `VOLUME@NAME` |

use crate::grpc::{Code, Status, required};
use crate::{label, site};
use dfs_client::{Client, ClientError, FileName, InodeId};
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::ClusterId;
use dfs_core::wire::metadata::{DirectoryInfo, KEPT_ROOTS_DIRECTORY, ListEntry, SnapshotInfo};
use std::fmt;

/// Names a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct VolumeId {
    pub(crate) directory: FileName,
    /// Where the directory was created, or `None` for a static volume.
    ///
    /// With this, the id cannot match a later directory of the same name.
    pub(crate) origin: Option<Origin>,
}

/// Identifies a directory among those of all clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Origin {
    pub(crate) cluster: ClusterId,
    pub(crate) inode: InodeId,
}

impl Origin {
    /// Identifies a directory of the client's cluster.
    pub(crate) async fn of(client: &Client, inode: InodeId) -> Result<Origin, ClientError> {
        Ok(Origin { cluster: client.admin().cluster_id().await?, inode })
    }
}

/// Names a snapshot of a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SnapshotId {
    pub(crate) volume: VolumeId,
    pub(crate) name: String,
}

impl VolumeId {
    /// Parses `CLUSTER:INODE:DIRECTORY`, or `dfs:DIRECTORY` for a static volume.
    ///
    /// A malformed id names no volume, so the error is [`Code::NOT_FOUND`].
    pub(crate) fn parse(text: &str) -> Result<VolumeId, Status> {
        let parse = |text: &str| match text.split_once(':')? {
            ("dfs", directory) => Some(VolumeId {
                directory: directory.trim_matches('/').parse().ok()?,
                origin: None,
            }),
            (cluster, rest) => {
                let (inode, directory) = rest.split_once(':')?;
                let origin =
                    Some(Origin { cluster: cluster.parse().ok()?, inode: inode.parse().ok()? });
                Some(VolumeId { directory: directory.parse().ok()?, origin })
            }
        };

        parse(required("volume id", text)?).ok_or_else(|| {
            Code::NOT_FOUND.because(format_args!(
                "{text} does not identify a volume; a static volume's handle is dfs:DIRECTORY"
            ))
        })
    }

    /// Returns true if the id names an existing directory that the controller did not create.
    pub(crate) fn is_static(&self) -> bool {
        self.origin.is_none()
    }

    /// Returns the directory of the volume, or `None` if it is gone.
    ///
    /// Fails with `FAILED_PRECONDITION` if it may still be in use in another cluster.
    pub(crate) async fn find(&self, client: &Client) -> Result<Option<DirectoryInfo>, Status> {
        let info = self.find_at(client, &self.directory).await?;
        if info.is_none() {
            site::check_gone(client, self).await?;
        }
        Ok(info)
    }

    /// Returns the directory at `path` if it is this volume.
    async fn find_at(
        &self,
        client: &Client,
        path: &FileName,
    ) -> Result<Option<DirectoryInfo>, Status> {
        let entry = client.tree().find(path.clone()).await?;
        let Some(ListEntry::Directory(info)) = entry else { return Ok(None) };

        let location = Origin::of(client, info.inode).await?;
        Ok(label::identifies(self, location, &info.extended).then_some(info))
    }

    /// Returns the directory that has the volume's snapshots, if there is one.
    ///
    /// If the volume was deleted at another site, a mirror moved them to [`KEPT_ROOTS_DIRECTORY`].
    pub(crate) async fn snapshot_directory(
        &self,
        client: &Client,
    ) -> Result<Option<FileName>, Status> {
        if self.find(client).await?.is_some() {
            return Ok(Some(self.directory.clone()));
        }
        if self.is_static() {
            return Ok(None);
        }

        let name = String::from_utf8_lossy(self.directory.base());
        for root in client.tree().snapshot_roots().await? {
            let suffix = format!("{KEPT_ROOTS_DIRECTORY}/{name}-{}", root.inode);
            if let Ok(path) = FileName::new(root.directory.without_slash())
                && path.as_bytes().ends_with(suffix.as_bytes())
                && self.find_at(client, &path).await?.is_some()
            {
                return Ok(Some(path));
            }
        }
        Ok(None)
    }

    /// Returns the volume's directory. Fails with `NOT_FOUND` if it no longer exists.
    pub(crate) async fn open(&self, client: &Client) -> Result<DirectoryInfo, Status> {
        let volume_missing = || {
            Code::NOT_FOUND.because(format_args!(
                "the volume's directory {} was deleted or moved, or never reached this cluster",
                self.directory
            ))
        };
        self.find(client).await?.ok_or_else(volume_missing)
    }

    pub(crate) fn snapshots(&self, client: &Client) -> dfs_client::Snapshots {
        client.snapshots(Some(self.directory.clone()))
    }
}

impl SnapshotId {
    /// Parses `VOLUME@NAME`. A malformed id names no snapshot, so the error is `NOT_FOUND`.
    pub(crate) fn parse(text: &str) -> Result<SnapshotId, Status> {
        let parts = required("snapshot id", text)?.rsplit_once('@');
        let id = parts.and_then(|(volume, name)| {
            Some(SnapshotId { volume: VolumeId::parse(volume).ok()?, name: name.to_owned() })
        });
        id.ok_or_else(|| {
            Code::NOT_FOUND
                .because(format_args!("{text} does not identify a snapshot; expected VOLUME@NAME"))
        })
    }

    /// Returns the snapshot, or `None` if it is gone.
    pub(crate) async fn find(&self, client: &Client) -> Result<Option<SnapshotInfo>, Status> {
        if self.volume.find(client).await?.is_none() {
            return Ok(None);
        }

        Ok(self
            .volume
            .snapshots(client)
            .list()
            .await?
            .into_iter()
            .find(|info| info.name == self.name))
    }
}

impl fmt::Display for VolumeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let directory = String::from_utf8_lossy(self.directory.as_bytes());
        match self.origin {
            Some(Origin { cluster, inode }) => write!(f, "{cluster}:{inode}:{directory}"),
            None => write!(f, "dfs:{directory}"),
        }
    }
}

impl fmt::Display for SnapshotId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.volume, self.name)
    }
}

/// Returns 128 bits of the SHA-256 of a text, in hexadecimal.
pub(crate) fn digest(text: impl AsRef<[u8]>) -> String {
    Digest::of(text.as_ref()).to_string()[..32].to_owned()
}

/// Returns the name that a volume or snapshot gets in the cluster.
///
/// CSI allows any text, so a name that the cluster would reject is replaced by its hash.
pub(crate) fn plain_name(name: &str) -> Result<String, Status> {
    let is_plain = SnapshotInfo::check_name(required("name", name)?).is_ok();
    Ok(if is_plain { name.to_owned() } else { format!("csi-{}", digest(name)) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_read_as_they_were_written() {
        for origin in [None, Some(Origin { cluster: ClusterId(7), inode: InodeId(17) })] {
            // The names contain `@` and `:`, which also separate the parts of an id.
            let volume = VolumeId { directory: "a@b/c:d é".parse().unwrap(), origin };
            let snapshot = SnapshotId { volume: volume.clone(), name: "s:1".to_owned() };
            assert_eq!(VolumeId::parse(&volume.to_string()), Ok(volume));
            assert_eq!(SnapshotId::parse(&snapshot.to_string()), Ok(snapshot));
        }

        for wrong in ["projects", "dfs:", "dfs:/", "dfs:a/../b", "x:1:a", "0000000000000007:x:a"] {
            assert_eq!(VolumeId::parse(wrong).unwrap_err().code, Code::NOT_FOUND, "{wrong}");
        }
    }

    /// Unsafe names are replaced by their hash, so a volume cannot escape its parent directory.
    #[test]
    fn no_name_leaves_its_directory() {
        assert_eq!(plain_name("pvc-1").unwrap(), "pvc-1");
        for name in ["..", "../a", "a/b", ".snapshots", "a+b", &"a".repeat(128)] {
            assert_eq!(plain_name(name).unwrap(), format!("csi-{}", digest(name)));
        }
    }
}
