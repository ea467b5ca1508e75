//! `grant`, `revoke` and `grants`: change and show the rights on a directory.

use super::{grant_table, principal_name};
use crate::command::connect::ClusterArgs;
use crate::command::remote_path::remote_path;
use crate::command::runtime::run_with_client;
use crate::view::output::{note, print, print_lines};
use clap::Args;
use clap::builder::TypedValueParser;
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::naming::remote_path::RemotePath;
use dfs_client::report::GrantReport;
use dfs_client::{Client, ClientError, EffectiveAccess, ErrorKind, ShellCommand, audience};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::InodeId;
use dfs_core::wire::metadata::{
    ChangedGrant, FileTarget, InvalidRights, ListEntry, Openness, Principal, Right, Rights,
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

Lists the grants on this directory and all its parents, and then the public grants below it; --json \
omits the latter. Without the `manage` right, you see only the grants that apply to you.";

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

/// The two meanings of a list of rights.
#[derive(Clone, Copy, Debug)]
struct AllowedRights {
    /// For users, the main rights include history and `lock`.
    for_users: Rights,
    /// For the group `anonymous`, they do not.
    for_strangers: Rights,
}

fn allowed_rights(text: &str) -> Result<AllowedRights, InvalidRights> {
    Ok(AllowedRights {
        for_users: Rights::parse_complete(text)?,
        for_strangers: Rights::parse_narrowly(text)?,
    })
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
    #[arg(long, value_name = "RIGHTS", value_parser = allowed_rights)]
    allow: AllowedRights,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl GrantArgs {
    pub fn run(self) -> Result<(), Failure> {
        run_with_client(
            |world| self.cluster.of([&self.path])?.client(world),
            async |_, client| {
                let principal = self.to.principal();
                let rights = if principal.is_anonymous() {
                    self.allow.for_strangers
                } else {
                    self.allow.for_users
                };
                let outcome =
                    client.grants().grant(self.path.target(), principal.clone(), rights).await;
                let ChangedGrant { place, after, .. } =
                    outcome.map_err(|error| explain(error, &self.path))?;
                let after = if principal.is_anonymous() {
                    client.grants().confirm(place.inode, &principal, rights).await?
                } else {
                    after
                };
                note(format_args!("{principal} has {after} on {}", self.path));
                if rights.has(Right::ListHistory) || rights.has(Right::ReadHistory) {
                    note_snapshots(client, place.inode).await;
                }

                // A grant to an unknown user succeeds, so warn in case the name is a typo.
                if let Principal::User(name) = &principal
                    && let Err(ClientError::Refused(Refusal::UnknownUser { .. })) =
                        client.users().show(name).await
                {
                    note(format_args!(
                        "note: there is no user {name}; the grant applies to any certificate with \
                         that name"
                    ));
                }

                Ok(())
            },
        )
    }
}

/// Says that a new grant also opens snapshots, if there are any above, on or below its directory.
///
/// Ignores errors, because the grant has succeeded.
async fn note_snapshots(client: &Client, directory: InodeId) {
    let grants = client.grants().on(FileTarget::Inode(directory)).await.unwrap_or_default();
    let Some(grant) = grants.iter().find(|grant| grant.directory == directory) else { return };

    let mut roots = client.tree().snapshot_roots().await.unwrap_or_default();
    roots.retain(|root| are_nested(&root.directory, &grant.name));
    let Some(first) = roots.first() else { return };

    note(format_args!(
        "note: this also applies to the snapshots of {}{}, which may contain files that have \
         since been deleted or changed",
        first.directory.or_root(),
        if roots.len() > 1 { " and of other directories" } else { "" },
    ));
}

/// Returns true if two paths are equal, or one is below the other.
fn are_nested(first: &[u8], second: &[u8]) -> bool {
    fn components(path: &[u8]) -> impl Iterator<Item = &[u8]> {
        path.split(|byte| *byte == b'/').filter(|component| !component.is_empty())
    }
    components(first).zip(components(second)).all(|(left, right)| left == right)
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
        run_with_client(
            |world| self.cluster.of([&self.path])?.client(world),
            async |_, client| self.revoke(client).await,
        )
    }

    /// Removes rights from a user's or group's grant on a directory, and prints what remains.
    async fn revoke(&self, client: &Client) -> Result<(), Failure> {
        let principal = self.from.principal();
        let path = &self.path;
        let outcome = client.grants().revoke(path.target(), principal.clone(), self.rights).await;
        let ChangedGrant { place, before, after } =
            outcome.map_err(|error| explain(error, path))?;

        // Fail if there was no grant, so that a mistyped name does not look like a success.
        if before.is_empty() {
            return Err(Failure::new(
                FailureKind::NotFound,
                format_args!("{principal} has no grant on {path}"),
            )
            .hint(format_args!(
                "`{}` shows where each right comes from",
                path.add_to(ShellCommand::dfs("grants"))
            )));
        } else if after.is_empty() {
            note(format_args!("{principal} no longer has a grant on {path}"));
        } else {
            note(format_args!("{principal} has {after} on {path}"));
        }

        // Warn about rights that the principal still inherits from a parent directory. Ignore
        // errors: a user who just revoked their own rights can no longer list the grants.
        for grant in client.grants().on(path.target()).await.unwrap_or_default() {
            let inherited_rights = grant.rights & self.rights;
            let is_inherited = grant.principal == principal && grant.directory != place.inode;
            if is_inherited && !inherited_rights.is_empty() {
                note(format_args!(
                    "note: it keeps {inherited_rights} there through its grant on {}",
                    grant.name.or_root()
                ));
            }
        }

        Ok(())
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
        let (access, links) = run_with_client(
            |world| self.cluster.of([&self.path])?.client(world),
            async |_, client| match client.grants().effective(self.path.target()).await {
                Err(ClientError::NotFound { .. }) => Err(self.path.not_found()),
                access => Ok((access?, link_count(client, &self.path).await?)),
            },
        )?;
        let EffectiveAccess { applying: mut grants, below, exposure } = access;

        if links > 1 {
            note(format_args!(
                "warning: {} has {links} hard links; grants on the directories of its other names \
                 also give access, and may be missing here",
                self.path
            ));
        }

        grants.reverse();
        if self.json {
            return print_lines(grants.into_iter().map(GrantReport::from));
        }

        if grants.is_empty() && links <= 1 {
            note(format_args!("no grant applies to {}; administrators need none", self.path));
        }
        grants.extend(below.into_iter().filter(|effective| effective.grant.principal.is_public()));
        if !grants.is_empty() {
            print(grant_table(&grants))?;
        }
        if exposure.is_none_or(Openness::is_public) {
            note(format_args!("public access: {}", audience::describe(exposure)));
        }
        Ok(())
    }
}

/// Returns the number of names of the file at `path`, or 1 for a directory or a hidden file.
async fn link_count(client: &Client, path: &RemotePath) -> Result<u64, ClientError> {
    let Some(name) = path.file() else { return Ok(1) };
    match client.tree().find(name.clone()).await {
        Ok(Some(ListEntry::File(file))) => Ok(file.links.into()),
        Err(error) if error.kind() != ErrorKind::Denied => Err(error),
        Ok(_) | Err(_) => Ok(1),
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

/// Converts an error of `grant` or `revoke` into a failure with a hint for the user.
fn explain(error: ClientError, path: &RemotePath) -> Failure {
    match error {
        ClientError::NotFound { .. } => {
            Failure::new(FailureKind::NotFound, format_args!("no such directory: {path}"))
                .hint("see `dfs-cli ls` for existing names, or create it with `dfs-cli mkdir`")
        }
        ClientError::Refused(Refusal::NotDirectory) => Failure::new(
            FailureKind::Refused,
            format_args!("{path} is a file, and only directories have grants"),
        )
        .hint("specify its directory, or move it to a directory of its own"),
        other => other.into(),
    }
}
