//! `df`: shows how much space is used and free.

use crate::command::connect::ClusterArgs;
use crate::verb::file::du::references;
use crate::view::output::show;
use crate::view::table::{Table, count};
use clap::{ArgAction, Args};
use dfs_client::failure::Failure;
use dfs_client::failure::FailureKind;
use dfs_client::report::{SpaceFigures, SpaceReport};
use dfs_client::report::{own_spaces, reference_usage};
use dfs_client::{Client, ClientError, advice};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::InodeId;
use dfs_core::types::unit::ByteCount;
use dfs_core::wire::metadata::{FileTarget, ReferenceNames};
use std::collections::BTreeMap;

const EXAMPLES: &str = "\
Examples:
  dfs-cli df
  dfs-cli df --references
  dfs-cli df --json | jq .usable.free_bytes

The first row shows the space for files at the default number of copies. Its free space is how \
much more data fits, including space still being reclaimed from deleted files, which a write may \
have to wait for; erasure coding frees more later. The second row shows the raw disks, including \
anything else stored on them; with SSDs and HDDs, each class has a row too. Only live storage nodes are counted; `dfs-cli nodes` shows each of \
them. The total file size includes older versions and parts; --references breaks it down.

Users who are not observers see only the space in their own directories, limited by their quotas. \
Their JSON output contains only `usable`, for the home directory.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES, disable_help_flag = true)]
pub struct DfArgs {
    /// Also show the space used by files, older versions, the trash and all other references
    #[arg(long)]
    references: bool,
    /// Print JSON (described in docs/reference/json.md)
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Ignored, for compatibility with df: sizes always have units
    #[arg(short = 'h', hide = true)]
    _human: bool,
    /// Print help
    #[arg(long = "help", action = ArgAction::Help)]
    _help: Option<bool>,
}

impl DfArgs {
    pub fn run(self) -> Result<(), Failure> {
        self.cluster.run(async |_, client| {
            let summary = match client.admin().status().await {
                // A user who may not see the cluster's status gets only their own directories.
                Err(ClientError::Refused(Refusal::NotObserver { .. })) if !self.references => {
                    return self.show_own(client).await;
                }
                summary => summary?,
            };
            let copies = summary.usable_copies();
            let mut report = SpaceReport::from(summary);

            // `references` is the option `--references`: break the usage down into files, old
            // versions, trash and so on.
            if self.references {
                let root_usage = client.tree().usage(FileTarget::Inode(InodeId::ROOT)).await?.usage;
                report.references = Some(
                    reference_usage(client.tree(), ReferenceNames::default(), &root_usage).await?,
                );
            }

            show(self.json, || &report, || text(&report, copies))
        })
    }

    /// Shows the space of each of the user's directories.
    async fn show_own(&self, client: &Client) -> Result<(), Failure> {
        let rows = own_spaces(client).await?;
        let Some((_, first)) = rows.first() else {
            return Err(Failure::new(FailureKind::Denied, "you have no grant on any directory")
                .hint(advice!("ask an administrator to run {}", "grant")));
        };

        // The JSON has only the first directory, while the table has all of them.
        show(
            self.json,
            || BTreeMap::from([("usable", first)]),
            || table(rows.iter().map(|(name, space)| (name.as_str(), space))).to_string(),
        )
    }
}

/// Builds a table with one row for each label and its space. `>` aligns a column to the right.
fn table<'a>(rows: impl IntoIterator<Item = (&'a str, &'a SpaceFigures)>) -> Table<5> {
    let mut table = Table::new(["SPACE", ">SIZE", ">USED", ">FREE", ">FULL"]);
    for (label, &SpaceFigures { total_bytes, used_bytes, free_bytes }) in rows {
        let percent = (u128::from(used_bytes) * 100).checked_div(total_bytes.into());
        let fullness = percent.map_or("-".to_owned(), |percent| format!("{percent} %"));
        table.row([
            &label,
            &ByteCount(total_bytes),
            &ByteCount(used_bytes),
            &ByteCount(free_bytes),
            &fullness,
        ]);
    }
    table
}

/// Formats the output of `df`: the space, a summary of the contents, and any breakdown of it.
fn text(report: &SpaceReport, copies: u32) -> String {
    // "4+2" is the erasure code: four data shards and two parity shards.
    let stripes = if report.coded_bytes > 0 { ", or 4+2" } else { "" };
    let files_label = format!("for files ({}{stripes})", count(copies.into(), "copy", "copies"));
    let class_rows: Vec<_> = report
        .classes
        .iter()
        .map(|disks| {
            let space = SpaceFigures::new(disks.capacity_bytes, disks.available_bytes);
            (format!("on {}", disks.class.plural()), space)
        })
        .collect();
    // During an outage, no space is usable, although the disks are not full.
    let files_row = report.outage.is_none().then_some((files_label.as_str(), &report.usable));
    let outage = report.outage.as_ref().map_or_default(|reason| {
        format!("the space for files is unknown while disks are offline: {reason}\n")
    });
    let rows = files_row.into_iter().chain([("on disks", &report.disks)]);
    let table = table(rows.chain(class_rows.iter().map(|(label, space)| (label.as_str(), space))));
    let references =
        report.references.as_ref().map_or_default(|sums| format!("\n{}", references::table(sums)));

    format!("{table}\n{outage}{}\n{references}", report.contents())
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_client::report::SpaceReport;

    #[test]
    fn the_space_for_files_comes_first() {
        // The arguments are the total and the free bytes.
        let usable = SpaceFigures::new(4 << 30, 3 << 30);
        let disks = SpaceFigures::new(0, 0);
        let report = SpaceReport {
            reclaimable_bytes: 0,
            usable,
            outage: None,
            disks,
            classes: Vec::new(),
            replication: 3,
            files: 1,
            file_bytes: 2048,
            restorable_bytes: 0,
            snapshot_bytes: 4096,
            coded_bytes: 0,
            references: None,
        };

        assert_eq!(
            text(&report, 3).lines().collect::<Vec<_>>(),
            [
                "SPACE                  SIZE   USED   FREE  FULL",
                "for files (3 copies)  4 GiB  1 GiB  3 GiB  25 %",
                "on disks                0 B    0 B    0 B     -",
                "",
                "1 file (2 KiB); 0 B in the trash; snapshots hold 4 KiB",
            ]
        );
        assert!(text(&report, 1).contains("for files (1 copy)"));

        let outage = Some("too few nodes".to_owned());
        let report = SpaceReport { usable: SpaceFigures::new(100, 0), outage, ..report };
        assert!(!text(&report, 1).contains("100 %"));
    }
}
