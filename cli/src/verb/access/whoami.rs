//! `whoami`: shows the user of a client file, and that user's rights.

use super::{bucket_limit, grant_table, names};
use crate::command::connect::ClusterArgs;
use crate::view::output::show;
use crate::view::table::labelled;
use clap::Args;
use dfs_client::failure::Failure;
use dfs_client::report::moment::utc;
use dfs_client::report::{UserReport, UserRightsReport, WhoamiReport, rfc3339};
use dfs_core::wire::metadata::EffectiveGrant;

const EXAMPLES: &str = "\
Examples:
  dfs-cli whoami
  dfs-cli whoami --cluster alice.toml";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct WhoamiArgs {
    /// Print JSON (described in docs/reference/json.md)
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl WhoamiArgs {
    pub fn run(self) -> Result<(), Failure> {
        let (report, grants, expires) = self.cluster.run(async |_, client| {
            let caller = client.users().who_am_i().await?;
            let expires = client.certificate_expires();
            let grants = client.grants().held_by(&caller.user).await?;

            let rights = UserRightsReport::new(caller.user, grants.clone());
            let key = client.key_id().to_string();
            let report = WhoamiReport {
                rights,
                admin: caller.is_admin,
                key,
                certificate_expires: rfc3339(expires),
            };
            Ok((report, grants, expires))
        })?;

        show(self.json, || &report, || text(&report, &grants, utc(expires)))
    }
}

/// Formats the output of `whoami`: the user's details, and then their rights.
fn text(
    WhoamiReport { rights, admin, key, .. }: &WhoamiReport,
    grants: &[EffectiveGrant],
    expires: String,
) -> String {
    let UserReport { name, groups, .. } = &rights.user;
    let user = if *admin { format!("{name} (administrator)") } else { name.clone() };
    let fields = [
        ("user", user),
        ("groups", names(groups)),
        ("key", key.clone()),
        ("expires", expires + " UTC"),
    ];
    let fields = labelled(fields.into_iter().chain(bucket_limit(&rights.user)));

    if *admin {
        format!("{fields}\nAdministrators have full access to everything.\n")
    } else if grants.is_empty() {
        format!("{fields}\nYou have no rights yet. Ask an administrator for a grant.\n")
    } else {
        format!("{fields}\n{}", grant_table(grants))
    }
}
