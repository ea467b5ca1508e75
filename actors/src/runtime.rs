//! What every node runs: the listener, the metrics, and the renewal of its certificate.

pub mod listener;
pub mod meter;
pub mod metrics_endpoint;
pub mod renewal_actor;
