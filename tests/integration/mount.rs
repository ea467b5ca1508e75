//! Tests guarantees 102 to 106 and 111: the cluster as a directory, with the real kernel.

mod commands;
mod csi;
mod erasure;
mod faults;
mod locks;
mod programs;
mod semantics;
mod sharing;
mod snapshots;
