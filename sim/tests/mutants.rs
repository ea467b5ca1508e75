//! Tests that every mutant still applies to the code. `scripts/mutants` runs them.

use std::path::Path;
use std::process::Command;

#[test]
fn every_mutant_fits_the_code() {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scripts/mutants");
    let output = Command::new(script).arg("--check").output().expect("bash is there");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
