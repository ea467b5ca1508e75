//! `undelete`: restores a deleted or replaced file, or undoes the last removal in a directory.

use crate::command::connect::ClusterArgs;
use crate::command::many_files::failure_notes;
use crate::command::name_argument::{any_prefix, file_name, restore_path};
use crate::command::operands::for_each;
use crate::command::remote_path::{accept_bucket, remote_path};
use crate::view::output::note;
use clap::Args;
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::naming::remote_path::RemotePath;
use dfs_client::report::moment::parse_span;
use dfs_client::report::moment::{Moment, parse_moment};
use dfs_client::{Client, ClientError, NameBytes, Replace, RestoreScope, advice};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::name::FileName;
use dfs_core::types::unit::ByteCount;
use dfs_core::wire::metadata::{FileInfo, FileTarget, ListEntry};
use std::time::Duration;

const EXAMPLES: &str = "\
Examples:
  dfs-cli list --deleted                          what can be restored, and for how long
  dfs-cli undelete photos/cat.jpg
  dfs-cli undelete notes --overwrite              undo an overwrite
  dfs-cli undelete --id 7 --to notes-of-yesterday
  dfs-cli undelete --id 7@230 --to notes-before   a version that a program overwrote
  dfs-cli undelete -r photos/2026                 undo the last removal there
  dfs-cli undelete -r photos/2026 --since 2h      undo all removals of the last two hours
  dfs-cli undelete -r photos/2026 --as-of 2h      also bring back what was overwritten since

Deleted and replaced files can be restored for up to a day (delete_grace_ms). Nearly full disks \
and quotas shorten that time. They keep their inode numbers.

With -r, the command undoes the last operation that removed anything in the directory. An \
operation is one command, or all removals by one process on a mount. Directories are restored \
with their permissions. Names that are in use are left alone. Earlier operations are listed, and \
--since undoes them too. Running the command again undoes the operation before that.

With --as-of, the files that get replaced go to the trash. Files that were created or changed in \
place since that time are listed and left alone; only a snapshot can undo a change made in place.

In a versioned bucket, the delete marker is removed, or the older version becomes the current one.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct UndeleteArgs {
    #[command(flatten)]
    target: Target,
    /// Undo the last removal of a directory or of anything in it
    #[arg(short, long, group = "many", conflicts_with = "id")]
    recursive: bool,
    /// Restore the file under this name
    #[arg(long, value_name = "NAME", conflicts_with = "many", value_parser = restore_path())]
    to: Option<RemotePath>,
    /// Replace an existing file
    #[arg(long, conflicts_with = "many")]
    overwrite: bool,
    /// With -r or --prefix: restore everything that was deleted within this time, such as 10min or
    /// 2h
    #[arg(long, value_name = "TIME", value_parser = parse_span, conflicts_with_all = ["name", "id"], requires = "many")]
    since: Option<Duration>,
    /// With -r or --prefix: also undo overwrites, back to a time in UTC such as "2026-11-22 08:30",
    /// or an age such as 2h
    #[arg(long, value_name = "TIME", value_parser = parse_moment, conflicts_with_all = ["name", "id", "since"], requires = "many")]
    as_of: Option<Moment>,
    /// Print errors only
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Args, Debug)]
#[group(required = true, multiple = false)]
struct Target {
    /// Files whose most recently deleted or replaced version to restore, or directories with -r
    #[arg(value_name = "NAME", value_parser = remote_path())]
    paths: Vec<RemotePath>,
    /// One name, taken literally
    #[arg(short, long, value_parser = file_name())]
    name: Option<FileName>,
    /// Inode number or revision to restore, as shown by `list --deleted`
    #[arg(long, value_parser = parse_id)]
    id: Option<FileTarget>,
    /// Like -r, for all names that begin with this text
    #[arg(short, long, value_name = "TEXT", value_parser = any_prefix(), group = "many")]
    prefix: Option<NameBytes>,
}

