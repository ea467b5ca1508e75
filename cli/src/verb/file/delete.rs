//! `delete`: deletes a file, or all files and directories whose names begin with a prefix.

use crate::command::confirmation::{check_can_confirm, confirmed};
use crate::command::connect::ClusterArgs;
use crate::command::exit::Exit;
use crate::command::failure::Failure;
use crate::command::many_files::{check_complete, failure_notes};
use crate::command::name_argument::{file_name, name_prefix};
use crate::command::runtime::run_with_client;
use crate::view::output::note;
use crate::view::table::count;
use clap::Args;
use dfs_client::{Client, NameBytes, Removal};
use dfs_core::id::InodeId;
use dfs_core::name::FileName;
use dfs_core::unit::ByteCount;
use dfs_core::wire::metadata::{FileInfo, FileTarget};
use dfs_transport::world::World;

const EXAMPLES: &str = "\
Examples:
  dfs-cli delete --name photos/2026/cat.jpg
  dfs-cli delete --id 7
  dfs-cli delete -r photos/2026/

Deleted files can be restored for a day: see `dfs-cli undelete --help`. Their space is freed after that, or after `dfs-cli purge`. A file with hard links keeps its other names. A file that is created or replaced while -r runs may stay.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct DeleteArgs {
    #[command(flatten)]
    target: Target,
    /// With -r: do not ask for confirmation
    #[arg(short, long, conflicts_with_all = ["name", "id"])]
    yes: bool,
    /// Print errors only
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Args, Debug)]
#[group(required = true, multiple = false)]
struct Target {
    /// Name of the file to delete
    #[arg(short, long, value_parser = file_name())]
    name: Option<FileName>,
    /// Inode number of the file to delete; another file that has taken its name is kept
    #[arg(long)]
    id: Option<InodeId>,
    /// Delete everything whose name begins with this text; end it with / for a directory
    #[arg(short, long, value_name = "PREFIX", value_parser = name_prefix())]
    recursive: Option<NameBytes>,
}

impl DeleteArgs {
    pub fn run(self) -> Result<(), Failure> {
        check_can_confirm(self.target.recursive.is_none() || self.yes)?;
        run_with_client(
            |world| self.cluster.client(world),
            async |world, client| {
                let deleted = match &self.target {
                    Target { recursive: Some(prefix), .. } => self.delete_all(world, client, prefix).await?,
                    Target { name, id, .. } => {
                        let file = match name {
                            Some(name) => client.tree().delete(name.clone(), None).await?,
                            None => {
                                let file = client.tree().stat(FileTarget::Inode(id.unwrap_or_default())).await?;
                                client.tree().delete(only_name(&file)?, Some(file.inode)).await?
                            }
                        };
                        format!("deleted {} (id {})", file.name, file.inode)
                    }
                };
                if !self.quiet {
                    note(deleted);
                }
                Ok(())
            },
        )
    }

    async fn delete_all(&self, world: &World, client: &Client, prefix: &NameBytes) -> Result<String, Failure> {
        if !self.yes {
            let mut found = Removal::default();
            let mut listing = client.tree().list(prefix);
            while let Some(entry) = listing.next_entry().await? {
                found.add(&entry);
            }
            if found.files + found.directories > 0 && !confirmed(world, question(prefix, &found)).await? {
                return Err(Failure::new(Exit::Failure, "nothing was deleted"));
            }
        }
        let mut failed = failure_notes("not deleted");
        summary(prefix, client.tree().delete_all(prefix, |entry, error| failed(&entry.text().to_string(), error)).await)
    }
}

/// Returns the name of a file. Fails if it has none, or several.
fn only_name(file: &FileInfo) -> Result<FileName, Failure> {
    let FileInfo { inode, name, links, .. } = file;
    match links {
        0 => Err(Failure::new(Exit::NotFound, format_args!("inode {inode} is already deleted"))),
        1 => Ok(name.clone()),
        _ => Err(Failure::new(Exit::Refused, format_args!("inode {inode} has {links} names, such as {name}"))
            .hint("delete each with --name")),
    }
}

fn question(prefix: &NameBytes, found: &Removal) -> String {
    format!("delete {} whose names begin with {prefix:?}? [y/N] ", counted(found))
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
        return Err(Failure::new(Exit::NotFound, format_args!("no name begins with {prefix:?}")));
    }
    Ok(deleted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::json::tests::file_info;
    use dfs_client::ClientError;

    #[test]
    fn an_inode_number_deletes_only_a_file_with_one_name() {
        let name = |links| only_name(&FileInfo { links, ..file_info("a", 1) }).map_err(|failure| failure.exit);
        assert_eq!([0, 1, 2].map(name), [Err(Exit::NotFound), Ok(FileName::new("a").unwrap()), Err(Exit::Refused)]);
    }

    #[test]
    fn the_question_says_that_a_prefix_is_meant() {
        let asked = question(&"photos".into(), &Removal { files: 3, bytes: 2048, ..Removal::default() });
        assert_eq!(asked, "delete 3 files (2 KiB) whose names begin with \"photos\"? [y/N] ");
        let asked = question(&"a".into(), &Removal { directories: 1, ..Removal::default() });
        assert_eq!(asked, "delete 0 files (0 B) and 1 directory whose names begin with \"a\"? [y/N] ");
    }

    #[test]
    fn the_exit_code_says_whether_all_is_deleted() {
        let done = || Removal { files: 2, bytes: 2048, ..Removal::default() };
        assert_eq!(summary(&"a/".into(), done()).unwrap(), "deleted 2 files (2 KiB)");
        let told = summary(&"a/".into(), Removal { files: 1, bytes: 1, gone: 3, ..Removal::default() }).unwrap();
        assert_eq!(told, "deleted 1 file (1 B), 3 already gone or replaced");
        let failure = summary(&"a/".into(), Removal { failed: 1, ..done() }).unwrap_err();
        assert_eq!(
            (failure.exit, failure.message.as_str()),
            (Exit::Failure, "deleted 2 files (2 KiB); 1 could not be deleted")
        );
        assert_eq!(summary(&"a/".into(), Removal::default()).unwrap_err().exit, Exit::NotFound);
        let failure = summary(&"a/".into(), Removal { stopped: Some(ClientError::NoSeeds), ..done() }).unwrap_err();
        assert_eq!(failure.exit, Exit::Refused);
        assert!(failure.message.starts_with("deleted 2 files (2 KiB), then stopped: "), "{failure}");
    }
}
