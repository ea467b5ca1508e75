//! `purge`: ends the grace period of deleted and replaced files, so that their space is freed.

use crate::command::confirmation::{check_can_confirm, confirmed};
use crate::command::connect::ClusterArgs;
use crate::command::exit::Exit;
use crate::command::failure::Failure;
use crate::command::name_argument::{directory_name, file_name};
use crate::command::runtime::run_with_client;
use crate::view::json;
use crate::view::output::{note, print};
use crate::view::table::count;
use clap::Args;
use dfs_client::report::PurgeReport;
use dfs_client::{Client, ClientError, NameBytes, Removal};
use dfs_core::limit::LIST_PAGE_MAX;
use dfs_core::name::FileName;
use dfs_core::unit::ByteCount;
use dfs_core::wire::metadata::{ListDeleted, Purged};
use dfs_transport::world::World;

const EXAMPLES: &str = "\
Examples:
  dfs-cli list --deleted --prefix videos/     what can be purged
  dfs-cli purge videos/raw.mkv                all deleted and replaced versions of this name
  dfs-cli purge -r videos
  dfs-cli purge --all --yes

Purged files cannot be restored, and running downloads of them fail. Files that exist are not changed. What is deleted while the command waits for your answer is purged too.

The space is free within five minutes, except for bytes that copies or hard links still use.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct PurgeArgs {
    #[command(flatten)]
    target: Target,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    /// Print errors only
    #[arg(short, long)]
    quiet: bool,
    /// Print JSON (described in docs/JSON.md)
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Args, Debug, Default)]
#[group(required = true, multiple = false)]
struct Target {
    /// Name that the file had
    #[arg(value_name = "NAME", value_parser = file_name())]
    file: Option<FileName>,
    /// The same as NAME
    #[arg(short, long, value_parser = file_name())]
    name: Option<FileName>,
    /// Purge everything that was in this directory or below it
    #[arg(short, long, value_name = "DIR", value_parser = directory_name())]
    recursive: Option<FileName>,
    /// Purge everything that can be restored
    #[arg(long)]
    all: bool,
}

impl PurgeArgs {
    pub fn run(self) -> Result<(), Failure> {
        check_can_confirm(self.yes)?;
        let purged =
            run_with_client(|world| self.cluster.client(world), async |world, client| self.purge(world, client).await)?;
        if self.json {
            return print(format_args!("{}\n", json::line(&PurgeReport::from(purged))));
        }
        if !self.quiet {
            note(summary(purged));
        }
        Ok(())
    }

    async fn purge(&self, world: &World, client: &Client) -> Result<Purged, Failure> {
        let (prefix, whole_name) = self.target.selection();
        let found = find(client, &prefix, whole_name).await?;
        if found.files + found.directories == 0 {
            return self.target.nothing_found();
        }
        if !self.yes && !confirmed(world, self.target.question(&found)).await? {
            return Err(Failure::new(Exit::Failure, "nothing was purged"));
        }
        Ok(client.tree().purge(prefix, whole_name).await?)
    }
}

impl Target {
    /// Returns the text with which the purged names begin, and true if it is the whole name.
    fn selection(&self) -> (NameBytes, bool) {
        match (self.file.as_ref().or(self.name.as_ref()), &self.recursive) {
            (Some(name), _) => (name.into(), true),
            (None, Some(directory)) => (directory.prefix(), false),
            (None, None) => (NameBytes::default(), false),
        }
    }

    fn place(&self) -> String {
        match self.selection() {
            _ if self.all => "in the whole cluster".to_owned(),
            (name, true) => format!("named {name}"),
            (directory, false) => format!("below {directory}"),
        }
    }

    fn question(&self, found: &Removal) -> String {
        let mut what = format!("{} ({})", count(found.files, "deleted file", "deleted files"), ByteCount(found.bytes));
        if found.directories > 0 {
            what += &format!(" and {}", count(found.directories, "directory", "directories"));
        }
        format!("purge {what} {}? This cannot be undone. [y/N] ", self.place())
    }

    /// Returns the result if there is nothing to purge. That is an error only if the user has named something.
    fn nothing_found(&self) -> Result<Purged, Failure> {
        if self.all {
            return Ok(Purged::default());
        }
        Err(Failure::new(Exit::NotFound, format_args!("there is no deleted file {}", self.place()))
            .hint("see `dfs-cli list --deleted`; delete existing files first, and use -r for a directory"))
    }
}

/// Counts the files and directories that would be purged.
async fn find(client: &Client, prefix: &NameBytes, whole_name: bool) -> Result<Removal, ClientError> {
    let limit = u32::try_from(LIST_PAGE_MAX).unwrap_or(u32::MAX);
    let mut request = ListDeleted { prefix: prefix.clone(), whole_name, after: None, limit };
    let mut found = Removal::default();
    loop {
        let page = client.tree().list_deleted_page(&request).await?;
        page.files.iter().for_each(|item| found.add(&item.entry));
        // A page that ends where it begins would cause an endless loop.
        if page.next.is_none() || page.next == request.after {
            return Ok(found);
        }
        request.after = page.next;
    }
}

fn summary(purged: Purged) -> String {
    let done = format!("purged {} ({})", count(purged.files, "file", "files"), ByteCount(purged.bytes));
    if purged.bytes == 0 { done } else { format!("{done}; the space is freed within five minutes") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::json::tests::{assert_documented, value};

    fn targets() -> [Target; 3] {
        let name = || FileName::new("a").ok();
        [
            Target { file: name(), ..Target::default() },
            Target { recursive: name(), ..Target::default() },
            Target { all: true, ..Target::default() },
        ]
    }

    #[test]
    fn a_directory_does_not_select_names_that_only_begin_like_it() {
        let selections = targets().map(|target| target.selection());
        assert_eq!(selections, [("a".into(), true), ("a/".into(), false), (NameBytes::default(), false)]);
    }

    #[test]
    fn the_question_says_what_would_be_purged() {
        let [file, directory, all] = targets();
        let found = Removal { files: 3, bytes: 2048, ..Removal::default() };
        assert_eq!(file.question(&found), "purge 3 deleted files (2 KiB) named a? This cannot be undone. [y/N] ");
        assert!(all.question(&found).contains("(2 KiB) in the whole cluster?"));
        assert!(directory.question(&Removal { directories: 1, ..found }).contains("and 1 directory below a/?"));
    }

    #[test]
    fn nothing_to_purge_is_an_error_unless_all_was_asked_for() {
        let exits = targets().map(|target| target.nothing_found().err().map(|failure| failure.exit));
        assert_eq!(exits, [Some(Exit::NotFound), Some(Exit::NotFound), None]);
    }

    #[test]
    fn the_result_is_shown_as_text_and_as_json() {
        let purged = Purged { files: 2, bytes: 2048, more: false };
        assert_eq!(summary(purged), "purged 2 files (2 KiB); the space is freed within five minutes");
        assert_documented("purge", &[value(&PurgeReport::from(purged))]);
    }
}
