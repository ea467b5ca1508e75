//! Tests the commands of `dfs-sim`.

#![cfg(simulator)]

use serde_json::Value;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

const PROGRAM: &str = env!("CARGO_BIN_EXE_dfs-sim");

/// The exit code and output of a finished `dfs-sim` process.
struct RunOutput {
    code: Option<i32>,
    stdout: String,
    stderr: String,
}

impl From<Output> for RunOutput {
    fn from(output: Output) -> RunOutput {
        RunOutput {
            code: output.status.code(),
            stdout: String::from_utf8(output.stdout).expect("text"),
            stderr: String::from_utf8(output.stderr).expect("text"),
        }
    }
}

impl RunOutput {
    /// Parses stdout, which must be a single line of JSON.
    fn json(&self) -> Value {
        assert_eq!(self.stdout.lines().count(), 1, "one line: {}\n{}", self.stdout, self.stderr);
        serde_json::from_str(&self.stdout).expect("JSON")
    }
}

/// Runs a command line in `directory`.
fn run_in(directory: &Path, line: &str) -> RunOutput {
    let output =
        Command::new(PROGRAM).args(line.split_whitespace()).current_dir(directory).output();
    output.expect("the simulator starts").into()
}

/// Runs a command line in a new temporary directory.
fn run(line: &str) -> RunOutput {
    run_in(tempfile::tempdir().expect("a directory").path(), line)
}

#[test]
fn a_successful_run_prints_one_page() {
    let output = run("run seams --seed 3");
    assert_eq!((output.code, output.stderr.as_str()), (Some(0), ""));
    for line in ["scenario      seams", "seed          3", "trace         ", "\npassed\n"] {
        assert!(output.stdout.contains(line), "{line} is not in\n{}", output.stdout);
    }
}

#[test]
fn scenarios_can_be_skipped() {
    let names = dfs_sim::scenario::scripted::ScriptedScenario::all()
        .iter()
        .map(dfs_sim::scenario::scripted::ScriptedScenario::name)
        .collect::<Vec<_>>();
    let others: Vec<&str> = names.into_iter().filter(|name| *name != "listing").collect();
    assert_eq!(
        run(&format!("scenarios --skip {}", others.join(" "))).stdout,
        "1 of 1 scenarios succeeded\n"
    );
    assert_eq!(run("scenarios --skip no-such-scenario").code, Some(2));
}

#[test]
fn the_commands_of_the_readme_succeed() {
    let lines = include_str!("../../README.md").lines();
    let commands: Vec<&str> =
        lines.filter_map(|line| Some(line.split_once("-p dfs-sim -- ")?.1)).collect();
    assert!(!commands.is_empty());

    for command in commands {
        let output = run(command);
        assert_eq!(output.code, Some(0), "{command}\n{}\n{}", output.stdout, output.stderr);
    }
}

#[test]
fn a_run_prints_one_line_of_json() {
    let json = run("run --scenario seams --seed 3 --json").json();
    for key in [
        "scenario",
        "seed",
        "build",
        "held",
        "virtual_ms",
        "wall_ms",
        "events",
        "packets",
        "packet_bytes",
        "trace",
        "operations",
        "faults",
        "recoveries",
        "invariants",
        "failure",
    ] {
        assert!(json.get(key).is_some(), "{key} is not in {json}");
    }

    // `held` means that the run passed.
    assert_eq!(
        (&json["held"], &json["scenario"], &json["seed"]),
        (&true.into(), &"seams".into(), &3.into())
    );
}

#[test]
fn every_kind_of_failure_has_its_exit_code() {
    for (scenario, kind, code) in [
        ("fail-correctness", "correctness", 1),
        ("fail-liveness", "liveness", 3),
        ("fail-endless", "liveness", 3),
        ("fail-error", "crash", 4),
        ("fail-panic", "crash", 4),
        ("fail-task-panic", "crash", 4),
        ("fail-stuck --wall-limit 2", "crash", 4),
        ("leak-task", "crash", 4),
    ] {
        let output = run(&format!("run --json --seed 5 --scenario {scenario}"));
        let json = output.json();
        assert_eq!(output.code, Some(code), "{scenario}: {}", output.stderr);
        assert_eq!(
            (&json["held"], &json["failure"]["kind"]),
            (&false.into(), &kind.into()),
            "{scenario}"
        );
        // Each `fail-` scenario records 30 operations and one fault before it fails.
        if scenario.starts_with("fail-") {
            assert_eq!(
                json["operations"]["count"]["done"], 30,
                "{scenario}: a failed run has counts"
            );
            assert_eq!(json["faults"]["proof"], 1);
        }
    }
}

