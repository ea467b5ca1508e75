//! `join`: joins a cluster with an invitation, as a machine or as a user.

use crate::command::own_client_file::OwnFileArgs;
use crate::command::{own_client_file, runtime};
use crate::machine::directory::{MachineArgs, MachineDirectory, read_key};
use crate::machine::disk::NamedPath;
use crate::machine::enrolment;
use crate::machine::enrolment::{CheckArgs, Enrolment, HostArgs};
use crate::view::output::note;
use clap::Args;
use dfs_client::cluster::ClusterFile;
use dfs_client::failure::{Failure, FailureKind, NEW_INVITATION, SET_CLOCK};
use dfs_client::report::moment::utc;
use dfs_client::{Client, ClientError, ClientSettings, Identity, Invitation, local_file};
use dfs_core::id::Role;
use dfs_core::limit::JOIN_CLOCK_DIFFERENCE_MAX_MS;
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{InvitedRole, Leadership};
use dfs_transport::address::HostAddress;
use dfs_transport::exchange::CallError;
use dfs_transport::identity::IdentityPart;
use dfs_transport::key::OwnKey;
use dfs_transport::peers::{CertificateFault, UnreachableReason};
use dfs_transport::world::World;
use std::io::{self, BufRead, IsTerminal, Read};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

const EXAMPLES: &str = "\
Examples:
  dfs-cli join INVITATION --data /mnt/disk*        a machine; then: systemctl enable --now dfs
  dfs-cli join INVITATION                          a user; then: dfs-cli ls
  dfs-cli join - --data /mnt/disk1 < invitation    keeps the invitation out of the shell's history

`dfs-cli invite` makes invitations. The keys are made here, and never leave this machine. An interrupted join can be repeated. With another invitation, a machine gets another role.";

const S3_LISTEN_DEFAULT: &str = "127.0.0.1:9000";
/// Maximum size of an invitation on standard input, in bytes.
const INPUT_BYTES_MAX: u64 = 64 * 1024;

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct JoinArgs {
    /// The line that `dfs-cli invite` has printed, or - to read it from standard input
    #[arg(default_value = "-", hide_default_value = true)]
    invitation: String,
    /// One empty directory on each disk for file data
    #[arg(long, value_name = "DIR", num_args = 1..)]
    data: Vec<NamedPath>,
    #[command(flatten)]
    checks: CheckArgs,
    #[command(flatten)]
    host: HostArgs,
    #[command(flatten)]
    machine: MachineArgs,
    #[command(flatten)]
    file: OwnFileArgs,
    #[command(flatten, next_help_heading = "For a gateway")]
    gateway: GatewayArgs,
}

#[derive(Args, Debug)]
struct GatewayArgs {
    /// TCP address for S3 [default: 127.0.0.1:9000]
    #[arg(long, value_name = "ADDRESS")]
    s3_listen: Option<SocketAddr>,
    /// Certificate chain for HTTPS
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    tls_certificate: Option<PathBuf>,
    /// Private key of that certificate
    #[arg(long, value_name = "FILE", requires = "tls_certificate")]
    tls_key: Option<PathBuf>,
    /// Serve HTTP without TLS to other machines, such as behind a proxy
    #[arg(long, conflicts_with = "tls_certificate")]
    allow_http: bool,
}

impl JoinArgs {
    pub fn run(self) -> Result<(), Failure> {
        let invitation = self.read_invitation()?;
        self.check_role(&invitation.role)?;
        if matches!(invitation.role, InvitedRole::User(_) | InvitedRole::Admin(_)) {
            return runtime::run_interruptible(async |world| self.join_user(&world, &invitation).await);
        }
        let directory = self.machine.create()?;
        runtime::run_interruptible(async |world| self.join_machine(&world, &directory, &invitation).await)
    }

