//! Distributes the revocation list to storage nodes, and restores it from them after a recovery.
//!
//! In an encrypted cluster, the nodes save no names: the leader seals each page for them. This
//! module also refuses storage nodes that were removed.

use super::WatcherArguments;
use dfs_core::format::{FormatLevel, encoding};
use dfs_core::limit::REVOCATIONS_PAGE_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{Revoked, WithdrawalKind};
use dfs_core::types::id::{ClusterId, NodeId, Role};
use dfs_core::wire::membership::{
    CertifiedSignature, FetchRevocations, ReportRevocations, ReturnRevocations, RevocationPage,
    SavedRevocation, SignedRevocations,
};
use dfs_core::wire::metadata::{Decision, NodeMode};
use dfs_metadata::{self as meta, NodeRecord, RecordListReport, RecordRevocations, StateError};
use dfs_transport::cipher::{self, Purpose, Sealer};
use dfs_transport::endpoint::{InboundRequest, PeerPublicKey};

impl WatcherArguments {
    /// Refuses a storage node that was removed.
    ///
    /// The refusal makes the node exit, so a linearizable read confirms the removal first.
    pub(super) async fn check_not_removed(&self, node: NodeId) -> Result<(), Refusal> {
        let is_removed = |record: Option<&NodeRecord>| {
            record.is_some_and(|record| record.mode == NodeMode::Removed)
        };
        if is_removed(self.raft.storage_nodes().get(node))
            && is_removed(self.raft.look_up(move |view| meta::node(view, node)).await?.as_ref())
        {
            return Err(Refusal::NodeRemoved);
        }
        Ok(())
    }

    /// Returns a signed page of the revocation list, for a storage node to keep.
    pub(super) async fn sign_revocations(
        &self,
        inbound: &InboundRequest,
    ) -> Result<RevocationPage, Refusal> {
        let FetchRevocations { first } = inbound.decode()?;
        self.raft.check_history()?;

        let entries = self.raft.read(move |view| meta::revocations(view, first)).await?;
        let wrapping_key = self.raft.read_local(|view| meta::wrapping_key(view)).await?;

        let saved_entries = Vec::from_iter(entries.iter().map(|entry| match &wrapping_key {
            Some(key) if entry.has_name() => {
                SavedRevocation::Sealed(cipher::fingerprint(key, &encoding::encode(entry)))
            }
            _ => SavedRevocation::Plain(entry.clone()),
        }));
        let sealed = wrapping_key.map_or(Vec::new(), |key| {
            let mut sealer = Sealer::new(&key, Purpose::Revocations, &self.entropy);
            sealer.seal_message(&[], encoding::encode(&entries))
        });

        let message = SignedRevocations::message(self.cluster()?, &saved_entries, &sealed);
        let signature = self.endpoint.sign(&message).ok_or(Refusal::Internal)?;
        let signed = SignedRevocations { entries: saved_entries, sealed, signature };
        Ok(RevocationPage { entries, signed })
    }

    /// Returns all entries of a page, which are decrypted if the cluster is encrypted.
    async fn open_revocations(&self, page: &SignedRevocations) -> Result<Vec<Revoked>, Refusal> {
        let Some(key) = self.raft.read_local(|view| meta::wrapping_key(view)).await? else {
            return Ok(page.plain_entries());
        };

        let bytes = cipher::open_message(&key, Purpose::Revocations, &[], &page.sealed);
        bytes.and_then(|bytes| encoding::decode(&bytes).ok()).ok_or(Refusal::NotPermitted)
    }