/// Parses an inode number such as `17`, or a revision such as `17@230`.
fn parse_id(text: &str) -> Result<FileTarget, &'static str> {
    let id =
        text.parse().map(FileTarget::Inode).or_else(|_| text.parse().map(FileTarget::Revision));
    id.map_err(|_| "use an inode number such as 17, or a revision such as 17@230")
}

impl UndeleteArgs {
    /// Restores the deleted files that are selected by prefix, by id or by name.
    pub fn run(self) -> Result<(), Failure> {
        let paths = RemotePath::all(&self.target.paths, self.target.name.as_ref());
        if self.to.is_some() && paths.len() > 1 {
            return Err(Failure::usage("--to takes one file").hint("restore them one by one"));
        }

        self.cluster.of(&paths)?.run(async |_, client| {
            // Decide how far back a recursive restore goes. By default, it undoes only the last
            // removal.
            let scope = match (self.as_of, self.since) {
                (Some(moment), _) => RestoreScope::AsOf(moment.resolve(client, "--as-of").await?),
                (None, Some(age)) => {
                    RestoreScope::Since(Moment::Ago(age).resolve(client, "--since").await?)
                }
                (None, None) => RestoreScope::LastOperation,
            };

            match &self.target {
                Target { prefix: Some(prefix), .. } => {
                    self.restore_all(client, prefix, scope).await
                }
                Target { id: Some(id), .. } => self.restore_id(client, id.clone()).await,
                _ => {
                    for_each(&paths, async |path| self.restore_path(client, path, scope).await)
                        .await
                }
            }
        })
    }

    /// Restores one operand, which names a file or, with `-r`, a directory.
    async fn restore_path(
        &self,
        client: &Client,
        path: &RemotePath,
        scope: RestoreScope,
    ) -> Result<(), Failure> {
        // The path may name a removed bucket, whose directory this command restores.
        if self.to.is_none()
            && let Err(failure) = accept_bucket(path, client).await
            && failure.kind != FailureKind::NotFound
        {
            return Err(failure);
        }

        if let Some(name) = path.file() {
            // With `-r`, the name may have belonged to a file or to a directory. Restore whichever
            // was deleted last. With `--as-of`, always treat it as a directory.
            let is_file = !self.recursive
                || (self.as_of.is_none()
                    && client.tree().trash().was_file_deleted_last(name, scope).await?);
            if is_file {
                return self.restore_name(client, name).await;
            }
        }

        if !self.recursive {
            return Err(
                Failure::usage(format_args!("{path} is a directory")).hint("restore it with -r")
            );
        }
        self.restore_all(client, &path.prefix(), scope).await
    }

    /// Checks and returns the value of `--to`, if there is one.
    async fn new_name(&self, client: &Client) -> Result<Option<FileName>, Failure> {
        let Some(path) = &self.to else { return Ok(None) };
        if path.is_directory() {
            return Err(
                Failure::usage("--to must not end with a slash").hint("specify the full new name")
            );
        }

        accept_bucket(path, client).await?;
        Ok(path.name.clone())
    }

    /// Restores the most recently deleted or replaced file with this name.
    async fn restore_name(&self, client: &Client, name: &FileName) -> Result<(), Failure> {
        let new_name = self.new_name(client).await?.unwrap_or_else(|| name.clone());
        let file =
            client.tree().trash().restore(name, new_name, self.replace()).await.map_err(explain)?;

        self.report(&restored_message(&ListEntry::File(file)));
        Ok(())
    }

    /// Restores an inode by linking it again, or a revision by copying it.
    async fn restore_id(&self, client: &Client, id: FileTarget) -> Result<(), Failure> {
        let tree = client.tree();
        let new_name = match self.new_name(client).await? {
            Some(new_name) => new_name,
            None => last_name(&id, tree.stat(id.clone()).await.map_err(explain)?)?,
        };

        let entry = tree.trash().restore_id(id, new_name, self.replace()).await.map_err(explain)?;
        self.report(&restored_message(&entry));
        Ok(())
    }

