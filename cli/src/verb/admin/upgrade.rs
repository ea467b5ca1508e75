//! `upgrade`: shows the builds of the nodes, and raises the format level of the cluster.

use super::meta::backup::back_up;
use crate::command::connect::ClusterArgs;
use crate::verb::file::quota::all_quotas;
use crate::view::output::{note, show};
use crate::view::table::Table;
use clap::{Args, Subcommand};
use dfs_client::failure::Failure;
use dfs_client::report::words::names;
use dfs_client::report::{NarrowedGrantReport, UpgradeReport};
use dfs_client::{Client, ClientError, FileTarget, Tree, UpgradeStatus, advice};
use dfs_core::format::FormatLevel;
use dfs_core::types::id::NodeName;
use dfs_transport::world::World;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

const EXAMPLES: &str = "\
Examples:
  dfs-cli upgrade status
  dfs-cli upgrade finalize

Restart the nodes with the new release, one at a time. The cluster keeps its existing formats, so \
you can roll back until you finalize.";

const STATUS_EXAMPLES: &str = "\
Examples:
  dfs-cli upgrade status
  dfs-cli upgrade status --json | jq -r '.lacking[]'

Before the upgrade from release 0.4.0, the command also lists the grants that lose rights.";

const FINALIZE_EXAMPLES: &str = "\
Examples:
  dfs-cli upgrade finalize
  dfs-cli upgrade finalize --backup /srv/backups/before-upgrade.backup

The command saves a metadata backup, raises the format level, and waits until the grants that \
`upgrade status` lists have lost their rights. It then saves a full backup of the new level beside \
the first, with -after-level-N added to its name. Afterwards, nodes running the previous release \
can no longer start, but older clients keep working.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct UpgradeArgs {
    #[command(subcommand)]
    verb: UpgradeVerb,
}

#[derive(Debug, Subcommand)]
enum UpgradeVerb {
    /// Show the cluster's format level and each node's build
    #[command(after_help = STATUS_EXAMPLES)]
    Status {
        /// Print JSON (described in docs/reference/json.md)
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        cluster: ClusterArgs,
    },
    /// Switch to the new release's formats; this cannot be undone
    #[command(after_help = FINALIZE_EXAMPLES)]
    Finalize {
        /// File for the metadata backup of the old level [default: before-level-N.backup]
        #[arg(long, value_name = "FILE")]
        backup: Option<PathBuf>,
        #[command(flatten)]
        cluster: ClusterArgs,
    },
}

impl UpgradeArgs {
    pub fn run(self) -> Result<(), Failure> {
        match self.verb {
            UpgradeVerb::Status { json, cluster } => cluster.run(async |_, client| {
                let status = client.admin().upgrade_status().await?;
                let grants = client.admin().narrowed_grants().await?;
                let grants = grants.map(|grants| grants.into_iter().map(Into::into).collect());

                let report = UpgradeReport::new(&status, grants);
                let grants = report.narrowed_grants.as_deref();
                show(json, || &report, || status_text(&status, grants))
            }),
            UpgradeVerb::Finalize { backup, cluster } => {
                cluster.run(async |world, client| finalize(world, client, backup.clone()).await)
            }
        }
    }
}

/// Raises the format level if all nodes support the next one, with a backup before and after.
async fn finalize(world: &World, client: &Client, backup: Option<PathBuf>) -> Result<(), Failure> {
    let status = client.admin().upgrade_status().await?;
    let Some(next_level) = status.next_level() else {
        note(format_args!(
            "nothing to do: the cluster is at format level {}, and no node supports a higher one",
            status.level
        ));
        return Ok(());
    };

    let outdated_nodes = status.lacking();
    if !outdated_nodes.is_empty() {
        let message = format!(
            "format level {next_level} is not known to be supported by {}",
            names(&outdated_nodes)
        );
        return Err(Failure::refused(message)
            .hint("start them with the new release, or remove them from the cluster"));
    }

    let new_backup = backup_after(backup.as_deref(), next_level);
    let old_backup = backup.unwrap_or_else(|| format!("before-level-{next_level}.backup").into());
    back_up(world, client, &old_backup).await?;

    client.admin().raise_level(next_level).await?;
    note(format_args!("the cluster is at format level {next_level}"));

    // A backup has only one level, so save a full one that has the result of the upgrade.
    let save_new_backup = async {
        if !client.admin().until_grants_narrowed().await? {
            let message = "the leader is still narrowing the grants that `upgrade status` lists";
            return Err(Failure::unavailable(message));
        }

        note("taking a Raft snapshot of the metadata");
        client.admin().take_raft_snapshot().await?;
        back_up(world, client, &new_backup).await
    };
    save_new_backup.await.map_err(|failure| {
        failure.hint(advice!(
            "the upgrade is finalized; save a new backup with {}",
            "meta backup FILE"
        ))
    })?;

    if let Err(error) = Box::pin(name_incomplete_quotas(client.tree())).await {
        let check = advice!("run {} on each directory with a quota", "du");
        note(format_args!("warning: cannot search the quotas for hard links: {error}; {check}"));
    }
    Ok(())
}