#[test]
fn a_failure_is_explained_and_its_trace_is_saved() {
    let directory = tempfile::tempdir().expect("a directory");
    let output = run_in(directory.path(), "run --scenario fail-correctness --seed 7");
    assert!(
        output.stdout.ends_with("FAILED: correctness: the proof is right: it says \"no\"\n"),
        "{}",
        output.stdout
    );
    for text in [
        "correctness failure of seed 7 of fail-correctness, build ",
        "broken   the proof is right",
        "detail   it says \"no\"",
        "replay   dfs-sim replay --scenario fail-correctness --seed 7 --build ",
        "dfs-sim-fail-correctness-7.trace",
    ] {
        assert!(output.stderr.contains(text), "{text} is not in\n{}", output.stderr);
    }
    assert_eq!(output.stderr.matches("\"quoted\"").count(), 20, "the last lines are shown");

    let trace = std::fs::read_to_string(directory.path().join("dfs-sim-fail-correctness-7.trace"))
        .expect("a trace");
    assert_eq!(trace.lines().count(), 30, "the whole trace is saved");

    // `--trace` selects another file for the trace.
    let output = run_in(directory.path(), "run --scenario fail-liveness --seed 7 --trace here");
    assert!(output.stderr.contains("  trace    here\n"), "{}", output.stderr);
    let trace = std::fs::read_to_string(directory.path().join("here")).expect("a trace");
    assert_eq!(trace.lines().count(), 30);
    assert!(!directory.path().join("dfs-sim-fail-liveness-7.trace").exists());
}

#[test]
fn an_unknown_scenario_lists_the_known_ones_and_runs_nothing() {
    for command in [
        "run nonsense",
        "run --scenario nonsense",
        "replay --seed 1 --scenario nonsense",
        "sweep --seeds 0..9 --scenario nonsense",
    ] {
        let output = run(command);
        assert_eq!(output.code, Some(2));
        assert!(
            output
                .stderr
                .contains("there is no scenario \"nonsense\"; there are: random, machines, idle, "),
            "{}",
            output.stderr
        );
    }

    assert_eq!(run("walk").code, Some(2));
    assert_eq!(run("sweep --seeds 5..").code, Some(2));
}

/// Extracts the trace hash from a run's output.
fn hash(page: &str) -> &str {
    let line = page
        .lines()
        .find(|line| line.starts_with("trace  "))
        .unwrap_or_else(|| panic!("no hash in\n{page}"));
    line.trim_start_matches("trace").trim()
}

#[test]
fn the_replay_line_of_a_failure_replays_it_to_the_same_trace() {
    let failed_run = run("run --json --scenario fail-liveness --seed 11").json();
    let line = failed_run["failure"]["replay"].as_str().expect("a command");
    let replay = run(line.strip_prefix("dfs-sim ").expect("a command of this program"));

    // Exit code 3 is a liveness failure. The scenario records 30 `count` operations before it
    // fails.
    assert_eq!(replay.code, Some(3));
    assert_eq!(hash(&replay.stderr), failed_run["trace"]);
    assert!(!replay.stderr.contains("warning"), "{}", replay.stderr);
    assert_eq!(replay.stdout.matches(" count ").count(), 30);

    // Naming another build only adds a warning.
    let other_build = run("replay --scenario fail-liveness --seed 11 --build another");
    assert!(
        other_build.stderr.starts_with("warning: the seed failed on build another, and this is")
    );
    assert_eq!(hash(&other_build.stderr), failed_run["trace"]);
}

#[test]
fn a_log_filter_does_not_change_the_run() {
    let command = "replay --scenario parts-are-freed --seed 1 --until 5s";
    let with_filter = run(&format!("{command} --log warn"));
    assert_eq!(hash(&with_filter.stderr), hash(&run(command).stderr));
}

