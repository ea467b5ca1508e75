//! Serves the requests about buckets and objects. Objects and parts get their bytes with a usual commit.

use super::NamespaceServer;
use dfs_core::meta::{Caller, LogCommand};
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{BucketInfo, CreateBucket, Once, OpenObject, OpenedObject};

impl NamespaceServer {
    /// Writes a request that makes the metadata larger.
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

    pub(super) async fn open_object(&self, request: OpenObject, client: &Caller) -> Result<OpenedObject, Refusal> {
        let (object, groups) = match request.parts.limit {
            0 | 1 => self.look_up(client, move |access| access.open_object(&request)).await?,
            _ => self.read(client, move |access| access.open_object(&request)).await?,
        };
        Ok(OpenedObject { locations: self.with_tokens(groups, client)?, ..object })
    }

    pub(super) async fn create_bucket(
        &self,
        request: Once<CreateBucket>,
        client: &Caller,
    ) -> Result<BucketInfo, Refusal> {
        self.check_space_for(request.key).await?;
        let checked = request.clone();
        self.look_up(client, move |access| access.check_bucket_name(&checked)).await?;
        self.record(client, request).await
    }
}