    /// Restores deleted names that begin with `prefix`, and lists older deletions that were not
    /// undone.
    async fn restore_all(
        &self,
        client: &Client,
        prefix: &NameBytes,
        scope: RestoreScope,
    ) -> Result<(), Failure> {
        let mut note_failure = failure_notes("not restored");
        let restoration = client
            .tree()
            .trash()
            .restore_all(prefix, scope, |entry, error| {
                note_failure(&entry.text().to_string(), error)
            })
            .await;

        // Print these even with `--quiet`, because the tree is not as the user requested.
        if let Some(skipped_files) = restoration.skipped_files() {
            skipped_files.lines().for_each(note);
        }
        if let Some(warning) = restoration.freed_early_warning() {
            note(warning);
        }

        let earlier_operations = restoration.earlier_operations();
        let outcome = restoration.summary(prefix).map(|summary| self.report(&summary));
        if let Some(earlier_operations) = earlier_operations {
            self.report(&earlier_operations);
        }
        outcome
    }

    fn replace(&self) -> Replace {
        if self.overwrite { Replace::Any } else { Replace::Never }
    }

    fn report(&self, text: &str) {
        if !self.quiet {
            note(text);
        }
    }
}

/// Returns the name under which `id` is restored if there is no `--to`.
///
/// Fails for an inode that still has a name.
fn last_name(id: &FileTarget, file: FileInfo) -> Result<FileName, Failure> {
    if matches!(id, FileTarget::Inode(_)) && file.links > 0 {
        return Err(Failure::already_exists(format_args!("{id} already exists as {}", file.name))
            .hint("restore one of its removed names, or give it another name with --to"));
    }
    Ok(file.name)
}

fn restored_message(entry: &ListEntry) -> String {
    match entry {
        ListEntry::File(file) if *file.is_unfinished => format!(
            "restored {} ({}); it is unfinished, so S3 serves its old contents or no object",
            file.name,
            ByteCount(file.size)
        ),
        ListEntry::File(file) => format!("restored {} ({})", file.name, ByteCount(file.size)),
        ListEntry::Directory(_) => format!("restored {}", entry.text()),
    }
}

/// Converts the error from restoring one file, and adds a hint for the user.
fn explain(error: ClientError) -> Failure {
    // These errors have their own advice: --overwrite would not help.
    if matches!(
        error,
        ClientError::OtherDirectory { .. } | ClientError::PrivateDirectoryGone { .. }
    ) {
        return error.into();
    }

    let is_conflict = matches!(error, ClientError::Refused(Refusal::NameConflict));
    let failure = Failure::from(error);

    let hint = match failure.kind {
        _ if is_conflict => advice!("restore it under another name with --to"),
        FailureKind::NotFound => advice!(
            "see {} for the files that can be restored; use -r for a directory",
            "list --deleted"
        ),
        FailureKind::AlreadyExists => advice!(
            "restore it under another name with --to, or replace the existing file with \
             --overwrite"
        ),
        _ => return failure,
    };
    failure.hint(hint)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample::file_info;
    use dfs_core::types::id::InodeId;

    #[test]
    fn an_id_is_an_inode_number_or_a_revision() {
        assert_eq!(parse_id("7"), Ok(FileTarget::Inode(InodeId(7))));
        // The sample file is inode 7 at commit 230.
        assert_eq!(parse_id("7@230"), Ok(FileTarget::Revision(file_info("a", 1).revision())));

        for wrong in ["", "a", "7@", "@230", "7:3"] {
            assert!(parse_id(wrong).is_err(), "{wrong}");
        }
    }

    /// Restoring inode 7 needs a link count of zero. Restoring its old contents (`7@230`) does not.
    #[test]
    fn an_inode_that_has_a_name_is_not_restored_but_its_old_revision_is() {
        let name =
            |id, links| last_name(&parse_id(id).unwrap(), FileInfo { links, ..file_info("a", 1) });
        assert_eq!(name("7", 0).unwrap().to_string().as_str(), "a");
        assert_eq!(name("7", 1).unwrap_err().message, "inode 7 already exists as a");
        assert_eq!(name("7@230", 1).unwrap().to_string().as_str(), "a");
    }
}
