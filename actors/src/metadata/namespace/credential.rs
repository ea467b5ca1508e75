//! Serves the list of credentials, and the admission of keys after a recovery. See ADR 0054.

use super::{NamespaceArguments, refuse, respond};
use dfs_core::meta::{self, Caller};
use dfs_core::refusal::Refusal;
use dfs_core::wire::Request;
use dfs_core::wire::metadata::{AdmitKey, ListCredentials, Once, SetKeyHost, ShowAdmission, SkipRevocationLists};
use dfs_transport::endpoint::InboundRequest;

impl NamespaceArguments {
    /// Serves a request about credentials. Refuses others as unknown.
    pub(super) async fn serve_credentials(&self, inbound: InboundRequest, client: &Caller) {
        let raft = &self.raft;
        match inbound.method {
            ListCredentials::METHOD => {
                let now = self.endpoint.world().wall_clock.now();
                respond(inbound, |request, _| self.read(client, move |access| access.list_credentials(&request, now)))
                    .await;
            }
            ShowAdmission::METHOD => {
                respond(inbound, |ShowAdmission {}, _| raft.read(|view| meta::admission_waits(view))).await;
            }
            Once::<AdmitKey>::METHOD => self.write::<AdmitKey>(inbound, client).await,
            SkipRevocationLists::METHOD => {
                respond(inbound, |request: SkipRevocationLists, _| raft.write_for(client, request)).await;
            }
            SetKeyHost::METHOD => respond(inbound, |request: SetKeyHost, _| raft.write_for(client, request)).await,
            _ => refuse(inbound, Refusal::UnknownMethod).await,
        }
    }
}
