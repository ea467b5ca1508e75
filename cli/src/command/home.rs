//! Points users to their home directory, because names start at the root of the cluster.

use dfs_client::failure::{Failure, FailureKind};
use dfs_client::naming::remote_path::{RemotePath, S3_SCHEME};
use dfs_client::{Client, NameBytes, ShellCommand, advice};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

/// If access to `path` was denied, advises the same command with `path` in the user's home.
pub async fn suggest_home(
    client: &Client,
    path: Option<&RemotePath>,
    outcome: Result<(), Failure>,
) -> Result<(), Failure> {
    let (Err(failure), Some(path)) = (&outcome, path) else { return outcome };
    if failure.kind != FailureKind::Denied {
        return outcome;
    }
    let name = path.name.as_ref().map_or_default(NameBytes::from);
    let Some(home) = home_instead_of(client, &name).await else { return outcome };

    let mut hint = match command_in_home(path, &name, &home) {
        Some(command) => advice!("to use your home directory, run {}", command),
        None => advice!("to use your home directory, give a name that begins with {home}/"),
    };
    // A user who named a place may have meant it, so keep the advice for that.
    if let (Some(_), Some(advice)) = (&path.name, &failure.hint) {
        hint = advice!("{}; {}", hint, advice.clone());
    }
    outcome.map_err(|failure| failure.hint(hint))
}

/// Returns the user's home, unless the user has a grant in the top-level directory of `name`.
async fn home_instead_of(client: &Client, name: &[u8]) -> Option<NameBytes> {
    let user = client.users().who_am_i().await.ok()?.user;
    let grants = client.grants().usable_by(&user).await.ok()?;
    let home = &grants.iter().find(|grant| Some(grant.directory) == user.home)?.name;

    let top = |name: &[u8]| name.split(|byte| *byte == b'/').next().map(<[u8]>::to_vec);
    let is_familiar = grants.iter().any(|grant| top(&grant.name) == top(name));
    (name.is_empty() || !is_familiar).then(|| home.clone())
}

/// Returns this process's command with `path` moved into `home`, if it is clear how to do that.
fn command_in_home(path: &RemotePath, name: &[u8], home: &[u8]) -> Option<ShellCommand> {
    let mut words: Vec<NameBytes> = std::env::args_os().skip(1).map(NameBytes::from).collect();

    // `upload --file` takes no positional target.
    let is_file_option = |word: &NameBytes| match word.strip_prefix(b"--") {
        Some(option) => option.starts_with(b"file"),
        None => word.starts_with(b"-") && word.contains(&b'f'),
    };
    if words.iter().any(is_file_option) {
        return None;
    }

    let is_path = |word: &&mut NameBytes| {
        RemotePath::from_argument(OsStr::from_bytes(word))
            .is_ok_and(|other| other.name == path.name)
    };
    let mut candidates: Vec<_> = words.iter_mut().filter(is_path).collect();
    match &mut candidates[..] {
        // Keep a prefix such as `dfs:`, and a trailing slash.
        [word] if !word.starts_with(S3_SCHEME.as_bytes()) => {
            let start = (0..=word.len()).rfind(|start| word[*start..].starts_with(name))?;
            let prefix_bytes = word[..start]
                .iter()
                .rposition(|byte| !b"./".contains(byte))
                .map_or(0, |last| last + 1);
            **word = NameBytes::concat(&[&word[..prefix_bytes], home, b"/", &word[start..]]);
        }
        [] if name.is_empty() => words.push(NameBytes::concat(&[home, b"/"])),
        _ => return None,
    }
    Some(words.into_iter().fold(ShellCommand::dfs(""), ShellCommand::word))
}
