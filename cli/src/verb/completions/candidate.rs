//! Finds the names with which a shell completes an argument: local paths, names in a cluster, and names of clusters and nodes.
//!
//! If the cluster does not respond, there are no candidates and no error.

use crate::command::connect::{ClusterArgs, ClusterChoice};
use crate::command::runtime::run_with_client;
use clap::{Arg, Command};
use clap_complete::engine::{ArgValueCompleter, CompletionCandidate, PathCompleter, ValueCompleter};
use dfs_client::naming::cluster_name::{CURRENT_CLUSTER, ClusterName, ClusterNames};
use dfs_client::naming::remote_path::{RemotePath, split_cluster};
use dfs_client::{FileName, InodeId, NameBytes};
use dfs_core::id::{NodeName, Role};
use dfs_core::limit::LIST_PAGE_MAX;
use dfs_core::wire::metadata::ListLevel;
use std::any::TypeId;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::time::Duration;

/// How long a shell waits for the cluster.
const TIMEOUT: Duration = Duration::from_secs(2);

/// What an argument names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Subject {
    /// A file or directory in the cluster.
    Remote,
    /// Local sources. Each but the first may be the target in the cluster.
    Upload,
    /// Sources in the cluster. Each but the first may be the local target.
    Download,
    /// A local path, or one in a cluster after `dfs:` or `CLUSTER:`.
    Anywhere,
    /// The name or the path of a cluster.
    Cluster,
    ClusterName,
    Node,
}

/// Adds completers to the arguments of a command and of all its subcommands.
pub fn with_completers(command: Command) -> Command {
    let verb = command.get_name().to_owned();
    command.mut_subcommands(with_completers).mut_args(|argument| match Subject::of(&verb, &argument) {
        Some(subject) => argument.add(ArgValueCompleter::new(subject)),
        None => argument,
    })
}

impl Subject {
    fn of(verb: &str, argument: &Arg) -> Option<Subject> {
        let value = argument.get_value_parser().type_id();
        let remote = [TypeId::of::<RemotePath>(), TypeId::of::<FileName>(), TypeId::of::<NameBytes>()];
        match (verb, argument.is_positional()) {
            ("upload", true) => Some(Subject::Upload),
            ("download", true) => Some(Subject::Download),
            ("copy" | "sync", true) => Some(Subject::Anywhere),
            ("why", true) => Some(Subject::Remote),
            _ if argument.get_long() == Some("cluster") => Some(Subject::Cluster),
            _ if value == TypeId::of::<ClusterName>() => Some(Subject::ClusterName),
            _ if value == TypeId::of::<NodeName>() || value == TypeId::of::<dfs_client::NodeChoice>() => {
                Some(Subject::Node)
            }
            _ => remote.iter().any(|remote| value == *remote).then_some(Subject::Remote),
        }
    }
}

impl ValueCompleter for Subject {
    fn complete(&self, typed: &OsStr) -> Vec<CompletionCandidate> {
        // The words are the program, `--`, the program again, the verb and the arguments. The library's own count of
        // arguments is the same for the first two.
        let is_first = std::env::args_os().filter(|word| !word.as_bytes().starts_with(b"-")).count() <= 4;
        let local = || PathCompleter::any().complete(typed);
        let has_cluster = split_cluster(typed.as_bytes(), |name| name.path().is_ok()).is_some();
        match self {
            Subject::Remote => remote_names(typed),
            Subject::Upload if is_first => local(),
            Subject::Download if is_first => remote_names(typed),
            Subject::Upload | Subject::Download => remote_names(typed).into_iter().chain(local()).collect(),
            Subject::Anywhere if has_cluster => remote_names(typed),
            Subject::Anywhere => {
                let clusters = cluster_names().chain([CURRENT_CLUSTER.to_owned()]).map(|name| name + ":");
                beginning_with(typed, clusters).chain(local()).collect()
            }
            Subject::Cluster => beginning_with(typed, cluster_names()).chain(local()).collect(),
            Subject::ClusterName => beginning_with(typed, cluster_names()).collect(),
            Subject::Node => beginning_with(typed, node_names()).collect(),
        }
    }
}

fn beginning_with(typed: &OsStr, words: impl Iterator<Item = String>) -> impl Iterator<Item = CompletionCandidate> {
    words.filter(move |word| word.as_bytes().starts_with(typed.as_bytes())).map(CompletionCandidate::new)
}

fn cluster_names() -> impl Iterator<Item = String> {
    ClusterNames::of_user().into_iter().flat_map(|names| names.all()).map(|(name, _)| name.to_string())
}

/// Returns the cluster with this name, or else that of the command line.
fn asked_cluster(name: Option<ClusterName>) -> ClusterArgs {
    let cluster = name.map(|name| PathBuf::from(name.to_string())).or_else(|| typed_cluster(std::env::args_os()));
    ClusterArgs { choice: ClusterChoice { cluster }, timeout: Some(TIMEOUT) }
}

fn node_names() -> impl Iterator<Item = String> {
    let cluster = asked_cluster(None);
    let nodes = run_with_client(|world| cluster.client(world), async |_, client| Ok(client.admin().nodes().await?));
    let names = nodes.into_iter().flat_map(|nodes| {
        let metadata = nodes.metadata.into_iter().map(|it| NodeName { role: Role::Metadata, id: it.address.node });
        metadata.chain(nodes.storage.into_iter().map(|it| NodeName { role: Role::Storage, id: it.address.node }))
    });
    names.map(|name| name.to_string())
}

/// Returns the entries of one directory that begin like `typed`, up to one page of them.
fn remote_names(typed: &OsStr) -> Vec<CompletionCandidate> {
    let typed = typed.as_bytes();
    let (cluster, prefix) = split_cluster(typed, |name| name.path().is_ok()).unwrap_or((None, typed));
    let before = &typed[..typed.len() - prefix.len()];
    let cluster = asked_cluster(cluster);
    let limit = u32::try_from(LIST_PAGE_MAX).unwrap_or(u32::MAX);
    let request = ListLevel { start: InodeId::ROOT, prefix: prefix.into(), after: None, limit };
    let page = run_with_client(
        |world| cluster.client(world),
        async |_, client| Ok(client.tree().list_level_page(&request).await?),
    );
    let names = page.into_iter().flat_map(|page| page.entries).map(|entry| [before, &entry.text()[..]].concat());
    // Shells read the candidates as lines of text, and show them on the terminal.
    let printable =
        names.filter_map(|name| String::from_utf8(name).ok()).filter(|name| !name.contains(char::is_control));
    printable.map(CompletionCandidate::new).collect()
}

/// Returns the value of `--cluster` in a command line that is not complete yet.
fn typed_cluster(mut words: impl Iterator<Item = OsString>) -> Option<PathBuf> {
    while let Some(word) = words.next() {
        match word.as_bytes().strip_prefix(b"--cluster") {
            Some([]) => return words.next().map(PathBuf::from),
            Some([b'=', value @ ..]) => return Some(OsStr::from_bytes(value).into()),
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cluster_is_found_in_an_unfinished_line() {
        let cluster = |line: &str| typed_cluster(line.split(' ').map(OsString::from));
        assert_eq!(cluster("ls --cluster prod a"), Some("prod".into()));
        assert_eq!(cluster("ls --cluster=prod a"), Some("prod".into()));
        assert_eq!((cluster("ls a --cluster"), cluster("ls a")), (None, None));
    }
}
