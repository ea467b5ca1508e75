//! Serves the requests about access keys. Their secrets are in replies, and never in the log or in events.

use super::NamespaceServer;
use dfs_core::meta::{self, Caller};
use dfs_core::refusal::Refusal;
use dfs_core::wire::Request;
use dfs_core::wire::metadata::{
    AccessKey, AccessKeyInfo, BucketRefusal, CreateAccessKey, Decision, ExportKeySecret, KeySecret, Once,
};
use dfs_core::wire::request::NAMESPACE;
use dfs_engine::audit;

impl NamespaceServer {
    pub(super) async fn create_access_key(
        &self,
        request: Once<CreateAccessKey>,
        client: &Caller,
    ) -> Result<AccessKey, Refusal> {
        let (Once { key, request }, salt) = (request, self.entropy.number());
        self.check_space_for(key).await?;
        let command = self.read(client, move |access| access.seal_access_key(request, salt)).await?;
        let AccessKeyInfo { id, salt, .. } = self.record(client, key.of(command)).await?;
        let found = self.raft.look_up(move |view| meta::access_key(view, &id)).await?;
        // A retry gets the kept result. By then, the id may belong to the key of another user.
        if found.info.salt == salt { Ok(found) } else { Err(BucketRefusal::NoSuchAccessKey.into()) }
    }

    pub(super) async fn export_secret(&self, client: &Caller) -> Result<KeySecret, Refusal> {
        let secret = self.look_up(client, |access| access.export_key_secret()).await?;
        self.record_event(Decision::KeySecretExported { by: client.to_string() }).await?;
        audit::record_done(client, None, NAMESPACE.name(ExportKeySecret::METHOD));
        Ok(secret)
    }
}
