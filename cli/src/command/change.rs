//! Gives `--json` to the commands that create or set something, and says whether they changed it.
//!
//! [`COMMANDS`] names the state that each command can change. With `--json` or `--exist-ok`, that
//! state is read before and after the command. State that cannot be read counts as changed.
//! Without these options, a command sends no additional request.

use crate::command::machine_options::MachineArgs;
use crate::view::json;
use crate::view::output::{self, note};
use clap::{Arg, ArgAction, ArgMatches, Command};
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::naming::cluster_name::ClusterNames;
use dfs_client::naming::remote_path::RemotePath;
use dfs_client::{Client, FileName};
use dfs_core::format::{FormatLevel, at_level};
use dfs_core::wire::metadata::{BucketName, ListEntry, SettingDigest};
use dfs_machine::directory::FILE;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Map, Value};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

/// The commands that create or set something, by the state that shows their effect.
const COMMANDS: [(State, &str); 17] = [
    (
        State::Users,
        "users add, users set, users disable, users enable, groups add, sign-on bind, \
         sign-on unbind",
    ),
    (State::Providers, "sign-on add"),
    (State::Grants, "grant"),
    (State::Keys, "s3 key import"),
    (State::Directories, "mkdir, s3 bucket chmod"),
    (State::Buckets, "s3 bucket create, s3 bucket adopt, s3 bucket set"),
    (State::Quotas, "quota"),
    (State::Placement, "replication, class"),
    (State::Snapshots, "snapshot schedule, snapshot hold, snapshot release"),
    (State::Feeds, "watches add, notify on, notify off"),
    (State::Mirror, "mirror add, mirror set, mirror pause, mirror resume"),
    (State::Settings, "settings set, erasure on, erasure off, upgrade finalize"),
    (State::Nodes, "drain, nodes activate, meta add"),
    (State::Local, "init, join, console, set-address, disks add, disks class, cluster add"),
    (State::Name, "snapshot create, certs ca, certs issue"),
    (State::Marked, "certs dev, notify add, s3 bucket accept, s3 bucket confirm"),
    (
        State::New,
        "users issue, users password, s3 key create, links create, invite storage, \
         invite metadata, invite gateway, invite user, invite admin, mirror allow, \
         maintenance, meta backup",
    ),
];

/// The commands that fail if their subject exists, unless they get `--exist-ok`.
const EXCLUSIVE: &str = "users add, s3 bucket create, s3 bucket adopt, snapshot create, init, \
                         join, certs ca, certs issue";

/// The command of this process, if it reports whether it has changed anything.
static CURRENT: OnceLock<Change> = OnceLock::new();
static HAS_CHANGED: AtomicBool = AtomicBool::new(false);

/// What a command can change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Users,
    Providers,
    Grants,
    Keys,
    Directories,
    Buckets,
    Quotas,
    Placement,
    Snapshots,
    Feeds,
    Mirror,
    Settings,
    Nodes,
    /// This machine's settings, and the user's names for clusters.
    Local,
    /// The command asks only for a name, and fails if that exists.
    Name,
    /// The command calls [`mark`].
    Marked,
    /// Every run makes something new, such as a secret.
    New,
}

/// The result of a command that creates or sets something.
#[derive(Serialize, JsonSchema)]
pub struct ChangeOutcome {
    /// False if everything was already as requested.
    changed: bool,
    /// What the command prints without `--json`, such as an invitation; null if nothing.
    output: Option<String>,
}

/// A command line with `--json` or `--exist-ok`.
#[derive(Debug)]
pub struct Change {
    state: State,
    arguments: ArgMatches,
}

/// Returns the state that the command with these words can change.
fn state_of(words: &str) -> Option<State> {
    COMMANDS.iter().find(|(_, list)| is_listed(list, words)).map(|(state, _)| *state)
}

fn is_listed(list: &str, words: &str) -> bool {
    list.split(", ").any(|entry| entry == words)
}

