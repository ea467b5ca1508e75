//! Joins a cluster with an invitation, as a machine or as a user.

use crate::Notes;
use crate::directory::{MachineDirectory, host_in, read_private_key};
use crate::disk::NamedPath;
use crate::enrolment::{Enrolment, HostOptions, Waivers};
use crate::file::MachineFile;
use crate::local::LocalPlace;
use crate::startable::{check_distinct, probe_port};
use dfs_client::cluster::ClusterFile;
use dfs_client::failure::{Failure, FailureKind, SET_CLOCK, new_invitation};
use dfs_client::report::moment::utc;
use dfs_client::{Client, ClientError, ClientSettings, Identity, Invitation, advice, local_file};
use dfs_core::health::{Locator, ServiceLayout, ServiceMargin};
use dfs_core::limit::JOIN_CLOCK_DIFFERENCE_MAX_MS;
use dfs_core::model::refusal::Refusal;
use dfs_core::placement::location::Location;
use dfs_core::types::id::{NodeName, Role};
use dfs_core::wire::metadata::{InvitedRole, Joined, Leadership};
use dfs_nodes::{TlsCertificate, TlsFiles};
use dfs_transport::address::HostAddress;
use dfs_transport::exchange::CallError;
use dfs_transport::identity::IdentityPart;
use dfs_transport::key::OwnPrivateKey;
use dfs_transport::peers::{CertificateFault, UnreachableReason};
use dfs_transport::world::World;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

const S3_LISTEN_DEFAULT: &str = "127.0.0.1:9000";

/// A request to join a cluster as a machine.
#[derive(Debug, Default)]
pub struct Joining {
    /// One empty directory on each disk.
    pub data: Vec<NamedPath>,
    /// The nodes to add to a local cluster. They take the place of `data` and of the role in the
    /// invitation.
    pub local: Vec<LocalPlace>,
    /// The checks that are skipped.
    pub waivers: Waivers,
    /// The machine's address, name and location.
    pub host: HostOptions,
    /// The gateway, if the invitation is for one.
    pub gateway: GatewayOptions,
}

/// The settings of a new gateway.
#[derive(Debug, Default)]
pub struct GatewayOptions {
    /// TCP address for S3.
    pub s3_listen: Option<SocketAddr>,
    /// TCP address for the web console, if the gateway serves it.
    pub console: Option<SocketAddr>,
    /// Certificate chain for HTTPS.
    pub tls_certificate: Option<PathBuf>,
    /// Private key of that certificate.
    pub tls_key: Option<PathBuf>,
    /// Serve HTTP without TLS to other machines, such as behind a proxy.
    pub allow_http: bool,
}

impl Joining {
    /// Adds the nodes that the invitation allows.
    ///
    /// Returns the current `machine.toml`, and false if the machine already had these nodes.
    pub async fn run(
        &self,
        world: &World,
        directory: &MachineDirectory,
        invitation: &Invitation,
    ) -> Result<(MachineFile, bool), Failure> {
        let _lock = directory.lock().await?;
        directory.check_initialised()?;

        let existing_file = directory.find()?;
        if let Some(file) = &existing_file {
            if file.cluster != invitation.cluster {
                let message = format!(
                    "this invitation is for a different cluster; this machine belongs to {}",
                    file.cluster
                );
                return Err(Failure::already_exists(message)
                    .hint(advice!("run {} first, or use another --dir", "leave")));
            }

            self.host.check_same(file)?;

            // Stop here if the machine already has all the requested nodes.
            if self.plan(Enrolment::new(directory, file.clone()), &invitation.role)?.is_empty() {
                return Ok((file.clone(), false));
            }
        }

        let (client, leadership) = connect(world, invitation).await?;
        let peer =
            leadership.leader.or(leadership.members.first().copied()).map(|member| member.address);
        let (file, is_new) = match existing_file {
            Some(file) => (file, false),
            None => (
                self.host
                    .describe(world, invitation.cluster, invitation.addresses.clone(), peer)
                    .await?,
                true,
            ),
        };

        // A machine runs at most one metadata node, except in a local test cluster.
        let has_metadata = file.nodes_of(Role::Metadata).next().is_some();
        if !is_new
            && has_metadata
            && self.local.is_empty()
            && invitation.role == InvitedRole::Metadata
        {
            return Err(Failure::already_exists("this machine already has a metadata node")
                .hint(advice!("add disks with {}", "disks add")));
        }

        let enrolment = self.plan(Enrolment::new(directory, file), &invitation.role)?;
        enrolment.check_nodes(world, &client, self.waivers).await?;
        let file = enrolment.complete(world, &client).await?;
        client.close().await;
        Ok((file, true))
    }

