//! Formats reports as JSON. docs/reference/json.md is generated from their types.

use serde::Serialize;

/// The `expect` message for serialising a report, which fails only if a map key is not a string.
const ALWAYS_JSON: &str = "reports have only text as keys";

/// Formats a report as JSON on one line, without a newline.
pub fn line(report: &impl Serialize) -> String {
    serde_json::to_string(report).expect(ALWAYS_JSON)
}

/// Formats a report as indented JSON, without a newline at the end.
pub fn indented(report: &impl Serialize) -> String {
    serde_json::to_string_pretty(report).expect(ALWAYS_JSON)
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use crate::sample::*;
    use dfs_client::report::chunk_count;

    use dfs_core::wire::metadata::FileInfo;
    use serde_json::Value;

    /// Returns the JSON that a command prints for a report.
    pub fn value(report: &impl Serialize) -> Value {
        serde_json::from_str(&line(report)).unwrap()
    }

    /// A 5 MiB blob has two chunks, and a file without data has none. An edited file has no chunk
    /// count.
    #[test]
    fn only_a_file_without_extents_has_a_number_of_chunks() {
        let single_blob_file = file_info("a", 5 << 20);
        assert_eq!(chunk_count(&single_blob_file), Some(2));
        assert_eq!(
            chunk_count(&FileInfo { blob: None, ..single_blob_file.clone() }),
            Some(0),
            "one hole"
        );
        assert_eq!(chunk_count(&FileInfo { blob: None, extents: 2, ..single_blob_file }), None);
    }
}
