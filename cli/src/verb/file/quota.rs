//! `quota`: shows or changes the limits of a directory.

use crate::command::connect::ClusterArgs;
use crate::command::deletion::DeletionArgs;
use crate::command::name_argument::directory_name;
use crate::command::remote_path::remote_path;
use crate::view::output::{note, print, print_lines};
use crate::view::table::Table;
use clap::{ArgGroup, Args};
use dfs_client::failure::Failure;
use dfs_client::input::byte_limit;
use dfs_client::naming::remote_path::RemotePath;
use dfs_client::operation::quota::{explain, plan_quota};
use dfs_client::report::QuotaReport;
use dfs_client::{Advice, Client, ClientError, ErrorKind, FileName, Tree, World, advice};
use dfs_core::types::unit::ByteCount;
use dfs_core::wire::metadata::{LimitChange, Quota, QuotaChange, QuotaInfo, QuotaKind};

const EXAMPLES: &str = "\
Examples:
  dfs-cli quota projects/x --bytes 2TiB --files 1M
  dfs-cli quota projects/x --files none       remove one limit
  dfs-cli quota projects/x --none             remove both
  dfs-cli quota projects/x                    its limits and usage, and its parents'
  dfs-cli quota                               all quotas

A quota limits the stored bytes (before replication) and the number of files and directories. \
Unfinished uploads count, but deleted files do not. You can set a quota below the current usage; \
only operations that increase usage are then refused, with exit code 12.

A quota also limits the trash. If a change would purge deleted files, the command lists them and \
asks for confirmation.";

