//! Targets, and the notifications that send the feed of a directory to them. See
//! docs/internals/notifications.md.

pub mod delivery;
pub mod rule;
pub mod target;
