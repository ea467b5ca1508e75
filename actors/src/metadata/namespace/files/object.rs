//! Serves requests about buckets and objects. Their data arrives through ordinary commits.

use super::FileServer;
use dfs_core::format::FormatLevel;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::RequestId;
use dfs_core::wire::metadata::{
    BucketInfo, CreateBucket, FileMode, Once, OpenObject, OpenedObject, RequestKey, SetAttributes,
    SetBucketMode,
};
use dfs_metadata::{self as meta, Caller};

impl FileServer<'_> {
    /// Looks up an S3 object, and adds the addresses and tokens needed to read its chunks.
    pub(crate) async fn open_object(
        &self,
        request: OpenObject,
        client: &Caller,
    ) -> Result<OpenedObject, Refusal> {
        // `look_up` is cheaper than `read`, but only suits queries of a few records.
        let (object, groups) = match request.parts.limit {
            0 | 1 => {
                self.leader
                    .look_up(client, move |access| meta::open_object(access, &request))
                    .await?
            }
            _ => {
                self.leader.read(client, move |access| meta::open_object(access, &request)).await?
            }
        };

        // A mirror's target can answer from its checkpoint, which must then stay for the download.
        if let Some(file) = object.file.as_ref().filter(|file| file.inode.is_in_snapshots()) {
            self.record_read(file.revision(), client).await;
        }
        Ok(OpenedObject { locations: self.with_tokens(groups, client)?, ..object })
    }

    /// Creates a bucket. At format level 4, a second log entry makes its new directory private.
    pub(crate) async fn create_bucket(
        &self,
        request: Once<CreateBucket>,
        client: &Caller,
    ) -> Result<BucketInfo, Refusal> {
        let key = request.key;
        let needs_mode =
            !request.request.adopts && self.raft.state().level < FormatLevel::RELEASE_0_5;
        let bucket = self.leader.write_if_space(request, client).await?;

        if needs_mode {
            // Derive the id from the request's, so that a retry does not undo a later chmod.
            let key = RequestKey { id: RequestId(!key.id.0), session: None, ..key };
            let mode =
                SetBucketMode { bucket: bucket.directory, mode: FileMode::PRIVATE_DIRECTORY };
            self.raft.write(key.of(SetAttributes::from(mode))).await?;
        }
        Ok(bucket)
    }
}
