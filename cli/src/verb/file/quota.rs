//! `quota`: shows or changes the limits of a directory.

use crate::command::connect::ClusterArgs;
use crate::command::name_argument::directory_name;
use crate::command::remote_path::remote_path;
use crate::command::runtime::run_with_client;
use crate::view::output::{note, print, print_lines};
use crate::view::table::Table;
use clap::{ArgGroup, Args};
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::naming::remote_path::RemotePath;
use dfs_client::report::QuotaReport;
use dfs_client::{ClientError, ErrorKind, FileName, Tree};
use dfs_core::refusal::Refusal;
use dfs_core::unit::ByteCount;
use dfs_core::wire::metadata::{LimitChange, Quota, QuotaChange, QuotaInfo, QuotaKind};

const EXAMPLES: &str = "\
Examples:
  dfs-cli quota projects/x --bytes 2TiB --files 1M
  dfs-cli quota projects/x --files none       lift one limit
  dfs-cli quota projects/x --none             lift both
  dfs-cli quota projects/x                    its limits and usage, and those of the directories above it
  dfs-cli quota                               all quotas

A quota limits the stored bytes, without replicas, and the number of files and directories. Unfinished uploads count, and deleted files do not. A quota may be below the usage: then only what adds to it is refused, with exit code 12.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES, group = ArgGroup::new("directory"))]
#[command(group = ArgGroup::new("change").multiple(true).requires("directory"))]
pub struct QuotaArgs {
    /// Directory; / for the whole cluster
    #[arg(value_name = "NAME", value_parser = remote_path(), group = "directory")]
    path: Option<RemotePath>,
    /// The same, taken literally
    #[arg(short, long, value_parser = directory_name(), group = "directory")]
    name: Option<FileName>,
    /// Limit for the stored bytes, such as 100GiB, or none
    #[arg(long, value_name = "SIZE", value_parser = byte_limit, group = "change")]
    bytes: Option<LimitChange>,
    /// Limit for files and directories, such as 5000, 20k or 1M, or none
    #[arg(long, value_name = "N", value_parser = file_limit, group = "change")]
    files: Option<LimitChange>,
    /// Lift both limits
    #[arg(long, group = "change", conflicts_with_all = ["bytes", "files"])]
    none: bool,
    /// Print JSON (described in docs/JSON.md)
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl QuotaArgs {
    pub fn run(self) -> Result<(), Failure> {
        let path = self.name.clone().map(RemotePath::from).or(self.path.clone());
        let quotas = run_with_client(
            |world| self.cluster.of(&path)?.client(world),
            async |_, client| {
                let tree = client.tree();
                let Some(path) = &path else { return Ok(Some(all(tree).await?)) };
                let mut changed = None;
                if let Some(change) = self.change() {
                    changed = Some(tree.set_quota(path.target(), change).await.map_err(|error| explain(error, path))?);
                }
                match (tree.usage(path.target()).await, changed) {
                    // A manager need not have the right to list.
                    (Err(error), Some(quota)) if error.kind() == ErrorKind::Denied => {
                        note(format_args!("the quota of {path} is now: {quota}"));
                        Ok(None)
                    }
                    (shown, _) => Ok(Some(shown.map_err(|error| explain(error, path))?.quotas)),
                }
            },
        )?;
        let Some(quotas) = quotas else { return Ok(()) };
        if self.json {
            return print_lines(quotas.iter().map(QuotaReport::from));
        }
        match path {
            _ if !quotas.is_empty() => print(table(&quotas))?,
            Some(path) => note(format_args!("no quota applies to {path}")),
            None => note("there are no quotas; set one with `dfs-cli quota NAME --bytes SIZE`"),
        }
        Ok(())
    }

    fn change(&self) -> Option<QuotaChange> {
        let [bytes, files] = [self.bytes, self.files].map(|limit| limit.unwrap_or(LimitChange::Keep));
        let change = self.bytes.or(self.files).map(|_| QuotaChange { bytes, files });
        change.or(self.none.then(|| Quota::default().into()))
    }
}

/// Returns all quotas, in the order of their names.
async fn all(tree: &Tree) -> Result<Vec<QuotaInfo>, ClientError> {
    let (mut quotas, mut after) = (Vec::new(), None);
    loop {
        let page = tree.quota_page(after).await?;
        quotas.extend(page.quotas);
        after = page.next;
        if after.is_none() {
            quotas.sort_by(|first, second| first.directory.cmp(&second.directory));
            return Ok(quotas);
        }
    }
}

fn explain(error: ClientError, path: &RemotePath) -> Failure {
    match error {
        ClientError::NotFound { .. } => path.not_found().hint("`dfs-cli mkdir` creates a directory"),
        ClientError::Refused(Refusal::NotDirectory) => {
            Failure::new(FailureKind::Refused, format_args!("{path} is a file"))
                .hint("only a directory can have a quota")
        }
        error => error.into(),
    }
}

fn table(quotas: &[QuotaInfo]) -> Table<7> {
    let mut table = Table::new([">FULL", ">STORED", ">RESERVED", ">FILES", ">TRASH", ">ID", "DIRECTORY"]);
    for info in quotas {
        let of_limit = |kind, show: fn(u64) -> String| {
            let used = show(info.used.of(kind));
            info.quota.limit(kind).map_or(used.clone(), |limit| format!("{used} of {}", show(limit)))
        };
        table.row([
            &format!("{} %", info.percent()),
            &of_limit(QuotaKind::Bytes, |bytes| ByteCount(bytes).to_string()),
            &ByteCount(info.reserved.bytes),
            &of_limit(QuotaKind::Files, |files| files.to_string()),
            &ByteCount(info.trash.bytes),
            &info.inode,
            &info.user.as_ref().map_or_else(
                || format!("{}/", info.directory),
                |user| format!("{}/ and all else of {user}", info.directory),
            ),
        ]);
    }
    table
}

pub fn byte_limit(text: &str) -> Result<LimitChange, String> {
    let bytes = (text != "none").then(|| text.parse::<ByteCount>()).transpose().map_err(|error| error.to_string())?;
    Ok(LimitChange::Set(bytes.map(|bytes| bytes.0)))
}

pub fn file_limit(text: &str) -> Result<LimitChange, &'static str> {
    if text == "none" {
        return Ok(LimitChange::Set(None));
    }
    let units = [("k", 1_000), ("K", 1_000), ("M", 1_000_000), ("G", 1_000_000_000), ("", 1)];
    let files =
        units.into_iter().find_map(|(unit, size)| text.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(size));
    files.map(|files| LimitChange::Set(Some(files))).ok_or("write a whole number such as 5000, 20k or 1M, or none")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verb::Verb;
    use crate::verb::command_line::CommandLine;
    use clap::Parser;

    fn change(arguments: &str) -> Result<Option<QuotaChange>, clap::Error> {
        let line = CommandLine::try_parse_from(format!("dfs-cli quota {arguments}").split_whitespace())?;
        let Verb::Quota(arguments) = line.verb else { panic!("another verb") };
        Ok(arguments.change())
    }

    #[test]
    fn options_change_only_their_own_limit_and_need_a_directory() {
        let old = Quota { bytes: Some(1), files: Some(2) };
        for (arguments, bytes, files) in [
            ("a --bytes 2KiB", Some(2048), Some(2)),
            ("a --files 1M --bytes none", None, Some(1_000_000)),
            ("/ --files 0", Some(1), Some(0)),
            ("-n a --none", None, None),
        ] {
            assert_eq!(old.changed(change(arguments).unwrap().unwrap()), Quota { bytes, files }, "{arguments}");
        }
        assert_eq!([change("").unwrap(), change("a").unwrap()], [None, None]);
        for wrong in ["--bytes 1KiB", "--none", "a --none --files 1", "a --files 1.5M", "a --bytes 1GB", "a -n b"] {
            assert!(change(wrong).is_err(), "{wrong}");
        }
    }
}
