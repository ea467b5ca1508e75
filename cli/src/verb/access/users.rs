//! `users`: adds, changes, shows and removes users, and issues their client files.

mod password;
mod setting;

use super::{bucket_limit, grant_table, names, principal_name};
use crate::command::change;
use crate::command::client_file::{ClientFileArgs, needs_invitations};
use crate::command::confirmation::{check_can_confirm, confirmed};
use crate::command::connect::ClusterArgs;
use crate::command::descent::DescentArgs;
use crate::command::name_argument::directory_name;
use crate::verb::machine::invite::{VALIDITY_DEFAULT, invite};
use crate::view::output::{note, print, print_lines, show};
use crate::view::table::{Table, labelled};
use clap::{Args, Subcommand};
use dfs_client::failure::Failure;
use dfs_client::left_behind::{self, Departure};
use dfs_client::operation::descent;
use dfs_client::operation::user::{self, NewHome};
use dfs_client::report::{UserReport, UserRightsReport};
use dfs_client::{Client, FileName, ShellCommand, World, advice};
use dfs_core::operator::descent::Ancestor;
use dfs_core::types::id::Role;
use dfs_core::wire::metadata::{InvitedRole, UserSettings};
use dfs_machine::client_file::IssuedClientFile;
use setting::SettingArgs;

const EXAMPLES: &str = "\
Examples:
  dfs-cli users add alice --quota 100GiB
  dfs-cli users list

Only administrators can use these commands. See docs/operating/access.md.";

const ADD_EXAMPLES: &str = "\
Examples:
  dfs-cli users add alice --quota 100GiB
  dfs-cli users add bob --uid 1002
  dfs-cli users add backup --no-home --ca-dir /root/dfs-ca
  dfs-cli users add app --no-home --no-file --buckets 5

The user gets full access to home/NAME. On a cluster created with `dfs-cli init`, the command \
prints an invitation for `dfs-cli join`. On other clusters, it writes a client file for use with \
--cluster alice.toml. Send either one over a secure channel.";

const ISSUE_EXAMPLES: &str = "\
Examples:
  dfs-cli users issue alice --output alice-laptop.toml

Each client file has its own key, which you can revoke with `dfs-cli certs revoke`. Earlier files \
remain valid.";

const SET_EXAMPLES: &str = "\
Examples:
  dfs-cli users set alice --quota 200GiB --buckets 10
  dfs-cli users set alice --uid 1001 --gid 100
  dfs-cli users set backup --object-lock 90d

Existing files, buckets and retention periods are not affected. --quota keeps a chosen file limit.";

const DISABLE_EXAMPLES: &str = "\
Examples:
  dfs-cli users disable alice
  dfs-cli users enable alice

This covers the command line, mounts, S3 and the console, and also applies to an administrator with the same \
name. The user's files, grants and keys are kept.";

const LIST_EXAMPLES: &str = "\
Examples:
  dfs-cli users list";

const SHOW_EXAMPLES: &str = "\
Examples:
  dfs-cli users show alice";

const REMOVE_EXAMPLES: &str = "\
Examples:
  dfs-cli users remove alice

All certificates with this name stop working immediately, and the name cannot be reused. \
Invitations and access keys created with them are revoked too. Other credentials derived from \
them are listed, but are revoked only with --made-since. The user's files are kept.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct UsersArgs {
    #[command(subcommand)]
    verb: UsersVerb,
}