/// The advice for users who expect subcommands, such as `quota set`.
pub fn syntax() -> Advice {
    advice!(
        "set a quota with {}, remove it with --none, or list all quotas with {}",
        "quota DIRECTORY --bytes 1T",
        "quota"
    )
}

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES, group = ArgGroup::new("directory"))]
#[command(group = ArgGroup::new("change").multiple(true).requires("directory"))]
pub struct QuotaArgs {
    /// Directory; / for the whole cluster
    #[arg(value_name = "NAME", value_parser = remote_path(), group = "directory")]
    path: Option<RemotePath>,
    /// File or directory, taken literally
    #[arg(short, long, value_parser = directory_name(), group = "directory")]
    name: Option<FileName>,
    /// Limit on stored bytes, such as 100GiB, or none
    #[arg(long, value_name = "SIZE", value_parser = byte_limit, group = "change")]
    bytes: Option<LimitChange>,
    /// Maximum number of files and directories, such as 5000, 20k or 1M, or none
    #[arg(long, value_name = "N", value_parser = file_limit, group = "change")]
    files: Option<LimitChange>,
    /// Remove both limits
    #[arg(long, group = "change", conflicts_with_all = ["bytes", "files"])]
    none: bool,
    #[command(flatten)]
    deletion: DeletionArgs,
    /// Print JSON (described in docs/reference/json.md)
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl QuotaArgs {
    /// Changes a quota if the options ask for it, and prints the quotas that apply.
    pub fn run(self) -> Result<(), Failure> {
        let mut path = self.name.clone().map(RemotePath::from).or(self.path.clone());
        let cluster = self.cluster.of(&path)?;
        let quotas = cluster.run(async |world, client| {
            if self.means_list(client.tree()).await? {
                path = None;
            }
            self.change_and_fetch(world, client, path.as_ref()).await
        })?;
        // `None` means that the user may not read the usage, and the new quota was already printed.
        let Some(quotas) = quotas else { return Ok(()) };

        if self.json {
            return print_lines(quotas.iter().map(QuotaReport::from));
        }
        match path {
            _ if !quotas.is_empty() => print(table(&quotas))?,
            Some(path) => note(format_args!("no quota applies to {path}")),
            None => {
                note(advice!("there are no quotas; set one with {}", "quota NAME --bytes SIZE"))
            }
        }
        Ok(())
    }

    /// Returns true for `quota list` and `quota ls`, unless the user can see such a directory.
    async fn means_list(&self, tree: &Tree) -> Result<bool, ClientError> {
        let Some(name) = self.path.as_ref().and_then(RemotePath::file) else { return Ok(false) };
        if self.change().is_some() || !matches!(name.as_bytes(), b"list" | b"ls") {
            return Ok(false);
        }

        match tree.find(name.clone()).await {
            Err(error) if error.kind() == ErrorKind::Denied => Ok(true),
            outcome => Ok(outcome?.is_none()),
        }
    }

    /// Applies the change, if there is one, and returns the quotas that apply to `path`.
    ///
    /// Without a path, it returns all quotas. If the user may change the quota but not read the
    /// usage, it prints the new quota and returns `None`.
    async fn change_and_fetch(
        &self,
        world: &World,
        client: &Client,
        path: Option<&RemotePath>,
    ) -> Result<Option<Vec<QuotaInfo>>, Failure> {
        let Some(path) = path else { return Ok(Some(all_quotas(client.tree()).await?)) };

        let change = self.change();
        if let Some(change) = change {
            self.deletion.apply(world, plan_quota(client, path, None, change).await?).await?;
        }

        match client.tree().usage(path.target()).await {
            Ok(usage) => Ok(Some(usage.quotas)),
            Err(error) if change.is_some() && error.kind() == ErrorKind::Denied => Ok(None),
            Err(error) => Err(explain(error, path)),
        }
    }

    /// Returns the change that the options request, or `None` if they only ask to show quotas.
    fn change(&self) -> Option<QuotaChange> {
        if self.bytes.is_some() || self.files.is_some() {
            Some(QuotaChange {
                bytes: self.bytes.unwrap_or(LimitChange::Keep),
                files: self.files.unwrap_or(LimitChange::Keep),
            })
        } else if self.none {
            // The default quota has no limits.
            Some(Quota::default().into())
        } else {
            None
        }
    }
}

/// Returns all quotas, sorted by directory name.
pub async fn all_quotas(tree: &Tree) -> Result<Vec<QuotaInfo>, ClientError> {
    let mut quotas = Vec::new();
    let mut after = None;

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

fn table(quotas: &[QuotaInfo]) -> Table<7> {
    let mut table =
        Table::new([">FULL", ">STORED", ">RESERVED", ">FILES", ">TRASH", ">ID", "DIRECTORY"]);
    for info in quotas {
        // Formats the usage of bytes or files as `USED of LIMIT`, or as `USED` without a limit.
        let usage_text = |kind, show: fn(u64) -> String| {
            let usage = show(info.used.of(kind));
            match info.quota.limit(kind) {
                Some(limit) => format!("{usage} of {}", show(limit)),
                None => usage,
            }
        };
        let scope = match info.user.as_ref() {
            Some(user) => format!("{}/ and {user}'s other data", info.directory),
            None => format!("{}/", info.directory),
        };

        table.row([
            &format!("{} %", info.percent()),
            &usage_text(QuotaKind::Bytes, |bytes| ByteCount(bytes).to_string()),
            &ByteCount(info.reserved.bytes),
            &usage_text(QuotaKind::Files, |files| files.to_string()),
            &ByteCount(info.trash.bytes),
            &info.inode,
            &scope,
        ]);
    }
    table
}

/// Parses a limit of files, such as `5000` or `20k`, or `none`.
pub fn file_limit(text: &str) -> Result<LimitChange, &'static str> {
    if text == "none" {
        return Ok(LimitChange::Set(None));
    }

    let units = [("k", 1_000), ("K", 1_000), ("M", 1_000_000), ("G", 1_000_000_000), ("", 1)];
    let files = units.into_iter().find_map(|(suffix, factor)| {
        text.strip_suffix(suffix)?.parse::<u64>().ok()?.checked_mul(factor)
    });
    files
        .map(|files| LimitChange::Set(Some(files)))
        .ok_or("use a whole number such as 5000, 20k or 1M, or none")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verb::Verb;
    use crate::verb::command_line::CommandLine;
    use clap::Parser;

    /// Parses the arguments of `quota`, and returns the change that they request.
    fn change(arguments: &str) -> Result<Option<QuotaChange>, clap::Error> {
        let line =
            CommandLine::try_parse_from(format!("dfs-cli quota {arguments}").split_whitespace())?;
        let Verb::Quota(arguments) = line.verb else { panic!("another verb") };
        Ok(arguments.change())
    }

    #[test]
    fn options_change_only_their_own_limit_and_need_a_directory() {
        let old = Quota { bytes: Some(1), files: Some(2) };
        // Each case has the arguments, and the byte and file limits after applying them to `old`.
        for (arguments, bytes, files) in [
            ("a --bytes 2KiB", Some(2048), Some(2)),
            ("a --files 1M --bytes none", None, Some(1_000_000)),
            ("/ --files 0", Some(1), Some(0)),
            ("-n a --none", None, None),
        ] {
            assert_eq!(
                old.changed(change(arguments).unwrap().unwrap()),
                Quota { bytes, files },
                "{arguments}"
            );
        }

        // Without options nothing changes. Invalid values and combinations are rejected.
        assert_eq!([change("").unwrap(), change("a").unwrap()], [None, None]);
        for wrong in [
            "--bytes 1KiB",
            "--none",
            "a --none --files 1",
            "a --files 1.5M",
            "a --bytes 1Gbit",
            "a -n b",
        ] {
            assert!(change(wrong).is_err(), "{wrong}");
        }
    }
}