    /// Adds the requested nodes to `enrolment`, skipping any that the machine already has.
    fn plan<'d>(
        &self,
        mut enrolment: Enrolment<'d>,
        role: &InvitedRole,
    ) -> Result<Enrolment<'d>, Failure> {
        let lacks = |role| enrolment.file.nodes_of(role).next().is_none();
        match role {
            // A local test cluster lists its nodes explicitly, whatever the invitation's role.
            _ if !self.local.is_empty() => enrolment.add_local(&self.local),
            InvitedRole::Metadata if lacks(Role::Metadata) => {
                enrolment.add(Role::Metadata, enrolment.file.port)
            }
            InvitedRole::Gateway if lacks(Role::Gateway) => self.gateway.add_to(&mut enrolment)?,
            // Storage nodes are added below, one for each disk.
            _ => {}
        }

        enrolment.add_disks(&self.data, self.waivers.same_disk)?;
        Ok(enrolment)
    }
}

/// What a cluster survives once a new machine's nodes have started.
#[derive(Debug)]
pub struct Outlook {
    /// The failures that stop the service.
    pub service: ServiceMargin,
    /// Number of hosts that can fail without the loss of a file with the default replication.
    pub spare_data_hosts: usize,
}

impl Outlook {
    /// Combines the cluster's nodes with those of this machine that it does not know yet.
    ///
    /// Returns `None` while a new leader waits for the storage nodes' reports.
    pub async fn of(
        world: &World,
        directory: &MachineDirectory,
        file: &MachineFile,
    ) -> Result<Option<Outlook>, Failure> {
        let client = directory.client(world, file)?;
        let replies = tokio::try_join!(client.admin().nodes(), client.admin().settings());
        client.close().await;
        let (mut nodes, settings) = replies?;

        // This machine's nodes count as running, whatever the leader has heard of them so far.
        let is_own = |name: NodeName| file.nodes.iter().any(|node| node.name == name);
        nodes.metadata.retain(|node| !is_own(NodeName::metadata(node.address.node)));
        nodes.storage.retain(|node| !is_own(NodeName::storage(node.address.node)));
        nodes.gateways.retain(|gateway| gateway.host != file.name);
        let Some(mut layout) = ServiceLayout::of(&nodes.metadata, &nodes.storage, &nodes.gateways)
        else {
            return Ok(None);
        };

        let location =
            Location { zone: file.zone.clone(), rack: file.rack.clone(), host: file.name.clone() };
        let mut locator = Locator::of(&nodes.storage);
        locator.0.extend(file.nodes_of(Role::Storage).map(|_| (file.address, &location)));
        let machine = locator.locate(Some(&file.name), Some(&location), file.address);

        for node in &file.nodes {
            match node.name.role {
                Role::Metadata => layout.add_member(machine.clone()),
                Role::Storage => layout.add_disk(location.clone()),
                _ => layout.add_gateway(location.clone()),
            }
        }

        let data_hosts = layout.storage_hosts().min(settings.replication.into());
        Ok(Some(Outlook {
            service: layout.margin(&settings),
            spare_data_hosts: data_hosts.saturating_sub(1),
        }))
    }
}

/// Joins as a user, writes the client file `path`, and returns the user's identity.
///
/// The file's directory must exist. `machine` is this machine's directory, which need not exist.
pub async fn join_user(
    world: &World,
    invitation: &Invitation,
    path: &Path,
    machine: &Path,
    notes: Notes,
) -> Result<Identity, Failure> {
    let pending_key_path = path.with_added_extension("joining");
    let existing_key = existing_client_key(path, invitation)?;
    let (client, _) = connect(world, invitation).await?;

    // Try the user's existing key first, which does not use up the invitation. If it was revoked,
    // join with a new key.
    let mut accepted_join = None;
    if let Some(key) = existing_key {
        // A user joins without a host name and without nodes.
        match client.joining().join(key, "", &[]).await {
            Err(ClientError::Refused(Refusal::Revoked)) => {}
            outcome => accepted_join = Some((key, outcome?)),
        }
    }
    let (key, mut reply) = match accepted_join {
        Some(accepted_join) => accepted_join,
        None => join_with_new_key(world, &client, &pending_key_path).await?,
    };
    client.close().await;

    // Write the client file, with the user's new certificate, the invitation's host names and the
    // metadata nodes' current addresses.
    let (_, chain) = reply.certificates.swap_remove(0);
    let identity = Identity::from_parts(&invitation.root, chain, key).map_err(ClientError::from)?;
    let host_names = invitation
        .addresses
        .iter()
        .filter(|address| matches!(address, HostAddress::Name { .. }))
        .cloned();
    let addresses =
        host_names.chain(reply.members.iter().map(|member| member.address.into())).collect();
    crate::client_file::write(path, reply.cluster, addresses, &identity, key)?;

    // If this machine is in the cluster, tie the key to it, so that removing the machine revokes
    // the key.
    if host_in(machine, reply.cluster).is_some() {
        let user_client = Client::from_file(world, path, ClientSettings::default())?;
        crate::client_file::record_host(&user_client, machine, reply.cluster, notes).await;
        user_client.close().await;
    }

    drop(std::fs::remove_file(&pending_key_path));
    Ok(identity)
}

