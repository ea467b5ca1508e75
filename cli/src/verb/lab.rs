//! Commands that try the system: local clusters, the demo, faults, benchmarks and the simulator.

pub mod bench;
pub mod chaos;
pub mod cluster;
pub mod demo;
pub mod sim;
