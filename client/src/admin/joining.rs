//! The operations on invitations, hosts and the certificates that a cluster signs.

use crate::admin::cluster::Admin;
use crate::admin::invitation::Invitation;
use crate::files::connection::ClientContext;
use crate::files::error::ClientError;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{History, KeyId, NodeId, NodeName, Role};
use dfs_core::types::time::{WallTime, whole_milliseconds};
use dfs_core::wire::metadata::{
    InvitationInfo, Invite, InvitedRole, IssuerInfo, Join, JoinRefusal, Joined, KeyHolder,
    ListHolders, ListInvitations, ListIssuers, ProbePorts, ProbedPorts, RemoveHost,
    ReportLocatedHost, RevokeInvitation, RevokeIssuers, SetIssuer,
};
use dfs_transport::address::HostAddress;
use dfs_transport::exchange::CallError;
use dfs_transport::identity::Identity;
use dfs_transport::key::OwnPrivateKey;
use dfs_transport::renewal::RenewalError;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long the metadata nodes have to sign their certificates with a new issuer.
const ROTATION_WAIT: Duration = Duration::from_secs(10);
/// The pause between two checks during [`ROTATION_WAIT`].
const ROTATION_POLL: Duration = Duration::from_millis(200);

/// The operations on invitations, hosts and certificates. See
/// [`Client::joining`](crate::Client::joining).
#[derive(Clone, Copy, Debug)]
pub struct Joining<'c>(pub(crate) &'c Arc<ClientContext>);

