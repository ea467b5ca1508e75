//! `delete`: deletes files, directories, or everything whose name begins with a prefix.

use crate::command::confirmation::{check_can_ask, confirmed_as_shown};
use crate::command::connect::ClusterArgs;
use crate::command::many_files::failure_notes;
use crate::command::name_argument::{file_name, name_prefix};
use crate::command::operands::for_each;
use crate::command::remote_path::remote_path;
use crate::view::output::{note, print};
use clap::Args;
use dfs_client::failure::Failure;
use dfs_client::naming::remote_path::RemotePath;
use dfs_client::{ClientError, ErrorKind, NameBytes, OperationId, Removal, Tree};
use dfs_core::types::id::InodeId;
use dfs_core::types::name::FileName;
use dfs_core::wire::metadata::{FileInfo, FileTarget, ListEntry};
use dfs_transport::world::World;
use std::collections::BTreeSet;

const EXAMPLES: &str = "\
Examples:
  dfs-cli delete photos/2026/cat.jpg
  dfs-cli rm -r photos              the directory photos, but not photos-2026
  dfs-cli rm --prefix photos        both of them
  dfs-cli rm -r photos --dry-run    lists what would be deleted
  dfs-cli rm --id 7

Deleted files go to the trash, and `dfs-cli list --deleted` shows for how long `dfs-cli undelete` \
can restore them. Their space is freed after that, or after `dfs-cli purge`. A file with hard \
links keeps its other names. A file that is created or replaced while -r runs may not be deleted.";

/// The hint for a name that turns out to be a directory.
const HINT: &str = "delete it with -r";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct DeleteArgs {
    #[command(flatten)]
    target: Target,
    /// Delete directories recursively
    #[arg(short, long, short_alias = 'R', conflicts_with = "id")]
    recursive: bool,
    /// With -r or --prefix: do not ask for confirmation
    #[arg(short, long, short_alias = 'f', conflicts_with_all = ["name", "id"])]
    yes: bool,
    /// List what would be deleted without deleting anything
    #[arg(long, alias = "dryrun", conflicts_with_all = ["id", "quiet"])]
    dry_run: bool,
    /// Print errors only
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Args, Debug)]
#[group(required = true, multiple = false)]
struct Target {
    /// Files to delete, or directories with -r
    #[arg(value_name = "NAME", value_parser = remote_path())]
    paths: Vec<RemotePath>,
    /// One name, taken literally
    #[arg(short, long, value_parser = file_name())]
    name: Option<FileName>,
    /// Inode number of the file to delete; another file that has taken its name is kept
    #[arg(long)]
    id: Option<InodeId>,
    /// Delete everything whose name begins with this text
    #[arg(short, long, value_name = "TEXT", value_parser = name_prefix())]
    prefix: Option<NameBytes>,
}

impl DeleteArgs {
    /// Deletes the files and directories that are selected by inode number, by prefix or by name.
    pub fn run(self) -> Result<(), Failure> {
        let paths = RemotePath::all(&self.target.paths, self.target.name.as_ref());

        // Refuse to delete the root, or a path that may be meant as a local one.
        for path in &paths {
            path.below_root()?;
            path.check_not_local()?;
        }

        self.cluster.of(&paths)?.run(async |world, client| {
            // Record all deletions as one operation, so that `undelete -r` undoes the whole
            // command.
            let tree = &client.tree().in_operation(OperationId(world.entropy.number()));

            if let Some(id) = self.target.id {
                let file = tree.stat(FileTarget::Inode(id)).await?;
                // Pass the expected inode, so that another file that has taken the name is not
                // deleted.
                let deleted_file = tree.delete(only_name(&file)?, Some(file.inode)).await?;
                self.report(deletion_note(&deleted_file));
                return Ok(());
            }

            if let Some(prefix) = &self.target.prefix {
                self.confirm(world, tree, std::slice::from_ref(prefix)).await?;
                return self.delete_all(tree, prefix).await;
            }

            // Look up only once which paths are directories, so that `-r` deletes exactly the
            // directories that the user confirmed.
            let mut directories = Vec::new();
            for path in &paths {
                if self.recursive && path.means_directory(client).await? {
                    directories.push(path.prefix());
                }
            }
            self.confirm(world, tree, &directories).await?;

            for_each(&paths, async |path| {
                if directories.contains(&path.prefix()) {
                    return self.delete_all(tree, &path.prefix()).await;
                }
                if self.dry_run {
                    let file = path
                        .with_file(client, HINT, async |name: FileName| tree.stat(name).await)
                        .await?;
                    return print(format_args!("would delete {}\n", file.name));
                }

                let delete = async |name: FileName| tree.delete(name, None).await;
                self.report(deletion_note(&path.with_file(client, HINT, delete).await?));
                Ok(())
            })
            .await
        })
    }

