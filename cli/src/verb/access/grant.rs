//! `grant`, `revoke` and `grants`: change and show the rights on a directory.

use super::{grant_table, links, principal_name};
use crate::command::connect::ClusterArgs;
use crate::command::remote_path::remote_path;
use crate::view::output::{note, print, print_lines};
use clap::Args;
use clap::builder::TypedValueParser;
use dfs_client::failure::Failure;
use dfs_client::naming::remote_path::RemotePath;
use dfs_client::operation::grant::{AllowedRights, Earlier, grant, revoke};
use dfs_client::report::GrantReport;
use dfs_client::{ClientError, EffectiveAccess, ErrorKind, audience};
use dfs_core::wire::metadata::{
    EffectiveGrant, Openness, Principal, Rights, ShareRefusal, ShareSelection,
};

const GRANT_EXAMPLES: &str = "\
Examples:
  dfs-cli grant projects/x --group team --allow list,read,write
  dfs-cli grant public --group everyone --allow list,read
  dfs-cli grant / --user backup --allow list,read
  dfs-cli grant scans --user scanner --allow add
  dfs-cli grant reports --group auditors --allow list-current,read-current

The rights apply to the directory and everything under it, in addition to any granted on its \
parents. `list` allows listing names, `read` allows reading files, `write` allows creating, \
changing and deleting them, and `manage` allows changing grants and the number of copies. `add` \
allows only creating files, and `lock` only setting the retention and legal holds of S3 objects.

`list`, `read` and `write` include history: older versions, the trash and snapshots. `write` also \
includes `add` and `lock`. For less, use list-current, read-current and write-current, and add \
list-history, read-history or write-history as needed. The group anonymous gets history and `lock` \
only if you name them. See docs/operating/access.md.";

const REVOKE_EXAMPLES: &str = "\
Examples:
  dfs-cli revoke projects/x --group team
  dfs-cli revoke projects/x --user bob --rights write

Only the grant on this directory changes. A program that is already reading a file can continue \
for up to 15 minutes.";

const GRANTS_EXAMPLES: &str = "\
Examples:
  dfs-cli grants projects/x/report.pdf
  dfs-cli grants /

Lists the grants on this directory and all its parents, and then the public grants below it, and \
the share links that reach it or a part of it; --json omits the last two. A file also has the \
grants above its other hard links. For a directory, notes \
name the grants that reach its files in this way. Without the `manage` right, you see only the \
grants that apply to you.";

/// The user or group whose grant changes.
#[derive(Args, Debug)]
#[group(required = true, multiple = false)]
struct PrincipalArgs {
    /// Name of the user
    #[arg(long, value_name = "NAME", value_parser = principal_name)]
    user: Option<String>,
    /// Name of the group; everyone means all users
    #[arg(long, value_name = "NAME", value_parser = principal_name)]
    group: Option<String>,
}

impl PrincipalArgs {
    fn principal(&self) -> Principal {
        match &self.user {
            Some(user) => Principal::User(user.clone()),
            None => Principal::Group(self.group.clone().unwrap_or_default()),
        }
    }
}

