//! Tests upgrades from other builds.

mod coherence;
mod incompatible_cluster;
mod previous_build;
