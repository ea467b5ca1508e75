//! `du`: shows how much space directories use.
//!
//! The cluster maintains the totals, so the time does not depend on the number of files. They count a
//! file under only one of its names, so the leader also searches the directories with hard links.
//! In a snapshot, the command reads every name.

pub mod references;

use crate::command::connect::ClusterArgs;
use crate::command::name_argument::directory_name;
use crate::command::operands::for_each;
use crate::command::remote_path::remote_path;
use crate::command::runtime::run_reader;
use crate::view::output::{note, print, print_lines};
use crate::view::table::Table;
use clap::{ArgAction, Args};
use dfs_client::failure::Failure;
use dfs_client::naming::remote_path::RemotePath;
use dfs_client::report::UsageReport;
use dfs_client::{ClientError, FileName, NameBytes, Tree};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::unit::ByteCount;
use dfs_core::wire::metadata::{
    FileTarget, Quota, ReferenceNames, SnapshotRefusal, TargetUsage, Usage,
};
use std::collections::BTreeMap;

/// Number of lines that are printed at a time.
const PAGE_LINES: usize = 1000;
/// Maximum number of files that are named because a quota misses them.
const WARNINGS_MAX: usize = 10;
const LINKS_UNKNOWN: &str = "warning: the metadata leader runs an older release, so the totals may \
                             lack files that have a hard link outside the directory";

const EXAMPLES: &str = "\
Examples:
  dfs-cli du                                  the whole cluster
  dfs-cli du projects --depth 1               also each directory in projects
  dfs-cli du vault --references                  also older versions, parts, the trash and uploads
  dfs-cli du home/.snapshots/monday -d 1      in a snapshot; this reads every name
  dfs-cli du home -d 1 --json | jq -s 'max_by(.stored_bytes)'

STORED is the space that the files use on storage nodes before replication, and is what quotas \
limit. It is smaller than SIZE for sparse files, and larger after in-place edits. A copy counts \
in full, a file with hard links once for each NAME, and deleted files not at all. Hard links make \
the command slower. Quotas also count older versions, parts \
and deleted open files; --references lists them, which can be slow if there are many.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES, disable_help_flag = true)]
pub struct DuArgs {
    /// Directories or files [default: the root]
    #[arg(value_name = "NAME", value_parser = remote_path())]
    paths: Vec<RemotePath>,
    /// One name, taken literally
    #[arg(short, long, value_parser = directory_name(), conflicts_with = "paths")]
    name: Option<FileName>,
    /// Also show subdirectories, down to this depth
    #[arg(short, long, alias = "max-depth", value_name = "N", default_value_t = 0)]
    depth: u16,
    /// Show the space used by files, older versions, the trash and all other references
    #[arg(long, conflicts_with = "depth")]
    references: bool,
    /// Print JSON (described in docs/reference/json.md)
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Ignored, for compatibility with du: only totals are shown by default
    #[arg(short = 's', hide = true, conflicts_with = "depth")]
    _summarise: bool,
    /// Ignored, for compatibility with du: sizes always have units
    #[arg(short = 'h', hide = true)]
    _human: bool,
    /// Print help
    #[arg(long = "help", action = ArgAction::Help)]
    _help: Option<bool>,
}

/// Buffers the lines of output, and prints them one page at a time.
struct UsageLines {
    as_json: bool,
    /// True once the table's heading has been printed.
    has_heading: bool,
    buffer: Vec<UsageReport>,
}

/// The files that the totals of directories lack, because they count under a name outside.
#[derive(Default)]
struct UncountedFiles {
    /// Their size and their stored bytes, by the prefix of each directory that is shown.
    bytes: BTreeMap<NameBytes, (u64, u64)>,
}

impl UncountedFiles {
    /// Searches the directory at `prefix`. Warns if its quota misses the files.
    async fn find(
        tree: &Tree,
        prefix: &NameBytes,
        TargetUsage { usage, quotas, .. }: &TargetUsage,
        depth: u16,
    ) -> Result<UncountedFiles, ClientError> {
        let has_limit =
            quotas.iter().any(|info| info.inode == usage.inode && info.quota.bytes.is_some());
        let mut warnings_left = if has_limit { WARNINGS_MAX } else { 0 };
        let mut files = UncountedFiles::default();

        let mut links = tree.outer_links(FileTarget::Inode(usage.inode));
        while let Some(link) = links.next().await? {
            if link.is_counted {
                continue;
            }
            if warnings_left > 0 {
                warnings_left -= 1;
                note(format_args!(
                    "warning: the quota misses {}, which has a hard link outside; replace it with \
                     a copy",
                    link.name
                ));
            }

            let path = link.name.as_bytes();
            let ends = (prefix.len().max(1)..path.len()).filter(|end| path[end - 1] == b'/');
            for end in ends.take(usize::from(depth) + 1) {
                let (bytes, stored_bytes) = files.bytes.entry(path[..end].into()).or_default();
                *bytes = bytes.saturating_add(link.bytes);
                *stored_bytes = stored_bytes.saturating_add(link.stored_bytes);
            }
        }
        Ok(files)
    }

    /// Returns the `usage` of the directory at `prefix`, with these files.
    fn add_to(&self, prefix: &NameBytes, usage: Usage) -> Usage {
        let (bytes, stored_bytes) = self.bytes.get(prefix).copied().unwrap_or_default();
        Usage {
            bytes: usage.bytes.saturating_add(bytes),
            stored_bytes: usage.stored_bytes.saturating_add(stored_bytes),
            ..usage
        }
    }
}

