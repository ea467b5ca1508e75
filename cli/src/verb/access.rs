//! Commands that show and change users, groups and their rights.

pub mod grant;
pub mod groups;
pub mod sign_on;
pub mod users;
pub mod whoami;

use crate::view::output::note;
use crate::view::table::Table;
use dfs_client::audience::annotated_rights;
pub use dfs_client::home::check_default_home;
pub use dfs_client::input::principal_name;
use dfs_client::report::UserReport;
use dfs_client::{Client, FileName};
use dfs_core::wire::metadata::{EffectiveGrant, Grant, Principal};

/// Names the other users and groups that have rights in a new user's home.
pub async fn note_home_sharers(client: &Client, user: &str, home: FileName) {
    let grants = match client.grants().on(home).await {
        Ok(grants) => grants,
        // Only warn: the user exists now, and still needs a client file.
        Err(error) => return note(format_args!("cannot list who else has rights there: {error}")),
    };

    let new_user = Principal::User(user.to_owned());
    for Grant { name, principal, rights, .. } in grants {
        if principal != new_user {
            note(format_args!(
                "note: {principal} also has {rights} there, through its grant on {}",
                name.or_root()
            ));
        }
    }
}

fn grant_table(grants: &[EffectiveGrant]) -> Table<3> {
    let mut table = Table::new(["DIRECTORY", "GRANTED TO", "RIGHTS"]);
    for effective in grants {
        let Grant { name, principal, .. } = &effective.grant;
        table.row([&name.or_root(), principal, &annotated_rights(effective)]);
    }
    table
}

/// Returns the label and text that show a user's bucket limit, or `None` if it is zero.
fn bucket_limit(user: &UserReport) -> Option<(&'static str, String)> {
    if user.buckets_max == 0 {
        return None;
    }
    Some(("buckets", format!("at most {}", user.buckets_max)))
}

/// Formats a list of names for a table.
fn names(names: &[String]) -> String {
    if names.is_empty() { "-".to_owned() } else { names.join(" ") }
}
