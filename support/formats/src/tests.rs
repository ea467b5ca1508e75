use super::*;
use serde::Deserialize;

/// Returns the catalog lines of a message that nests an enum with these variants.
macro_rules! lines {
    ($($variants:tt)+) => {{
        #[derive(Serialize, Deserialize)]
        enum Inner { $($variants)+ }
        let mut catalog = Catalog::default();
        catalog.message::<Result<u8, Vec<Option<Inner>>>>("message");
        catalog.lines
    }};
}

/// Returns the first line of each difference from the released type, without the advice.
fn differences(current_lines: &Lines) -> Vec<String> {
    let mut messages = recorded::differences(&lines!(A, B { x: u32, y: u32 }), current_lines);
    // The last message is the advice.
    messages.pop();
    messages.iter().map(|difference| difference.lines().next().unwrap().to_owned()).collect()
}

#[test]
fn a_field_that_is_swapped_widened_added_or_removed_is_a_change() {
    // `differences` compares an enum with the released one, which has exactly these variants.
    assert!(differences(&lines!(A, B { x: u32, y: u32 })).is_empty());
    for current_lines in [
        lines!(A, B { y: u32, x: u32 }),
        lines!(A, B { x: u32, y: u64 }),
        lines!(A, B { x: u32, y: u32, z: bool }),
        lines!(A, B { x: u32 }),
    ] {
        assert_eq!(differences(&current_lines), ["changed: type Inner::B"]);
    }
}

/// Appending a variant to the released enum `A, B` is compatible. Inserting or removing one is not.
#[test]
fn only_a_variant_at_the_end_leaves_the_stored_lines_unchanged() {
    assert_eq!(differences(&lines!(A, B { x: u32, y: u32 }, C)), ["new: type Inner::C"]);
    assert_eq!(
        differences(&lines!(A, C, B { x: u32, y: u32 })),
        ["changed: type Inner::B", "new: type Inner::C"]
    );
    assert_eq!(differences(&lines!(A)), ["removed: type Inner::B"]);
}
