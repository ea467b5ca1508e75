//! Serves requests about buckets and objects. Their data arrives through ordinary commits.

use super::NamespaceServer;
use dfs_core::format::FormatLevel;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::RequestId;
use dfs_core::wire::metadata::{
    BucketInfo, CreateBucket, FileMode, Once, OpenObject, OpenedObject, RequestKey, SetAttributes,
    SetBucketMode,
};
use dfs_metadata::{Caller, LogCommand};

impl NamespaceServer {
    /// Writes a request that adds records, if the metadata has free space for them.
    pub(super) async fn write_if_space<R>(
        &self,
        request: Once<R>,
        client: &Caller,
    ) -> Result<<Once<R> as LogCommand>::Outcome, Refusal>
    where
        Once<R>: LogCommand,
    {
        self.check_space_for(request.key).await?;
        self.raft.write_for(client, request).await
    }

    /// Looks up an S3 object, and adds the addresses and tokens needed to read its chunks.
    pub(super) async fn open_object(
        &self,
        request: OpenObject,
        client: &Caller,
    ) -> Result<OpenedObject, Refusal> {
        // `look_up` is cheaper than `read`, but only suits queries of a few records.
        let (object, groups) = match request.parts.limit {
            0 | 1 => self.look_up(client, move |access| access.open_object(&request)).await?,
            _ => self.read(client, move |access| access.open_object(&request)).await?,
        };

        // A mirror's target can answer from its checkpoint, which must then stay for the download.
        if let Some(file) = object.file.as_ref().filter(|file| file.inode.is_in_snapshots()) {
            self.record_read(file.revision(), client).await;
        }
        Ok(OpenedObject { locations: self.with_tokens(groups, client)?, ..object })
    }

    /// Creates a bucket. At format level 4, a second log entry makes its new directory private.
    pub(super) async fn create_bucket(
        &self,
        request: Once<CreateBucket>,
        client: &Caller,
    ) -> Result<BucketInfo, Refusal> {
        let key = request.key;
        let needs_mode =
            !request.request.adopts && self.raft.state().level < FormatLevel::RELEASE_0_5;
        let bucket = self.write_if_space(request, client).await?;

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
