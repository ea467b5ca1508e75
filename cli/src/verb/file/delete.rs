//! `delete`: deletes files, directories, or everything whose name begins with a prefix.

use crate::command::confirmation::{check_can_confirm, confirmed};
use crate::command::connect::ClusterArgs;
use crate::command::many_files::failure_notes;
use crate::command::name_argument::{file_name, name_prefix};
use crate::command::operands::for_each;
use crate::command::remote_path::remote_path;
use crate::command::runtime::run_with_client;
use crate::view::output::{note, print};
use crate::view::table::count;
use clap::Args;
use dfs_client::failure::check_complete;
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::naming::remote_path::RemotePath;
use dfs_client::{NameBytes, OperationId, Removal, Tree};
use dfs_core::id::InodeId;
use dfs_core::name::FileName;
use dfs_core::unit::ByteCount;
use dfs_core::wire::metadata::{FileInfo, FileTarget};
use dfs_transport::world::World;

const EXAMPLES: &str = "\
Examples:
  dfs-cli delete photos/2026/cat.jpg
  dfs-cli rm -r photos              the directory photos, but not photos-2026
  dfs-cli rm --prefix photos        both of them
  dfs-cli rm -r photos --dry-run    lists what would be deleted
  dfs-cli rm --id 7

Deleted files can be restored for a day: see `dfs-cli undelete --help`. Their space is freed after that, or after `dfs-cli purge`. A file with hard links keeps its other names. A file that is created or replaced while -r runs may stay.";

const HINT: &str = "delete it with -r";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct DeleteArgs {
    #[command(flatten)]
    target: Target,
    /// Delete directories with everything below them
    #[arg(short, long, short_alias = 'R', conflicts_with = "id")]
    recursive: bool,
    /// With -r or --prefix: do not ask for confirmation
    #[arg(short, long, short_alias = 'f', conflicts_with_all = ["name", "id"])]
    yes: bool,
    /// List what would be deleted, and delete nothing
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
    pub fn run(self) -> Result<(), Failure> {
        let paths = RemotePath::all(&self.target.paths, self.target.name.as_ref());
        paths.iter().try_for_each(|path| path.below_root().map(drop))?;
        run_with_client(
            |world| self.cluster.of(&paths)?.client(world),
            async |world, client| {
                // So `undelete -r` undoes the whole command.
                let tree = &client.tree().in_operation(OperationId(world.entropy.number()));
                if let Some(id) = self.target.id {
                    let file = tree.stat(FileTarget::Inode(id)).await?;
                    self.report(deleted(&tree.delete(only_name(&file)?, Some(file.inode)).await?));
                    return Ok(());
                }
                if let Some(prefix) = &self.target.prefix {
                    self.confirm(world, tree, std::slice::from_ref(prefix)).await?;
                    return self.delete_all(tree, prefix).await;
                }
                // What is a directory is decided once, so that nothing is deleted with -r that the question has left out.
                let mut directories = Vec::new();
                for path in paths.iter().filter(|_| self.recursive) {
                    directories.extend(path.means_directory(client).await?.then(|| path.prefix()));
                }
                self.confirm(world, tree, &directories).await?;
                for_each(&paths, async |path| {
                    if directories.contains(&path.prefix()) {
                        return self.delete_all(tree, &path.prefix()).await;
                    }
                    if self.dry_run {
                        let file = path.with_file(client, HINT, async |name: FileName| tree.stat(name).await).await?;
                        return print(format_args!("would delete {}\n", file.name));
                    }
                    let delete = async |name: FileName| tree.delete(name, None).await;
                    self.report(deleted(&path.with_file(client, HINT, delete).await?));
                    Ok(())
                })
                .await
            },
        )
    }

    /// Asks whether to delete all names that begin with one of the prefixes. Fails unless the user agrees.
    async fn confirm(&self, world: &World, tree: &Tree, prefixes: &[NameBytes]) -> Result<(), Failure> {
        if self.yes || self.dry_run || prefixes.is_empty() {
            return Ok(());
        }
        check_can_confirm(false)?;
        let mut found = Removal::default();
        for prefix in prefixes {
            let mut listing = tree.list(prefix);
            while let Some(entry) = listing.next_entry().await? {
                found.add(&entry);
            }
        }
        if found.files + found.directories > 0 && !confirmed(world, question(prefixes, &found)).await? {
            return Err(Failure::new(FailureKind::Other, "nothing was deleted"));
        }
        Ok(())
    }

    async fn delete_all(&self, tree: &Tree, prefix: &NameBytes) -> Result<(), Failure> {
        if self.dry_run {
            let (mut listing, mut found) = (tree.list(prefix), Removal::default());
            while let Some(entry) = listing.next_entry().await? {
                found.add(&entry);
                print(format_args!("would delete {}\n", entry.text()))?;
            }
            return summary(prefix, found).map(|deleted| note(format_args!("dry run; would have {deleted}")));
        }
        let mut failed = failure_notes("not deleted");
        let removal = tree.delete_all(prefix, |entry, error| failed(&entry.text().to_string(), error)).await;
        summary(prefix, removal).map(|deleted| self.report(deleted))
    }

    fn report(&self, text: String) {
        if !self.quiet {
            note(text);
        }
    }
}