/// Joins as a user with a new key. Returns the key and the cluster's reply.
///
/// The key is first stored at `key_path`, so that an interrupted command sends the same key when it
/// runs again.
async fn join_with_new_key(
    world: &World,
    client: &Client,
    key_path: &Path,
) -> Result<(OwnPrivateKey, Joined), Failure> {
    let stored_key = read_private_key(&crate::system::Linux, key_path)?;
    let key = stored_key.unwrap_or_else(|| OwnPrivateKey::generate(world));
    local_file::replace(key_path, key.to_pem().as_bytes(), 0o600)?;

    // A user joins without a host name and without nodes.
    let reply = client.joining().join(key, "", &[]).await;

    // Delete a freshly generated key that the cluster refused. In any other case, this or an
    // earlier attempt may have registered the key, so keep it for a retry.
    if stored_key.is_none() && matches!(reply, Err(ClientError::Refused(Refusal::Join(_)))) {
        drop(std::fs::remove_file(key_path));
    }
    Ok((key, reply?))
}

impl GatewayOptions {
    /// Returns true if any option was given.
    #[must_use]
    pub fn is_given(&self) -> bool {
        self.s3_listen.or(self.console).is_some()
            || self.tls_certificate.is_some()
            || self.allow_http
    }

    fn s3_address(&self) -> SocketAddr {
        self.s3_listen.unwrap_or_else(|| S3_LISTEN_DEFAULT.parse().expect("it is an address"))
    }

    /// Plans a gateway with these options.
    pub(crate) fn add_to(&self, enrolment: &mut Enrolment<'_>) -> Result<(), Failure> {
        let (port, settings) = self.settings(enrolment.directory)?;
        let addresses = [Some(self.s3_address()), self.console];
        check_distinct(&enrolment.file, &Vec::from_iter(addresses.into_iter().flatten()))?;

        enrolment.file.settings.gateway.extend(settings);
        enrolment.add(Role::Gateway, port);
        Ok(())
    }

    /// Checks that a gateway could start with these options, and returns its port and settings.
    pub(crate) fn settings(
        &self,
        directory: &MachineDirectory,
    ) -> Result<(u16, toml::Table), Failure> {
        let listen = self.s3_address();
        let console = self.console.map(|address| ("console_listen", "--console", address));

        // Bind the ports until the end of this function, to check that they are free and differ.
        let (mut table, mut probes) = (toml::Table::new(), Vec::new());
        for (key, option, address) in [("listen", "--s3-listen", listen)].into_iter().chain(console)
        {
            if !address.ip().is_loopback() && self.tls_certificate.is_none() && !self.allow_http {
                return Err(Failure::usage(format_args!("the gateway would serve {address} without encryption"),
                )
                .hint("specify --tls-certificate and --tls-key, or accept plain HTTP with --allow-http (in a container: DFS_ALLOW_HTTP=1)"));
            }
            probes.push(
                probe_port(address)
                    .map_err(|failure| failure.hint(format_args!("choose another {option}")))?,
            );
            table.insert(key.to_owned(), address.to_string().into());
        }

        if self.allow_http {
            table.insert("allow_http".to_owned(), true.into());
        }

        for (key, path) in [("tls_certificate", &self.tls_certificate), ("tls_key", &self.tls_key)]
        {
            let Some(path) = path else { continue };
            let path = std::path::absolute(path).unwrap_or_else(|_| path.clone());

            let user = crate::privileges::user_name(directory.privileges.owner.user);
            let advice = format!("the user {user} must be able to read it");
            std::fs::File::open(&path)
                .map_err(|cause| Failure::local_file("read", &path, &cause).hint(advice))?;
            table.insert(key.to_owned(), path.display().to_string().into());
        }
        if let Some((certificate, key)) = self.tls_certificate.clone().zip(self.tls_key.clone()) {
            TlsCertificate::load(TlsFiles { certificate, key }).map_err(Failure::usage)?;
        }
        Ok((listen.port(), table))
    }
}