/// Returns true if a command only shows a value unless it gets an option of its group `change`.
fn can_only_show(command: &Command) -> bool {
    command.get_groups().any(|group| group.get_id() == "change")
}

/// Adds the options to a command and its subcommands. `parent` has the words before its name.
pub fn with_options(mut command: Command, parent: &str) -> Command {
    let words = format!("{parent}{}", command.get_name());
    let flag = |name| Arg::new(name).long(name).action(ArgAction::SetTrue);

    if state_of(&words).is_some() && command.get_arguments().all(|known| known.get_id() != "json") {
        let group = can_only_show(&command);
        let json = flag("json").help("Print JSON (described in docs/reference/json.md)");
        command = command.arg(if group { json.requires("change") } else { json });
    }
    if is_listed(EXCLUSIVE, &words) {
        command = command.arg(flag("exist-ok").help("Succeed if it already exists as requested"));
    }
    command.mut_subcommands(|inner| with_options(inner, &format!("{words} ")))
}

/// Returns true if the command line has `--exist-ok`.
pub fn accepts_existing() -> bool {
    CURRENT.get().is_some_and(|change| change.has("exist-ok"))
}

/// Records a change that the command's [`State`] does not show.
pub fn mark(has_changed: bool) {
    HAS_CHANGED.fetch_or(has_changed, Ordering::Relaxed);
}

/// Runs a command's work on a cluster, and compares the cluster's state before and after it.
pub async fn observe<T>(
    client: &Client,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let Some(change) = CURRENT.get() else { return work.await };

    let before = match Box::pin(change.read(client)).await {
        Err(failure) if failure.kind == FailureKind::Unavailable => return Err(failure),
        result => result.ok(),
    };
    let value = work.await?;
    mark(before.is_none() || before != Box::pin(change.read(client)).await.ok());
    Ok(value)
}

impl Change {
    /// Returns the change that a command line asks to have reported, if any.
    pub fn of(mut command: &Command, mut arguments: &ArgMatches) -> Option<Change> {
        let mut words = Vec::new();
        while let Some((word, inner)) = arguments.subcommand() {
            words.push(word);
            command = command.find_subcommand(word)?;
            arguments = inner;
        }

        let change = Change { state: state_of(&words.join(" "))?, arguments: arguments.clone() };
        // Only a debug build of clap tells an unknown group from an absent one, so ask the command.
        let only_shows = can_only_show(command) && !arguments.contains_id("change");
        (!only_shows && (change.has("json") || change.has("exist-ok"))).then_some(change)
    }

    /// Runs the command, and reports whether it has changed anything.
    pub fn run(self, command: impl FnOnce() -> Result<(), Failure>) -> Result<(), Failure> {
        let change = CURRENT.get_or_init(|| self);
        let before = change.read_local();
        let (result, text) =
            if change.has("json") { output::capture(command) } else { (command(), String::new()) };

        match (result, change.state) {
            (Ok(()), State::Name | State::New) => mark(true),
            (Ok(()), _) => mark(before != change.read_local()),
            (Err(failure), State::Name)
                if failure.kind == FailureKind::AlreadyExists && accepts_existing() => {}
            // The output may contain a secret that is shown only once.
            (failure, _) => return output::print(text).and(failure),
        }

        let changed = HAS_CHANGED.load(Ordering::Relaxed);
        if !changed {
            note("unchanged");
        }
        if change.has("json") { output::print(json_of(&text, changed)) } else { Ok(()) }
    }

    fn has(&self, flag: &str) -> bool {
        matches!(self.arguments.try_get_one::<bool>(flag), Ok(Some(true)))
    }

