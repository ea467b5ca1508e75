//! Checks the rules for dependencies: which crates may use each other, and that there is only one TLS library.

use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

/// For each crate of this project, the other crates that it may use.
const ALLOWED: &[(&str, &[&str])] = &[
    ("dfs-core", &[]),
    ("dfs-transport", &["dfs-core"]),
    ("dfs-actors", &["dfs-core", "dfs-transport"]),
    ("dfs-client", &["dfs-core", "dfs-transport"]),
    ("dfs-mount", &["dfs-core", "dfs-transport", "dfs-client"]),
    ("dfs-nodes", &["dfs-core", "dfs-transport", "dfs-actors", "dfs-client"]),
    ("dfs-cli", &["dfs-core", "dfs-transport", "dfs-client", "dfs-mount", "dfs-nodes"]),
    ("dfs-sim", &["dfs-core", "dfs-transport", "dfs-actors", "dfs-client", "dfs-nodes"]),
    ("dfs-tests", &["dfs-core", "dfs-transport", "dfs-actors", "dfs-client", "dfs-nodes", "dfs-cli"]),
];

/// For each of these libraries, the only crates that may use it.
const OWNERS: &[(&str, &[&str])] = &[
    ("openraft", &["dfs-actors"]),
    ("ractor", &["dfs-actors"]),
    ("fjall", &["dfs-actors"]),
    ("fuser", &["dfs-mount"]),
    ("rcgen", &["dfs-transport"]),
    ("clap", &["dfs-cli", "dfs-sim"]),
];

/// Libraries that `dfs-core` must not use, because it must not do I/O or use random numbers.
const FORBIDDEN_IN_CORE: &[&str] = &["tokio", "quinn", "futures-util", "getrandom", "rand", "rustix"];

fn metadata() -> Value {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let output = Command::new(cargo)
        .args(["metadata", "--format-version", "1", "--no-deps", "--locked", "--offline"])
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).expect("cargo metadata is JSON")
}

/// Returns the dependencies of each crate in this project, except those that only its tests use.
fn dependencies(metadata: &Value) -> BTreeMap<String, BTreeSet<String>> {
    let packages = metadata["packages"].as_array().expect("packages");
    let ours = packages.iter().filter(|package| package["source"].is_null());
    ours.map(|package| {
        let dependencies = package["dependencies"].as_array().expect("dependencies");
        let names = dependencies
            .iter()
            .filter(|dependency| dependency["kind"].is_null() || package["name"] == "dfs-tests")
            .map(|dependency| dependency["name"].as_str().expect("a name").to_owned());
        (package["name"].as_str().expect("a name").to_owned(), names.collect())
    })
    .collect()
}

#[test]
fn crates_use_only_the_crates_they_may() {
    let dependencies = dependencies(&metadata());
    let names: Vec<&str> = dependencies.keys().map(String::as_str).collect();
    let mut known: Vec<&str> = ALLOWED.iter().map(|(name, _)| *name).collect();
    known.sort_unstable();
    assert_eq!(names, known, "every crate of the workspace is listed");
    for (name, allowed) in ALLOWED {
        let ours = dependencies[*name].iter().filter(|dependency| dependency.starts_with("dfs-"));
        for dependency in ours {
            assert!(allowed.contains(&dependency.as_str()), "{name} must not use {dependency}");
        }
    }
    for (library, owners) in OWNERS {
        let users: Vec<&String> =
            dependencies.iter().filter(|(_, uses)| uses.contains(*library)).map(|(name, _)| name).collect();
        assert_eq!(users, *owners, "only {owners:?} may use {library}");
    }
    for library in FORBIDDEN_IN_CORE {
        assert!(!dependencies["dfs-core"].contains(*library), "dfs-core must not use {library}");
    }
}

/// Checks the lock file, which contains every package that any feature or platform can use.
#[test]
fn there_is_one_tls_provider() {
    let lock = include_str!("../../Cargo.lock");
    let has = |name: &str| lock.lines().any(|line| line == format!("name = \"{name}\""));
    assert!(has("ring"), "ring is the provider");
    for other in ["aws-lc-rs", "aws-lc-sys", "aws-lc-fips-sys", "openssl", "openssl-sys", "native-tls", "boring"] {
        assert!(!has(other), "{other} must not be a dependency");
    }
}

/// The engine must not depend on actors, so that it can be tested, simulated and replaced without them.
#[test]
fn the_engine_does_not_use_actors() {
    let engine = Path::new(env!("CARGO_MANIFEST_DIR")).join("../actors/src/engine");
    let mut directories = vec![engine.clone()];
    let mut files_read = 0;
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(&directory).expect("the engine's directory is readable") {
            let path = entry.expect("an entry").path();
            if path.is_dir() {
                directories.push(path);
                continue;
            }
            files_read += 1;
            let text = std::fs::read_to_string(&path).expect("source text");
            for (number, line) in text.lines().enumerate() {
                let place = || format!("{}:{}: {line}", path.display(), number + 1);
                assert!(!line.contains("ractor"), "{}", place());
                let outside = line
                    .split("crate::")
                    .skip(1)
                    .find(|path| !["engine", "meter"].iter().any(|allowed| path.starts_with(allowed)));
                assert!(outside.is_none(), "{}", place());
            }
        }
    }
    assert!(files_read > 20, "the engine is in another directory");
}
