//! Tests that concern all commands.

mod json_manual;
