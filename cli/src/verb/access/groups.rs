//! `groups`: changes and lists the members of groups.

use super::{names, principal_name};
use crate::command::confirmation::{check_can_confirm, confirmed};
use crate::command::connect::ClusterArgs;
use crate::view::output::{note, print, print_lines};
use crate::view::table::{Table, count};
use clap::{Args, Subcommand};
use dfs_client::failure::Failure;
use dfs_client::operation::user::check_were_members;
use dfs_client::report::GroupMembersReport;
use dfs_client::{Client, MembershipChange, World, advice};
use dfs_core::wire::metadata::Principal;

const EXAMPLES: &str = "\
Examples:
  dfs-cli groups add team alice bob
  dfs-cli groups list

A group exists as long as it has members. All users are in the `everyone` group. Members of the \
`observers` group can use status, nodes, events and fsck. See docs/operating/access.md.";

const ADD_EXAMPLES: &str = "\
Examples:
  dfs-cli groups add team alice bob
  dfs-cli groups add observers monitoring";

const LIST_EXAMPLES: &str = "\
Examples:
  dfs-cli groups list";

const REMOVE_EXAMPLES: &str = "\
Examples:
  dfs-cli groups remove team bob
  dfs-cli groups remove team          removes all its members and grants";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct GroupsArgs {
    #[command(subcommand)]
    verb: GroupsVerb,
}

#[derive(Debug, Subcommand)]
enum GroupsVerb {
    /// Add users to a group
    #[command(after_help = ADD_EXAMPLES)]
    Add {
        /// Name of the group
        #[arg(value_parser = principal_name)]
        group: String,
        /// Names of the users
        #[arg(required = true, value_name = "USER", value_parser = principal_name)]
        users: Vec<String>,
        #[command(flatten)]
        cluster: ClusterArgs,
    },
    /// List the groups with their members
    #[command(after_help = LIST_EXAMPLES)]
    List {
        /// Print JSON (described in docs/reference/json.md)
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        cluster: ClusterArgs,
    },
    /// Remove users from a group, or remove the whole group
    #[command(after_help = REMOVE_EXAMPLES)]
    Remove {
        /// Name of the group
        #[arg(value_parser = principal_name)]
        group: String,
        /// Names of the users [default: all members, along with the group's grants]
        #[arg(value_name = "USER", value_parser = principal_name)]
        users: Vec<String>,
        /// Do not ask for confirmation
        #[arg(short, long)]
        yes: bool,
        #[command(flatten)]
        cluster: ClusterArgs,
    },
}

impl GroupsArgs {
    pub fn run(self) -> Result<(), Failure> {
        let (GroupsVerb::Add { cluster, .. }
        | GroupsVerb::List { cluster, .. }
        | GroupsVerb::Remove { cluster, .. }) = &self.verb;

        cluster.run_withdrawal(async |world, client| match &self.verb {
            GroupsVerb::Add { group, users, .. } => {
                let new_members =
                    client.users().set_membership(group, users, MembershipChange::Add).await?;
                note(format_args!(
                    "added {} to {group}",
                    count(new_members.len() as u64, "user", "users")
                ));
                Ok(())
            }
            GroupsVerb::List { json, .. } => list(client, *json).await,
            GroupsVerb::Remove { group, users, yes, .. } if users.is_empty() => {
                remove_group(world, client, group, *yes).await
            }
            GroupsVerb::Remove { group, users, .. } => remove_members(client, group, users).await,
        })
    }
}

async fn list(client: &Client, as_json: bool) -> Result<(), Failure> {
    let groups = GroupMembersReport::all(client.users().list().await?);
    if as_json {
        return print_lines(&groups);
    }
    if groups.is_empty() {
        note(advice!("no group has members; see {}", "groups add --help"));
        return Ok(());
    }

    let mut table = Table::new(["GROUP", "MEMBERS"]);
    for group in &groups {
        table.row([&group.name, &names(&group.members)]);
    }
    print(table)
}

/// Removes `users` from `group`. Fails afterwards if one of them was not a member.
async fn remove_members(client: &Client, group: &str, users: &[String]) -> Result<(), Failure> {
    let removed_users =
        client.users().set_membership(group, users, MembershipChange::Remove).await?;
    note(format_args!(
        "removed {} from {group}",
        count(removed_users.len() as u64, "user", "users")
    ));

    check_were_members(group, users, &removed_users)
}

/// Removes all members and grants of a group.
///
/// A later group with the same name would inherit any grants that were left.
async fn remove_group(
    world: &World,
    client: &Client,
    group: &str,
    is_confirmed: bool,
) -> Result<(), Failure> {
    check_can_confirm(is_confirmed)?;

    let groups = GroupMembersReport::all(client.users().list().await?);
    let members = groups
        .into_iter()
        .find(|report| report.name == group)
        .map_or_default(|report| report.members);
    let principal = Principal::Group(group.into());
    let grant_count = client.grants().of(&principal).await?.len();
    if members.is_empty() && grant_count == 0 {
        return Err(Failure::not_found(format_args!(
            "the group {group} has no members and no grants"
        ))
        .hint(advice!("see {}", "groups list")));
    }

    let users = count(members.len() as u64, "member", "members");
    let grants = count(grant_count as u64, "grant", "grants");
    let question = format!("remove the group {group}, with {users} and {grants}? [y/N] ");
    if !is_confirmed && !confirmed(world, question).await? {
        return Err(Failure::other("the group was not removed"));
    }

    client.grants().revoke_all(&principal).await?;
    client.users().set_membership(group, &members, MembershipChange::Remove).await?;
    note(format_args!("removed the group {group}, with {users} and {grants}"));
    Ok(())
}
