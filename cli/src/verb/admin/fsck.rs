//! `fsck`: lists the files and other keepers that lack live copies, from the metadata alone. It also recomputes the sums of usage.

use crate::command::connect::ClusterArgs;
use crate::command::runtime::run_with_client;
use crate::view::output::show;
use crate::view::table::{Table, count};
use clap::Args;
use dfs_client::ClientError;
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::report::{FsckReport, KeepersAtRisk, unchecked_nodes};
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{ChunkTotals, FileAtRisk};

/// Maximum number of files that are listed.
const FILES_MAX: usize = 1_000_000;

const EXAMPLES: &str = "\
Examples:
  dfs-cli fsck
  dfs-cli fsck --unavailable --json | jq -r '.files[].name'

A copy that is known to be damaged or missing is not live. Exits with code 7 if a chunk has no live copy, otherwise with 10 if one has too few. Misplaced chunks share a failure domain although they need not, and move by themselves. `verify` also reads the bytes.

Older versions, parts and held files count like files. The trash, displaced bytes, open uploads and what was given up are listed apart, and do not change the exit code.

For an administrator, it also recomputes the usage of all directories, and exits with code 7 if a recorded sum differs.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct FsckArgs {
    /// List only the files that cannot be read now
    #[arg(long)]
    unavailable: bool,
    /// Print JSON (described in docs/JSON.md)
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl FsckArgs {
    pub fn run(self) -> Result<(), Failure> {
        let (mut files, mut others) = (KeepersAtRisk::new(), KeepersAtRisk::new());
        let add = |file: FileAtRisk, is_counted: bool| {
            let list = if is_counted { &mut files } else { &mut others };
            if list.len() < FILES_MAX && (file.totals.unavailable > 0 || !self.unavailable) {
                let text = format!("{file}{}", if file.is_given_up() { ", given up" } else { "" });
                list.entry(text).and_modify(|known| known.totals += file.totals).or_insert(file);
            }
        };
        let (unchecked, totals, wrong_usage) = run_with_client(
            |world| self.cluster.client(world),
            async |_, client| {
                // In this order, a node that finishes its check meanwhile is still named.
                let unchecked = unchecked_nodes(&client.admin().nodes().await?.storage);
                let totals = client.admin().count_all_copies(None, add).await?;
                let wrong_usage = match client.admin().check_usage().await {
                    Err(ClientError::Refused(Refusal::NotPermitted)) => None,
                    checked => Some(checked?),
                };
                Ok((unchecked, totals, wrong_usage))
            },
        )?;
        let (lists, is_cut) = ([&files, &others], files.len().max(others.len()) == FILES_MAX);
        let report = || FsckReport::new(totals, lists, is_cut, &unchecked, wrong_usage.as_ref());
        show(self.json, report, || text(totals, lists, is_cut, &unchecked))?;
        if let Some(first) = wrong_usage.iter().flatten().next().filter(|_| totals.unavailable == 0) {
            let directories = count(wrong_usage.iter().flatten().count() as u64, "directory", "directories");
            return Err(Failure::new(
                FailureKind::Integrity,
                format_args!("the usage of {directories} is wrong, first of inode {first}"),
            )
            .hint("this is a bug, please report it; files are not affected, but `du` and quotas are"));
        }
        let have = |chunks| count(chunks, "chunk has", "chunks have");
        match (totals.unavailable, totals.under_replicated) {
            (0, 0) => Ok(()),
            (0, chunks) => {
                Err(Failure::new(FailureKind::Incomplete, format_args!("{} too few live copies", have(chunks)))
                    .hint("`dfs-cli status` shows the progress of repair"))
            }
            (chunks, _) => Err(Failure::new(FailureKind::Integrity, format_args!("{} no live copy", have(chunks)))
                .hint(
                    "`dfs-cli why NAME` shows where the copies were; `dfs-cli give-up` ends the alarm if they are lost",
                )),
        }
    }
}

fn table(heading: &'static str, files: &KeepersAtRisk) -> String {
    let mut table = Table::new([">UNAVAILABLE", ">UNDER-REPLICATED", ">MISPLACED", heading]);
    for (name, FileAtRisk { totals, .. }) in files {
        table.row([&totals.unavailable, &totals.under_replicated, &totals.misplaced, name]);
    }
    if files.is_empty() { String::new() } else { table.to_string() }
}

fn text(totals: ChunkTotals, [files, others]: [&KeepersAtRisk; 2], is_cut: bool, unchecked: &[String]) -> String {
    let table = table("FILE", files) + &table("NOT COUNTED", others);
    let more = if is_cut { "more files are not listed\n" } else { "" };
    let ChunkTotals { chunks, under_replicated, unavailable, misplaced, copies, .. } = totals;
    let copies = count(copies, "live copy", "live copies");
    let unchecked = match unchecked {
        [] => String::new(),
        nodes => format!("not checked since their start, so copies may be missing: {}\n", nodes.join(", ")),
    };
    let chunks = count(chunks, "chunk", "chunks");
    format!(
        "{table}{more}checked {chunks} with {copies}: {under_replicated} under-replicated, {unavailable} unavailable, {misplaced} misplaced\n{unchecked}"
    )
}