    fn read_invitation(&self) -> Result<Invitation, Failure> {
        if self.data.iter().any(|named| named.path().to_str().is_some_and(|text| text.parse::<Invitation>().is_ok())) {
            return Err(Failure::new(FailureKind::Usage, "the invitation is among the directories")
                .hint("put it before --data"));
        }
        let mut text = self.invitation.clone();
        if text == "-" {
            text.clear();
            let mut input = io::stdin().lock().take(INPUT_BYTES_MAX);
            let read = if io::stdin().is_terminal() {
                note("paste the invitation:");
                input.read_line(&mut text)
            } else {
                input.read_to_string(&mut text)
            };
            read.map_err(|cause| Failure::local_file("read", Path::new("standard input"), &cause))?;
        }
        text.parse().map_err(|error| {
            Failure::new(FailureKind::Usage, error).hint("copy the whole line that `dfs-cli invite` has printed")
        })
    }

    fn check_role(&self, role: &InvitedRole) -> Result<(), Failure> {
        let GatewayArgs { s3_listen, tls_certificate, allow_http, .. } = &self.gateway;
        let is_for_gateway = s3_listen.is_some() || tls_certificate.is_some() || *allow_http;
        let is_user = matches!(role, InvitedRole::User(_) | InvitedRole::Admin(_));
        let (cause, fix) = match role {
            InvitedRole::Storage if self.data.is_empty() => {
                ("a machine with disks", "name them with --data DIR…, or use one from `dfs-cli invite user`")
            }
            _ if (is_user || *role == InvitedRole::Gateway) && !self.data.is_empty() => {
                ("no disks", "leave out --data, or use one from `dfs-cli invite storage`")
            }
            _ if is_for_gateway && *role != InvitedRole::Gateway => {
                ("no gateway", "use one from `dfs-cli invite gateway`")
            }
            _ if !is_user && self.file.client_file.is_some() => {
                ("no user", "leave out --client-file, or use one from `dfs-cli invite user`")
            }
            _ => return Ok(()),
        };
        Err(Failure::new(FailureKind::Usage, format_args!("this invitation is for {role}, which means {cause}"))
            .hint(fix))
    }

    async fn join_machine(
        &self,
        world: &World,
        directory: &MachineDirectory,
        invitation: &Invitation,
    ) -> Result<(), Failure> {
        let _lock = directory.lock().await?;
        directory.check_initialised()?;
        let known = directory.find()?;
        if let Some(file) = &known {
            if file.cluster != invitation.cluster {
                let message =
                    format!("this invitation is for another cluster than {}, which this machine is in", file.cluster);
                return Err(Failure::new(FailureKind::AlreadyExists, message)
                    .hint("run `dfs-cli leave` first, or use another --dir"));
            }
            self.host.check_same(file)?;
            if self.plan(Enrolment::new(directory, file.clone()), &invitation.role, directory)?.is_empty() {
                note(format_args!("this machine has joined already, as {}:", file.name));
                return enrolment::report(directory, file);
            }
        }
        let (client, leadership) = connect(world, invitation).await?;
        let peer = leadership.leader.or(leadership.members.first().copied()).map(|member| member.address);
        let (file, is_new) = match known {
            Some(file) => (file, false),
            None => (self.host.describe(invitation.cluster, invitation.addresses.clone(), peer).await?, true),
        };
        let has_metadata = file.nodes_of(Role::Metadata).next().is_some();
        if !is_new && has_metadata && invitation.role == InvitedRole::Metadata {
            return Err(Failure::new(FailureKind::AlreadyExists, "this machine has a metadata node already")
                .hint("add disks with `dfs-cli disks add`"));
        }
        let enrolment = self.plan(Enrolment::new(directory, file), &invitation.role, directory)?;
        enrolment.check_nodes(&client, self.checks).await?;
        let file = enrolment.complete(world, &client).await?;
        client.close().await;
        note(format_args!("joined the cluster {} as {}:", file.cluster, file.name));
        enrolment::report(directory, &file)
    }

