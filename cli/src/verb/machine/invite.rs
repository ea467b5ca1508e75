//! `invite`: creates, lists and revokes invitations.

use crate::command::connect::ClusterArgs;
use crate::verb::access::principal_name;
use crate::view::output::{note, print, print_lines};
use crate::view::table::{Table, count};
use clap::{Args, Subcommand};
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::home::{check_default_home, home_sharers};
use dfs_client::report::InvitationReport;
use dfs_client::report::moment::{parse_span, span, utc};
use dfs_client::{Client, ClientError, FileName, ShellCommand, advice};
use dfs_core::limit::INVITATION_VALIDITY_MAX_MS;
use dfs_core::model::refusal::Refusal;
use dfs_core::wire::metadata::{Home, InvitationInfo, InvitedRole, JoinRefusal, Quota};
use dfs_transport::address::HostAddress;
use std::net::Ipv4Addr;
use std::time::Duration;

const EXAMPLES: &str = "\
Examples:
  dfs-cli invite storage --uses 4
  dfs-cli invite metadata --uses 2 --for 10min
  dfs-cli invite user alice --for 2d
  dfs-cli invite list

Prints a one-line invitation to pass to `dfs-cli join`. Anyone who has it can join, so send it \
over a secure channel.";

/// How long an invitation is valid by default.
pub const VALIDITY_DEFAULT: Duration = Duration::from_secs(3600);
/// Number of leading digits of an invitation's id that are printed.
const ID_DIGITS: usize = 8;

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct InviteArgs {
    #[command(subcommand)]
    verb: InviteVerb,
}

#[derive(Debug, Subcommand)]
enum InviteVerb {
    /// Invite machines with disks
    #[command(after_help = "Example:\n  dfs-cli invite storage --uses 4 | ssh oak dfs-cli join - \
                            --data /mnt/disk1")]
    Storage(Terms),
    /// Invite machines that run a metadata node, with or without disks
    #[command(
        after_help = "Example:\n  dfs-cli invite metadata --uses 2\n\nA metadata node holds \
         the keys to the whole cluster."
    )]
    Metadata(Terms),
    /// Invite machines that run an S3 gateway
    #[command(after_help = "Example:\n  dfs-cli invite gateway\n\nA gateway can use the access \
                            keys of all users.")]
    Gateway(Terms),
    /// Invite a user; new users get full access to home/NAME
    #[command(after_help = "Example:\n  dfs-cli invite user alice\n\nEach machine that the user \
         joins from counts as one use. `dfs-cli users add` can also set a quota.")]
    User {
        /// Name of the user
        #[arg(value_parser = principal_name)]
        name: String,
        #[command(flatten)]
        terms: Terms,
    },
    /// Invite an administrator
    #[command(after_help = "Example:\n  dfs-cli invite admin bob")]
    Admin {
        /// Name of the administrator
        #[arg(value_parser = principal_name)]
        name: String,
        #[command(flatten)]
        terms: Terms,
    },
    /// List the invitations that have not expired
    #[command(after_help = "Example:\n  dfs-cli invite list")]
    List {
        /// Print JSON (described in docs/reference/json.md)
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        cluster: ClusterArgs,
    },
    /// Revoke an invitation; machines and users that joined with it keep their access
    #[command(after_help = "Example:\n  dfs-cli invite revoke 3f9c0d1e")]
    Revoke {
        /// Id of the invitation, or a prefix of it
        id: String,
        #[command(flatten)]
        cluster: ClusterArgs,
    },
}

