//! Tests of `dfs-bench`. Run them with `cargo test -p dfs-bench --test extended`.

#[allow(dead_code, reason = "the simulator uses the rest")]
#[path = "../../../metadata/tests/consistency/checker.rs"]
mod checker;
mod program;
mod synthetic;
