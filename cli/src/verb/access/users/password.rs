//! `users password`: gives a user a new password for the console, or removes it.

use crate::command::connect::ClusterArgs;
use crate::command::descent::DescentArgs;
use crate::verb::access::principal_name;
use crate::view::output::{note, print};
use clap::Args;
use dfs_client::failure::Failure;
use dfs_client::operation::descent;
use dfs_client::operation::user::add_own_user;
use dfs_client::{Client, ClientError, MembershipChange};
use dfs_core::model::ADMINISTRATORS;
use dfs_core::model::refusal::Refusal;
use dfs_core::operator::descent::Ancestor;

const EXAMPLES: &str = "\
Examples:
  dfs-cli users password admin                    your own; you sign in as an administrator
  dfs-cli users password alice
  dfs-cli users password alice --made-since 2d    after a theft

The password is random, and is shown only once. The user's sessions of the console end. Members of \
the group administrators are administrators there. See docs/using/console.md.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct PasswordArgs {
    /// Name of the user
    #[arg(value_parser = principal_name)]
    name: String,
    /// Remove the password instead
    #[arg(long)]
    remove: bool,
    #[command(flatten)]
    descent: DescentArgs,
    #[command(flatten)]
    pub cluster: ClusterArgs,
}

impl PasswordArgs {
    pub async fn run(&self, client: &Client) -> Result<(), Failure> {
        let name = &self.name;
        // Lock the thief out first. The new password comes last, so that it is not revoked too.
        if self.descent.is_given() {
            let descendants = self.descent.prepare(client, Ancestor::SignIns(name.clone())).await?;
            client.sign_on().remove_password(name).await?;
            descent::finish(client, descendants).await?.into_iter().for_each(note);
        }

        if self.remove {
            client.sign_on().remove_password(name).await?;
            note(format_args!("{name} has no password"));
        } else {
            if *name == client.identity().name {
                become_administrator(client, name).await?;
            }
            print(client.sign_on().new_password(name).await?.0 + "\n")?;
            note(format_args!("{name} signs in to the console with this password"));
        }
        Ok(())
    }
}

/// Gives the calling administrator a user who is an administrator in the console too.
async fn become_administrator(client: &Client, name: &str) -> Result<(), Failure> {
    if let Err(ClientError::Refused(Refusal::UnknownUser { .. })) = client.users().show(name).await
    {
        note(add_own_user(client, name).await?);
    }

    let users = [name.to_owned()];
    let added =
        client.users().set_membership(ADMINISTRATORS, &users, MembershipChange::Add).await?;
    if !added.is_empty() {
        note(format_args!("added {name} to the group {ADMINISTRATORS}"));
    }
    Ok(())
}
