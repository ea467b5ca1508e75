//! Lets machines and users join, renew their certificates and leave. See
//! docs/internals/identity.md.

use super::{IdentityServer, Sender, host_caller};
use dfs_core::limit::{
    CERTIFICATE_VALIDITY_MS, INVITATION_VALIDITY_MAX_MS, JOIN_CLOCK_DIFFERENCE_MAX_MS,
    JOINED_NODES_MAX, OWN_INVITATION_VALIDITY,
};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{KeyId, NodeName, Role};
use dfs_core::types::time::{WallTime, whole_milliseconds};
use dfs_core::wire::metadata::{
    CertificateChain, DescribeNode, InvitationInfo, Invite, Join, JoinRefusal, Joined, KeyHolder,
    Once, ProbePorts, ProbedPorts, RemoveHost, RenewCertificate, RevokeIssuers, Revoked, SetIssuer,
};
use dfs_engine::raft::StateView;
use dfs_metadata::{
    self as meta, AddInvitation, Caller, Enrol, MetadataError, PresentedKey, RecordRootKey,
};
use dfs_transport::authority::Issuer;
use dfs_transport::endpoint::PeerPublicKey;
use dfs_transport::identity::{PeerIdentity, certified_host, public_key};
use dfs_transport::key::{OwnPrivateKey, is_proven};
use dfs_transport::peers::{CertificateFault, ConnectionClass, Destination};
use futures_util::future::join_all;
use std::time::Duration;
use tokio::time::Instant;

/// How long the leader tries to connect to a port that it probes.
const PROBE_WITHIN: Duration = Duration::from_secs(1);

