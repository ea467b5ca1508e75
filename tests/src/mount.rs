//! Mounts a cluster with the real kernel, and runs scripts in it.

use crate::cluster::{
    Cluster, CommandResult, TIMEOUT, build, executable, finish, signal, this_build, wait_until,
};
use rustix::process::Signal;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use tempfile::TempDir;

/// Skips the rest of a test if this machine cannot mount or lacks one of these programs.
#[macro_export]
macro_rules! needs {
    ($($program:literal),*) => {
        if $crate::mount::is_skipped(&[$($program),*]) {
            return;
        }
    };
}

pub const MIB: usize = 1 << 20;

/// Shell functions that every script can use.
///
/// - `is TEXT COMMAND...` checks that a command prints exactly `TEXT`.
/// - `fails TEXT COMMAND...` checks that a command fails with output that contains `TEXT`.
/// - `soon COMMAND...` retries a command for up to 20 seconds.
const CHECKS: &str = r#"set -Eeuo pipefail; trap 'echo "failed: $BASH_COMMAND" >&2' ERR
is() { local got; got=$("${@:2}"); [[ $got == "$1" ]] || { echo "${*:2}: $got instead of $1" >&2; exit 1; }; }
fails() { local got; ! got=$("${@:2}" 2>&1) && [[ $got == *"$1"* ]] || { echo "${*:2}: $got instead of $1" >&2; exit 1; }; }
soon() { local end=$((SECONDS + 120)); until "$@"; do ((SECONDS < end)) || { echo "never: $*" >&2; exit 1; }; sleep 0.1; done; }
"#;

/// The directory `tests` of the repository. Scripts find their Python programs below it, as
/// `$TESTS`.
const TESTS_DIRECTORY: &str = env!("CARGO_MANIFEST_DIR");

/// A shell loop that prints 20 SQL transactions, each of which adds two rows.
pub const INSERTS: &str = r#"for n in {1..20}; do echo "begin; create table if not exists t(a integer primary key, b);
    create index if not exists i on t(b); insert into t(b) values (randomblob(3000)), (randomblob(50));
    update t set b = randomblob(900) where a % 7 = $n % 7; commit;"; done"#;

/// Returns true, and prints the reason, if this machine cannot mount or lacks one of these
/// programs.
pub fn is_skipped(programs: &[&str]) -> bool {
    if let Err(error) = File::options().read(true).write(true).open("/dev/fuse") {
        crate::cluster::skip(format_args!("/dev/fuse: {error}"));
        return true;
    }

    let mut programs = programs.to_vec();
    if !rustix::process::geteuid().is_root() {
        programs.push("fusermount3");
    }

    let path = std::env::var_os("PATH").unwrap_or_default();
    for program in programs {
        let is_installed =
            std::env::split_paths(&path).any(|directory| directory.join(program).exists());
        if !is_installed {
            crate::cluster::skip_for_program(format_args!("{program} is not installed"));
            return true;
        }
    }

    false
}

/// Returns true, and reports the test as skipped, unless it runs as root.
pub fn lacks_root() -> bool {
    let is_root = rustix::process::geteuid().is_root();
    if !is_root {
        crate::cluster::skip("this needs root");
    }
    !is_root
}

pub fn is_mounted(path: &Path) -> bool {
    fs::read_to_string("/proc/self/mounts")
        .unwrap()
        .contains(&format!(" {} fuse", path.canonicalize().unwrap().display()))
}

/// A running `dfs-cli mount`.
pub struct Mounted {
    pub process: Child,
    /// The mount point.
    pub root: PathBuf,
    /// The cluster's directory that is mounted. Empty for the whole cluster.
    pub prefix: String,
    /// A local scratch directory, available to scripts as `$LOCAL`.
    pub local: TempDir,
    pub cluster: Arc<Cluster>,
}

impl Mounted {
    /// Mounts a new directory of the shared cluster.
    pub fn shared() -> Mounted {
        Mounted::new(Cluster::shared(), &[])
    }

    /// Mounts a new directory of a cluster.
    pub fn new(cluster: impl Into<Arc<Cluster>>, options: &[&str]) -> Mounted {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let cluster = cluster.into();
        let prefix = format!("mount-{}", NEXT.fetch_add(1, Ordering::Relaxed));
        cluster.run(&["mkdir", "--name", &prefix]).succeeds();
        Mounted::start(cluster, prefix, options)
    }

    /// Mounts the same directory a second time, as another machine would.
    pub fn mount_again(&self, options: &[&str]) -> Mounted {
        Mounted::start(Arc::clone(&self.cluster), self.prefix.clone(), options)
    }