#[derive(Debug, Subcommand)]
enum UsersVerb {
    /// Add a user with a home directory and a client file
    #[command(after_help = ADD_EXAMPLES)]
    Add(AddArgs),
    /// Issue another client file for a user
    #[command(after_help = ISSUE_EXAMPLES)]
    Issue(IssueArgs),
    /// Change a user's uid, quota or other limits
    #[command(after_help = SET_EXAMPLES, group = clap::ArgGroup::new("change").required(true).multiple(true)
        .args(["uid", "no_uid", "quota", "files", "buckets", "object_lock"]))]
    Set {
        #[command(flatten)]
        user: UserArgs,
        #[command(flatten)]
        settings: SettingArgs,
        /// Clear the uid, so that new files inherit their directory's owner
        #[arg(long, conflicts_with = "uid")]
        no_uid: bool,
        /// Directory that counts towards the quota [default: the one from `users add`, or
        /// home/NAME]
        #[arg(long, value_name = "DIRECTORY", value_parser = directory_name())]
        home: Option<FileName>,
    },
    /// Print a new password with which a user signs in to the console
    Password(password::PasswordArgs),
    /// Refuse all requests from a user until `users enable`
    #[command(after_help = DISABLE_EXAMPLES)]
    Disable(UserArgs),
    /// Re-enable a disabled user
    #[command(after_help = DISABLE_EXAMPLES)]
    Enable(UserArgs),
    /// List the users with their groups
    #[command(after_help = LIST_EXAMPLES)]
    List {
        /// Print JSON (described in docs/reference/json.md)
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        cluster: ClusterArgs,
    },
    /// Show a user's groups and rights
    #[command(after_help = SHOW_EXAMPLES)]
    Show {
        /// Name of the user
        #[arg(value_parser = principal_name)]
        name: String,
        /// Print JSON (described in docs/reference/json.md)
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        cluster: ClusterArgs,
    },
    /// Remove a user permanently
    #[command(after_help = REMOVE_EXAMPLES)]
    Remove {
        /// Name of the user
        #[arg(value_parser = principal_name)]
        name: String,
        /// Do not ask for confirmation
        #[arg(short, long)]
        yes: bool,
        /// Also accept a name that was never added, such as the name in a certificate from `certs
        /// issue`
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        descent: DescentArgs,
        #[command(flatten)]
        cluster: ClusterArgs,
    },
}

#[derive(Args, Debug)]
struct UserArgs {
    /// Name of the user
    #[arg(value_parser = principal_name)]
    name: String,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Args, Debug)]
struct IssueArgs {
    /// Name of the user
    #[arg(value_parser = principal_name)]
    name: String,
    #[command(flatten)]
    file: ClientFileArgs,
    /// Print JSON (described in docs/reference/json.md)
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Args, Debug)]
struct AddArgs {
    /// Directory that the user gets full access to [default: home/NAME]
    #[arg(long, value_name = "DIRECTORY", value_parser = directory_name())]
    home: Option<FileName>,
    #[command(flatten)]
    settings: SettingArgs,
    /// Give the user no directory and no rights
    #[arg(long, conflicts_with = "home")]
    no_home: bool,
    /// Do not create a client file, for a user who already has a certificate
    #[arg(long)]
    no_file: bool,
    #[command(flatten)]
    issue: IssueArgs,
}

impl UsersArgs {
    pub fn run(self) -> Result<(), Failure> {
        let (UsersVerb::Add(AddArgs { issue: IssueArgs { cluster, .. }, .. })
        | UsersVerb::Issue(IssueArgs { cluster, .. })
        | UsersVerb::Set { user: UserArgs { cluster, .. }, .. }
        | UsersVerb::Password(password::PasswordArgs { cluster, .. })
        | UsersVerb::Disable(UserArgs { cluster, .. })
        | UsersVerb::Enable(UserArgs { cluster, .. })
        | UsersVerb::List { cluster, .. }
        | UsersVerb::Show { cluster, .. }
        | UsersVerb::Remove { cluster, .. }) = &self.verb;

        cluster.run_withdrawal(async |world, client| match &self.verb {
            UsersVerb::Add(arguments) => arguments.run(world, client).await,
            UsersVerb::Issue(arguments) => arguments.run(world, client).await,
            UsersVerb::Set { user, settings, no_uid, home } => {
                settings.set(world, client, &user.name, *no_uid, home.as_ref()).await
            }
            UsersVerb::Password(arguments) => arguments.run(client).await,
            UsersVerb::Disable(user) => set_disabled(client, &user.name, true).await,
            UsersVerb::Enable(user) => set_disabled(client, &user.name, false).await,
            UsersVerb::List { json, .. } => list(client, *json).await,
            UsersVerb::Show { name, json, .. } => describe(client, name, *json).await,
            UsersVerb::Remove { name, yes, force, descent, .. } => {
                remove(world, client, name, *yes, *force, *descent).await
            }
        })
    }
}

