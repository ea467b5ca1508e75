//! Records each key on first use, and blocks unknown keys after a recovery. See
//! docs/internals/identity.md.
//!
//! The leader checks every request against the revocation list first, and then at this gate. The
//! state machine decides whether to accept a key. The gate caches accepted keys. This is safe
//! because only a recovery can reverse the decision, and a recovery restarts the process.
//!
//! The gate also checks metadata nodes that send Raft requests, forward a client's request, or
//! signed returned revocations. See docs/internals/identity.md.
//!
//! It records when the certificates of accepted keys expire. See docs/internals/mirrors.md.

use dfs_core::model::KeyHolder;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{KeyId, NodeId, NodeName, Role};
use dfs_core::types::time::WallTime;
use dfs_core::wire::metadata::{Join, ShowTime, WhoLeads};
use dfs_core::wire::{NodeAddress, Request, Service};
use dfs_engine::raft::{self, RaftHandle};
use dfs_metadata::{
    self as meta, MetadataError, PresentedKey, PublicKeyVerdict, RecordExpiry, RecordKeyUse,
};
use dfs_transport::endpoint::{Endpoint, InboundRequest, PeerPublicKey};
use dfs_transport::identity::PeerIdentity;
use dfs_transport::lock::Mutex;
use dfs_transport::peers::{ConnectionClass, Destination};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Maximum number of accepted keys in the cache. At this limit, the cache is cleared.
const PASSED_KEYS_MAX: usize = 20_000;
/// How often a node checks that its own key is listed. Also the timeout for the leader's reply.
const OWN_KEY_PAUSE: Duration = Duration::from_secs(2);
/// Timeout for connecting to a member, to learn its key.
const MEMBER_KEY_WITHIN: Duration = Duration::from_secs(3);
/// How long a request waits for the log entry with its certificate's expiry.
const RECORD_EXPIRY_WITHIN: Duration = Duration::from_millis(500);
/// The pause after that entry could not be written, so that requests do not keep waiting for it.
const RECORD_EXPIRY_PAUSE: Duration = Duration::from_secs(30);

/// What happens to an acceptable new key if the Raft log cannot be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UnlistedPublicKey {
    /// The key passes without being listed.
    Accept,
    /// The check fails.
    Refuse,
}

/// Whether a check needs the revocation lists to be restored after a recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RevocationLists {
    /// The check fails until they are restored.
    Required,
    /// The check does not wait for them.
    Optional,
}

/// Decides whether the leader serves a key that is not revoked. Clones share one cache.
#[derive(Clone)]
pub struct PublicKeyGate {
    raft: RaftHandle,
    endpoint: Endpoint,
    /// The cache of accepted keys.
    passed: Arc<Mutex<BTreeMap<KeyId, PassedPublicKey>>>,
    /// The keys from which this node accepted Raft requests.
    raft_peers: Arc<Mutex<BTreeSet<KeyId>>>,
    /// When an expiry last could not be recorded.
    expiry_failed_at: Arc<Mutex<Option<Instant>>>,
}

/// A key that the [`PublicKeyGate`] accepted.
struct PassedPublicKey {
    /// The identity for which the key was accepted.
    peer: PeerIdentity,
    /// The latest certificate expiry that needs no further log entry.
    recorded_expiry: Option<WallTime>,
}

/// Why the [`PublicKeyGate`] let a request through.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GateOutcome {
    /// The sender's key is in the cluster's list of keys.
    Listed,
    /// The request needs no listed key.
    Unchecked,
}

/// The fields of a request that the [`PublicKeyGate`] checks.
pub(crate) struct Sender {
    peer: PeerIdentity,
    key: KeyId,
    signed_after: Option<WallTime>,
    expires: Option<WallTime>,
    service: Service,
    method: u8,
    forwarder: Option<Box<PeerPublicKey>>,
}

impl Sender {
    pub(crate) fn of(inbound: &InboundRequest) -> Sender {
        let InboundRequest { ref peer, key, signed_after, service, method, .. } = *inbound;
        Sender {
            peer: peer.clone(),
            key,
            signed_after,
            expires: inbound.expires,
            service,
            method,
            forwarder: inbound.forwarder.clone(),
        }
    }
}

/// Describes a peer as the owner of its key, leaving its host unspecified.
fn holder_of(peer: &PeerIdentity) -> KeyHolder {
    KeyHolder { role: peer.role, name: peer.name.clone(), host: None }
}

