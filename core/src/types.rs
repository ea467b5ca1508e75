//! The basic value types: ids, file names, sizes, times, byte ranges and checksums, and the names
//! of background tasks.

pub mod backup;
pub mod checksum;
pub mod id;
pub mod job;
pub mod mask;
pub mod name;
pub mod position;
pub mod range;
pub mod task;
pub mod time;
pub mod traffic;
pub mod unit;
