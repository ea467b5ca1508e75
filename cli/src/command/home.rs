//! Points users to their home directory, because names start at the root of the cluster.

use dfs_client::Client;
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::naming::remote_path::{RemotePath, S3_SCHEME};
use dfs_client::s3::quoted;
use std::ffi::OsStr;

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
    let name = path.name.as_ref().map_or_default(ToString::to_string);
    let Some(home) = home_instead_of(client, &name).await else { return outcome };

    let mut hint = match command_in_home(path, &name, &home) {
        Some(command) => format!("to use your home directory, run `dfs-cli {command}`"),
        None => format!("to use your home directory, give a name that begins with {home}/"),
    };
    // A user who named a place may have meant it, so keep the advice for that.
    if let (Some(_), Some(advice)) = (&path.name, &failure.hint) {
        hint = format!("{hint}; {advice}");
    }
    outcome.map_err(|failure| failure.hint(hint))
}

/// Returns the user's home, unless the user has a grant in the top-level directory of `name`.
async fn home_instead_of(client: &Client, name: &str) -> Option<String> {
    let user = client.users().who_am_i().await.ok()?.user;
    let grants = client.grants().usable_by(&user).await.ok()?;
    let home = &grants.iter().find(|grant| Some(grant.directory) == user.home)?.name;

    let top = |name: &str| name.split('/').next().unwrap_or_default().to_owned();
    let is_familiar = grants.iter().any(|grant| top(&grant.name.to_string()) == top(name));
    (name.is_empty() || !is_familiar).then(|| home.to_string())
}

/// Returns this process's arguments with `path` moved into `home`, if it is clear how to do that.
fn command_in_home(path: &RemotePath, name: &str, home: &str) -> Option<String> {
    let mut words: Vec<String> =
        std::env::args_os().skip(1).map(|word| word.to_string_lossy().into()).collect();

    // `upload --file` takes no positional target.
    let is_file_option = |word: &String| match word.strip_prefix("--") {
        Some(option) => option.starts_with("file"),
        None => word.starts_with('-') && word.contains('f'),
    };
    if words.iter().any(is_file_option) {
        return None;
    }

    let is_path = |word: &&mut String| {
        RemotePath::from_argument(OsStr::new(word.as_str()))
            .is_ok_and(|other| other.name == path.name)
    };
    let mut candidates: Vec<_> = words.iter_mut().filter(is_path).collect();
    match &mut candidates[..] {
        // Keep a prefix such as `dfs:`, and a trailing slash.
        [word] if !word.starts_with(S3_SCHEME) => {
            let (prefix, suffix) = word.rsplit_once(name)?;
            **word = format!("{}{home}/{name}{suffix}", prefix.trim_end_matches(['.', '/']));
        }
        [] if name.is_empty() => words.push(format!("{home}/")),
        _ => return None,
    }
    Some(words.iter().map(|word| quoted(word)).collect::<Vec<_>>().join(" "))
}
