//! Commands that show and administer a running cluster.

pub mod abandon;
pub mod dashboard;
pub mod df;
pub mod erasure;
pub mod events;
pub mod fsck;
pub mod locks;
pub mod meta;
pub mod mirror;
pub mod nodes;
pub mod notify;
pub mod rebalance;
pub mod scans;
pub mod settings;
pub mod status;
pub mod top;
pub mod upgrade;
pub mod why;