/// Returns true if a request must wait until the revocation lists are restored.
///
/// After a recovery, the storage nodes send their revocation lists back to the leader. Meanwhile,
/// nodes and hosts must be able to restart the cluster, but they cannot access files or add keys.
fn waits_for_revocation_lists(sender: &Sender) -> bool {
    match sender.peer.role {
        Role::Client | Role::Admin | Role::Gateway => true,
        // `ShowTime` is the request that a follower sends to get its own key listed.
        Role::Metadata => sender.method != ShowTime::METHOD,
        Role::Host => sender.method == Join::METHOD,
        Role::Storage | Role::Joiner => false,
    }
}

impl PublicKeyGate {
    /// Creates a gate with an empty cache.
    #[must_use]
    pub fn new(raft: RaftHandle, endpoint: Endpoint) -> PublicKeyGate {
        // Acknowledgements of recalls pass this gate, so it must not wait for them.
        let raft = raft.without_barriers();
        PublicKeyGate {
            raft,
            endpoint,
            passed: Arc::default(),
            raft_peers: Arc::default(),
            expiry_failed_at: Arc::default(),
        }
    }

    /// Describes this node's own key for the state machine.
    fn describe_own_public_key(&self, key: KeyId) -> PresentedKey {
        let holder = holder_of(self.endpoint.identity());
        // The state machine cannot see the Raft membership, so tell it whether the holder is a
        // member.
        let is_member = self.member_named(&holder).is_some();
        PresentedKey { key, holder, signed_after: None, is_member }
    }

    /// Returns the member of the metadata cluster that has the holder's name.
    fn member_named(&self, holder: &KeyHolder) -> Option<NodeAddress> {
        let name = holder.node()?;
        let members = self.raft.state().members;
        members.iter().find(|member| NodeName::metadata(member.node) == name).copied()
    }

    /// Describes a peer's key. It counts as a member's only if the member really uses it.
    ///
    /// The name is not enough after a recovery, which can give a lost key's name to a new node.
    /// Fails with [`Refusal::Unavailable`] if the member must be asked, and does not respond.
    pub(crate) async fn identify(&self, peer: &PeerPublicKey) -> Result<PresentedKey, Refusal> {
        let PeerPublicKey { key, signed_after, .. } = *peer;
        let holder = holder_of(&peer.peer);
        let stranger = PresentedKey { key, holder, signed_after, is_member: false };
        let Some(member) = self.member_named(&stranger.holder) else { return Ok(stranger) };

        let is_member = !self.needs_admission(stranger.clone()).await
            || Box::pin(self.public_key_of(member)).await? == key;
        Ok(PresentedKey { is_member, ..stranger })
    }

    /// Returns true if the cluster was recovered, and this node's state does not accept the key.
    async fn needs_admission(&self, key: PresentedKey) -> bool {
        if self.raft.state().cluster.is_none_or(|cluster| !cluster.history.is_recovered()) {
            return false;
        }

        let verdict = self.raft.read_local(move |view| meta::judge_public_key(view, &key)).await;
        !matches!(verdict, Ok(PublicKeyVerdict::Listed | PublicKeyVerdict::New))
    }

    /// Returns the key that a member presents at its address.
    async fn public_key_of(
        &self,
        NodeAddress { node, address }: NodeAddress,
    ) -> Result<KeyId, Refusal> {
        if self.endpoint.identity().node() == Some(node) {
            return Ok(self.endpoint.key_id());
        }

        let destination = Destination::metadata(node, address);
        let key = self.endpoint.peers().public_key_of(&destination, MEMBER_KEY_WITHIN).await;
        key.ok_or(Refusal::Unavailable)
    }