    /// Returns the values of type `T` of the arguments with these ids.
    fn values<T: Clone + Send + Sync + 'static>(&self, ids: &[&str]) -> Vec<T> {
        let values = ids.iter().filter_map(|id| self.arguments.try_get_many::<T>(id).ok()?);
        values.flatten().cloned().collect()
    }

    fn read_local(&self) -> Option<impl PartialEq> {
        (self.state == State::Local).then(|| {
            let machine = MachineArgs { dir: self.values(&["dir"]).pop() };
            let names = ClusterNames::of_user().map(|names| names.all());
            (std::fs::read(machine.path().join(FILE)).ok(), names)
        })
    }

    /// Reads the state in the cluster, without figures that change by themselves.
    async fn read(&self, client: &Client) -> Result<Vec<SettingDigest>, Failure> {
        let ids = ["path", "paths", "directory", "name", "names"];
        let buckets = self.values::<BucketName>(&ids);
        let names = buckets.iter().map(BucketName::directory).chain(self.values::<FileName>(&ids));
        let paths = Vec::from_iter(names.map(RemotePath::from).chain(self.values(&ids)));
        let first = paths.first().cloned().unwrap_or_default();
        let (tree, admin) = (client.tree(), client.admin());

        let mut state = Vec::new();
        // Below the newest level, a digest would leave out the added fields.
        macro_rules! add {
            ($value:expr) => {{
                let value = &$value;
                state.push(at_level(FormatLevel::NEWEST, || SettingDigest::of(value)).0)
            }};
        }
        match self.state {
            State::Users => {
                for name in self.values::<String>(&["name", "user", "users"]) {
                    add!(client.users().show(&name).await?);
                }
            }
            State::Providers => add!(client.sign_on().providers().await?),
            State::Grants => add!(client.grants().on(first.target()).await?),
            State::Keys => {
                let user = self.values::<String>(&["user"]).pop();
                add!(client.access_keys().list(user.as_deref()).await?);
            }
            State::Directories => {
                for path in paths {
                    if let Some(ListEntry::Directory(found)) = tree.find(path.target()).await? {
                        add!((found.is_kept, found.attributes.mode));
                    }
                }
            }
            State::Buckets => {
                for name in buckets {
                    add!(client.buckets().find(&name).await?.info);
                }
            }
            State::Quotas => {
                for info in tree.usage(first.target()).await?.quotas {
                    add!((info.inode, info.quota));
                }
            }
            State::Placement => {
                add!(tree.class(first.target()).await.ok());
                if let Some(name) = first.name {
                    add!(tree.replication(name).await?);
                }
            }
            State::Snapshots => {
                let snapshots = client.snapshots(first.name);
                add!(snapshots.schedule().await?);
                for held in snapshots.list().await?.iter().filter(|info| info.is_held) {
                    add!(held.name);
                }
            }
            State::Feeds => {
                add!(tree.feed().watches().await?.len());
                add!(client.notifications().of(first.name).await.ok());
            }
            State::Mirror => add!(client.mirrors(first.name).show().await?.mirror),
            State::Settings => add!((admin.settings().await?, admin.upgrade_status().await?.level)),
            State::Nodes => {
                let nodes = admin.nodes().await?;
                nodes.metadata.iter().for_each(|node| add!(node.address));
                nodes.storage.iter().for_each(|node| add!(node.mode));
            }
            State::Local | State::Name | State::Marked | State::New => {}
        }
        Ok(state)
    }
}

/// Adds `changed` to each object of a command's own JSON, or wraps any other output.
fn json_of(text: &str, changed: bool) -> String {
    let objects = serde_json::Deserializer::from_str(text).into_iter::<Map<String, Value>>();
    match objects.collect::<Result<Vec<_>, _>>() {
        Ok(objects) if !objects.is_empty() => {
            let line = |mut object: Map<String, Value>| {
                object.insert("changed".to_owned(), changed.into());
                json::line(&object) + "\n"
            };
            objects.into_iter().map(line).collect()
        }
        _ => {
            let output = Some(text.trim_end().to_owned()).filter(|text| !text.is_empty());
            json::line(&ChangeOutcome { changed, output }) + "\n"
        }
    }
}

/// Returns the words of all commands that create or set something.
#[cfg(test)]
pub fn commands() -> Vec<&'static str> {
    COMMANDS.iter().flat_map(|(_, list)| list.split(", ")).collect()
}
