//! Guarantee 102 for syncs that go to a journal: they survive the death of any process.

use dfs_tests::cluster::{
    Cluster, CommandResult, add_user, build, signal, suspend, two_clusters, wait_until,
};
use dfs_tests::mirror::{allow, run, wait_for_file};
use dfs_tests::mount::{Mounted, wait_for_exit};
use dfs_tests::needs;
use rustix::process::Signal;
use std::fs;
use std::process::Child;
use std::sync::Arc;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/extended/mount/journal.py");
const NODES: [&str; 6] =
    ["metadata-1", "metadata-2", "metadata-3", "storage-1", "storage-2", "storage-3"];

/// A program of the script.
struct Program {
    name: &'static str,
    files: &'static [&'static str],
    /// It has a journal after this many acknowledged writes.
    stride: u64,
}

const SQLITE: Program = Program { name: "sqlite", files: &["db", "db-wal"], stride: 60 };
const LIBAIO: Program = Program { name: "libaio", files: &["libaio"], stride: 600 };
const IO_URING: Program = Program { name: "io_uring", files: &["io_uring"], stride: 600 };

/// Programs that sync their writes in a mount.
struct Writers {
    mount: Mounted,
    running: Vec<(Program, Child)>,
}

impl Writers {
    fn start(mount: Mounted, programs: impl IntoIterator<Item = Program>) -> Writers {
        let start = |program: Program| {
            let mut shell =
                mount.shell(&format!("exec python3 -B {SCRIPT} write {}", program.name));
            (program, shell.spawn().unwrap())
        };
        let writers = Writers { running: programs.into_iter().map(start).collect(), mount };
        writers.go_on();
        writers
    }

    /// Waits for further acknowledged writes of each program.
    fn go_on(&self) {
        let count = |program: &Program| {
            let log = self.mount.local.path().join(format!("{}.log", program.name));
            fs::metadata(log).map_or(0, |file| file.len())
        };
        let goals =
            self.running.iter().map(|(program, _)| (program, count(program) + program.stride));
        for (program, goal) in Vec::from_iter(goals) {
            wait_until(program.name, || count(program) > goal);
        }
    }

    /// Kills the mount together with these nodes.
    fn kill(&self, nodes: &[&str]) {
        let processes: Vec<_> = nodes.iter().map(|node| self.mount.cluster.process(node)).collect();
        signal(&self.mount.process, Signal::KILL);
        for process in &processes {
            rustix::process::kill_process(*process, Signal::KILL).unwrap();
        }

        // A node keeps its locks and its port until its last thread has exited.
        for process in processes {
            wait_until("the node has exited", || {
                let status = fs::read_to_string(format!("/proc/{}/status", process.as_raw_pid()));
                status
                    .map_or(true, |text| text.contains("zombie") && text.contains("Threads:\t1\n"))
            });
        }
    }

    /// Checks that the files that `read` returns have every acknowledged write.
    fn check(self, read: impl Fn(&Mounted, &str) -> Vec<u8>) {
        let local = self.mount.local.path();
        for (program, process) in self.running {
            wait_for_exit(process);
            for name in program.files {
                fs::write(local.join(name), read(&self.mount, name)).unwrap();
            }

            let mut check = build("python3");
            check.args([SCRIPT, "check", program.name]).env("LOCAL", local);
            print!("{}", CommandResult::run(check).succeeds().stdout);
        }
    }
}

/// Returns true unless the system forbids io_uring, as containers usually do.
fn has_io_uring() -> bool {
    let setup = "import ctypes as c; exit(c.CDLL(None).syscall(425, 1, (c.c_int * 30)()) < 0)";
    let is_allowed = build("python3").args(["-c", setup]).status().unwrap().success();
    if !is_allowed {
        dfs_tests::cluster::skip("io_uring is not allowed");
    }
    is_allowed
}

fn has_replayed(cluster: &Cluster, nodes: &[&str]) -> bool {
    let log = |node| cluster.launcher(&["logs", node, "--lines", "9999"]).succeeds().stdout;
    nodes.iter().any(|node| log(node).contains("replayed a journal"))
}

#[test]
fn synced_writes_survive_the_death_of_the_mount_of_nodes_and_of_all_at_once() {
    needs!("python3");
    let cluster = Arc::new(Cluster::start(3, 3));
    let has_io_uring = has_io_uring();
    let start = || {
        let programs = [SQLITE, LIBAIO].into_iter().chain(has_io_uring.then_some(IO_URING));
        Writers::start(Mounted::new(Arc::clone(&cluster), &[]), programs)
    };

    for victims in [&[][..], &NODES] {
        let writers = start();
        writers.kill(victims);
        // `restart` would wait for a leader before the second metadata node has started.
        if !victims.is_empty() {
            cluster.launcher(&["up", "-d"]).succeeds();
        }
        writers.check(Mounted::stored);
    }

    let writers = start();
    for node in [cluster.leader().as_str(), "storage-1", "storage-2"] {
        cluster.launcher(&["kill", node]).succeeds();
        writers.go_on();
        cluster.launcher(&["restart", node]).succeeds();
    }
    writers.go_on();
    writers.kill(&["storage-3"]);
    cluster.launcher(&["up", "-d"]).succeeds();
    writers.check(Mounted::stored);

    assert!(has_replayed(&cluster, &NODES[..3]), "no journal was used");
}

#[test]
fn a_withdrawal_names_the_journal_that_it_could_not_close() {
    needs!("python3");
    let cluster = Arc::new(Cluster::start(1, 1));
    let client_file = add_user(&cluster, "guest");
    let options = ["--cluster", client_file.to_str().unwrap()];
    let node = cluster.process("storage-1");

    // A mount returns its journal whenever the node is slow, so a round may find none.
    wait_until("a withdrawal names a journal", || {
        let mount = Mounted::start(Arc::clone(&cluster), "home/guest".to_owned(), &options);
        let writers = Writers::start(mount, [LIBAIO]);
        writers.kill(&[]);

        suspend(node);
        let result = cluster.run(&["users", "disable", "guest"]);
        rustix::process::kill_process(node, Signal::CONT).unwrap();

        writers.check(Mounted::stored);
        cluster.run(&["users", "enable", "guest"]).succeeds();
        result.succeeds().stderr.contains("waits for storage-1")
    });
}

#[test]
fn a_mirror_gets_the_synced_writes_of_a_dead_mount() {
    needs!("python3");
    let [source, target] = two_clusters();
    run(&source, "mkdir projects").succeeds();
    let invitation = allow(&source, "site-b");
    let source = Arc::new(source);

    let mount = Mounted::start(Arc::clone(&source), "projects".to_owned(), &[]);
    let writers = Writers::start(mount, [LIBAIO]);
    writers.kill(&[]);

    // The first round is the first reader of the file.
    run(&target, &format!("mirror add projects --from {invitation}")).succeeds();
    wait_for_file(&target, "libaio");
    writers.check(|_, name| target.get(&format!("projects/{name}")));
    assert!(has_replayed(&source, &NODES[..1]), "no journal was used");
}