impl IdentityServer<'_> {
    /// Returns the issuer that currently signs the cluster's certificates.
    pub(super) async fn issuer(&self) -> Result<Issuer, Refusal> {
        Issuer::new(self.raft.read(|view| meta::signing_issuer(view)).await?)
            .map_err(|_| Refusal::Internal)
    }

    /// Records an invitation, and returns the certificate for its key.
    pub(crate) async fn invite(
        &self,
        request: Invite,
        sender: Sender,
        client: &Caller,
    ) -> Result<CertificateChain, Refusal> {
        let Invite { key, role, uses, validity } = request;
        let now = self.leader.now();
        if uses == 0 || whole_milliseconds(validity) > INVITATION_VALIDITY_MAX_MS {
            return Err(Refusal::Malformed);
        }

        // A stolen client certificate must not lead to another one, so users need a sign-in.
        let by_key = match client {
            Caller::Console { name, .. } => KeyId::of_sign_in(name),
            _ if client.is_privileged() => sender.key,
            _ => return Err(Refusal::NotPermitted),
        };
        if !client.is_privileged() && validity > OWN_INVITATION_VALIDITY {
            return Err(Refusal::NotPermitted);
        }

        let certificate = self.issuer().await?.certify_for(
            Role::Joiner,
            &key.id().to_string(),
            key,
            now,
            validity,
        );
        let chain = certificate.map_err(|_| Refusal::Malformed)?;

        let invitation = key.id();
        let expires = WallTime(now.0 + whole_milliseconds(validity));
        let by = client.to_string();
        let info = InvitationInfo {
            key: invitation,
            role,
            uses,
            used: 0,
            expires,
            by,
            by_key,
            is_revoked: false,
        };
        self.raft.write_for(client, AddInvitation { info, now }).await.map(|_| chain)
    }

    /// Returns the invitations that have not expired.
    pub(crate) async fn invitations(&self) -> Result<Vec<InvitationInfo>, Refusal> {
        let mut invitations = self.raft.read(|view| meta::invitations(view)).await?;
        invitations.retain(|invitation| invitation.expires > self.leader.now());
        Ok(invitations)
    }

    /// Enrols a machine or user and its nodes, and returns a certificate for each key.
    pub(crate) async fn join(&self, request: Join, sender: Sender) -> Result<Joined, Refusal> {
        let Join { holder, name, nodes, time } = request;
        let now = self.leader.now();
        let keys = || std::iter::once(&holder).chain(nodes.iter().map(|(_, key)| key));

        // A host must connect with the key that it enrols. Anyone else must connect with an
        // invitation's key, because a joiner's certificate may be forged.
        let is_host = sender.role == Role::Host;
        let uses_own_key = holder.key.id() == sender.key;
        if nodes.len() > JOINED_NODES_MAX || is_host != uses_own_key {
            return Err(Refusal::Malformed);
        }

        self.check_sender(sender).await?;
        // The sender must prove that it owns each key.
        keys().all(|key| is_proven(key, sender.key)).ok_or(Refusal::Malformed)?;

        let clock_difference_ms = time.0.abs_diff(now.0);
        if clock_difference_ms > JOIN_CLOCK_DIFFERENCE_MAX_MS {
            return Err(
                JoinRefusal::ClockDiffers(Duration::from_millis(clock_difference_ms)).into()
            );
        }

        let issuer = self.issuer().await?;
        let key = holder.key.id();
        let node_keys = nodes.iter().map(|(role, key)| (*role, key.key.id())).collect();
        let command = Enrol { sender: sender.key, holder: key, name, nodes: node_keys, now };
        let holders = self.raft.write_for(&Caller::Cluster, command).await?.holders;

        let mut certificates = Vec::new();
        for (holder, key) in holders.into_iter().zip(keys()) {
            let chain = issuer
                .certify(holder.role, &holder.name, key.key, now)
                .map_err(|_| Refusal::Internal)?;
            certificates.push((holder, chain));
        }

        let ids = keys().map(|key| key.key.id()).collect();
        self.keys.record_expiry(ids, WallTime(now.0 + CERTIFICATE_VALIDITY_MS)).await;

        let leadership = self.raft.leadership();
        let cluster = leadership.cluster.ok_or(Refusal::Unavailable)?.id;
        let is_encrypted = self.raft.state().settings.ok_or(Refusal::Unavailable)?.is_encrypted;
        Ok(Joined { cluster, members: leadership.members, certificates, is_encrypted })
    }

    /// Checks that a joining sender has a valid invitation, and that this node is still the leader.
    ///
    /// An uninvited joiner must not be able to make the leader write or send anything.
    async fn check_sender(&self, sender: Sender) -> Result<(), Refusal> {
        let now = self.leader.now();
        match sender.role {
            // A disabled administrator must not return with an invitation made in advance.
            Role::Joiner => {
                let check = self.raft.read(move |view| {
                    let invitation = meta::valid_invitation(view, sender.key, now)?;
                    meta::check_enabled(view, &invitation.by)
                });
                check.await
            }
            // Other senders need no invitation, so only confirm the leadership.
            _ => self.raft.read_index().await,
        }
    }

    /// Connects to each target, and reports which ones responded.
    pub(crate) async fn probe(
        &self,
        ProbePorts { targets }: ProbePorts,
        sender: Sender,
    ) -> Result<ProbedPorts, Refusal> {
        // Users may not probe ports. They send this request only to learn the leader's time.
        let targets_max = if sender.role == Role::Client { 0 } else { JOINED_NODES_MAX };
        if targets.len() > targets_max {
            return Err(Refusal::TooLarge);
        }
        self.check_sender(sender).await?;

        let peers = self.endpoint.peers();
        let deadline = Instant::now() + PROBE_WITHIN;
        let targets: Vec<_> = targets
            .into_iter()
            .map(|(role, address)| Destination { address, role, node: None })
            .collect();
        let calls: Vec<_> = targets
            .iter()
            .map(|target| peers.call(target, ConnectionClass::Control, &DescribeNode {}, deadline))
            .collect();
        let responded = join_all(calls).await.iter().map(Result::is_ok).collect();

        Ok(ProbedPorts { responded, time: self.leader.now(), level: self.raft.state().level })
    }

    /// Signs a new certificate for the sender's key.
    pub(crate) async fn renew_certificate(
        &self,
        request: RenewCertificate,
        sender: Sender,
    ) -> Result<CertificateChain, Refusal> {
        let RenewCertificate { chain } = request;
        let now = self.leader.now();
        let certificate =
            self.endpoint.credentials().verify(&chain, now).filter(|certificate| {
                certificate.key == sender.key && !certificate.peer.is_session
            });
        let certificate = certificate.ok_or(Refusal::Malformed)?;
        let key = public_key(&chain[0]).ok_or(Refusal::Malformed)?;

        let read_issuer_and_holder = move |view: &StateView| {
            Ok::<_, MetadataError>((
                meta::signing_issuer(view)?,
                meta::renewable_holder(view, sender.key)?,
            ))
        };

        // A certificate is superseded if its issuer was rotated out.
        let is_superseded = self.endpoint.validator().check_certificate(&certificate)
            == Err(CertificateFault::Superseded);
        let local_result = if is_superseded {
            self.raft.read_local(read_issuer_and_holder).await.ok()
        } else {
            None
        };
        let (issuer, holder) = match local_result {
            // Renew a metadata node that missed an issuer rotation from the local state, because
            // electing a leader may need its vote. A node that was removed before the rotation
            // cannot exploit this: a state that contains the rotation also contains the removal.
            Some((issuer, holder)) if holder.role == Role::Metadata => (issuer, holder),
            _ => match self.raft.read(read_issuer_and_holder).await {
                // The root key signed this certificate directly. Record the new key, and read
                // again.
                Err(Refusal::Join(JoinRefusal::UnknownKey)) if certificate.issuers.is_empty() => {
                    let PeerIdentity { role, name, .. } = certificate.peer.clone();
                    let holder = KeyHolder { role, name, host: certified_host(&chain[0]) };
                    // Derive the signing time from the expiry. These certificates have a fixed
                    // lifetime, and their expiry is rounded down to a second.
                    let signed_after = Some(WallTime(
                        (certificate.expires.0 + 1000).saturating_sub(CERTIFICATE_VALIDITY_MS),
                    ));

                    // A member that cannot confirm its key needs an administrator's admission.
                    let peer = PeerPublicKey {
                        peer: certificate.peer.clone(),
                        key: sender.key,
                        signed_after,
                    };
                    let is_member = self.keys.identify(&peer).await.is_ok_and(|key| key.is_member);
                    let presented =
                        PresentedKey { key: sender.key, holder, signed_after, is_member };
                    self.record_root_key(presented).await?;
                    self.raft.read(read_issuer_and_holder).await?
                }
                result => result?,
            },
        };

        // Use the recorded role and name. A removed metadata node could have forged a certificate
        // with a different name for its key.
        let peer = PeerIdentity { role: holder.role, name: holder.name, ..certificate.peer };
        self.revocations.check(&peer, sender.key).await?;

        let chain =
            Issuer::new(issuer).and_then(|issuer| issuer.certify(peer.role, &peer.name, key, now));
        chain.map_err(|_| Refusal::Internal)
    }

    /// Adds a key to the cluster's list, for a certificate that the root authority signed directly.
    async fn record_root_key(&self, presented: PresentedKey) -> Result<(), Refusal> {
        let key = presented.key;
        if self.raft.write(RecordRootKey { presented }).await? {
            return Ok(());
        }

        // The state machine rejected the key. Find out why.
        let is_revoked =
            self.raft.read_local(move |view| meta::is_revoked(view, &Revoked::Key(key))).await?;
        Err(if is_revoked { Refusal::Revoked } else { Refusal::KeyNotAdmitted { key } })
    }

    /// Revokes all certificate issuers older than the given one, and returns their keys.
    pub(crate) async fn revoke_issuers(
        &self,
        request: RevokeIssuers,
        client: &Caller,
    ) -> Result<Vec<KeyId>, Refusal> {
        // After a recovery, refuse until the storage nodes have returned their revocation lists.
        // Verifying those lists needs the earlier issuers.
        self.raft.read(|view| meta::check_lists_returned(view, None)).await?;
        self.raft.write_for(client, request).await
    }

    /// Installs a new issuer, after checking that it belongs to this cluster.
    pub(crate) async fn set_issuer(
        &self,
        request: Once<SetIssuer>,
        client: &Caller,
    ) -> Result<(), Refusal> {
        let key = request.request.id;
        let now = self.leader.now();

        // Sign and verify a trial certificate first, because metadata nodes will renew their own
        // certificates with this issuer.
        let trial = Issuer::new(request.request.clone()).and_then(|issuer| {
            issuer.certify(
                Role::Metadata,
                "1",
                OwnPrivateKey::generate(self.endpoint.world()).public(),
                now,
            )
        });
        let trial = trial.ok().and_then(|chain| self.endpoint.credentials().verify(&chain, now));

        // The certificate must name only this issuer, and the current history (each metadata
        // recovery starts a new one).
        let history = self
            .raft
            .look_up(|view| meta::cluster(view))
            .await?
            .map(|(cluster, _)| cluster.history);
        if trial.is_none_or(|trial| trial.issuers != [key] || trial.history != history) {
            return Err(JoinRefusal::ForeignIssuer.into());
        }

        self.raft.write_for(client, request).await
    }

    /// Removes a host, unless one of its metadata nodes is still a Raft member.
    pub(crate) async fn remove_host(
        &self,
        request: Once<RemoveHost>,
        sender: Sender,
        client: &Caller,
    ) -> Result<(), Refusal> {
        let host = request.request.name.clone();
        let name = request.request.name.clone();

        let nodes = self.raft.read(move |view| {
            // A host may only remove itself.
            if sender.role == Role::Host && meta::host_of(view, sender.key)?.0 != name {
                return Err(Refusal::NotPermitted.into());
            }
            Ok::<_, MetadataError>(meta::nodes_of_host(view, &name)?)
        });
        let nodes = nodes.await?;

        let mut members =
            self.raft.state().members.into_iter().map(|member| NodeName::metadata(member.node));
        if let Some(member) = members.find(|member| nodes.contains(member)) {
            return Err(JoinRefusal::HostHasNode(member).into());
        }

        let caller = if sender.role == Role::Host { host_caller(&host) } else { client.clone() };
        self.raft.write_for(&caller, request).await
    }
}
