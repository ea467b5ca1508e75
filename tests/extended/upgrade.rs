//! Tests upgrades from other builds.

mod coherence;
mod previous_build;