    /// Checks the keys of a request's sender and forwarder, and lists them if they are new.
    ///
    /// With `UnlistedPublicKey::Accept`, an acceptable new key passes even if the Raft log cannot
    /// be written.
    pub(crate) async fn check(
        &self,
        sender: &Sender,
        unlisted: UnlistedPublicKey,
    ) -> Result<GateOutcome, Refusal> {
        // A forwarder can name any sender, so check it first.
        if let Some(forwarder) = &sender.forwarder {
            Box::pin(self.check_node(forwarder)).await?;
        }

        // Joiners need no check here: an invitation's key is listed when it is created, and the
        // renewal handler does its own check.
        let asks_for_leader =
            sender.service == Service::Namespace && sender.method == WhoLeads::METHOD;
        if sender.peer.role == Role::Joiner || asks_for_leader {
            return Ok(GateOutcome::Unchecked);
        }

        // A session's key is never listed. It has a record of its own, which can end at any time.
        if sender.peer.is_session {
            let (user, key) = (sender.peer.name.clone(), sender.key);
            let is_admin = sender.peer.role == Role::Admin;
            let check =
                move |view: &dyn meta::StateReader| meta::check_session(view, &user, key, is_admin);
            // Confirm a refusal with the other members: a new leader may not have applied the sign-in.
            if self.raft.look_up_local(check.clone()).await.is_err() {
                Box::pin(self.raft.look_up(check)).await?;
            }
            return Ok(GateOutcome::Listed);
        }

        if sender.peer.role == Role::Admin {
            self.check_enabled(sender.peer.name.clone()).await?;
        }

        // Use the cached verdict, unless a metadata node or host sends a request that must wait for
        // the revocation lists after a recovery. Its key may have been cached by a request that was
        // exempt from that wait.
        let (is_cached, has_new_expiry) = match self.passed.lock().get(&sender.key) {
            Some(entry) => (entry.peer == sender.peer, entry.recorded_expiry < sender.expires),
            None => (false, true),
        };
        let bypasses_cache = matches!(sender.peer.role, Role::Metadata | Role::Host)
            && waits_for_revocation_lists(sender);
        if is_cached && !bypasses_cache {
            if has_new_expiry {
                self.note_expiry(sender).await;
            }
            return Ok(GateOutcome::Listed);
        }
        if self.raft.state().cluster.is_none() {
            return Ok(GateOutcome::Unchecked);
        }

        // Box this rare path, so that it does not enlarge the future of every request.
        let Sender { ref peer, key, signed_after, .. } = *sender;
        let key = Box::pin(self.identify(&PeerPublicKey { peer: peer.clone(), key, signed_after }))
            .await?;
        let lists = if waits_for_revocation_lists(sender) {
            RevocationLists::Required
        } else {
            RevocationLists::Optional
        };
        let outcome = Box::pin(self.judge(key, lists, unlisted)).await?;

        if outcome == GateOutcome::Listed {
            self.cache(sender.key, &sender.peer);
            if has_new_expiry {
                self.note_expiry(sender).await;
            }
        }
        Ok(outcome)
    }

    /// Records when a sender's certificate expires, unless a recent attempt failed.
    async fn note_expiry(&self, sender: &Sender) {
        let Some(expires) = sender.expires else { return };

        let failed_at = *self.expiry_failed_at.lock();
        if failed_at.is_none_or(|time| time.elapsed() >= RECORD_EXPIRY_PAUSE) {
            Box::pin(self.record_expiry(vec![sender.key], expires)).await;
        }
    }

    /// Records that `keys` have certificates until `expires`, if this node leads.
    ///
    /// A failure must not block a request. A later request tries again.
    pub(crate) async fn record_expiry(&self, keys: Vec<KeyId>, expires: WallTime) {
        let Some(&key) = keys.first() else { return };
        if !self.raft.is_leader() {
            return;
        }

        // Fill the cache first, so that concurrent requests cause only one log entry.
        self.cache_expiry(key, Some(expires));

        let record = async {
            if self.raft.look_up_local(move |view| meta::is_expiry_new(view, key, expires)).await? {
                self.raft.write(RecordExpiry { keys, expires }).await?;
            }
            Ok::<(), Refusal>(())
        };
        if !matches!(timeout(RECORD_EXPIRY_WITHIN, record).await, Ok(Ok(()))) {
            self.cache_expiry(key, None);
            *self.expiry_failed_at.lock() = Some(Instant::now());
        }
    }

    fn cache(&self, key: KeyId, peer: &PeerIdentity) {
        let mut passed = self.passed.lock();
        if passed.len() >= PASSED_KEYS_MAX {
            passed.clear();
        }
        let recorded_expiry = passed.get(&key).and_then(|entry| entry.recorded_expiry);
        passed.insert(key, PassedPublicKey { peer: peer.clone(), recorded_expiry });
    }

    fn cache_expiry(&self, key: KeyId, expires: Option<WallTime>) {
        if let Some(entry) = self.passed.lock().get_mut(&key) {
            entry.recorded_expiry = expires;
        }
    }

