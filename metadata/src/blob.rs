//! Blobs and the replicas of their chunks. Nothing here knows names or files.

pub mod allocation;
pub mod charge;
pub mod completion;
pub mod freed;
pub mod generation;
pub mod group_index;
pub mod locations;
pub mod proof;
pub mod report;
pub mod uses;
