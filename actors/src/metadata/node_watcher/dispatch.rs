//! Checks the sender of a storage node's request, and passes the request to its handler.
//!
//! Each request runs in its own task, so that slow writes to the Raft log do not delay the
//! `NodeWatcher`.

use super::{WatcherArguments, WatcherMessage};
use crate::metadata::key_gate::{Sender, UnlistedPublicKey};
use dfs_core::model::refusal::Refusal;
use dfs_core::wire::Request;
use dfs_core::wire::membership::{
    CheckInventory, CheckWrites, DropCopies, FetchRevocations, Heartbeat, Register,
    ReportRevocations, ReturnRevocations, UnwrapKey,
};
use dfs_core::wire::metadata::FetchRoster;
use dfs_transport::endpoint::InboundRequest;
use ractor::ActorRef;

impl WatcherArguments {
    /// Checks the sender of a storage node's request, and serves the request.
    pub(super) async fn serve(&self, inbound: InboundRequest, watcher: &ActorRef<WatcherMessage>) {
        let Some(node) = inbound.peer.node() else {
            return drop(inbound.exchange.refuse(Refusal::NotPermitted).await);
        };
        if let Err(refusal) = self.check_not_removed(node).await {
            return drop(inbound.exchange.refuse(refusal).await);
        }

        // Accept a new key even if it cannot be recorded now. The handlers check the leadership and
        // the metadata's history themselves.
        if let Err(refusal) =
            self.keys.check(&Sender::of(&inbound), UnlistedPublicKey::Accept).await
        {
            return drop(inbound.exchange.refuse(refusal).await);
        }

        match inbound.method {
            Register::METHOD => {
                let outcome = self.register(node, &inbound, watcher).await;
                inbound.exchange.respond(outcome).await;
            }
            Heartbeat::METHOD => {
                let outcome = self.heartbeat(node, &inbound, watcher).await;
                inbound.exchange.respond(outcome).await;
            }
            CheckInventory::METHOD => {
                let request = inbound.decode::<CheckInventory>();
                let deadline = inbound.deadline;
                let mut exchange = inbound.exchange;

                let comparison = async { self.check_inventory(node, request?, deadline).await };
                let outcome = exchange.keep_alive_while(Box::pin(comparison)).await;
                exchange.respond(outcome).await;
            }
            CheckWrites::METHOD => {
                let outcome = self.check_writes(node, &inbound).await;
                inbound.exchange.respond(outcome).await;
            }
            DropCopies::METHOD => {
                let outcome = self.drop_copies(node, &inbound).await;
                inbound.exchange.respond(outcome).await;
            }
            FetchRevocations::METHOD => {
                let outcome = self.sign_revocations(&inbound).await;
                inbound.exchange.respond(outcome).await;
            }
            FetchRoster::METHOD => {
                let outcome = self.sign_roster().await;
                inbound.exchange.respond(outcome).await;
            }
            UnwrapKey::METHOD => {
                let outcome = self.unwrap_key(node, &inbound).await;
                inbound.exchange.respond(outcome).await;
            }
            ReturnRevocations::METHOD => {
                let outcome = self.restore_revocations(node, &inbound).await;
                inbound.exchange.respond(outcome).await;
            }
            ReportRevocations::METHOD => {
                let outcome = self.record_list_returned(node, &inbound).await;
                inbound.exchange.respond(outcome).await;
            }
            _ => drop(inbound.exchange.refuse(Refusal::UnknownMethod).await),
        }
    }
}