    /// Mounts the existing directory `prefix`, and waits until the mount is ready.
    pub fn start(cluster: Arc<Cluster>, prefix: String, options: &[&str]) -> Mounted {
        let local = cluster.scratch();
        let root = local.path().join("mounted");
        fs::create_dir(&root).unwrap();

        let mut command = cluster.command(&["mount"]);
        if !prefix.is_empty() {
            command.args(["--prefix", &prefix]);
        }
        // Pass `--shared` explicitly, because the default depends on who runs the tests.
        if !options.contains(&"--personal") {
            command.arg("--shared");
        }
        command.arg("--rescue-dir").arg(local.path().join("rescued"));
        command.args(options).arg(&root).stderr(File::create(local.path().join("log")).unwrap());

        let mut mounted =
            Mounted { process: command.spawn().unwrap(), root, prefix, local, cluster };
        wait_until("the cluster is mounted", || {
            assert_eq!(mounted.process.try_wait().unwrap(), None);
            mounted.log().contains("mounted on")
        });
        mounted
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.local.path().join("log")).unwrap_or_default()
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    /// Downloads a file directly from the cluster, bypassing the mount.
    pub fn stored(&self, name: &str) -> Vec<u8> {
        self.cluster.get(&format!("{}/{name}", self.prefix))
    }

    /// Returns a command that runs a Bash script in the mounted directory.
    pub fn shell(&self, script: &str) -> Command {
        let mut command = build("bash");
        command.arg("-c").arg(format!("{CHECKS}cd \"$ROOT\"\n{script}"));
        command
            .env("ROOT", &self.root)
            .env("LOCAL", self.local.path())
            .env("HOME", self.local.path());
        command
            .envs([("DFS", this_build()), ("PREFIX", &self.prefix), ("LC_ALL", "C")])
            .env("DFS_CLUSTER", self.cluster.path());
        command.env("TESTS", TESTS_DIRECTORY);
        command
    }

    /// Runs a script in the mounted directory.
    #[track_caller]
    pub fn run(&self, script: &str) {
        wait_for_exit(self.shell(script).spawn().unwrap()).succeeds();
    }

    /// Runs a script in the mounted directory, with another mount's path in `$OTHER`.
    #[track_caller]
    pub fn run_with(&self, other: &Mounted, script: &str) {
        wait_for_exit(self.shell(script).env("OTHER", &other.root).spawn().unwrap()).succeeds();
    }

    /// Runs a Python program in the mounted directory. `path` is relative to the directory `tests`.
    ///
    /// The program can import `src/mount/checks.py`, where this mount is `FIRST` and `other` is
    /// `SECOND`.
    #[track_caller]
    pub fn run_python(&self, other: &Mounted, path: &str) {
        // `-B` keeps `__pycache__` out of the source tree.
        self.run_with(
            other,
            &format!(r#"PYTHONPATH="$TESTS/src/mount" python3 -B "$TESTS/{path}""#),
        );
    }

    /// Starts a program that writes a file, and keeps it open until the test waits for the program.
    ///
    /// The test cannot keep the file open itself. Any program that another test starts would
    /// inherit and close the descriptor, and each close writes the file back to the cluster.
    pub fn writer(&self, name: &str, bytes: &[u8]) -> Child {
        // Use `tee`, because `dd` closes a duplicate of the descriptor when it starts.
        let script = format!("exec tee {name} >/dev/null");
        let mut child = self.shell(&script).stdin(Stdio::piped()).spawn().unwrap();
        child.stdin.as_mut().unwrap().write_all(bytes).unwrap();

        wait_until("all is written", || {
            fs::metadata(self.path(name)).is_ok_and(|file| file.len() >= bytes.len() as u64)
        });
        child
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        if matches!(self.process.try_wait(), Ok(None)) {
            signal(&self.process, Signal::TERM);
            let _ = self.process.wait();
        }
        let _ = self.cluster.command(&["umount"]).arg(&self.root).output();

        for line in self.log().lines().filter(|line| !line.starts_with("mounted on")) {
            println!("{line}");
        }
    }
}

/// Waits until a script exits.
///
/// The timeout is long: on a busy machine, git needs ten minutes for its thousands of requests.
pub fn wait_for_exit(child: Child) -> CommandResult {
    finish(child, 40 * TIMEOUT).into()
}

/// The shell function `describe DIRECTORY`, which prints a tree's attributes, checksums and ACLs.
pub const DESCRIBE: &str = r#"describe() { (cd "$1"; find . -printf '%p %y %m %U:%G %n %l %T@\n' | sort; find . -type f -exec sha256sum {} + | sort; getfacl -nRP . | sort); }
"#;

/// Parses the environment variable `name` as a number. Returns `default` if it is unset.
pub fn variable(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
}

/// Calls `round` repeatedly, each time with a new seed, while `chaos tour` injects faults.
///
/// The tour runs on the shared cluster, for as many minutes as the variable `MOUNT_MINUTES` says.
pub fn repeat_during_a_chaos_tour(round: impl Fn(u64)) {
    // The tour also stops metadata nodes, so it needs three.
    let cluster = Cluster::shared_or_start(3);
    let seed = variable("MOUNT_SEED", 1);
    let duration = format!("{}m", variable("MOUNT_MINUTES", 10));

    let mut command = executable();
    command.args(["chaos", "tour", "--seed", &seed.to_string(), "--for", &duration]);
    let mut tour =
        command.arg("--dir").arg(cluster.path()).stderr(std::io::stderr()).spawn().unwrap();

    let mut rounds = 0;
    while tour.try_wait().unwrap().is_none() {
        round(seed + rounds);
        rounds += 1;
    }

    println!("{}{rounds} rounds of all tests", wait_for_exit(tour).succeeds().stdout);
}