impl AddArgs {
    /// Adds the user, and gives them a client file or an invitation to join.
    async fn run(&self, world: &World, client: &Client) -> Result<(), Failure> {
        let IssueArgs { name, file, cluster, .. } = &self.issue;
        let home = match &self.home {
            _ if self.no_home => NewHome::None,
            Some(home) => NewHome::Chosen(home.clone()),
            None => NewHome::Usual,
        };

        if change::accepts_existing() && self.exists(client).await {
            return Ok(());
        }

        let plan = user::plan_addition(client, name, home, self.settings.of_new_user()).await?;
        self.settings.deletion.confirm(world, &plan.deletions).await?;

        // Validate the options and prepare the client file before changing the cluster.
        let needs_invitation =
            !self.no_file && needs_invitations(&self.issue.cluster.choice, client);
        if needs_invitation {
            self.issue.check_invitation()?;
        }
        let client_file = if self.no_file || needs_invitation {
            None
        } else {
            Some(file.prepare(world, cluster, client, Role::Client, name).await?)
        };

        plan.apply().await?.into_iter().for_each(note);

        if let Some(client_file) = client_file {
            let add_hint = |failure: Failure| {
                let issue = ShellCommand::dfs("users issue").operand(name);
                failure.hint(advice!("create the file with {}", issue))
            };
            self.issue.report(&client_file.issue(client).await.map_err(add_hint)?)?;
        }
        if needs_invitation {
            self.issue.invite(client).await?;
        }

        if let Some(buckets @ 1..) = self.settings.buckets {
            note(user::allow_first_buckets(client, name, buckets).await?);
        }

        Ok(())
    }

    /// Returns true if the user exists with the requested home and settings.
    async fn exists(&self, client: &Client) -> bool {
        let Ok(user) = client.users().show(&self.issue.name).await else { return false };
        let has_home = match &self.home {
            Some(home) => client.find_home(home).await.is_ok_and(|home| user.home == Some(home)),
            None => user.home.is_none() == self.no_home,
        };

        has_home
            && UserSettings { is_disabled: false, ..user.settings } == self.settings.of_new_user()
            && user.buckets_max == self.settings.buckets.unwrap_or(0)
    }
}

impl IssueArgs {
    /// Gives an existing user a new client file, or an invitation if the cluster signs keys itself.
    async fn run(&self, world: &World, client: &Client) -> Result<(), Failure> {
        // Check that the user exists.
        if let Some(binding) = client.users().show(&self.name).await?.binding {
            note(format_args!("note: {} signs in as {}", self.name, binding.identity));
        }

        if needs_invitations(&self.cluster.choice, client) {
            self.check_invitation()?;
            return self.invite(client).await;
        }

        let client_file =
            self.file.prepare(world, &self.cluster, client, Role::Client, &self.name).await?;
        self.report(&client_file.issue(client).await?)
    }

    /// Rejects the options that apply only to a client file.
    ///
    /// Called when the user gets an invitation instead, with which they create their own key.
    fn check_invitation(&self) -> Result<(), Failure> {
        if self.file.names_a_file() {
            return Err(Failure::usage(
                "this cluster gives users an invitation instead of a client file",
            )
            .hint(advice!(
                "omit --output and --ca-dir; the user then runs {}",
                "join INVITATION"
            )));
        }
        Ok(())
    }

