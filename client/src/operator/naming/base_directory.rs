//! The directories in which this program keeps a user's files (XDG Base Directory Specification).

use crate::operator::failure::Failure;
use dfs_core::advice;
use std::ffi::OsString;
use std::path::PathBuf;

/// A directory for the user's files.
#[derive(Clone, Copy, Debug)]
pub enum BaseDirectory {
    /// `$XDG_CONFIG_HOME/dfs` or `~/.config/dfs`: the names of clusters.
    Configuration,
    /// `$XDG_STATE_HOME/dfs` or `~/.local/state/dfs`: local clusters and logs.
    State,
}

impl BaseDirectory {
    /// Returns the absolute path of the directory, which need not exist.
    ///
    /// # Errors
    /// There is no home directory.
    pub fn path(self) -> Result<PathBuf, Failure> {
        self.path_in(|name| match std::env::var_os(name) {
            // Fall back to the user database, because programs that run at boot, such as mount(8),
            // have no `HOME`.
            None if name == "HOME" => std::env::home_dir().map(OsString::from),
            value => value,
        })
    }

    /// Returns the directory's absolute path, using `variable` to look up environment variables.
    fn path_in(self, variable: impl Fn(&str) -> Option<OsString>) -> Result<PathBuf, Failure> {
        let (xdg_variable, below_home) = match self {
            BaseDirectory::Configuration => ("XDG_CONFIG_HOME", ".config"),
            BaseDirectory::State => ("XDG_STATE_HOME", ".local/state"),
        };

        // Relative paths are ignored, as the specification requires.
        let absolute_path =
            |name| variable(name).map(PathBuf::from).filter(|path| path.is_absolute());
        let base = absolute_path(xdg_variable)
            .or_else(|| absolute_path("HOME").map(|home| home.join(below_home)));

        base.map(|base| base.join("dfs")).ok_or_else(|| {
            Failure::usage(format_args!("neither HOME nor {xdg_variable} is set")).hint(advice!(
                "set one of them, or specify the cluster's path with {:#}",
                "--cluster"
            ))
        })
    }
}

/// Returns the local cluster's default directory.
///
/// This is `$XDG_STATE_HOME/dfs/cluster`, or `~/.local/state/dfs/cluster`.
pub fn local_cluster() -> Result<PathBuf, Failure> {
    Ok(BaseDirectory::State.path()?.join("cluster"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failure::FailureKind;
    use std::path::Path;

    #[test]
    fn the_directories_follow_the_xdg_specification() {
        // Resolves a directory with the given values of `XDG_STATE_HOME` and `HOME`.
        let directory = |which: BaseDirectory, state: Option<&str>, home: Option<&str>| {
            which.path_in(|name| match name {
                "XDG_STATE_HOME" => state.map(OsString::from),
                "HOME" => home.map(OsString::from),
                _ => None,
            })
        };
        let state = |state, home| directory(BaseDirectory::State, state, home);

        assert_eq!(state(Some("/state"), Some("/home/a")).unwrap(), Path::new("/state/dfs"));
        assert_eq!(state(None, Some("/home/a")).unwrap(), Path::new("/home/a/.local/state/dfs"));
        // A relative `XDG_STATE_HOME` is ignored.
        assert_eq!(state(Some("state"), Some("/h")).unwrap(), Path::new("/h/.local/state/dfs"));
        assert_eq!(state(None, None).unwrap_err().kind, FailureKind::Usage);

        let configuration = directory(BaseDirectory::Configuration, Some("/state"), Some("/h"));
        assert_eq!(configuration.unwrap(), Path::new("/h/.config/dfs"));
    }
}