    /// Adds the nodes that the machine lacks.
    fn plan<'d>(
        &self,
        mut enrolment: Enrolment<'d>,
        role: &InvitedRole,
        directory: &MachineDirectory,
    ) -> Result<Enrolment<'d>, Failure> {
        let lacks = |role| enrolment.file.nodes_of(role).next().is_none();
        match role {
            InvitedRole::Metadata if lacks(Role::Metadata) => enrolment.add(Role::Metadata, enrolment.file.port),
            InvitedRole::Gateway if lacks(Role::Gateway) => {
                let (port, settings) = self.gateway.settings(directory)?;
                enrolment.file.settings.gateway.extend(settings);
                enrolment.add(Role::Gateway, port);
            }
            _ => {}
        }
        enrolment.add_disks(&self.data, self.checks.disks).map(|()| enrolment)
    }

    async fn join_user(&self, world: &World, invitation: &Invitation) -> Result<(), Failure> {
        let path = self.file.prepare()?;
        let (pending, earlier) = (path.with_added_extension("joining"), earlier_key(&path, invitation)?);
        let (client, _) = connect(world, invitation).await?;
        // The key that this user has already uses up no invitation, unless it was revoked.
        let mut joined = None;
        if let Some(key) = earlier {
            match client.joining().join(key, "", &[]).await {
                Err(ClientError::Refused(Refusal::Revoked)) => {}
                outcome => joined = Some((key, outcome?)),
            }
        }
        let (key, mut joined) = match joined {
            Some(joined) => joined,
            None => {
                let stored = read_key(&pending)?;
                let key = stored.unwrap_or_else(|| OwnKey::generate(world));
                local_file::replace(&pending, key.to_pem().as_bytes(), 0o600)?;
                let joined = client.joining().join(key, "", &[]).await.inspect_err(|error| {
                    if stored.is_none() && matches!(error, ClientError::Refused(Refusal::Join(_))) {
                        drop(std::fs::remove_file(&pending));
                    }
                });
                (key, joined?)
            }
        };
        client.close().await;
        let identity = Identity::from_parts(&invitation.root, joined.certificates.swap_remove(0).1, key)
            .map_err(ClientError::from)?;
        let names = invitation.addresses.iter().filter(|address| matches!(address, HostAddress::Name { .. })).cloned();
        let addresses = names.chain(joined.members.iter().map(|member| member.address.into())).collect();
        own_client_file::write(&path, joined.cluster, addresses, &identity, key)?;
        if self.machine.host_in(joined.cluster).is_some() {
            let own = Client::from_file(world, &path, ClientSettings::default())?;
            own_client_file::record_host(&own, &self.machine, joined.cluster).await;
            own.close().await;
        }
        drop(std::fs::remove_file(&pending));
        note(format_args!("joined the cluster {} as {}", joined.cluster, invitation.role));
        own_client_file::report(&path, &identity);
        Ok(())
    }
}

impl GatewayArgs {
    /// Returns the port and the settings of the gateway.
    fn settings(&self, directory: &MachineDirectory) -> Result<(u16, toml::Table), Failure> {
        let listen = self.s3_listen.unwrap_or_else(|| S3_LISTEN_DEFAULT.parse().expect("it is an address"));
        if !listen.ip().is_loopback() && self.tls_certificate.is_none() && !self.allow_http {
            return Err(Failure::new(
                FailureKind::Usage,
                format_args!("the gateway would serve {listen} without encryption"),
            )
            .hint("give it --tls-certificate and --tls-key, or accept that with --allow-http"));
        }
        std::net::TcpListener::bind(listen).map_err(|cause| {
            Failure::new(FailureKind::Other, format_args!("cannot listen on {listen}: {cause}"))
                .hint("choose another --s3-listen")
        })?;
        let mut table = toml::Table::from_iter([("listen".to_owned(), listen.to_string().into())]);
        table.extend(self.allow_http.then(|| ("allow_http".to_owned(), true.into())));
        for (key, path) in [("tls_certificate", &self.tls_certificate), ("tls_key", &self.tls_key)] {
            let Some(path) = path.as_deref().map(|path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned()))
            else {
                continue;
            };
            let user = crate::machine::privileges::user_name(directory.privileges.owner.user);
            let advice = format!("the user {user} must be able to read it");
            std::fs::File::open(&path).map_err(|cause| Failure::local_file("read", &path, &cause).hint(advice))?;
            table.insert(key.to_owned(), path.display().to_string().into());
        }
        Ok((listen.port(), table))
    }
}

