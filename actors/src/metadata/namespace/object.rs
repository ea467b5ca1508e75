//! Serves the requests about buckets and objects. Objects and parts get their bytes with a usual commit.

use super::{NamespaceArguments, respond};
use dfs_core::meta::{Caller, LogCommand};
use dfs_core::refusal::Refusal;
use dfs_core::wire::Request;
use dfs_core::wire::metadata::{
    AbortMultipart, BucketInfo, ChangeBucket, ChangeObject, CompleteMultipart, CreateBucket, CreateMultipart,
    DeleteObjects, FindBucket, ListBuckets, ListMultiparts, ListObjects, ListParts, ListVersions, Once, OpenObject,
    OpenedObject, PutDirectory, RemoveBucket, SetBucketLimit, ShowBucket,
};
use dfs_transport::endpoint::InboundRequest;

impl NamespaceArguments {
    /// Serves a request about buckets or objects. Passes others on to [`NamespaceArguments::serve_access_keys`].
    pub(super) async fn serve_objects(&self, inbound: InboundRequest, client: &Caller) {
        match inbound.method {
            Once::<SetBucketLimit>::METHOD => self.change::<SetBucketLimit>(inbound, client).await,
            Once::<CreateBucket>::METHOD => respond(inbound, |request, _| self.create_bucket(request, client)).await,
            Once::<RemoveBucket>::METHOD => self.change::<RemoveBucket>(inbound, client).await,
            Once::<ChangeBucket>::METHOD => self.change::<ChangeBucket>(inbound, client).await,
            FindBucket::METHOD => {
                respond(inbound, |request, _| self.look_up(client, move |access| access.find_bucket(&request))).await;
            }
            ShowBucket::METHOD => {
                respond(inbound, |request, _| self.read(client, move |access| access.show_bucket(&request))).await;
            }
            ListBuckets::METHOD => {
                respond(inbound, |request, _| self.read(client, move |access| access.list_buckets(&request))).await;
            }
            OpenObject::METHOD => respond(inbound, |request, _| self.open_object(request, client)).await,
            ListObjects::METHOD => {
                respond(inbound, |request, _| self.read(client, move |access| access.list_objects(&request))).await;
            }
            ListVersions::METHOD => {
                respond(inbound, |request, _| self.read(client, move |access| access.list_versions(&request))).await;
            }
            ListMultiparts::METHOD => {
                respond(inbound, |request, _| self.read(client, move |access| access.list_multiparts(&request))).await;
            }
            ListParts::METHOD => {
                respond(inbound, |request, _| self.read(client, move |access| access.list_parts(&request))).await;
            }
            Once::<PutDirectory>::METHOD => self.write_if_room::<PutDirectory>(inbound, client).await,
            Once::<DeleteObjects>::METHOD => self.write::<DeleteObjects>(inbound, client).await,
            Once::<ChangeObject>::METHOD => self.write::<ChangeObject>(inbound, client).await,
            Once::<CreateMultipart>::METHOD => self.write_if_room::<CreateMultipart>(inbound, client).await,
            Once::<CompleteMultipart>::METHOD => self.write::<CompleteMultipart>(inbound, client).await,
            Once::<AbortMultipart>::METHOD => self.write::<AbortMultipart>(inbound, client).await,
            _ => self.serve_access_keys(inbound, client).await,
        }
    }

    /// Like [`NamespaceArguments::write`], for a request that makes the metadata larger.
    async fn write_if_room<R>(&self, inbound: InboundRequest, client: &Caller)
    where
        Once<R>: Request + LogCommand<Outcome = <Once<R> as Request>::Reply>,
    {
        respond(inbound, |request: Once<R>, _| async {
            self.check_space_for(request.key).await?;
            self.raft.write_for(client, request).await
        })
        .await;
    }

    async fn open_object(&self, request: OpenObject, client: &Caller) -> Result<OpenedObject, Refusal> {
        let (object, groups) = match request.parts.limit {
            0 | 1 => self.look_up(client, move |access| access.open_object(&request)).await?,
            _ => self.read(client, move |access| access.open_object(&request)).await?,
        };
        Ok(OpenedObject { locations: self.with_tokens(groups, client)?, ..object })
    }

    async fn create_bucket(&self, request: Once<CreateBucket>, client: &Caller) -> Result<BucketInfo, Refusal> {
        self.check_space_for(request.key).await?;
        let checked = request.clone();
        self.look_up(client, move |access| access.check_bucket_name(&checked)).await?;
        self.record(client, request).await
    }
}