fn deleted(file: &FileInfo) -> String {
    format!("deleted {} (id {})", file.name, file.inode)
}

/// Returns the name of a file. Fails if it has none, or several.
fn only_name(file: &FileInfo) -> Result<FileName, Failure> {
    let FileInfo { inode, name, links, .. } = file;
    match links {
        0 => Err(Failure::new(FailureKind::NotFound, format_args!("inode {inode} is already deleted"))),
        1 => Ok(name.clone()),
        _ => Err(Failure::new(FailureKind::Refused, format_args!("inode {inode} has {links} names, such as {name}"))
            .hint("delete each by its name")),
    }
}

fn question(prefixes: &[NameBytes], found: &Removal) -> String {
    let place = match prefixes {
        [prefix] if !prefix.ends_with(b"/") => format!("whose names begin with {prefix:?}"),
        directories => format!("in {}", directories.iter().map(NameBytes::to_string).collect::<Vec<_>>().join(", ")),
    };
    format!("delete {} {place}? [y/N] ", counted(found))
}

/// Returns the numbers of files and directories as text, such as `2 files (3 KiB) and 1 directory`.
fn counted(removal: &Removal) -> String {
    let files = format!("{} ({})", count(removal.files, "file", "files"), ByteCount(removal.bytes));
    match removal.directories {
        0 => files,
        directories => format!("{files} and {}", count(directories, "directory", "directories")),
    }
}

/// Describes the result of a deletion. Fails if files with the prefix may be left, or if there were none.
fn summary(prefix: &NameBytes, removal: Removal) -> Result<String, Failure> {
    let mut deleted = format!("deleted {}", counted(&removal));
    let Removal { files, directories, gone, failed, stopped, .. } = removal;
    if gone > 0 {
        deleted += &format!(", {gone} already gone or replaced");
    }
    check_complete(&deleted, "deleted", failed, stopped)?;
    if files + directories + gone == 0 {
        return Err(Failure::new(FailureKind::NotFound, format_args!("no name begins with {prefix:?}")));
    }
    Ok(deleted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_client::ClientError;
    use dfs_client::sample::file_info;

    #[test]
    fn an_inode_number_deletes_only_a_file_with_one_name() {
        let name = |links| only_name(&FileInfo { links, ..file_info("a", 1) }).map_err(|failure| failure.kind);
        assert_eq!(
            [0, 1, 2].map(name),
            [Err(FailureKind::NotFound), Ok(FileName::new("a").unwrap()), Err(FailureKind::Refused)]
        );
    }

    #[test]
    fn the_question_says_whether_a_prefix_or_directories_are_meant() {
        let asked = question(&["photos".into()], &Removal { files: 3, bytes: 2048, ..Removal::default() });
        assert_eq!(asked, "delete 3 files (2 KiB) whose names begin with \"photos\"? [y/N] ");
        let asked = question(&["a/".into(), "b/".into()], &Removal { directories: 1, ..Removal::default() });
        assert_eq!(asked, "delete 0 files (0 B) and 1 directory in a/, b/? [y/N] ");
    }

    #[test]
    fn the_exit_code_says_whether_all_is_deleted() {
        let done = || Removal { files: 2, bytes: 2048, ..Removal::default() };
        assert_eq!(summary(&"a/".into(), done()).unwrap(), "deleted 2 files (2 KiB)");
        let told = summary(&"a/".into(), Removal { files: 1, bytes: 1, gone: 3, ..Removal::default() }).unwrap();
        assert_eq!(told, "deleted 1 file (1 B), 3 already gone or replaced");
        let failure = summary(&"a/".into(), Removal { failed: 1, ..done() }).unwrap_err();
        assert_eq!(
            (failure.kind, failure.message.as_str()),
            (FailureKind::Other, "deleted 2 files (2 KiB); 1 could not be deleted")
        );
        assert_eq!(summary(&"a/".into(), Removal::default()).unwrap_err().kind, FailureKind::NotFound);
        let failure = summary(&"a/".into(), Removal { stopped: Some(ClientError::NoSeeds), ..done() }).unwrap_err();
        assert_eq!(failure.kind, FailureKind::Refused);
        assert!(failure.message.starts_with("deleted 2 files (2 KiB), then stopped: "), "{failure}");
    }
}
