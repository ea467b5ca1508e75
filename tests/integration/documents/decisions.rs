//! Checks that the index of the decision records is complete and up to date.

use super::root;
use std::fs;

#[test]
fn the_index_lists_every_decision_record_with_its_status() {
    let directory = root().join("docs/adr");
    let index = fs::read_to_string(directory.join("README.md")).unwrap();

    for entry in fs::read_dir(&directory).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        if name == "README.md" {
            continue;
        }

        let record = fs::read_to_string(directory.join(&name)).unwrap();
        let status = ["Accepted", "Amended"]
            .into_iter()
            .find(|status| record.contains(&format!("**Status.** {status}")))
            .unwrap_or_else(|| panic!("{name} has no status"));

        // A record's file name starts with its four-digit number.
        let first_cell = format!("| [{}]({name}) |", &name[..4]);
        let is_listed = index
            .lines()
            .any(|row| row.starts_with(&first_cell) && row.contains(&format!("| {status}")));
        assert!(is_listed, "docs/adr/README.md must list {name} as {status}");
    }
}
