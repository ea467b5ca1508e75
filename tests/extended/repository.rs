//! Keeps stray files and secrets out of the repository.
//!
//! These tests read git's index, so they ignore the files that a developer has not added.

use dfs_tests::cluster::{CommandResult, build};
use dfs_tests::document::root;
use dfs_tests::s3::is_skipped;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// Every file and folder in the root.
const ROOT_ENTRIES: &str = ".cargo .ci .github .gitignore CHANGELOG.md CONTRIBUTING.md Cargo.lock \
    Cargo.toml LICENSE README.md SECURITY.md actors book.toml cli client clippy.toml core \
    deny.toml docs engine interfaces machine metadata nodes packaging rust-toolchain.toml rustfmt.toml \
    scripts sim support tests tools transport";

/// The folders whose keys protect nothing.
const TEST_DATA: [&str; 2] = ["tests/data/", "support/formats/recorded/"];

/// Matches a private key in PEM, or an invitation, which contains one.
const SECRET: &str = "-----BEGIN [A-Z ]*PRIVATE KEY|dfs1-[A-Za-z0-9_-]{100}";

fn git(repository: &Path, arguments: &[&str]) -> CommandResult {
    let mut git = build("git");
    // A git hook sets these, and they would override the directory.
    git.env_remove("GIT_DIR").env_remove("GIT_INDEX_FILE").env_remove("GIT_WORK_TREE");
    git.args(arguments).current_dir(repository);
    CommandResult::run(git)
}

/// Returns the files with a secret, except those of the test data.
fn files_with_secrets(repository: &Path) -> Vec<String> {
    let search = git(repository, &["grep", "--cached", "--name-only", "-E", "-e", SECRET]);
    // The exit code 1 means that nothing matched.
    assert!(search.code <= 1, "{}", search.stderr);

    let is_test_data = |path: &str| TEST_DATA.iter().any(|folder| path.starts_with(folder));
    search.stdout.lines().filter(|path| !is_test_data(path)).map(str::to_owned).collect()
}

#[test]
fn the_root_has_only_known_files() {
    if is_skipped(&["git rev-parse"]) {
        return;
    }

    let paths = git(&root(), &["ls-files", "-z"]).succeeds().stdout;
    let entries: BTreeSet<&str> =
        paths.split_terminator('\0').filter_map(|path| path.split('/').next()).collect();
    let known_entries: BTreeSet<&str> = ROOT_ENTRIES.split_whitespace().collect();

    let differences = &entries ^ &known_entries;
    assert!(differences.is_empty(), "the root and ROOT_ENTRIES differ in {differences:?}");
}

#[test]
fn only_the_test_data_has_keys() {
    if is_skipped(&["git rev-parse"]) {
        return;
    }

    assert_eq!(files_with_secrets(&root()), Vec::<String>::new());
}

#[test]
fn the_search_finds_each_kind_of_key() {
    if is_skipped(&["git --version"]) {
        return;
    }

    let pem = |label: &str| format!("key = \"\"\"\n-----BEGIN {label}-----\nAAAA\n");
    let repository = tempfile::tempdir().unwrap();
    for (path, text) in [
        ("docs/ca.pem", pem("CERTIFICATE")),
        ("docs/client.toml", pem("PRIVATE KEY")),
        ("docs/invitation", format!("dfs-cli join dfs1-{}", "A".repeat(400))),
        ("tests/data/client.toml", pem("PRIVATE KEY")),
        ("tests/tls.key", format!("\0{}", pem("RSA PRIVATE KEY"))),
    ] {
        let file = repository.path().join(path);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, text).unwrap();
    }
    git(repository.path(), &["init"]).succeeds();
    git(repository.path(), &["add", "--force", "."]).succeeds();

    let expected = ["docs/client.toml", "docs/invitation", "tests/tls.key"];
    assert_eq!(files_with_secrets(repository.path()), expected);
}
