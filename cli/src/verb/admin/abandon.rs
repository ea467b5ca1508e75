//! `abandon`: abandons files, versions and other references whose bytes are lost, which clears
//! their alarm.

use crate::command::confirmation::{check_can_confirm, confirmed};
use crate::command::connect::ClusterArgs;
use crate::command::name_argument::directory_name;
use crate::command::remote_path::remote_path;
use crate::view::output::{note, print, print_lines};
use crate::view::table::count;
use clap::Args;
use dfs_client::failure::Failure;
use dfs_client::naming::remote_path::RemotePath;
use dfs_client::report::AbandonReport;
use dfs_client::{Advice, Client, ClientError, FileName, LostReference, NameBytes, advice};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{BlobNumber, NodeName};
use dfs_core::wire::metadata::{
    BlobReference, Health, NodeMode, ObjectVersion, ReferenceFate, ReferenceRole,
};
use dfs_transport::world::World;
use std::collections::BTreeSet;

/// Maximum number of references per search. The command abandons them and searches again.
const SEARCH_RESULTS_MAX: usize = 100_000;
/// Maximum number of references that the confirmation prompt lists.
const PROMPT_LINES_MAX: usize = 20;

/// The advice that precedes the list of lost files.
fn salvage_first() -> Advice {
    advice!(
        "{} saves what is left of a file; once it is in the trash, {} must come first",
        "get --salvage NAME",
        "undelete NAME"
    )
}

const EXAMPLES: &str = "\
Examples:
  dfs-cli abandon --all --dry-run
  dfs-cli abandon photos/cat.jpg
  dfs-cli abandon vault/db --version-id 000000000000002a

First save what is left of the files, with `dfs-cli get --salvage`.

Use this when the storage nodes that held the only copies of some chunks will not return. It \
affects only files with a chunk that has no copies, or whose only copies are on dead nodes that \
are not in maintenance. `status` and `fsck` then no longer fail because of these files, and \
drains no longer wait for them.

A file or an older version goes to the trash, where `undelete` can restore it if a copy returns. \
A locked version keeps its remaining chunks until its lock expires, and can be read again if a \
copy returns. A part or an open upload is discarded.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct AbandonArgs {
    #[command(flatten)]
    target: Target,
    /// Only this older version of an object
    #[arg(long, value_name = "ID", conflicts_with = "all")]
    version_id: Option<ObjectVersion>,
    /// Only list what would be abandoned
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    /// Print JSON (described in docs/reference/json.md)
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Args, Debug)]
#[group(required = true, multiple = false)]
struct Target {
    /// File or directory, with its older versions, parts and trash
    #[arg(value_name = "NAME", value_parser = remote_path())]
    path: Option<RemotePath>,
    /// File or directory, taken literally
    #[arg(short, long, value_parser = directory_name())]
    name: Option<FileName>,
    /// Everything that has lost a chunk
    #[arg(long)]
    all: bool,
    /// The synced writes that a journal waits for, as `status` reports
    #[arg(long, value_name = "NUMBER", conflicts_with_all = ["version_id", "dry_run", "json"])]
    journal: Option<u64>,
}

impl AbandonArgs {
    pub fn run(self) -> Result<(), Failure> {
        let path = self.target.name.clone().map(RemotePath::from).or(self.target.path.clone());
        path.iter().try_for_each(RemotePath::check_not_local)?;
        // Refuse the root as a path, so that abandoning everything takes an explicit `--all`.
        if let Some(path) = &path {
            path.below_root().map_err(|failure| failure.hint("use --all for the whole cluster"))?;
        }
        check_can_confirm(self.yes || self.dry_run)?;

        self.cluster.of(&path)?.run(async |world, client| {
            if let Some(journal) = self.target.journal {
                return self.abandon_journal(world, client, BlobNumber(journal)).await;
            }
            self.abandon(world, client, &path.clone().unwrap_or_default()).await
        })
    }

    /// Has a journal replayed from the storage nodes that answer.
    async fn abandon_journal(
        &self,
        world: &World,
        client: &Client,
        journal: BlobNumber,
    ) -> Result<(), Failure> {
        let question =
            format!("Give up the synced writes of journal {journal} that cannot be read now?");
        if !self.yes && !confirmed(world, question).await? {
            return Err(Failure::other("the journal was not abandoned"));
        }

        match client.admin().abandon_journal(journal).await {
            Err(ClientError::Refused(Refusal::NotFound)) => {
                Err(Failure::other(format!("journal {journal} is not open"))
                    .hint(advice!("{} lists the journals that wait", "status")))
            }
            outcome => Ok(outcome?),
        }
    }

