//! `du`: shows how much space directories use. The cluster has the sums, so the time does not depend on the number of files.

pub mod references;

use crate::command::connect::ClusterArgs;
use crate::command::name_argument::directory_name;
use crate::command::operands::for_each;
use crate::command::remote_path::remote_path;
use crate::command::runtime::run_with_client;
use crate::view::output::{note, print, print_lines};
use crate::view::table::Table;
use clap::{ArgAction, Args};
use dfs_client::failure::Failure;
use dfs_client::naming::remote_path::RemotePath;
use dfs_client::report::UsageReport;
use dfs_client::{ClientError, FileName, NameBytes, Tree};
use dfs_core::refusal::Refusal;
use dfs_core::unit::ByteCount;
use dfs_core::wire::metadata::{Quota, ReferenceNames, Usage};

/// Number of lines that are printed at a time.
const PAGE_LINES: usize = 1000;

const EXAMPLES: &str = "\
Examples:
  dfs-cli du                                  the whole cluster
  dfs-cli du projects --depth 1               also each directory in projects
  dfs-cli du vault --keepers                  also older versions, parts, the trash and uploads
  dfs-cli du home -d 1 --json | jq -s 'max_by(.stored_bytes)'

STORED is what the files keep on storage nodes, without replicas. Quotas limit it. It is below SIZE for sparse files, and above it after edits in place. A copy counts in full, a hard link once, and deleted files not at all. Quotas also count older versions, parts and held files; --keepers lists them, which takes time if there are many.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES, disable_help_flag = true)]
pub struct DuArgs {
    /// Directories or files [default: the root]
    #[arg(value_name = "NAME", value_parser = remote_path())]
    paths: Vec<RemotePath>,
    /// One name, taken literally
    #[arg(short, long, value_parser = directory_name(), conflicts_with = "paths")]
    name: Option<FileName>,
    /// Also show the directories down to this many levels below
    #[arg(short, long, alias = "max-depth", value_name = "N", default_value_t = 0)]
    depth: u16,
    /// Show the bytes of files, older versions, the trash and all other references
    #[arg(long = "keepers", conflicts_with = "depth")]
    references: bool,
    /// Print JSON (described in docs/JSON.md)
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Accepted out of habit: only totals is the default
    #[arg(short = 's', hide = true, conflicts_with = "depth")]
    _summarise: bool,
    /// Accepted out of habit: sizes always have units
    #[arg(short = 'h', hide = true)]
    _human: bool,
    /// Print help
    #[arg(long = "help", action = ArgAction::Help)]
    _help: Option<bool>,
}

/// The lines that are not printed yet.
struct UsageLines {
    as_json: bool,
    has_heading: bool,
    waiting: Vec<UsageReport>,
}

impl DuArgs {
    pub fn run(self) -> Result<(), Failure> {
        let mut paths = RemotePath::all(&self.paths, self.name.as_ref());
        paths.extend(paths.is_empty().then(RemotePath::default));
        let mut lines = UsageLines { as_json: self.json, has_heading: false, waiting: Vec::new() };
        let outcome = run_with_client(
            |world| self.cluster.of(&paths)?.client(world),
            async |_, client| {
                for_each(&paths, async |path| {
                    let (selection, tree) = (path.select(client).await?, client.tree());
                    let usage = tree.usage(path.target()).await?.usage;
                    if self.references {
                        let names = ReferenceNames { prefix: selection.text(), is_whole: selection.is_file() };
                        let sums = dfs_client::report::reference_usage(tree, names, &usage).await?;
                        return if self.json { print_lines(&sums) } else { print(references::table(&sums)) };
                    }
                    walk(tree, selection.text(), usage, self.depth, &mut lines).await
                })
                .await
            },
        );
        outcome.and(lines.flush())
    }
}

/// Adds the directories down to `depth` levels below one, in the order of their names, and then that one.
async fn walk(tree: &Tree, prefix: NameBytes, usage: Usage, depth: u16, lines: &mut UsageLines) -> Result<(), Failure> {
    let (mut below, mut more) = (Vec::<(NameBytes, Usage)>::new(), depth > 0 && usage.directories > 0);
    while more {
        let page = match tree.usage_page(usage.inode, below.last().map(|(_, last)| last.inode)).await {
            // It was removed meanwhile.
            Err(ClientError::Refused(Refusal::DirectoryGone | Refusal::NotFound)) => break,
            page => page?,
        };
        more = page.more;
        below.extend(page.directories);
    }
    below.sort_by(|(first, _), (second, _)| first.cmp(second));
    for (name, inner) in below {
        Box::pin(walk(tree, NameBytes::concat(&[&prefix, &name, b"/"]), inner, depth - 1, lines)).await?;
    }
    lines.waiting.push(UsageReport::new(&prefix, &usage));
    if lines.waiting.len() == PAGE_LINES { lines.flush() } else { Ok(()) }
}

impl UsageLines {
    fn flush(&mut self) -> Result<(), Failure> {
        let reports = std::mem::take(&mut self.waiting);
        if self.as_json || reports.is_empty() {
            return print_lines(&reports);
        }
        let table = table(&reports);
        print(if std::mem::replace(&mut self.has_heading, true) { table.without_heading() } else { table })?;
        for report in reports {
            if let Some(bytes) = report.kept_bytes.filter(|bytes| *bytes > 0).map(ByteCount) {
                note(format_args!("{} also has {bytes} in older versions, parts and held files", report.name));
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
        let (stored, size) = (ByteCount(report.stored_bytes), ByteCount(report.size_bytes));
        table.row([&stored, &size, &report.files, &report.directories, &quota, &report.name]);
    }
    table
}
