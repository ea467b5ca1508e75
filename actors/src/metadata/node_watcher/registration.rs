//! Registers the processes of storage nodes, and gives them the list of the cluster's nodes.

use super::{ReceivedHeartbeat, WatcherArguments, WatcherMessage};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{Incarnation, NodeId};
use dfs_core::wire::membership::{Register, Registered};
use dfs_core::wire::metadata::{Decision, Health, NodeMode, SignedRoster, StartKind};
use dfs_metadata::{self as meta, RegisterNode};
use dfs_transport::cipher::DataKeyOwner;
use dfs_transport::endpoint::InboundRequest;
use ractor::ActorRef;

impl WatcherArguments {
    /// Registers a storage process, and returns its incarnation and the cluster's configuration.
    pub(super) async fn register(
        &self,
        node: NodeId,
        inbound: &InboundRequest,
        watcher: &ActorRef<WatcherMessage>,
    ) -> Result<Registered, Refusal> {
        let request: Register = inbound.decode()?;
        let (cluster, settings) =
            self.raft.look_up(|view| meta::cluster(view)).await?.ok_or(Refusal::Unavailable)?;
        if request.cluster.is_some_and(|claimed| claimed.id != cluster.id) {
            tracing::warn!(%node, "refused a storage node of another cluster; its data is kept");
            return Err(Refusal::WrongCluster);
        }
        self.check_position(node, request.position).await?;

        let Register { boot, store, address, load, .. } = request;
        // An unchanged `boot` id means that the same process is registering again, which needs no
        // log entry.
        let existing_incarnation = match self.raft.storage_nodes().get(node) {
            Some(record) if record.boot == boot && record.mode != NodeMode::Removed => {
                Some(record.incarnation)
            }
            _ => None,
        };
        let incarnation = match existing_incarnation {
            Some(incarnation) => incarnation,
            None => self.register_new_process(node, request, inbound).await?,
        };
        tracing::info!(%node, starts = %incarnation, %store, %address, "a storage node registered");

        // The registration counts as the node's first heartbeat.
        let heartbeat = ReceivedHeartbeat {
            node,
            incarnation,
            load,
            working_bytes: 0,
            leaving: false,
            slow: Vec::new(),
            unreached: Vec::new(),
        };
        let _ = watcher.send_message(WatcherMessage::Heartbeat(heartbeat));

        let secret = self
            .raft
            .read_local(|view| meta::token_secret(view))
            .await?
            .ok_or(Refusal::Unavailable)?;
        let members = self.raft.leadership().members;
        let key = secret.key(node, store);
        let new_data_key = if settings.is_encrypted {
            Some(self.new_data_key(DataKeyOwner { cluster: cluster.id, node, store }).await?)
        } else {
            None
        };
        Ok(Registered {
            cluster,
            incarnation,
            members,
            settings,
            key,
            new_data_key,
            level: self.raft.state().level,
        })
    }

    /// Writes a new storage process to the Raft log, and returns its incarnation.
    async fn register_new_process(
        &self,
        node: NodeId,
        request: Register,
        inbound: &InboundRequest,
    ) -> Result<Incarnation, Refusal> {
        self.check_takeover(node, &request, inbound).await?;
        // The new process may have other backups on its disk.
        self.backups.record_held(node, None);

        let Register { boot, store, address, location, class, .. } = request;
        let start = match self.raft.storage_nodes().get(node) {
            None => StartKind::Joined,
            Some(record) if record.store == store => StartKind::Restarted,
            Some(_) => StartKind::NewStore,
        };
        let decision =
            Decision::StorageNodeStarted { node, start, address, location: location.clone() };

        let command =
            RegisterNode { node, boot, store, address, location, class, build: inbound.build };
        let incarnation = self.raft.write(command).await?;
        self.events.add(decision);
        Ok(incarnation)
    }

    /// Checks that a process with a different store or address may take over a node's id.
    ///
    /// The process could be running on a clone of the node's machine, or with the wrong disk.
    async fn check_takeover(
        &self,
        node: NodeId,
        request: &Register,
        inbound: &InboundRequest,
    ) -> Result<(), Refusal> {
        let nodes = self.raft.storage_nodes();
        let Some(record) = nodes.get(node) else { return Ok(()) };
        let is_unchanged = record.store == request.store && record.address == request.address;
        if is_unchanged || record.mode == NodeMode::Removed {
            return Ok(());
        }

        let status =
            self.handle.status(vec![node], inbound.deadline).await?.pop().unwrap_or_default();
        // A request from the old process's port proves that it has exited. Treat it as dead at
        // once, so that its lost replicas stop counting.
        let health = if inbound.address == record.address { Health::Dead } else { status.health };

        match health {
            Health::Unknown => Err(Refusal::Unavailable),
            Health::Alive => {
                let first = record.address;
                let second = request.address;
                tracing::warn!(
                    %node,
                    %first,
                    %second,
                    "a second process tried to register with a live storage node's number"
                );
                Err(Refusal::NodeInUse {
                    address: first,
                    silent: status.silent.unwrap_or_default(),
                })
            }
            // The old process is gone, but a different store replaces its store only on explicit
            // request.
            _ if record.store != request.store && !request.may_replace => Err(Refusal::OtherStore),
            Health::Suspect | Health::Dead => Ok(()),
        }
    }

    /// Returns the signed list of the cluster's nodes, for a storage node to keep.
    pub(super) async fn sign_roster(&self) -> Result<SignedRoster, Refusal> {
        self.raft.check_history()?;
        let state = self.raft.state();

        let read = self.raft.read(move |view| meta::roster(view, state.applied, state.members));
        let roster = read.await?;
        let signature = self.endpoint.sign(&roster.message()).ok_or(Refusal::Internal)?;
        Ok(SignedRoster { roster, signature })
    }
}
