//! The actors that every node runs: the listener, metrics and certificate renewal.

pub mod listener;
pub mod meter;
pub mod metrics_endpoint;
pub mod renewal_actor;
