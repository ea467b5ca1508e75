//! Tests upgrades from other builds.

mod previous_build;
