//! Turns what a user types into the limits of a new access key.

use crate::files::client::Client;
use crate::operator::failure::Failure;
use crate::operator::report::moment::parse_span;
use dfs_core::advice;
use dfs_core::limit::KEY_LIFETIME_MAX;
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::types::shell_command::ShellCommand;
use dfs_core::wire::metadata::{
    BucketName, KeyLimits, KeyScope, ListEntry, Right, Rights, ScopeEntry,
};
use std::time::Duration;

/// Parses the lifetime of a key, such as `30d`.
///
/// # Errors
/// The text is no time, or is out of bounds.
pub fn key_lifetime(text: &str) -> Result<Duration, String> {
    match parse_span(text).map_err(|error| error.to_string())? {
        lifetime if (Duration::from_secs(1)..=KEY_LIFETIME_MAX).contains(&lifetime) => Ok(lifetime),
        _ => Err("a key can last from one second to 100 years".to_owned()),
    }
}

/// Parses a path for a key's scope. A bucket gets a trailing slash.
///
/// # Errors
/// The path does not begin with a bucket's name, or is a pattern.
pub fn scope_path(text: &str) -> Result<String, String> {
    let path = text.trim_prefix("s3://").trim_start_matches('/');
    let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
    bucket.parse::<BucketName>().map_err(|error| error.to_string())?;
    if key.ends_with('*') {
        return Err("patterns are not supported; end a directory with a slash".to_owned());
    }

    FileName::new(path.trim_suffix('/')).map_err(|error| error.to_string())?;
    Ok(format!("{bucket}/{key}"))
}

impl Client {
    /// Returns the limits for a key with these `rights` on `paths`, which come from [`scope_path`].
    ///
    /// Without paths, the rights apply everywhere. Without rights, the paths get all but `manage`.
    ///
    /// # Errors
    /// A path names an object, but there is a directory with that name.
    pub async fn key_limits(
        &self,
        lifetime: Option<Duration>,
        paths: &[String],
        rights: Option<Rights>,
    ) -> Result<KeyLimits, Failure> {
        for path in paths {
            if let Ok(name) = FileName::new(path.as_str())
                && let Ok(Some(ListEntry::Directory(_))) = self.tree().find(name).await
            {
                return Err(Failure::usage(format_args!(
                    "{} is a directory",
                    NameBytes::from(path)
                ))
                .hint(advice!(
                    "write {:#} to include everything in it",
                    ShellCommand::default().operand(format!("{path}/"))
                )));
            }
        }

        let entries = match (paths, rights) {
            ([], None) => return Ok(KeyLimits { lifetime, scope: None }),
            ([], Some(rights)) => vec![ScopeEntry::new("", rights)],
            _ => {
                let rights = rights.unwrap_or(Rights::ALL.without(Right::Manage.into()));
                paths.iter().map(|path| ScopeEntry::new(path, rights)).collect()
            }
        };
        Ok(KeyLimits { lifetime, scope: Some(KeyScope(entries)) })
    }
}
