//! Lists each key at its first use, and holds keys back after a recovery. See ADR 0054.
//!
//! Every request to a metadata leader passes the gate after the check of the revocation list. The state machine decides. A key that
//! has passed once passes again without a read: only a recovery closes the gate, and that needs a new process.

use dfs_core::format::Behaviour;
use dfs_core::id::{KeyId, NodeName, Role};
use dfs_core::meta::{self, KeyVerdict, MetadataError, PresentedKey, RecordKeyUse};
use dfs_core::model::KeyHolder;
use dfs_core::refusal::Refusal;
use dfs_core::time::WallTime;
use dfs_core::wire::metadata::{Join, ShowTime, WhoLeads};
use dfs_core::wire::{Request, Service};
use dfs_engine::raft::RaftHandle;
use dfs_transport::endpoint::{Endpoint, InboundRequest};
use dfs_transport::identity::PeerIdentity;
use dfs_transport::lock::Mutex;
use dfs_transport::peers::{ConnectionClass, Destination};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Maximum number of keys that pass without a read. At this limit, the cache is cleared.
const PASSED_KEYS_MAX: usize = 20_000;
/// The pause before a metadata node checks again whether its own key is listed, and the time for the leader's reply.
const OWN_KEY_PAUSE: Duration = Duration::from_secs(2);

/// Decides whether the leader serves a key that is not revoked. Clones share what they know.
#[derive(Clone)]
pub struct KeyGate {
    raft: RaftHandle,
    endpoint: Endpoint,
    passed: Arc<Mutex<BTreeMap<KeyId, PeerIdentity>>>,
}

/// How a request has passed the [`KeyGate`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Passage {
    /// The cluster lists the key of the sender.
    Listed,
    /// The request needs no listed key, or the format level has no such list.
    Unchecked,
}

/// What the [`KeyGate`] needs of a request.
pub(crate) struct Sender {
    peer: PeerIdentity,
    key: KeyId,
    signed_after: Option<WallTime>,
    service: Service,
    method: u8,
}

impl Sender {
    pub(crate) fn of(inbound: &InboundRequest) -> Sender {
        let InboundRequest { ref peer, key, signed_after, service, method, .. } = *inbound;
        Sender { peer: peer.clone(), key, signed_after, service, method }
    }
}

fn holder_of(peer: &PeerIdentity) -> KeyHolder {
    KeyHolder { role: peer.role, name: peer.name.clone(), host: None }
}

/// Returns true if a request has to wait for the revocation lists after a recovery. Nodes and hosts must be able to bring the
/// cluster back, but they get no rights over files and make no keys meanwhile.
fn waits_for_lists(sender: &Sender) -> bool {
    match sender.peer.role {
        Role::Client | Role::Admin | Role::Gateway => true,
        Role::Metadata => sender.method != ShowTime::METHOD,
        Role::Host => sender.method == Join::METHOD,
        Role::Storage | Role::Joiner => false,
    }
}

impl KeyGate {
    /// Creates a gate that no key has passed.
    #[must_use]
    pub fn new(raft: RaftHandle, endpoint: Endpoint) -> KeyGate {
        KeyGate { raft, endpoint, passed: Arc::default() }
    }

    /// Returns a key with what its certificate says.
    pub(crate) fn presented(&self, holder: KeyHolder, key: KeyId, signed_after: Option<WallTime>) -> PresentedKey {
        let is_member = self.raft.state().members.iter().any(|it| Some(NodeName::metadata(it.node)) == holder.node());
        PresentedKey { key, holder, signed_after, is_member }
    }