impl Joining<'_> {
    /// Returns the certificates and the key of this client.
    #[must_use]
    pub fn credentials(&self) -> &Identity {
        self.0.endpoint.credentials()
    }

    /// Sends a host service's report to the leader.
    ///
    /// Returns the host's storage nodes that are silent or refuse chunks.
    pub async fn report_host(
        &self,
        request: &ReportLocatedHost,
    ) -> Result<Vec<NodeId>, ClientError> {
        match self.0.ask_cluster(request).await {
            // The leader has 0.4.0.
            Err(ClientError::Refused(Refusal::UnknownMethod | Refusal::NotPermitted)) => {
                self.0.ask_cluster(&request.report).await
            }
            reply => reply,
        }
    }

    /// Creates an invitation for `uses` joins within `validity`. Needs an administrator.
    ///
    /// # Errors
    /// [`JoinRefusal::NoIssuer`] if an external authority signs the cluster's certificates.
    pub async fn invite(
        &self,
        role: InvitedRole,
        uses: u32,
        validity: Duration,
    ) -> Result<Invitation, ClientError> {
        let key = OwnPrivateKey::generate(&self.0.world);
        let request = Invite { key: key.public(), role: role.clone(), uses, validity };
        let certificate = self.0.ask_cluster(&request).await?;
        let expires =
            Identity::from_parts(self.credentials().root(), certificate.clone(), key)?.expires();

        // Give the invitee the cluster's DNS names first, and then the members' current addresses.
        let leadership = self.0.leader.who_leads().await?;
        let host_names = self
            .0
            .leader
            .seeds()
            .iter()
            .filter(|seed| matches!(seed, HostAddress::Name { .. }))
            .cloned();

        Ok(Invitation {
            cluster: leadership.cluster.ok_or(ClientError::Refused(Refusal::Unavailable))?.id,
            addresses: host_names
                .chain(leadership.members.iter().map(|member| member.address.into()))
                .collect(),
            role,
            created: WallTime(expires.0.saturating_sub(whole_milliseconds(validity))),
            expires,
            root: self.credentials().root().to_vec(),
            certificate,
            key: key.0,
        })
    }

    /// Lists the invitations that have not expired.
    pub async fn invitations(&self) -> Result<Vec<InvitationInfo>, ClientError> {
        self.0.ask_cluster(&ListInvitations {}).await
    }

    /// Revokes an invitation. Returns false if it was revoked before.
    pub async fn revoke_invitation(&self, key: KeyId) -> Result<bool, ClientError> {
        self.0.ask_cluster(&RevokeInvitation { key }).await
    }

    /// Requests certificates for the key of a user or host, and for the host's new nodes.
    ///
    /// `name` is the preferred name of a new host. This client must come from an
    /// [invitation](Invitation::client), or belong to a host that adds disks. A retry with the same
    /// keys gets the same names.
    ///
    /// # Errors
    /// A [`JoinRefusal`]. A refused request does not use up the invitation.
    pub async fn join(
        &self,
        holder: OwnPrivateKey,
        name: &str,
        nodes: &[(Role, OwnPrivateKey)],
    ) -> Result<Joined, ClientError> {
        let sender = self.0.endpoint.key_id();
        let request = Join {
            holder: holder.prove(sender),
            name: name.to_owned(),
            nodes: nodes.iter().map(|(role, key)| (*role, key.prove(sender))).collect(),
            time: self.0.world.wall_clock.now(),
        };

        let reply = self.0.ask_cluster(&request).await?;
        // Expect one certificate for each node, and one for `holder`.
        let is_complete = reply.certificates.len() == nodes.len() + 1;
        if is_complete {
            Ok(reply)
        } else {
            Err(ClientError::InvalidReply("a certificate is missing"))
        }
    }

    /// Makes the leader try to connect to these addresses for one second.
    ///
    /// Ordinary users must pass an empty list, and learn only the leader's time.
    pub async fn probe(
        &self,
        targets: Vec<(Role, SocketAddr)>,
    ) -> Result<ProbedPorts, ClientError> {
        self.0.ask_cluster(&ProbePorts { targets }).await
    }

    /// Renews the certificate of this client now.
    ///
    /// # Errors
    /// The cluster signs no certificates, or refuses this key.
    pub async fn renew(&self) -> Result<(), RenewalError> {
        let Some(renewer) = self.0.upkeep.as_ref().and_then(|upkeep| upkeep.renewer.as_ref())
        else {
            return Err(RenewalError::Call(CallError::Refused(JoinRefusal::NoIssuer.into())));
        };
        renewer.renew().await
    }

    /// Returns true if an administrator has this name. Needs an administrator.
    pub async fn has_administrator(&self, name: &str) -> Result<bool, ClientError> {
        // Check the caller first. An administrator created with the recovery key is not listed
        // until its first renewal.
        if self.0.endpoint.identity().name == name {
            return Ok(true);
        }

        let holders = self.holders().await?;
        Ok(holders.iter().any(|(_, holder)| holder.role == Role::Admin && holder.name == name))
    }

    /// Lists the keys that the cluster has certified, with their holders.
    pub async fn holders(&self) -> Result<Vec<(KeyId, KeyHolder)>, ClientError> {
        let mut holders: Vec<(KeyId, KeyHolder)> = Vec::new();
        loop {
            let after = holders.last().map(|(key, _)| *key);
            let page = self.0.ask_cluster(&ListHolders { after }).await?;
            // Stop at a page that is empty or makes no progress.
            if page.last().is_none_or(|(key, _)| Some(*key) <= after) {
                return Ok(holders);
            }
            holders.extend(page);
        }
    }

    /// Removes a host whose nodes were removed, and revokes all its keys.
    pub async fn remove_host(&self, name: &str) -> Result<(), ClientError> {
        self.0.ask_cluster_once(&RemoveHost { name: name.to_owned() }).await
    }

    /// Lists the issuers that are not revoked. The cluster signs with the last one.
    pub async fn issuers(&self) -> Result<Vec<IssuerInfo>, ClientError> {
        self.0.ask_cluster(&ListIssuers {}).await
    }

    /// Returns the id of the metadata's history, which changes with each recovery.
    ///
    /// A new certificate issuer must name it.
    pub async fn history(&self) -> Result<History, ClientError> {
        // Send any request to the leader first, so that `who_leads` asks the leader. A follower may
        // not know the history yet.
        self.issuers().await?;

        let leadership = self.0.leader.who_leads().await?;
        let cluster = leadership.cluster.ok_or(ClientError::Refused(Refusal::Unavailable))?;
        Ok(cluster.history)
    }

    /// Makes the cluster sign with a new issuer. The certificates of the earlier ones stay valid.
    pub async fn set_issuer(&self, issuer: &SetIssuer) -> Result<(), ClientError> {
        self.0.ask_cluster_once(issuer).await
    }

    /// Makes the cluster sign with a new issuer, and revokes the earlier issuers.
    ///
    /// The metadata nodes must switch first. If some respond but do not switch in time, this
    /// returns their names and revokes nothing. Other nodes and clients renew their certificates
    /// when a node refuses the old ones.
    pub async fn rotate(&self, issuer: &SetIssuer) -> Result<Vec<NodeName>, ClientError> {
        self.set_issuer(issuer).await?;

        // Wait until all responding members use the new issuer. A member with a revoked certificate
        // would be cut off from the leader, and would never learn of the new issuer.
        let admin = Admin(self.0);
        let deadline = Instant::now() + ROTATION_WAIT;
        loop {
            let members = admin.nodes().await?.metadata;
            let descriptions = admin.describe_members(&members).await;
            let responding_nodes =
                members.iter().filter(|member| member.responds()).map(|member| member.address.node);
            let is_late = |node: &_| {
                descriptions
                    .get(node)
                    .is_none_or(|member| member.issuer.is_some_and(|id| id != issuer.id))
            };
            let late_nodes: Vec<NodeName> =
                responding_nodes.filter(is_late).map(NodeName::metadata).collect();

            if late_nodes.is_empty() {
                break;
            }
            if Instant::now() >= deadline {
                return Ok(late_nodes);
            }
            sleep(ROTATION_POLL).await;
        }

        self.0.ask_cluster(&RevokeIssuers { before: issuer.id }).await?;
        Ok(Vec::new())
    }
}