    /// Restores missing revocations from a page that a storage node sends back.
    ///
    /// The page must have a metadata node's signature.
    pub(super) async fn restore_revocations(
        &self,
        node: NodeId,
        inbound: &InboundRequest,
    ) -> Result<(), Refusal> {
        let ReturnRevocations(page) = inbound.decode()?;
        if page.entries.len() > REVOCATIONS_PAGE_MAX {
            return Err(Refusal::TooLarge);
        }
        self.raft.check_leadership()?;
        let message = SignedRevocations::message(self.cluster()?, &page.entries, &page.sealed);
        let signer = match self.check_signature(&message, &page.signature).await {
            Err(Refusal::NotPermitted) => {
                self.note_lost_page(node).await?;
                return Err(Refusal::NotPermitted);
            }
            result => result?,
        };
        let entries = self.open_revocations(&page).await?;

        let read = self.raft.read(move |view| {
            let mut missing_entries = Vec::new();
            for entry in entries {
                if !meta::is_revoked(view, &entry)? {
                    missing_entries.push(entry);
                }
            }
            Ok::<_, StateError>(missing_entries)
        });
        let missing_entries = read.await?;
        if missing_entries.is_empty() {
            return Ok(());
        }

        self.keys.check_signer(&signer, node).await?;
        let added_count = self.raft.write(RecordRevocations { entries: missing_entries }).await?;
        if added_count > 0 {
            self.events.add(Decision::RevocationsReturned { node, entries: added_count });
        }
        Ok(())
    }

    /// Asks for a confirmation of the recovery, because a node's page cannot be verified.
    ///
    /// Only an awaited node can cause that, as it can make clients wait in any case.
    async fn note_lost_page(&self, node: NodeId) -> Result<(), Refusal> {
        let waits = self.raft.read(|view| meta::admission_waits(view)).await?;
        if waits.lists.contains(&node) && self.raft.state().level >= FormatLevel::RELEASE_0_5 {
            let until = self.raft.cluster_time();
            let entries = WithdrawalKind::ALL.map(|kind| Revoked::Unlisted { kind, until }).into();
            self.raft.write(RecordRevocations { entries }).await?;
        }
        Ok(())
    }

    /// Checks that a metadata node signed a page of the revocation list, and returns that node.
    ///
    /// The signer's certificate must still be valid. The one exception is a key that was revoked
    /// because it was lost and replaced.
    async fn check_signature(
        &self,
        message: &[u8],
        signature: &CertifiedSignature,
    ) -> Result<PeerPublicKey, Refusal> {
        let signer = self.endpoint.credentials().signer(
            message,
            signature,
            self.endpoint.world().wall_clock.now(),
        );
        let mut signer = signer
            .filter(|signer| signer.peer.role == Role::Metadata)
            .ok_or(Refusal::NotPermitted)?;

        // Check the endpoint's revocation list first. It lags behind the state machine, so the read
        // below includes any revocation that it reports.
        let key = signer.key;
        let validator = self.endpoint.validator();
        let mut result = validator.check_certificate(&signer);
        if result.is_err()
            && self.raft.read(move |view| meta::is_replaced_signer(view, key)).await?
        {
            // Repeat the check with this node's own key in place of the revoked one, so that all
            // other conditions still apply.
            signer.key = self.endpoint.key_id();
            result = validator.check_certificate(&signer);
        }

        result.map_err(|_| Refusal::NotPermitted)?;
        Ok(PeerPublicKey { peer: signer.peer, key, signed_after: None })
    }

    /// Records that a storage node has returned its revocation list, if a recovery is waiting for
    /// it.
    pub(super) async fn record_list_returned(
        &self,
        node: NodeId,
        inbound: &InboundRequest,
    ) -> Result<(), Refusal> {
        let ReportRevocations { incarnation, saved } = inbound.decode()?;
        let report = RecordListReport { node, incarnation, saved };
        if self.raft.look_up(move |view| report.is_awaited(view)).await? {
            self.raft.write(report).await?;
        }
        Ok(())
    }

    pub(super) fn cluster(&self) -> Result<ClusterId, Refusal> {
        self.raft.state().cluster.map(|cluster| cluster.id).ok_or(Refusal::Unavailable)
    }
}