    /// Refuses a disabled administrator.
    ///
    /// The state machine's check is not enough: the role alone permits some requests, such as
    /// reading a backup.
    async fn check_enabled(&self, name: String) -> Result<(), Refusal> {
        let check = self.raft.look_up_local(move |view| meta::check_enabled(view, &name));
        check.await.map_err(|refusal| self.redirect_or(refusal))
    }

    /// On a follower, whose state may be stale, replaces a refusal with a redirect to the leader.
    fn redirect_or(&self, refusal: Refusal) -> Refusal {
        self.raft.check_leadership().err().unwrap_or(refusal)
    }

    /// Checks the key of a metadata node on the leader, and lists it if it is new.
    ///
    /// After a recovery, only members pass before the revocation lists are restored.
    async fn check_node(&self, node: &PeerPublicKey) -> Result<(), Refusal> {
        let presented = self.identify(node).await?;
        let needs_lists = !presented.is_member;
        let is_cached =
            self.passed.lock().get(&node.key).is_some_and(|entry| entry.peer == node.peer);
        if is_cached && !needs_lists {
            return Ok(());
        }

        let lists = if needs_lists { RevocationLists::Required } else { RevocationLists::Optional };
        if self.judge(presented, lists, UnlistedPublicKey::Accept).await? == GateOutcome::Listed {
            self.cache(node.key, &node.peer);
        }
        Ok(())
    }

    /// Checks the sender of a Raft request.
    ///
    /// Elections and replication must work without a leader, so they wait for no log entry.
    pub(crate) async fn check_raft(
        &self,
        sender: &PeerPublicKey,
        method: u8,
    ) -> Result<(), Refusal> {
        if raft::reveals_state(method) {
            return Box::pin(self.check_node(sender)).await;
        }

        if self.raft_peers.lock().contains(&sender.key) {
            return Ok(());
        }

        // Accept a node that joined while this one was offline, if the other members report it.
        // Its key is checked once this node has caught up, and knows its address.
        let validator = self.endpoint.validator();
        let is_reported = sender.peer.node().is_some_and(|node| validator.is_member(node));
        if is_reported && self.member_named(&holder_of(&sender.peer)).is_none() {
            return Ok(());
        }

        // A refusal makes this node ask for that report.
        let check = Box::pin(self.check_new_raft_peer(sender));
        check.await.inspect_err(|_| validator.doubt_members())?;

        // Remember the key: a new node that catches up passes through states that predate its
        // leader.
        let mut raft_peers = self.raft_peers.lock();
        if raft_peers.len() < PASSED_KEYS_MAX {
            raft_peers.insert(sender.key);
        }
        Ok(())
    }

    /// Checks the key of a Raft peer against this node's own state.
    async fn check_new_raft_peer(&self, sender: &PeerPublicKey) -> Result<(), Refusal> {
        let presented = self.identify(sender).await?;
        // An empty node knows no keys.
        if presented.is_member || self.raft.state().cluster.is_none() {
            return Ok(());
        }

        self.raft.read_local(move |view| meta::check_raft_peer(view, &presented)).await
    }

    /// Checks the metadata node that signed the revocations which storage node `sender` returns.
    ///
    /// A recovery may have lost the key of an honest signer, so the nodes that it waits for are
    /// believed. Any other node could belong to a thief who also has the signing key.
    pub(crate) async fn check_signer(
        &self,
        signer: &PeerPublicKey,
        sender: NodeId,
    ) -> Result<(), Refusal> {
        let awaited_nodes = self.raft.read(|view| meta::admission_waits(view)).await?.lists;
        if awaited_nodes.contains(&sender) {
            return Ok(());
        }

        let presented = self.identify(signer).await?;
        let candidate = presented.clone();
        let verdict = self.raft.read(move |view| meta::judge_public_key(view, &candidate)).await?;
        if verdict != PublicKeyVerdict::Unknown {
            return Ok(());
        }

        // Involve an administrator only once no awaited node can return the same entries.
        if awaited_nodes.is_empty() {
            self.raft.write(RecordKeyUse { presented }).await?;
        }
        Err(Refusal::KeyNotAdmitted { key: signer.key })
    }

