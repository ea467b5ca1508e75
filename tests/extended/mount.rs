//! Guarantees 102 to 106 and 111: the cluster mounted through the real kernel.
//!
//! `docs/reference/posix.md` names the test for each behaviour that it documents.

mod archives;
mod buckets;
mod certificates;
mod commands;
mod copying;
mod costs;
mod csi;
mod delegations;
mod erasure;
mod faults;
mod identity;
mod interfaces;
mod leases;
mod locks;
mod matrix;
mod model;
mod names;
mod ordering;
mod overlap;
mod panics;
mod people;
mod privacy;
mod programs;
mod quotas;
mod random_writes;
mod renames;
mod rights;
mod semantics;
mod sharing;
mod snapshots;
mod startup;
mod substitutes;
mod times;
mod write_back;
