//! The checks that decide whether a run has passed: invariants, the oracle and linearizability.

pub(crate) mod backups;
pub(crate) mod claims;
#[path = "../../metadata/tests/consistency/checker.rs"]
pub(crate) mod consistency;
pub(crate) mod data_layout;
pub(crate) mod final_checks;
pub(crate) mod freshness;
pub(crate) mod history;
pub(crate) mod invariant;
pub(crate) mod linearizability;
pub(crate) mod oracle;
pub(crate) mod parity;
pub(crate) mod references;
pub(crate) mod scans;
pub(crate) mod verdict;