    /// Creates and prints a single-use invitation for the user.
    async fn invite(&self, client: &Client) -> Result<(), Failure> {
        let uses = 1;
        invite(client, InvitedRole::User(self.name.clone()), uses, VALIDITY_DEFAULT).await
    }

    /// Prints the details of a new client file, as JSON or as text.
    fn report(&self, client_file: &IssuedClientFile) -> Result<(), Failure> {
        show(self.json, || client_file, || format!("{}\n", client_file.to_string().trim_end()))
    }
}

/// Disables or enables the user `name`.
async fn set_disabled(client: &Client, name: &str, is_disabled: bool) -> Result<(), Failure> {
    client.users().set_disabled(name, is_disabled).await?;

    note(format_args!("{} is {}", name, if is_disabled { "disabled" } else { "enabled" }));
    if is_disabled {
        note_left_behind(client, name, Departure::Disabled).await;
    }
    Ok(())
}

/// Names the public places, links and keys that a user leaves behind.
async fn note_left_behind(client: &Client, user: &str, departure: Departure) {
    for line in left_behind::describe(client, user, departure).await {
        note(format_args!("note: {line}"));
    }
}

async fn list(client: &Client, as_json: bool) -> Result<(), Failure> {
    let users: Vec<UserReport> =
        client.users().list().await?.into_iter().map(UserReport::from).collect();
    if as_json {
        return print_lines(&users);
    }
    if users.is_empty() {
        note(advice!("there are no users; see {}", "users add --help"));
        return Ok(());
    }

    let mut table = Table::new(["USER", "GROUPS"]);
    for user in &users {
        let state = user.suspension().or(user.sign_on.as_ref().map(|_| "single sign-on"));
        let suffix = state.map_or_default(|state| format!(" ({state})"));
        table.row([&format!("{}{suffix}", user.name), &names(&user.groups)]);
    }
    print(table)
}

/// Prints the groups, settings and rights of the user `name`.
async fn describe(client: &Client, name: &str, as_json: bool) -> Result<(), Failure> {
    let user = client.users().show(name).await?;
    let grants = client.grants().held_by(&user).await?;
    let report = UserRightsReport::new(user, grants.clone());

    let text = || {
        let fields = [("user", report.user.name.clone()), ("groups", names(&report.user.groups))];
        let fields = labelled(
            fields
                .into_iter()
                .chain(report.user.settings.labelled_lines())
                .chain(bucket_limit(&report.user))
                .chain(report.user.sign_on.iter().map(|binding| {
                    let (subject, issuer) = (&binding.subject, &binding.issuer);
                    let state =
                        if binding.paused { "paused; last sign-in" } else { "last sign-in" };
                    ("sign-on", format!("{subject:?} at {issuer}; {state} {}", binding.signed_in))
                })),
        );
        let grants = if report.grants.is_empty() {
            "No grant applies.\n".into()
        } else {
            grant_table(&grants).to_string()
        };
        format!("{fields}\n{grants}")
    };

    show(as_json, || &report, text)
}

/// Removes the user `name` permanently.
///
/// Also lists the user's descendants, which are the credentials that the user created. `descent`
/// selects which of them are revoked.
async fn remove(
    world: &World,
    client: &Client,
    name: &str,
    is_confirmed: bool,
    force: bool,
    descent: DescentArgs,
) -> Result<(), Failure> {
    check_can_confirm(is_confirmed)?;
    user::check_removal(client, name, force).await?;

    let descendants = descent.prepare(client, Ancestor::User(name.to_owned())).await?;
    if !is_confirmed {
        descent::report(&descendants.plan(), "would be revoked").into_iter().for_each(note);
    }
    note_left_behind(client, name, Departure::Removed).await;
    let question = format!(
        "remove {name}? Their certificates will stop working, and the name cannot be reused. [y/N] "
    );
    if !is_confirmed && !confirmed(world, question).await? {
        return Err(Failure::other("the user was not removed"));
    }

    user::remove(client, name, descendants).await?.into_iter().for_each(note);
    Ok(())
}
