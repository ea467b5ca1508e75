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
            Register::METHOD => match self.register(node, &inbound, watcher).await {
                Ok(reply) => drop(inbound.exchange.reply(&reply).await),
                Err(refusal) => drop(inbound.exchange.refuse(refusal).await),
            },
            Heartbeat::METHOD => match self.heartbeat(node, &inbound, watcher).await {
                Ok(reply) => drop(inbound.exchange.reply(&reply).await),
                Err(refusal) => drop(inbound.exchange.refuse(refusal).await),
            },
            CheckInventory::METHOD => {
                let request = inbound.decode::<CheckInventory>();
                let deadline = inbound.deadline;
                let mut exchange = inbound.exchange;

                let comparison = async { self.check_inventory(node, request?, deadline).await };
                let outcome = exchange.keep_alive_while(Box::pin(comparison)).await;
                match outcome {
                    Ok(reply) => drop(exchange.reply(&reply).await),
                    Err(refusal) => drop(exchange.refuse(refusal).await),
                }
            }
            CheckWrites::METHOD => match self.check_writes(node, &inbound).await {
                Ok(reply) => drop(inbound.exchange.reply(&reply).await),
                Err(refusal) => drop(inbound.exchange.refuse(refusal).await),
            },
            DropCopies::METHOD => match self.drop_copies(node, &inbound).await {
                Ok(reply) => drop(inbound.exchange.reply(&reply).await),
                Err(refusal) => drop(inbound.exchange.refuse(refusal).await),
            },
            FetchRevocations::METHOD => match self.sign_revocations(&inbound).await {
                Ok(page) => drop(inbound.exchange.reply(&page).await),
                Err(refusal) => drop(inbound.exchange.refuse(refusal).await),
            },
            FetchRoster::METHOD => match self.sign_roster().await {
                Ok(roster) => drop(inbound.exchange.reply(&roster).await),
                Err(refusal) => drop(inbound.exchange.refuse(refusal).await),
            },
            UnwrapKey::METHOD => match self.unwrap_key(node, &inbound).await {
                Ok(key) => drop(inbound.exchange.reply(&key).await),
                Err(refusal) => drop(inbound.exchange.refuse(refusal).await),
            },
            ReturnRevocations::METHOD => match self.restore_revocations(node, &inbound).await {
                Ok(()) => drop(inbound.exchange.reply(&()).await),
                Err(refusal) => drop(inbound.exchange.refuse(refusal).await),
            },
            ReportRevocations::METHOD => match self.record_list_returned(node, &inbound).await {
                Ok(()) => drop(inbound.exchange.reply(&()).await),
                Err(refusal) => drop(inbound.exchange.refuse(refusal).await),
            },
            _ => drop(inbound.exchange.refuse(Refusal::UnknownMethod).await),
        }
    }
}
