//! `fsck`: lists the files and other references that lack live replicas.
//!
//! It reads only the metadata. A full check also recomputes the usage totals of directories.

use crate::command::connect::ClusterArgs;
use crate::view::output::show;
use crate::view::table::{Table, count};
use clap::Args;
use dfs_client::failure::Failure;
use dfs_client::report::survival_text;
use dfs_client::{MetadataCheck, ReferencesAtRisk, advice};
use dfs_core::wire::metadata::{ChunkTotals, CountMethod, FileAtRisk};

const EXAMPLES: &str = "\
Examples:
  dfs-cli fsck
  dfs-cli fsck --full
  dfs-cli fsck --unavailable --json | jq -r '.files[].name'

A copy that is known to be damaged or missing does not count as live, and neither does a copy on \
a node that is suspect or dead. Exits with code 7 if a \
chunk has no live copy, or with code 10 if one has too few. Misplaced chunks share a failure \
domain unnecessarily, and are moved automatically. To check the data itself, use `verify`.

Older versions, parts and deleted open files are treated like files. The trash, overwritten data, open \
uploads and data abandoned with `abandon` are listed separately and do not affect the exit code.

On a large cluster, fsck reads only the records of chunks that may be at risk. --full reads all \
of them. When run by an administrator, a full check also recomputes the usage of all directories, \
and exits with code 7 if a recorded total is wrong.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct FsckArgs {
    /// List only the files that are currently unreadable
    #[arg(long)]
    unavailable: bool,
    /// Read the record of every chunk and directory, which can take hours
    #[arg(long)]
    full: bool,
    /// Print JSON (described in docs/reference/json.md)
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl FsckArgs {
    pub fn run(self) -> Result<(), Failure> {
        let method = if self.full { CountMethod::Full } else { CountMethod::Quick };
        let check = self.cluster.run(async |_, client| {
            Ok(client.admin().check_metadata(method, self.unavailable).await?)
        })?;

        show(self.json, || check.report(), || text(&check))?;
        check.verdict()
    }
}

/// Formats a table of `files`, with `heading` above their names. Empty if there are none.
fn table(heading: &'static str, files: &ReferencesAtRisk) -> String {
    let mut table = Table::new([">UNAVAILABLE", ">UNDER-REPLICATED", ">MISPLACED", heading]);
    for (name, FileAtRisk { totals, .. }) in files {
        table.row([&totals.unavailable, &totals.under_replicated, &totals.misplaced, name]);
    }
    if files.is_empty() { String::new() } else { table.to_string() }
}

/// Formats the output of `fsck`: the files at risk, and the totals of all chunks.
///
/// `check.others` holds data such as the trash, which does not affect the exit code.
fn text(check: &MetadataCheck) -> String {
    let table = table("FILE", &check.files) + &table("NOT COUNTED", &check.others);
    let truncation_note = if check.is_cut() { "more files are not listed\n" } else { "" };

    let ChunkTotals { chunks, under_replicated, unavailable, misplaced, copies, .. } = check.totals;
    let copies = count(copies, "live copy", "live copies");
    let unchecked_note = match &check.unchecked_nodes[..] {
        [] => String::new(),
        nodes => format!(
            "not checked since they started, so copies may be missing: {}\n",
            nodes.join(", ")
        ),
    };
    let chunks = count(chunks, "chunk", "chunks");
    let survival =
        survival_text("stored data", check.survival).map_or(String::new(), |text| text + "\n");
    let method_note = if check.is_full {
        advice!("")
    } else {
        advice!("this was a quick check; {} reads every record\n", "fsck --full")
    };

    format!(
        "{table}{truncation_note}checked {chunks} with {copies}: {under_replicated} \
         under-replicated, {unavailable} unavailable, {misplaced} misplaced\n\
         {survival}{unchecked_note}{method_note}"
    )
}