/// Returns the key in the client file at `path`, if that file exists.
///
/// Fails if the file belongs to a different cluster or user than the invitation.
pub(crate) fn existing_client_key(
    path: &Path,
    invitation: &Invitation,
) -> Result<Option<OwnPrivateKey>, Failure> {
    if path.symlink_metadata().is_err() {
        return Ok(None);
    }

    let file = ClusterFile::find(path).map_err(|_| crate::client_file::exists(path))?;
    let peer = file.identity().map_err(ClientError::from)?.peer().clone();
    let role = if peer.role == Role::Admin {
        InvitedRole::Admin(peer.name)
    } else {
        InvitedRole::User(peer.name)
    };
    let is_same_cluster = file.cluster == Some(invitation.cluster);
    if is_same_cluster && role == invitation.role {
        return Ok(file
            .key
            .read(IdentityPart::Key)
            .ok()
            .and_then(|pem| OwnPrivateKey::from_pem(&pem)));
    }

    let owner = if is_same_cluster { role.to_string() } else { "another cluster".to_owned() };
    Err(Failure {
        message: format!("{} is the client file of {owner}", path.display()),
        ..crate::client_file::exists(path)
    })
}

/// Connects to the cluster with an invitation, and asks for its leader.
async fn connect(world: &World, invitation: &Invitation) -> Result<(Client, Leadership), Failure> {
    check_validity_period(world, invitation)?;

    let client = invitation.client(world, ClientSettings::default())?;
    let leadership = client
        .admin()
        .who_leads()
        .await
        .map_err(|error| explain_connect_error(error, invitation))?;
    Ok((client, leadership))
}

/// Fails if the invitation has expired or is not valid yet, by this machine's clock.
fn check_validity_period(world: &World, invitation: &Invitation) -> Result<(), Failure> {
    let now = world.wall_clock.now();
    if now.0 + JOIN_CLOCK_DIFFERENCE_MAX_MS < invitation.created.0 {
        let message = format!(
            "this machine's clock shows {} UTC, but the invitation was created at {}",
            utc(now),
            utc(invitation.created)
        );
        return Err(Failure::refused(message).hint(SET_CLOCK));
    }

    if invitation.expires <= now {
        let message = format!(
            "the invitation expired at {} UTC, and this machine's clock shows {}",
            utc(invitation.expires),
            utc(now)
        );
        return Err(Failure::new(FailureKind::Denied, message)
            .hint(advice!("set the clock if it is wrong; otherwise {}", new_invitation())));
    }

    Ok(())
}

/// Converts a connection error into a message that names the likely cause and its fix.
fn explain_connect_error(error: ClientError, invitation: &Invitation) -> Failure {
    let ClientError::Unreachable { cause: CallError::Unreachable(reason), .. } = &error else {
        return error.into();
    };
    let addresses =
        invitation.addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");

    // Warn about a wrong address only if every address in the invitation looks suspicious.
    // Collecting into an `Option` gives `None` as soon as one does not.
    let address_warnings = invitation.addresses.iter().map(|address| match address {
        HostAddress::Ip(peer) => crate::network::suspicious_address_reason(peer.ip()),
        HostAddress::Name { .. } => None,
    });
    let address_warning = address_warnings
        .collect::<Option<Vec<_>>>()
        .and_then(|mut address_warnings| address_warnings.pop());

    let (kind, message, hint) = match reason {
        UnreachableReason::OwnCertificate(CertificateFault::Expired) => {
            (FailureKind::Denied, "the invitation has expired".to_owned(), new_invitation())
        }
        UnreachableReason::OwnCertificate(CertificateFault::Superseded) => (
            FailureKind::Denied,
            "the invitation was created before `certs rotate`".to_owned(),
            new_invitation(),
        ),
        UnreachableReason::PeerCertificate(CertificateFault::UnknownAuthority)
        | UnreachableReason::Hello(Refusal::WrongCluster) => (
            FailureKind::Refused,
            format!("the invitation is for a different cluster from the one at {addresses}"),
            new_invitation(),
        ),
        UnreachableReason::UnknownHost => (
            FailureKind::Unavailable,
            format!("cannot resolve {addresses}"),
            advice!("check this machine's DNS settings"),
        ),
        UnreachableReason::Silent if let Some(address_warning) = address_warning => (
            FailureKind::Unavailable,
            format!("no response from {addresses}; {address_warning}"),
            advice!(
                "if that machine advertised the wrong address, run {} there, and create a new \
                 invitation; otherwise check its service and its firewall",
                "set-address"
            ),
        ),
        UnreachableReason::Silent => (
            FailureKind::Unavailable,
            format!("no response from {addresses}"),
            advice!(
                "check that the service is running there and that its firewall allows incoming UDP"
            ),
        ),
        _ => return error.into(),
    };
    Failure::new(kind, message).hint(hint)
}
