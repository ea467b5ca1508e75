//! Reads Markdown documents, and runs their commands.
//!
//! A command is a line in an `sh` block, or the text after a `$ ` prompt in a `console` block. Each
//! document's commands run in order, as a new user with an empty home directory.
//!
//! Tests cannot run `cargo` inside `cargo test`. So the program under test replaces `cargo build`,
//! `sim/tests/command.rs` runs the simulator's commands, `.ci/nightly` runs `cargo install`, and
//! `.ci/run` must contain the other `cargo` commands. The container image is tested by hand before
//! a release.

use crate::cluster::{
    Cluster, CommandResult, TIMEOUT, build, bytes, finish, signal, this_build, wait_until,
};
use crate::mount::is_skipped;
use rustix::process::Signal;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use tempfile::TempDir;

/// Commands that run until Ctrl-C, each with a text that it prints when it is ready.
const ENDLESS: [(&str, &str); 1] = [("dfs-cli dashboard", "http://")];
/// Commands that fail while a node or a replica is missing.
///
/// A user types them seconds after a restart. The test is faster, so it waits for the cluster
/// first.
const NEED_WHOLE_CLUSTER: [&str; 4] =
    ["dfs-cli chaos", "dfs-cli maintenance", "dfs-cli verify", "dfs-cli status"];
/// The local directory on which the README mounts the cluster.
const MOUNT_POINT: &str = "dfs";

/// Returns the root of the repository.
pub fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Returns the lines of a Markdown text, each with the language of its code block, if any.
///
/// Skips the fences themselves.
pub fn lines(markdown: &str) -> impl Iterator<Item = (Option<&str>, &str)> {
    let mut language = None;
    markdown.lines().filter_map(move |line| match line.trim_start().strip_prefix("```") {
        Some(tag) => {
            // A fence opens a block, or closes the open one.
            language = if language.is_none() { Some(tag) } else { None };
            None
        }
        None => Some((language, line)),
    })
}

/// Returns the commands of a document without their comments.
pub fn commands(document: &str) -> Vec<String> {
    let text = fs::read_to_string(root().join(document)).unwrap();

    let mut commands = Vec::new();
    for (language, line) in lines(&text) {
        assert_ne!(
            language,
            Some(""),
            "mark this block as `sh` or `console`, or as `text` if it has no commands: {line}"
        );

        let input = match (language, line.trim_start().strip_prefix("$ ")) {
            (Some("sh"), _) => line,
            (Some("console"), Some(input)) => input,
            _ => continue,
        };

        let command = input.split(" #").next().unwrap().trim();
        if !command.is_empty() && !command.starts_with('#') {
            commands.push(command.to_owned());
        }
    }

    commands
}

/// A user's home directory, with the files that the README assumes.
struct User {
    home: TempDir,
}

impl User {
    fn new(home: TempDir) -> User {
        let path = home.path();
        fs::create_dir_all(path.join("photos/2026")).unwrap();
        for (name, length) in
            [("big.iso", 5_000_000), ("photos/cat.jpg", 70_000), ("photos/2026/dog.jpg", 900)]
        {
            fs::write(path.join(name), bytes(length, 34)).unwrap();
        }

        fs::create_dir(path.join("bin")).unwrap();
        std::os::unix::fs::symlink(this_build(), path.join("bin/dfs-cli")).unwrap();
        User { home }
    }

    /// Returns a command that runs `line` in the home directory, with `dfs-cli` in its `PATH`.
    fn shell(&self, line: &str) -> Command {
        let home = self.home.path();
        let inherited_paths: Vec<PathBuf> =
            std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()).collect();
        let path =
            std::env::join_paths([home.join("bin")].into_iter().chain(inherited_paths)).unwrap();

        let mut shell = build("bash");
        shell
            .args(["-euo", "pipefail", "-c", line])
            .current_dir(home)
            .env("HOME", home)
            .env("PATH", path);
        shell.env_remove("XDG_STATE_HOME").env_remove("XDG_CONFIG_HOME");
        shell
    }

    fn run(&self, line: &str) -> CommandResult {
        finish(self.shell(line).spawn().unwrap(), 6 * TIMEOUT).into()
    }

    /// Starts a command, waits until it has printed `ready_text`, and interrupts it.
    fn run_until(&self, line: &str, ready_text: &str) {
        let path = self.home.path().join("output");
        let output = File::create(&path).unwrap();
        let mut shell = self.shell(&format!("exec {}", line.trim_end_matches('&')));
        let mut process = shell.stdout(output.try_clone().unwrap()).stderr(output).spawn().unwrap();

        wait_until(line, || {
            let text = fs::read_to_string(&path).unwrap();
            assert_eq!(process.try_wait().unwrap(), None, "{line}: {text}");
            text.contains(ready_text)
        });

        signal(&process, Signal::INT);
        finish(process, TIMEOUT);
    }

    /// Returns true if all storage nodes are alive and `fsck` finds no problem.
    fn is_cluster_healthy(&self) -> bool {
        let Ok(nodes) =
            serde_json::from_str::<serde_json::Value>(&self.run("dfs-cli nodes --json").stdout)
        else {
            return false;
        };

        let is_alive = |node: &serde_json::Value| node["state"] == "alive";
        nodes["storage"].as_array().is_some_and(|storage| storage.iter().all(is_alive))
            && self.run("dfs-cli fsck").code == 0
    }
}

impl Drop for User {
    fn drop(&mut self) {
        self.run(&format!("dfs-cli umount {MOUNT_POINT} || true; dfs-cli cluster down --purge"));
    }
}

/// Runs the commands of a document, and checks that each succeeds.
pub fn run_commands_of(document: &str) {
    // The document starts its own cluster. This empty one only counts towards the limit on running
    // clusters.
    let placeholder = Cluster::empty();
    let user = User::new(placeholder.scratch());
    let can_mount = !is_skipped(&[]);
    let uses_mount = |line: &str| line.split([' ', '/']).any(|word| word == MOUNT_POINT);

    let commands = commands(document);
    assert!(commands.iter().any(|line| line.starts_with("dfs-cli ")), "{commands:?}");

    for line in commands
        .iter()
        .filter(|line| !line.starts_with("cargo ") && !line.starts_with("podman "))
        .filter(|line| can_mount || !uses_mount(line))
    {
        if line.contains("aws ") && user.run("command -v aws").code != 0 {
            crate::cluster::skip_for_program(format_args!("`{line}` needs aws"));
            continue;
        }

        if NEED_WHOLE_CLUSTER.iter().any(|start| line.starts_with(start)) {
            wait_until("all nodes and copies are there", || user.is_cluster_healthy());
        }

        if let Some((_, ready_text)) = ENDLESS.iter().find(|(start, _)| line.starts_with(start)) {
            user.run_until(line, ready_text);
        } else {
            let result = user.run(line);
            assert_eq!(result.code, 0, "{line}\n{}\n{}", result.stdout, result.stderr);
        }
    }
}