impl DuArgs {
    /// Prints the space that each path uses.
    ///
    /// With `--references` (`self.references`), the space is broken down by what refers to the data:
    /// files, older versions, the trash and so on.
    pub fn run(self) -> Result<(), Failure> {
        let mut paths = RemotePath::all(&self.paths, self.name.as_ref());
        if paths.is_empty() {
            paths.push(RemotePath::default());
        }

        let mut lines = UsageLines { as_json: self.json, has_heading: false, buffer: Vec::new() };
        let outcome = run_reader(
            |world| self.cluster.of(&paths)?.client(world),
            async |_, client| {
                for_each(&paths, async |path| {
                    let selection = path.select(client).await?;
                    let tree = client.tree();
                    let totals = match tree.usage(path.target()).await {
                        Err(ClientError::Refused(Refusal::Snapshot(SnapshotRefusal::NoUsage))) => {
                            return self.walk_snapshot(tree, path.below_root()?, &mut lines).await;
                        }
                        reply => reply?,
                    };

                    let prefix = selection.text();
                    let uncounted = if selection.is_file() {
                        UncountedFiles::default()
                    } else {
                        match UncountedFiles::find(tree, &prefix, &totals, self.depth).await {
                            Err(error) if error.is_unknown_request() => {
                                note(LINKS_UNKNOWN);
                                UncountedFiles::default()
                            }
                            files => files?,
                        }
                    };

                    if self.references {
                        let usage = uncounted.add_to(&prefix, totals.usage);
                        let names = ReferenceNames { prefix, is_whole: selection.is_file() };
                        let sums = dfs_client::report::reference_usage(tree, names, &usage).await?;
                        return if self.json {
                            print_lines(&sums)
                        } else {
                            print(references::table(&sums))
                        };
                    }
                    walk(tree, prefix, totals.usage, self.depth, &uncounted, &mut lines).await
                })
                .await
            },
        );

        // Print the buffered lines even after a failure.
        outcome.and(lines.flush())
    }

    /// Adds the lines for a file or directory in a snapshot.
    async fn walk_snapshot(
        &self,
        tree: &Tree,
        name: &FileName,
        lines: &mut UsageLines,
    ) -> Result<(), Failure> {
        if self.references {
            return Err(Failure::usage("a snapshot has no trash, uploads or older versions")
                .hint("omit --references, or specify the directory that the snapshot belongs to"));
        }

        let mut totals = tree.snapshot_usage(name, self.depth.into()).await?;
        while let Some((path, usage)) = totals.next().await? {
            lines.push(&path, &usage)?;
        }
        Ok(())
    }
}

/// Adds lines for the directory `prefix` and its subdirectories, down to `depth` levels.
///
/// As in du(1), a directory follows its subdirectories. Those are sorted by name.
async fn walk(
    tree: &Tree,
    prefix: NameBytes,
    usage: Usage,
    depth: u16,
    uncounted: &UncountedFiles,
    lines: &mut UsageLines,
) -> Result<(), Failure> {
    // Fetch all subdirectories, one page at a time.
    let mut children = Vec::<(NameBytes, Usage)>::new();
    let mut has_more = depth > 0 && usage.directories > 0;
    while has_more {
        let page =
            match tree.usage_page(usage.inode, children.last().map(|(_, last)| last.inode)).await {
                // The directory was removed during the walk.
                Err(ClientError::Refused(Refusal::DirectoryGone | Refusal::NotFound)) => break,
                page => page?,
            };
        has_more = page.more;
        children.extend(page.directories);
    }

    children.sort_by(|(first, _), (second, _)| first.cmp(second));
    for (name, child_usage) in children {
        Box::pin(walk(
            tree,
            NameBytes::concat(&[&prefix, &name, b"/"]),
            child_usage,
            depth - 1,
            uncounted,
            lines,
        ))
        .await?;
    }

    lines.push(&prefix, &uncounted.add_to(&prefix, usage))
}

impl UsageLines {
    /// Adds a line, and prints the page if it is full.
    fn push(&mut self, path: &NameBytes, usage: &Usage) -> Result<(), Failure> {
        self.buffer.push(UsageReport::new(path, usage));
        if self.buffer.len() == PAGE_LINES { self.flush() } else { Ok(()) }
    }

    /// Prints the buffered lines. Only the first page gets a heading.
    fn flush(&mut self) -> Result<(), Failure> {
        let reports = std::mem::take(&mut self.buffer);
        if self.as_json || reports.is_empty() {
            return print_lines(&reports);
        }

        let page =
            if self.has_heading { table(&reports).without_heading() } else { table(&reports) };
        self.has_heading = true;
        print(page)?;

        // Mention the bytes that are stored in addition to the current files (`kept_bytes`).
        for report in reports {
            if let Some(bytes) = report.kept_bytes.filter(|bytes| *bytes > 0).map(ByteCount) {
                note(format_args!(
                    "{} also has {bytes} in older versions, parts and deleted open files",
                    report.name
                ));
            }
        }
        Ok(())
    }
}

fn table(reports: &[UsageReport]) -> Table<6> {
    let mut table = Table::new([">STORED", ">SIZE", ">FILES", ">DIRECTORIES", "QUOTA", "NAME"]);
    for report in reports {
        let quota = Quota { bytes: report.limit_bytes, files: report.limit_files };
        let quota = if quota == Quota::default() { "-".to_owned() } else { quota.to_string() };
        let stored = ByteCount(report.stored_bytes);
        let size = ByteCount(report.size_bytes);
        table.row([&stored, &size, &report.files, &report.directories, &quota, &report.name]);
    }
    table
}
