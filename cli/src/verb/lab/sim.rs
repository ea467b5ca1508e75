//! `sim`: runs the simulator.
//!
//! The simulator is a separate program because it replaces functions of the C library.

use clap::Args;
use dfs_client::failure::{Failure, plain};
use std::env;
use std::ffi::{OsStr, OsString};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

const EXAMPLES: &str = "\
Examples:
  dfs-cli sim run --seed 7            simulate a cluster under faults
  dfs-cli sim replay --seed 7         the same run again, with every event
  dfs-cli sim --help                  list all simulator commands";

const PROGRAM: &str = "dfs-sim";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES, disable_help_flag = true)]
pub struct SimArgs {
    /// Arguments for the simulator, dfs-sim
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "ARGUMENTS")]
    arguments: Vec<OsString>,
}

impl SimArgs {
    pub fn run(self) -> Result<(), Failure> {
        let own_path = env::current_exe().ok();
        let directory = own_path.as_deref().and_then(Path::parent);
        let Some(program) = find(directory, env::var_os("PATH").as_deref()) else {
            let message = format!("cannot find {PROGRAM} next to this program or in the PATH");
            return Err(
                Failure::not_found(message).hint("build it: cargo build --release -p dfs-sim")
            );
        };

        // `exec` replaces this process, and returns only if it fails.
        let cause = Command::new(&program).args(self.arguments).exec();
        Err(Failure::other(format_args!("cannot run {}: {}", program.display(), plain(&cause))))
    }
}

/// Searches for the simulator in `directory`, then in the `$PATH`-style list `path`.
fn find(directory: Option<&Path>, path: Option<&OsStr>) -> Option<PathBuf> {
    let path_directories = path.into_iter().flat_map(env::split_paths);
    let directories = directory.map(Path::to_owned).into_iter().chain(path_directories);
    directories.map(|directory| directory.join(PROGRAM)).find(|file| is_executable(file))
}

fn is_executable(file: &Path) -> bool {
    file.metadata()
        .is_ok_and(|metadata| metadata.is_file() && metadata.permissions().mode() & 0o111 != 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn the_simulator_is_found_beside_the_program_and_then_on_the_path() {
        let root = tempfile::tempdir().unwrap();
        // Creates a directory with an empty `dfs-sim` file that has the permissions `mode`.
        let make = |directory: &str, mode: u32| {
            let directory = root.path().join(directory);
            fs::create_dir_all(&directory).unwrap();
            fs::write(directory.join(PROGRAM), "").unwrap();
            fs::set_permissions(directory.join(PROGRAM), fs::Permissions::from_mode(mode)).unwrap();
            directory
        };

        let program_directory = make("beside", 0o755);
        let without_executable = make("plain", 0o644);
        let path_directory = make("listed", 0o755);
        let path = env::join_paths([&without_executable, &path_directory]).unwrap();

        // `find` takes this program's directory and the value of `$PATH`.
        assert_eq!(
            find(Some(&program_directory), Some(&path)),
            Some(program_directory.join(PROGRAM))
        );
        assert_eq!(
            find(Some(&without_executable), Some(&path)),
            Some(path_directory.join(PROGRAM)),
            "a file that cannot be run is none"
        );
        assert_eq!(find(Some(&without_executable), None), None);
        assert_eq!(find(None, Some(without_executable.as_os_str())), None);
    }
}