/// Returns the key in the client file at `path`, if there is one. Fails if the file is for another cluster or user.
fn earlier_key(path: &Path, invitation: &Invitation) -> Result<Option<OwnKey>, Failure> {
    if path.symlink_metadata().is_err() {
        return Ok(None);
    }
    let file = ClusterFile::find(path).map_err(|_| own_client_file::exists(path))?;
    let peer = file.identity().map_err(ClientError::from)?.peer().clone();
    let role = if peer.role == Role::Admin { InvitedRole::Admin(peer.name) } else { InvitedRole::User(peer.name) };
    let other = match file.cluster == Some(invitation.cluster) {
        true if role == invitation.role => {
            return Ok(file.key.read(IdentityPart::Key).ok().and_then(|pem| OwnKey::from_pem(&pem)));
        }
        true => role.to_string(),
        false => "another cluster".to_owned(),
    };
    Err(Failure {
        message: format!("{} is the client file of {other}", path.display()),
        ..own_client_file::exists(path)
    })
}

/// Connects to the cluster with an invitation, and explains why that fails.
async fn connect(world: &World, invitation: &Invitation) -> Result<(Client, Leadership), Failure> {
    let now = world.wall_clock.now();
    if now.0 + JOIN_CLOCK_DIFFERENCE_MAX_MS < invitation.created.0 {
        let message = format!(
            "the clock of this machine shows {} UTC, but the invitation was made at {}",
            utc(now),
            utc(invitation.created)
        );
        return Err(Failure::new(FailureKind::Refused, message).hint(SET_CLOCK));
    } else if invitation.expires <= now {
        let message = format!(
            "the invitation expired at {} UTC, and the clock of this machine shows {}",
            utc(invitation.expires),
            utc(now)
        );
        return Err(Failure::new(FailureKind::Denied, message)
            .hint(format_args!("set the clock if it is wrong; otherwise {NEW_INVITATION}")));
    }
    let client = invitation.client(world, ClientSettings::default())?;
    let error = match client.admin().who_leads().await {
        Ok(leadership) => return Ok((client, leadership)),
        Err(error) => error,
    };
    let ClientError::Unreachable { cause: CallError::Unreachable(reason), .. } = &error else {
        return Err(error.into());
    };
    let addresses = invitation.addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let (kind, message, hint) = match reason {
        UnreachableReason::OwnCertificate(CertificateFault::Expired) => {
            (FailureKind::Denied, "the invitation has expired".to_owned(), NEW_INVITATION)
        }
        UnreachableReason::OwnCertificate(CertificateFault::Superseded) => {
            (FailureKind::Denied, "the invitation was made before `certs rotate`".to_owned(), NEW_INVITATION)
        }
        UnreachableReason::PeerCertificate(CertificateFault::UnknownAuthority)
        | UnreachableReason::Hello(Refusal::WrongCluster) => (
            FailureKind::Refused,
            format!("the invitation is of another cluster than the one at {addresses}"),
            NEW_INVITATION,
        ),
        UnreachableReason::UnknownHost => {
            (FailureKind::Unavailable, format!("cannot resolve {addresses}"), "check the name servers of this machine")
        }
        UnreachableReason::Hello(Refusal::UnsupportedVersion) => (
            FailureKind::Refused,
            "this build is too old or too new for the cluster".to_owned(),
            "install the release that `dfs-cli nodes` shows there",
        ),
        UnreachableReason::Silent => (
            FailureKind::Unavailable,
            format!("no response from {addresses}"),
            "check that the service runs there, and that its firewall lets UDP in",
        ),
        _ => return Err(error.into()),
    };
    Err(Failure::new(kind, message).hint(hint))
}