    /// Asks whether to delete all names that start with one of `prefixes`. Fails if the user
    /// declines.
    async fn confirm(
        &self,
        world: &World,
        tree: &Tree,
        prefixes: &[NameBytes],
    ) -> Result<(), Failure> {
        if self.yes || self.dry_run || prefixes.is_empty() {
            return Ok(());
        }

        check_can_ask()?;
        let preview = DeletionPreview::of(tree, prefixes).await?;
        let question = |shown: &DeletionPreview| shown.totals.question(prefixes);
        let find_change = async |shown: &DeletionPreview| {
            let current = DeletionPreview::of(tree, prefixes).await?;
            Ok((!shown.covers(&current)).then_some(current))
        };
        if preview.totals.entries() > 0
            && !confirmed_as_shown(world, preview, question, find_change).await?
        {
            return Err(Failure::other("nothing was deleted"));
        }
        Ok(())
    }

    /// Deletes all names that start with `prefix`, or only lists them in a dry run.
    async fn delete_all(&self, tree: &Tree, prefix: &NameBytes) -> Result<(), Failure> {
        if self.dry_run {
            let mut listing = tree.list(prefix);
            let mut totals = Removal::default();
            while let Some(entry) = listing.next_entry().await? {
                totals.add(&entry);
                print(format_args!("would delete {}\n", entry.text()))?;
            }
            return totals
                .summary(prefix)
                .map(|summary| note(format_args!("dry run; would have {summary}")));
        }

        let mut report_failure = failure_notes("not deleted");
        let removal = tree
            .delete_all(prefix, |entry, error| report_failure(&entry.text().to_string(), error))
            .await;
        removal.summary(prefix).map(|summary| self.report(summary))
    }

    fn report(&self, text: String) {
        if !self.quiet {
            note(text);
        }
    }
}

/// What the user is asked to delete.
struct DeletionPreview {
    totals: Removal,
    /// The directories that the prefixes name.
    directories: BTreeSet<InodeId>,
}

impl DeletionPreview {
    async fn of(tree: &Tree, prefixes: &[NameBytes]) -> Result<DeletionPreview, ClientError> {
        let mut directories = BTreeSet::new();
        for prefix in prefixes {
            let name = prefix.strip_suffix(b"/").map(|name| FileName::new(NameBytes::from(name)));
            let Some(Ok(name)) = name else { continue };
            match tree.find(name).await {
                Ok(Some(ListEntry::Directory(directory))) => {
                    directories.insert(directory.inode);
                }
                Err(error) if error.kind() != ErrorKind::Denied => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }

        Ok(DeletionPreview { totals: tree.count_all(prefixes).await?, directories })
    }

    /// Returns true if `current` has no more entries than this preview, and no other directory.
    fn covers(&self, current: &DeletionPreview) -> bool {
        current.totals.entries() <= self.totals.entries()
            && current.directories.is_subset(&self.directories)
    }
}

fn deletion_note(file: &FileInfo) -> String {
    format!("deleted {} (id {})", file.name, file.inode)
}

/// Returns the name of a file that has exactly one hard link. Fails for any other file.
fn only_name(file: &FileInfo) -> Result<FileName, Failure> {
    let FileInfo { inode, name, links, .. } = file;
    match links {
        0 => Err(Failure::not_found(format_args!("inode {inode} is already deleted"))),
        1 => Ok(name.clone()),
        _ => Err(Failure::refused(format_args!("inode {inode} has {links} names, such as {name}"))
            .hint("delete each one by name")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample::file_info;
    use dfs_client::failure::FailureKind;

    #[test]
    fn a_confirmation_does_not_cover_another_directory_with_the_same_name() {
        let preview = |inode| DeletionPreview {
            totals: Removal::default(),
            directories: BTreeSet::from([InodeId(inode)]),
        };
        assert!(preview(7).covers(&preview(7)));
        assert!(!preview(7).covers(&preview(8)));
    }

    #[test]
    fn an_inode_number_deletes_only_a_file_with_one_name() {
        // The closure's argument is the file's number of hard links.
        let name = |links| {
            only_name(&FileInfo { links, ..file_info("a", 1) }).map_err(|failure| failure.kind)
        };
        assert_eq!(
            [0, 1, 2].map(name),
            [
                Err(FailureKind::NotFound),
                Ok(FileName::new("a").unwrap()),
                Err(FailureKind::Refused)
            ]
        );
    }
}
