//! What every node runs: the supervisor, the listener, and the metrics.

pub mod listener;
pub mod meter;
pub mod metrics_endpoint;
pub mod seat;
pub mod supervisor;
