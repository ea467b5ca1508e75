//! Finds the candidates with which a shell completes an argument.
//!
//! Candidates are local paths, names in a cluster, and names of clusters and nodes. If the cluster
//! does not respond, there are no candidates and no error.

use crate::command::connect::{ClusterArgs, ClusterChoice};
use clap::{Arg, Command};
use clap_complete::engine::{
    ArgValueCompleter, CompletionCandidate, PathCompleter, ValueCompleter,
};
use dfs_client::naming::cluster_name::{CURRENT_CLUSTER, ClusterName, ClusterNames};
use dfs_client::naming::remote_path::{RemotePath, split_cluster, strip_root};
use dfs_client::{FileName, InodeId, NameBytes};
use dfs_core::limit::LIST_PAGE_MAX;
use dfs_core::types::id::{NodeName, Role};
use dfs_core::types::name::is_invisible;
use dfs_core::wire::metadata::ListLevel;
use std::any::TypeId;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::time::Duration;

/// How long a shell waits for the cluster.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The kind of value that an argument takes, which decides how it is completed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ArgumentKind {
    /// A file or directory in the cluster.
    Remote,
    /// An argument of `upload`. The first is a local path; later ones may also be in the cluster.
    Upload,
    /// An argument of `download`. The first is in the cluster; later ones may also be local paths.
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
    command.mut_subcommands(with_completers).mut_args(|argument| {
        match ArgumentKind::of(&verb, &argument) {
            Some(kind) => argument.add(ArgValueCompleter::new(kind)),
            None => argument,
        }
    })
}

impl ArgumentKind {
    /// Classifies an argument of the command `verb`. Returns `None` if it needs no completer.
    fn of(verb: &str, argument: &Arg) -> Option<ArgumentKind> {
        let value_type = argument.get_value_parser().type_id();
        let remote_types =
            [TypeId::of::<RemotePath>(), TypeId::of::<FileName>(), TypeId::of::<NameBytes>()];

        match (verb, argument.is_positional()) {
            ("upload", true) => Some(ArgumentKind::Upload),
            ("download", true) => Some(ArgumentKind::Download),
            ("copy" | "sync", true) => Some(ArgumentKind::Anywhere),
            ("why", true) => Some(ArgumentKind::Remote),
            _ if argument.get_long() == Some("cluster") => Some(ArgumentKind::Cluster),
            _ if value_type == TypeId::of::<ClusterName>() => Some(ArgumentKind::ClusterName),
            _ if value_type == TypeId::of::<NodeName>()
                || value_type == TypeId::of::<dfs_client::NodeChoice>() =>
            {
                Some(ArgumentKind::Node)
            }
            _ if remote_types.iter().any(|remote_type| value_type == *remote_type) => {
                Some(ArgumentKind::Remote)
            }
            _ => None,
        }
    }
}

impl ValueCompleter for ArgumentKind {
    /// Returns the shell completions for the partly typed argument `input`.
    fn complete(&self, input: &OsStr) -> Vec<CompletionCandidate> {
        // Find out whether the first argument is being completed: `clap_complete` reports the same
        // index for the first two. The shell runs `dfs-cli -- dfs-cli VERB ARGUMENT`, so the first
        // argument is the fourth word that does not start with a dash.
        const WORDS_UP_TO_FIRST_ARGUMENT: usize = 4;
        let word_count =
            std::env::args_os().filter(|word| !word.as_bytes().starts_with(b"-")).count();
        let is_first = word_count <= WORDS_UP_TO_FIRST_ARGUMENT;

        let local_paths = || PathCompleter::any().complete(input);
        let has_cluster = split_cluster(input.as_bytes(), |name| name.path().is_ok()).is_some();

        match self {
            ArgumentKind::Remote => remote_names(input),
            ArgumentKind::Upload if is_first => local_paths(),
            ArgumentKind::Download if is_first => remote_names(input),
            ArgumentKind::Upload | ArgumentKind::Download => {
                remote_names(input).into_iter().chain(local_paths()).collect()
            }
            ArgumentKind::Anywhere if has_cluster => remote_names(input),
            ArgumentKind::Anywhere => {
                let clusters =
                    cluster_names().chain([CURRENT_CLUSTER.to_owned()]).map(|name| name + ":");
                beginning_with(input, clusters).chain(local_paths()).collect()
            }
            ArgumentKind::Cluster => {
                beginning_with(input, cluster_names()).chain(local_paths()).collect()
            }
            ArgumentKind::ClusterName => beginning_with(input, cluster_names()).collect(),
            ArgumentKind::Node => beginning_with(input, node_names()).collect(),
        }
    }
}

fn beginning_with(
    prefix: &OsStr,
    words: impl Iterator<Item = String>,
) -> impl Iterator<Item = CompletionCandidate> {
    words
        .filter(move |word| word.as_bytes().starts_with(prefix.as_bytes()))
        .map(CompletionCandidate::new)
}

fn cluster_names() -> impl Iterator<Item = String> {
    ClusterNames::of_user()
        .into_iter()
        .flat_map(|names| names.all())
        .map(|(name, _)| name.to_string())
}

/// Returns the options for the cluster `name`, or else for the cluster in the command line.
fn cluster_to_query(name: Option<ClusterName>) -> ClusterArgs {
    let cluster = name
        .map(|name| PathBuf::from(name.to_string()))
        .or_else(|| typed_cluster(std::env::args_os()));
    ClusterArgs { choice: ClusterChoice { cluster }, timeout: Some(TIMEOUT) }
}

/// Asks the cluster for the names of its metadata and storage nodes. Returns none on failure.
fn node_names() -> impl Iterator<Item = String> {
    let cluster = cluster_to_query(None);
    let nodes = cluster.run(async |_, client| Ok(client.admin().nodes().await?));

    let names = nodes.into_iter().flat_map(|nodes| {
        let metadata = nodes
            .metadata
            .into_iter()
            .map(|node| NodeName { role: Role::Metadata, id: node.address.node });
        metadata.chain(
            nodes
                .storage
                .into_iter()
                .map(|node| NodeName { role: Role::Storage, id: node.address.node }),
        )
    });
    names.map(|name| name.to_string())
}

/// Returns up to one page of the directory entries whose names start with `input`.
fn remote_names(input: &OsStr) -> Vec<CompletionCandidate> {
    // Split off a leading `CLUSTER:` or slash. Each candidate gets it back below.
    let input = input.as_bytes();
    let (cluster, prefix) =
        split_cluster(input, |name| name.path().is_ok()).unwrap_or((None, strip_root(input)));
    let cluster_prefix = &input[..input.len() - prefix.len()];

    let cluster = cluster_to_query(cluster);
    let limit = u32::try_from(LIST_PAGE_MAX).unwrap_or(u32::MAX);
    let request = ListLevel { start: InodeId::ROOT, prefix: prefix.into(), after: None, limit };
    let page = cluster.run(async |_, client| Ok(client.tree().list_level_page(&request).await?));

    let names = page
        .into_iter()
        .flat_map(|page| page.entries)
        .map(|entry| [cluster_prefix, &entry.text()[..]].concat());

    // Skip names that are not printable, because shells read candidates as lines of text and
    // display them.
    let printable_names = names
        .filter_map(|name| String::from_utf8(name).ok())
        .filter(|name| !name.contains(is_invisible));
    printable_names.map(CompletionCandidate::new).collect()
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
