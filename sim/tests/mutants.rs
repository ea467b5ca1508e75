//! Tests that every mutant still applies to the code. `scripts/mutants` runs them.

use std::path::Path;
use std::process::{Command, Output};

fn mutants(arguments: &[&str]) -> Output {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scripts/mutants");
    Command::new(script).args(arguments).output().expect("bash is there")
}

/// Each mutant, a patch that plants a bug on purpose, still applies to the source.
#[test]
fn every_mutant_fits_the_code() {
    let output = mutants(&["--check"]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// `--list` describes each mutant, a patch that plants a bug, in a full sentence.
#[test]
fn every_mutant_has_a_sentence() {
    let output = mutants(&["--list"]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let listing = String::from_utf8(output.stdout).expect("the list is text");
    assert!(listing.lines().count() >= 8, "{listing}");
    for line in listing.lines() {
        assert!(line.ends_with('.') && line.split_whitespace().count() > 3, "{line}");
    }
}

#[test]
fn an_unknown_mutant_is_refused() {
    let output = mutants(&["no-such-mutant"]);
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&output.stderr).contains("no-such-mutant"));
}
