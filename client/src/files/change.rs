//! Changes names, attributes and contents, after the deferred changes that they must follow.

mod facts;
mod names;
pub(crate) mod removal;
pub(crate) mod writer;