#[test]
fn a_replay_shows_the_logs_of_nodes_without_changing_the_run() {
    let output = run("run --json --scenario files --seed 2");
    let full_replay = run("replay --scenario files --seed 2 --packets");
    assert_eq!(
        hash(&full_replay.stderr),
        output.json()["trace"],
        "packets and debug lines are shown without changing the run"
    );

    // The columns of a line are the time, the node, the actor or event, and the text.
    let lines: Vec<Vec<&str>> =
        full_replay.stdout.lines().map(|line| line.split_whitespace().collect()).collect();
    assert!(lines.iter().any(|line| line[2] == "send"));
    let has_log_line = |node: &str, actor: &str, text: &str| {
        lines.iter().any(|line| {
            line[1] == node && line[2] == actor && line[3..].join(" ").starts_with(text)
        })
    };
    assert!(
        has_log_line("storage-1", "HeartbeatActor", "info: registered with the cluster"),
        "{}",
        full_replay.stdout
    );
    let message = "info: storage node 1 changed from unknown to alive";
    assert!(["metadata-1", "metadata-2", "metadata-3"].iter().any(|node| has_log_line(
        node,
        "NodeWatcher",
        message
    )));

    let partial_replay =
        run("replay --scenario files --seed 2 --only storage-1,NodeWatcher --until 8s");
    assert!(
        partial_replay.stderr.contains("passed until it was ended at 8.0 s"),
        "{}",
        partial_replay.stderr
    );
    assert_eq!(partial_replay.code, Some(0));
    assert!(partial_replay.stdout.lines().count() > 1);
    for line in partial_replay.stdout.lines() {
        assert!(line.contains("storage-1") || line.contains("NodeWatcher"), "{line}");
        assert!(
            line.split_whitespace().next().expect("a time").parse::<f64>().expect("a time") <= 8.0
        );
    }
}

#[test]
fn a_sweep_resumes_from_its_log_and_lists_failures() {
    let directory = tempfile::tempdir().expect("a directory");
    let sweep =
        |line: &str| run_in(directory.path(), &format!("sweep --log log --json {line}")).json();

    // `held` counts the seeds that passed. `--twice 50` runs every second seed a second time.
    let first = sweep("--seeds 0..3 --scenario seams --twice 50");
    assert_eq!(
        (&first["seeds"], &first["held"], &first["resumed"], &first["repeated"]),
        (&3.into(), &3.into(), &0.into(), &1.into())
    );

    let second = sweep("--seeds 0..5 --scenario seams");
    assert_eq!(
        (&second["seeds"], &second["held"], &second["resumed"]),
        (&5.into(), &5.into(), &3.into())
    );

    let log = std::fs::read_to_string(directory.path().join("log")).expect("a log");
    let mut seeds: Vec<u64> = log
        .lines()
        .map(|line| {
            serde_json::from_str::<Value>(line).expect("JSON")["seed"].as_u64().expect("a seed")
        })
        .collect();
    seeds.sort_unstable();
    assert_eq!(seeds, [0, 1, 2, 3, 4], "no seed runs twice");

    let failed_sweep =
        run_in(directory.path(), "sweep --log log --seeds 0..2 --scenario fail-correctness");
    assert_eq!(failed_sweep.code, Some(1));
    for text in [
        "\nfailed        2\n  correctness 2\n",
        "\nseed 1: correctness: the proof is right",
        "  replay   dfs-sim replay --scenario fail-correctness --seed 1 --build ",
    ] {
        assert!(failed_sweep.stdout.contains(text), "{text} is not in\n{}", failed_sweep.stdout);
    }
}

#[test]
fn an_interrupted_sweep_keeps_its_log_and_ends_its_processes() {
    let directory = tempfile::tempdir().expect("a directory");
    let child = Command::new(PROGRAM)
        .args(["sweep", "--minutes", "9", "--scenario", "seams", "--log", "log", "--jobs", "2"])
        .current_dir(directory.path())
        .stdout(Stdio::piped())
        .spawn()
        .expect("the simulator starts");

    // Wait until the sweep has logged two runs.
    #[allow(clippy::disallowed_methods, reason = "processes run in real time")]
    let deadline = Instant::now() + Duration::from_secs(60);
    let log = directory.path().join("log");
    while std::fs::read_to_string(&log).unwrap_or_default().lines().count() < 2 {
        #[allow(clippy::disallowed_methods, reason = "processes run in real time")]
        std::thread::sleep(Duration::from_millis(20));
        #[allow(clippy::disallowed_methods, reason = "processes run in real time")]
        let now = Instant::now();
        assert!(now < deadline, "the sweep makes progress");
    }

    let kill_status =
        Command::new("kill").args(["-INT", &child.id().to_string()]).status().expect("kill runs");
    assert!(kill_status.success());

    let output = RunOutput::from(child.wait_with_output().expect("it ends"));
    assert_eq!(output.code, Some(130));
    assert!(output.stdout.ends_with("\ninterrupted\n"), "{}", output.stdout);
}

/// `list` hides the scenarios that fail on purpose to test the simulator itself.
#[test]
fn the_list_has_no_scenarios_that_test_the_simulator() {
    let listing = run("list");
    assert!(listing.stdout.contains("  A random cluster with random users"), "{}", listing.stdout);
    assert!(!listing.stdout.contains("fail-") && !listing.stdout.contains("leak-"));

    let json = run("list --json").json();
    assert!(
        json["scenarios"]["random"].is_string()
            && json["faults"].is_object()
            && json["invariants"].is_object()
    );
}
