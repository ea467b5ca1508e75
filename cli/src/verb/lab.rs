//! Commands for trying out and testing the system: local clusters, the demo, fault injection,
//! benchmarks and the simulator.

pub mod bench;
pub mod chaos;
pub mod cluster;
pub mod demo;
pub mod sim;