    /// Abandons the references (files, versions and so on) at or below `path` whose data is lost.
    ///
    /// Repeats the search until nothing new turns up, because one search finds only some of the
    /// references that share the same data.
    async fn abandon(
        &self,
        world: &World,
        client: &Client,
        path: &RemotePath,
    ) -> Result<(), Failure> {
        let mut handled_references = BTreeSet::new();
        let mut refusals = 0;
        let prefix = path.prefix();

        let undecided_node = loop {
            // Ask before the search, because the search misses a node that dies while it runs.
            let undecided_node = find_undecided_node(client).await?;

            let is_selected = |reference: &BlobReference| {
                let matches_path = path.file() == Some(&reference.name)
                    || reference.name.as_bytes().starts_with(&prefix);
                let matches_version = self
                    .version_id
                    .is_none_or(|version| reference.role == ReferenceRole::OlderVersion(version));
                matches_path && matches_version && !handled_references.contains(reference)
            };
            let losses = client.admin().lost_references(SEARCH_RESULTS_MAX, is_selected).await?;

            if losses.is_empty() {
                break undecided_node;
            }
            if handled_references.is_empty() && !self.json {
                note(salvage_first());
            }
            if self.dry_run {
                losses.iter().try_for_each(|loss| self.show(loss, None))?;
                return check_decided(undecided_node);
            }

            check_inventories(client).await?;
            if !self.yes && !confirmed(world, question(&losses)).await? {
                return Err(Failure::other("these were not abandoned"));
            }

            for loss in losses {
                if let Some(fate) = client.admin().abandon(&loss).await? {
                    // `NotLost` means that the leader refused, because a replica may still come
                    // back.
                    refusals += u64::from(fate == ReferenceFate::NotLost);
                    self.show(&loss, Some(fate))?;
                }
                handled_references.insert(loss.reference);
            }
        };

        if refusals > 0 {
            let message = format!(
                "{} not abandoned, because a copy may return",
                count(refusals, "was", "were")
            );
            return Err(Failure::refused(message)
                .hint("start its node, or wait until the node is dead and not in maintenance"));
        }

        check_decided(undecided_node)?;

        if handled_references.is_empty() {
            if !self.target.all {
                return Err(Failure::not_found(format_args!("nothing to abandon at {path}")).hint(
                    advice!(
                        "{} lists what is lost; {} finds damage",
                        "fsck --unavailable",
                        "verify"
                    ),
                ));
            }
            note("nothing to abandon");
        }
        Ok(())
    }

    /// Prints what happened to a file or version whose data is lost. `fate` is `None` in a dry run.
    fn show(&self, loss: &LostReference, fate: Option<ReferenceFate>) -> Result<(), Failure> {
        let (result, description) = fate.map(describe).unzip();
        if self.json {
            let name = NameBytes::from(&loss.reference.name);
            let reference = loss.reference.role.into();
            return print_lines(&[AbandonReport {
                name,
                reference,
                unavailable_chunks: loss.chunks,
                result,
            }]);
        }

        print(format_args!("{}; {}\n", line(loss), description.unwrap_or("would be abandoned")))
    }
}

/// Describes a lost file or version, with its number of unavailable chunks.
fn line(loss: &LostReference) -> String {
    format!("{}: {} without a live copy", loss.reference, count(loss.chunks, "chunk", "chunks"))
}

/// Formats the confirmation prompt, which lists up to [`PROMPT_LINES_MAX`] lost items.
fn question(losses: &[LostReference]) -> String {
    let lines: String =
        losses.iter().take(PROMPT_LINES_MAX).map(|loss| line(loss) + "\n").collect();
    let remainder = if losses.len() > PROMPT_LINES_MAX {
        format!("and {} more\n", losses.len() - PROMPT_LINES_MAX)
    } else {
        String::new()
    };
    format!("{lines}{remainder}give these up and delete the unlocked ones? [y/N] ")
}

/// Returns a storage node that is neither alive nor dead, unless it is in maintenance.
async fn find_undecided_node(client: &Client) -> Result<Option<NodeName>, Failure> {
    let nodes = client.admin().nodes().await?.storage;
    let node = nodes.iter().find(|node| {
        matches!(node.health, Health::Suspect | Health::Unknown)
            && matches!(node.mode, NodeMode::Active | NodeMode::Draining)
    });
    Ok(node.map(|node| NodeName::storage(node.address.node)))
}

/// Fails if the search was incomplete, because it counted the replicas of a silent node.
fn check_decided(undecided_node: Option<NodeName>) -> Result<(), Failure> {
    let Some(node) = undecided_node else { return Ok(()) };
    let message = format!(
        "{node} is silent but not dead yet, so files whose last copies it holds were left out"
    );
    Err(Failure::refused(message).hint(advice!(
        "start the node, or wait until {} shows it as dead; then try again",
        "nodes"
    )))
}

/// Fails while a storage node may still report replicas or parity whose records a recovery lost.
async fn check_inventories(client: &Client) -> Result<(), Failure> {
    let was_recovered = client.admin().status().await?.history.is_recovered();
    if !was_recovered {
        return Ok(());
    }

    let nodes = client.admin().nodes().await?.storage;
    let may_report_more = nodes
        .iter()
        .filter(|node| node.health == Health::Alive)
        .any(|node| node.load.is_none_or(|load| load.is_unchecked || load.pending_copies > 0));
    if may_report_more {
        let message = "storage nodes are still reporting their chunks, so lost files may return";
        return Err(Failure::refused(message).hint("try again later"));
    }
    Ok(())
}

/// Returns the JSON name and the description of an outcome of `abandon`.
fn describe(fate: ReferenceFate) -> (&'static str, &'static str) {
    match fate {
        ReferenceFate::NotLost => ("not_lost", "not abandoned"),
        ReferenceFate::Deleted => ("deleted", "abandoned, and moved to the trash"),
        ReferenceFate::Discarded => ("discarded", "discarded; its client must send it again"),
        ReferenceFate::Locked => {
            ("locked", "abandoned; it is locked, so its remaining chunks are kept")
        }
        ReferenceFate::InSnapshot => {
            ("in_snapshot", "abandoned; its snapshots keep its remaining chunks")
        }
        ReferenceFate::Expires => ("expires", "abandoned; it expires at the usual time"),
    }
}