/// Warns of each size limit that misses a file, as release 0.4.0 allowed.
async fn name_incomplete_quotas(tree: &Tree) -> Result<(), ClientError> {
    for info in all_quotas(tree).await?.iter().filter(|info| info.quota.bytes.is_some()) {
        let mut links = tree.outer_links(FileTarget::Inode(info.inode));
        while let Some(link) = links.next().await? {
            if !link.is_counted {
                note(format_args!(
                    "warning: the quota of {} misses {}, which has a hard link outside; {}",
                    info.directory.or_root(),
                    link.name,
                    advice!("replace the files that {} names there with copies", "du")
                ));
                break;
            }
        }
    }
    Ok(())
}

/// Returns the path of the backup of the new `level`. `given` is the path in `--backup`.
fn backup_after(given: Option<&Path>, level: FormatLevel) -> PathBuf {
    let Some(given) = given else { return format!("after-level-{level}.backup").into() };

    let has_extension = given.extension().is_some_and(|extension| extension == "backup");
    let stem = if has_extension { given.with_extension("") } else { given.to_owned() };
    let mut path = stem.into_os_string();
    path.push(format!("-after-level-{level}.backup"));
    path.into()
}

/// Formats the nodes grouped by build, the grants that lose rights, and the next step.
fn status_text(status: &UpgradeStatus, grants: Option<&[NarrowedGrantReport]>) -> String {
    let mut builds = BTreeMap::<_, Vec<NodeName>>::new();
    for (node, build) in &status.nodes {
        builds.entry(*build).or_default().push(*node);
    }

    let mut table = Table::new(["VERSION", "SUPPORTS", "NODES"]);
    for (build, nodes) in builds.iter().rev() {
        match build {
            Some(build) => table.row([build, &build.levels, &names(nodes)]),
            None => table.row([&"no response", &"-", &names(nodes)]),
        }
    }

    let advice = match (status.next_level(), status.lacking()) {
        (None, _) => "No node supports a higher one.".to_owned(),
        (Some(next), outdated_nodes) if outdated_nodes.is_empty() => advice!(
            "All nodes support level {next}. You can roll back until you run: {:#}",
            "upgrade finalize"
        )
        .to_string(),
        (Some(next), outdated_nodes) => {
            format!("Level {next} needs the new release on {}.", names(&outdated_nodes))
        }
    };

    let grants = match grants {
        None | Some([]) if status.level >= FormatLevel::RELEASE_0_5 => String::new(),
        _ => narrowing_text(grants),
    };
    format!("{table}\n{grants}The cluster is at format level {}.\n{advice}\n", status.level)
}

/// Describes what the upgrade from format level 4 does to grants. `None` if they are unknown.
fn narrowing_text(grants: Option<&[NarrowedGrantReport]>) -> String {
    let grants = match grants {
        Some([]) => return "Every grant keeps all its rights at level 5.\n\n".to_owned(),
        Some(grants) => grants,
        None => {
            return "Some grants may lose rights at level 5. An administrator sees them here once \
                    the leader runs the new release.\n\n"
                .to_owned();
        }
    };

    let mut table = Table::new(["DIRECTORY", "GRANTED TO", "KEEPS", "LOSES"]);
    for grant in grants {
        let remark = if grant.missing { " (missing)" } else { "" };
        table.row([
            &format!("{}{remark}", grant.directory),
            &format!("{} {}", grant.kind, grant.name),
            &grant.keeps.join(","),
            &grant.loses.join(","),
        ]);
    }

    format!(
        "These grants lose rights that their bucket policies do not name, or that `anonymous` no \
         longer gets:\n{table}\n\
         A leader with the new release already withholds these rights, and level 5 removes them.\n\
         All other grants keep their rights: those from commands and ACLs, for mirrors and for \
         Kubernetes.\n\n"
    )
}