#[derive(Args, Debug)]
struct Terms {
    /// How many machines can use the invitation
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    uses: u32,
    /// How long the invitation is valid, at most 30 days [default: 1h]
    #[arg(long = "for", value_name = "TIME", value_parser = validity)]
    time: Option<Duration>,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Parses how long an invitation is valid, and checks the allowed range.
pub fn validity(text: &str) -> Result<Duration, String> {
    let allowed = Duration::from_secs(1)..=Duration::from_millis(INVITATION_VALIDITY_MAX_MS);
    let time = parse_span(text).map_err(|error| error.to_string())?;
    if allowed.contains(&time) {
        Ok(time)
    } else {
        Err("it must be between a second and 30 days".to_owned())
    }
}

impl InviteArgs {
    pub fn run(self) -> Result<(), Failure> {
        let (role, terms) = match self.verb {
            InviteVerb::Storage(terms) => (InvitedRole::Storage, terms),
            InviteVerb::Metadata(terms) => (InvitedRole::Metadata, terms),
            InviteVerb::Gateway(terms) => (InvitedRole::Gateway, terms),
            InviteVerb::User { name, terms } => (InvitedRole::User(name), terms),
            InviteVerb::Admin { name, terms } => (InvitedRole::Admin(name), terms),
            InviteVerb::List { json, cluster } => {
                return cluster.run(async |_, client| list(client, json).await);
            }
            InviteVerb::Revoke { id, cluster } => {
                return cluster.run(async |_, client| revoke(client, &id).await);
            }
        };

        terms.cluster.run(async |_, client| {
            // Invitations only work in a cluster that signs and renews certificates itself.
            if !client.joining().credentials().is_renewable() {
                return Err(ClientError::Refused(JoinRefusal::NoIssuer.into()).into());
            }

            if let InvitedRole::User(name) = &role {
                add_if_new(client, name).await?;
            }

            invite(client, role, terms.uses, terms.time.unwrap_or(VALIDITY_DEFAULT)).await
        })
    }
}

/// Adds a user with the home directory `home/NAME`, unless the user exists.
async fn add_if_new(client: &Client, name: &str) -> Result<(), Failure> {
    let directory = FileName::new(format!("home/{name}")).map_err(ClientError::from)?;
    let home = Home { directory: directory.clone(), quota: Quota::default() };

    if let Err(ClientError::Refused(Refusal::UnknownUser { .. })) = client.users().show(name).await
    {
        check_default_home(client, &directory, None).await?;
    }

    match client.users().add(name, Some(home)).await {
        Ok(()) => {
            note(format_args!("added {name} with full access to {directory}"));
            home_sharers(client, name, directory).await.into_iter().for_each(note);
        }
        Err(ClientError::Refused(Refusal::UserExists { .. })) => {}
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

/// Creates an invitation, and prints it with instructions for its use.
pub async fn invite(
    client: &Client,
    role: InvitedRole,
    uses: u32,
    time: Duration,
) -> Result<(), Failure> {
    let invitation = client.joining().invite(role, uses, time).await?;
    if let InvitedRole::User(name) = &invitation.role
        && client.joining().has_administrator(name).await?
    {
        note(format_args!(
            "warning: an administrator is also called {name}, and `{}` locks out both",
            ShellCommand::dfs("users remove").operand(name)
        ));
        note(advice!(
            "this invitation is for an ordinary user; {} invites an administrator",
            "invite admin NAME"
        ));
    }

    let is_local = |address: &HostAddress| matches!(address, HostAddress::Ip(socket) if socket.ip() == Ipv4Addr::LOCALHOST);
    if invitation.addresses.iter().all(is_local) {
        note(advice!(
            "warning: other machines cannot reach this cluster, because its nodes use 127.0.0.1; \
             run {}, and invite again (a container needs --network host)",
            "set-address IP"
        ));
    }

    print(invitation.reveal() + "\n")?;

    // Only machines with disks need `--data` in the suggested command.
    let join = if matches!(invitation.role, InvitedRole::Storage | InvitedRole::Metadata) {
        advice!("{:#} --data DIR…", "join INVITATION")
    } else {
        advice!("{:#}", "join INVITATION")
    };
    let id = invitation.id().to_string();
    let uses = count(uses.into(), "machine", "machines");
    note(format_args!(
        "invitation {} lets {uses} join within {}: {join}",
        &id[..ID_DIGITS],
        span(time)
    ));
    Ok(())
}

async fn list(client: &Client, as_json: bool) -> Result<(), Failure> {
    let mut invitations = client.joining().invitations().await?;
    invitations.sort_by_key(|invitation| invitation.expires);

    if as_json {
        return print_lines(invitations.iter().map(InvitationReport::from));
    }
    if invitations.is_empty() {
        note("there are no invitations");
        return Ok(());
    }

    let mut table = Table::new(["ID", "FOR", "STATE", "USED", "EXPIRES (UTC)", "BY"]);
    for info in &invitations {
        let InvitationReport { id, role, state, used, uses, by, .. } = info.into();
        table.row([
            &&id[..ID_DIGITS],
            &role,
            &state,
            &format!("{used} of {uses}"),
            &utc(info.expires),
            &by,
        ]);
    }
    print(table)
}

/// Revokes the invitation whose id begins with `id`. Fails unless exactly one matches.
async fn revoke(client: &Client, id: &str) -> Result<(), Failure> {
    // The user may pass the invitation's full text instead of its id. That is a secret, so never
    // print it.
    let id = match id.parse::<dfs_client::Invitation>() {
        Ok(invitation) => invitation.id().to_string(),
        Err(_) => id.to_owned(),
    };

    let mut invitations = client.joining().invitations().await?;
    invitations.retain(|invitation| !id.is_empty() && invitation.key.to_string().starts_with(&id));
    let [InvitationInfo { key, role, used, .. }] = &invitations[..] else {
        let (kind, quantity) = if invitations.is_empty() {
            (FailureKind::NotFound, "no")
        } else {
            (FailureKind::Usage, "more than one")
        };
        return Err(Failure::new(kind, format_args!("{quantity} invitation matches this id"))
            .hint(advice!("see {}", "invite list")));
    };

    client.joining().revoke_invitation(*key).await?;
    note(format_args!(
        "revoked the invitation for {role}; it was used {}",
        count((*used).into(), "time", "times")
    ));
    Ok(())
}