    /// Asks the state machine whether it accepts a key, and records the key's first use.
    ///
    /// With `RevocationLists::Required`, it also fails until the revocation lists are restored
    /// after a recovery. With `UnlistedPublicKey::Accept`, an acceptable new key passes even if the
    /// Raft log cannot be written.
    async fn judge(
        &self,
        presented: PresentedKey,
        lists: RevocationLists,
        unlisted: UnlistedPublicKey,
    ) -> Result<GateOutcome, Refusal> {
        let key = presented.key;
        let candidate = presented.clone();
        let read = self.raft.read_local(move |view| {
            let verdict = meta::judge_public_key(view, &candidate)?;
            if lists == RevocationLists::Required && verdict != PublicKeyVerdict::Unknown {
                meta::check_lists_returned(view, Some(key))?;
                if matches!(candidate.holder.role, Role::Client | Role::Gateway) {
                    meta::check_rights_confirmed(view)?;
                }
            }
            let revocation = match verdict {
                PublicKeyVerdict::New => meta::plan_superseded_key(view, &candidate)?,
                PublicKeyVerdict::Listed | PublicKeyVerdict::Unknown => None,
            };
            Ok::<_, MetadataError>((verdict, revocation))
        });

        let (verdict, revocation) = read.await.map_err(|refusal| self.redirect_or(refusal))?;
        if verdict == PublicKeyVerdict::Listed {
            return Ok(GateOutcome::Listed);
        }
        if let Some(revocation) = revocation {
            // If the key was accepted after all, make the sender retry, which repeats all checks.
            let is_accepted = self.raft.write(revocation).await?;
            return Err(if is_accepted { Refusal::Unavailable } else { Refusal::Revoked });
        }

        // The write returns false if the key must wait for an administrator to admit it.
        match self.raft.write(RecordKeyUse { presented }).await {
            Ok(true) if verdict == PublicKeyVerdict::New => Ok(GateOutcome::Listed),
            // An administrator admitted the key after the read. Make the sender retry, which
            // repeats all checks.
            Ok(true) => Err(Refusal::Unavailable),
            Ok(false) => Err(Refusal::KeyNotAdmitted { key }),
            Err(Refusal::RecoveryNeeded | Refusal::Unavailable | Refusal::NotLeader { .. })
                if unlisted == UnlistedPublicKey::Accept && verdict == PublicKeyVerdict::New =>
            {
                Ok(GateOutcome::Unchecked)
            }
            Err(refusal) => Err(refusal),
        }
    }

    /// Keeps this metadata node's own key and its expiry in the cluster's list. Never returns.
    ///
    /// Raft messages list no key, so a follower sends the leader an ordinary request to get its
    /// key listed.
    pub(crate) async fn list_own_public_key(self) -> ! {
        let mut states = self.raft.states();
        let mut last_listing = None;

        loop {
            let ready = states.wait_for(|state| state.cluster.is_some() && state.leader.is_some());
            let Ok(leader) = ready.await.map(|state| state.leader) else {
                // The Raft engine has stopped, so the node is about to exit.
                std::future::pending::<!>().await;
            };

            let key = self.endpoint.key_id();
            let expires = self.endpoint.certificate_expires();
            // Repeat the listing after a renewal.
            let listing = (key, expires);
            if let Some(leader) = leader
                && last_listing != Some(listing)
            {
                let own_key = self.describe_own_public_key(key);
                let destination = Destination::metadata(leader.node, leader.address);
                let candidate = own_key.clone();

                let is_up_to_date = self.raft.read_local(move |view| {
                    let is_listed =
                        meta::judge_public_key(view, &candidate)? == PublicKeyVerdict::Listed;
                    Ok::<_, MetadataError>(is_listed && !meta::is_expiry_new(view, key, expires)?)
                });
                let is_listed = match is_up_to_date.await {
                    Ok(true) => true,
                    _ if self.raft.is_leader() => {
                        let outcome = self
                            .judge(own_key, RevocationLists::Optional, UnlistedPublicKey::Refuse)
                            .await;
                        self.record_expiry(vec![key], expires).await;
                        outcome.is_ok()
                    }
                    // Any request makes the leader list the sender's key, and `ShowTime` is a cheap
                    // one.
                    _ => {
                        let peers = self.endpoint.peers();
                        let deadline = Instant::now() + OWN_KEY_PAUSE;
                        peers
                            .call(&destination, ConnectionClass::Control, &ShowTime {}, deadline)
                            .await
                            .is_ok()
                    }
                };
                last_listing = is_listed.then_some(listing);
            }

            sleep(OWN_KEY_PAUSE).await;
        }
    }
}