    /// Checks the key of a request, and lists it if it is new. If `may_stay_unlisted`, a key that the cluster would accept also
    /// passes while nothing can be written.
    pub(crate) async fn check(&self, sender: &Sender, may_stay_unlisted: bool) -> Result<Passage, Refusal> {
        // An invitation is listed when it is made, and a renewal checks its key itself.
        if sender.peer.role == Role::Joiner || (sender.service, sender.method) == (Service::Namespace, WhoLeads::METHOD)
        {
            return Ok(Passage::Unchecked);
        }
        let has_passed = self.passed.lock().get(&sender.key) == Some(&sender.peer);
        // For metadata nodes and hosts, only some requests wait for the revocation lists. An earlier pass does not cover those.
        let is_decided = !matches!(sender.peer.role, Role::Metadata | Role::Host) || !waits_for_lists(sender);
        if has_passed && is_decided {
            return Ok(Passage::Listed);
        } else if !self.raft.state().level.has(Behaviour::KeyAdmission) {
            return Ok(Passage::Unchecked);
        }
        let key = self.presented(holder_of(&sender.peer), sender.key, sender.signed_after);
        // The box keeps the futures of all requests small.
        let passage = Box::pin(self.judge(key, waits_for_lists(sender), may_stay_unlisted)).await?;
        if passage == Passage::Listed {
            let mut passed = self.passed.lock();
            if passed.len() >= PASSED_KEYS_MAX {
                passed.clear();
            }
            passed.insert(sender.key, sender.peer.clone());
        }
        Ok(passage)
    }

    async fn judge(&self, presented: PresentedKey, waits: bool, may_stay_unlisted: bool) -> Result<Passage, Refusal> {
        let (key, judged) = (presented.key, presented.clone());
        let read = self.raft.read_local(move |view| {
            let verdict = meta::judge_key(view, &judged)?;
            if waits && verdict != KeyVerdict::Unknown {
                meta::check_lists_returned(view, Some(key))?;
            }
            Ok::<_, MetadataError>(verdict)
        });
        // A follower may have an old state, so it replaces the refusal with one that names the leader.
        let verdict = read.await.map_err(|refusal| self.raft.check_leadership().err().unwrap_or(refusal))?;
        if verdict == KeyVerdict::Listed {
            return Ok(Passage::Listed);
        }
        match self.raft.write(RecordKeyUse { presented }).await {
            Ok(true) if verdict == KeyVerdict::New => Ok(Passage::Listed),
            // An administrator has just admitted the key. The retry is judged again.
            Ok(true) => Err(Refusal::Unavailable),
            Ok(false) => Err(Refusal::KeyNotAdmitted { key }),
            Err(Refusal::RecoveryNeeded | Refusal::Unavailable | Refusal::NotLeader { .. })
                if may_stay_unlisted && verdict == KeyVerdict::New =>
            {
                Ok(Passage::Unchecked)
            }
            Err(refusal) => Err(refusal),
        }
    }

    /// Shows the key of this metadata node to the leader, which otherwise sees it only in the Raft protocol. Never returns.
    pub(crate) async fn list_own_key(self) -> Infallible {
        let (mut states, mut listed) = (self.raft.states(), None);
        loop {
            let ready = states.wait_for(|state| state.level.has(Behaviour::KeyAdmission) && state.leader.is_some());
            let Ok(leader) = ready.await.map(|state| state.leader) else { return std::future::pending().await };
            let key = self.endpoint.key_id();
            if let Some(leader) = leader.filter(|_| listed != Some(key)) {
                let own = self.presented(holder_of(self.endpoint.identity()), key, None);
                let to = Destination { address: leader.address, role: Role::Metadata, node: Some(leader.node) };
                let judged = own.clone();
                let is_listed = match self.raft.read_local(move |view| meta::judge_key(view, &judged)).await {
                    Ok(KeyVerdict::Listed) => true,
                    _ if self.raft.is_leader() => self.judge(own, false, false).await.is_ok(),
                    _ => {
                        let (peers, deadline) = (self.endpoint.peers(), Instant::now() + OWN_KEY_PAUSE);
                        peers.call(&to, ConnectionClass::Control, &ShowTime {}, deadline).await.is_ok()
                    }
                };
                listed = is_listed.then_some(key);
            }
            sleep(OWN_KEY_PAUSE).await;
        }
    }
}