#[derive(Args, Debug)]
#[command(after_help = GRANT_EXAMPLES)]
pub struct GrantArgs {
    /// Directory; / is the root
    #[arg(value_name = "DIRECTORY", value_parser = directory())]
    path: RemotePath,
    #[command(flatten)]
    to: PrincipalArgs,
    /// One or more of list, read, write, add, lock and manage, or all; see below for narrower ones
    #[arg(long, value_name = "RIGHTS")]
    allow: AllowedRights,
    /// Remove the other rights that the grant had
    #[arg(long)]
    exactly: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl GrantArgs {
    pub fn run(self) -> Result<(), Failure> {
        self.cluster.of([&self.path])?.run_withdrawal(async |_, client| {
            let earlier = if self.exactly { Earlier::Replaced } else { Earlier::Kept };
            let lines = grant(client, &self.path, self.to.principal(), self.allow, earlier).await?;
            lines.into_iter().for_each(note);
            Ok(())
        })
    }
}

#[derive(Args, Debug)]
#[command(after_help = REVOKE_EXAMPLES)]
pub struct RevokeArgs {
    /// Directory; / is the root
    #[arg(value_name = "DIRECTORY", value_parser = directory())]
    path: RemotePath,
    #[command(flatten)]
    from: PrincipalArgs,
    /// The rights to remove, as for `grant`
    #[arg(long, visible_alias = "allow", value_name = "RIGHTS", default_value = "all")]
    rights: Rights,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl RevokeArgs {
    pub fn run(self) -> Result<(), Failure> {
        self.cluster.of([&self.path])?.run_withdrawal(async |_, client| {
            let lines = revoke(client, &self.path, self.from.principal(), self.rights).await?;
            lines.into_iter().for_each(note);
            Ok(())
        })
    }
}

#[derive(Args, Debug)]
#[command(after_help = GRANTS_EXAMPLES)]
pub struct GrantsArgs {
    /// File or directory; / is the root
    #[arg(value_name = "NAME", value_parser = remote_path())]
    path: RemotePath,
    /// Print JSON (described in docs/reference/json.md)
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl GrantsArgs {
    pub fn run(self) -> Result<(), Failure> {
        let (access, through_links, links) = self.cluster.of([&self.path])?.run(async |_, client| {
            let mut access = match client.grants().effective(self.path.target()).await {
                Err(ClientError::NotFound { .. }) => return Err(self.path.not_found()),
                access => access?,
            };
            let through_links = match client
                .grants()
                .through_links(self.path.target(), &mut access)
                .await
            {
                // Such a user sees neither the files nor the grants of others.
                Err(error) if error.kind() == ErrorKind::Denied => Vec::new(),
                Err(error) if error.is_unknown_request() => {
                    note(
                        "warning: the metadata leader runs an older release, so this list lacks \
                             the grants on subdirectories and those that apply through hard links",
                    );
                    Vec::new()
                }
                grants => grants?,
            };

            let mut links = client.share_links().list(ShareSelection::Covering(self.path.target())).await?;
            if self.path.means_directory(client).await? {
                let (all, prefix) = (client.share_links().list(ShareSelection::All).await?, self.path.prefix());
                links.extend(all.into_iter().filter(|link| {
                    link.name.as_ref().is_some_and(|name| name.as_bytes().starts_with(&prefix))
                }));
            }
            links.retain(|link| link.fault != Some(ShareRefusal::Expired));
            Ok((access, through_links, links))
        })?;
        let EffectiveAccess { applying: mut grants, below, exposure } = access;

        for (file, EffectiveGrant { grant, rights, .. }) in &through_links {
            if !rights.is_empty() {
                note(format_args!(
                    "{} has {rights} on files with a hard link in {}, such as {file}",
                    grant.principal, grant.name
                ));
            }
        }

        grants.reverse();
        if self.json {
            return print_lines(grants.into_iter().map(GrantReport::from));
        }

        if grants.is_empty() && through_links.is_empty() {
            note(format_args!("no grant applies to {}; administrators need none", self.path));
        }
        grants.extend(below.into_iter().filter(|effective| effective.grant.principal.is_public()));
        if !grants.is_empty() {
            print(grant_table(&grants))?;
        }
        if !links.is_empty() {
            print(format_args!("\n{}", links::table(&links)))?;
        }
        if exposure.is_none_or(Openness::is_public) {
            note(format_args!("public access: {}", audience::describe(exposure)));
        }
        Ok(())
    }
}

/// Parses the directory of a grant.
///
/// It rejects an empty argument, so that an unset shell variable does not select the root.
fn directory() -> impl TypedValueParser<Value = RemotePath> {
    remote_path().try_map(|path| {
        if path == RemotePath::default() || path.is_current_directory() {
            Err("use / for the root")
        } else {
            Ok(path)
        }
    })
}
