//! Queries of the state whose types are erased, so that the code that runs them is compiled once, and not for each query.

use super::StateView;
use dfs_core::meta::{MetadataError, StateReader};
use dfs_core::refusal::Refusal;
use futures_util::future::BoxFuture;
use std::any::Any;

/// The result of a query.
pub(super) type Found = Box<dyn Any + Send>;
/// A query that runs once, on another thread.
pub(super) type Query = Box<dyn FnOnce(&StateView) -> Result<Found, MetadataError> + Send>;
/// A query that runs again if it needs a record that is not in memory.
pub(super) type Lookup = Box<dyn Fn(&dyn StateReader) -> Result<Found, MetadataError> + Send>;
/// A running query.
pub(super) type Reading<'a> = BoxFuture<'a, Result<Found, Refusal>>;

pub(super) fn erase<T: Send + 'static>(result: Result<T, impl Into<MetadataError>>) -> Result<Found, MetadataError> {
    match result {
        Ok(found) => Ok(Box::new(found)),
        Err(error) => Err(error.into()),
    }
}

/// Undoes [`erase`].
pub(super) fn restore<T: 'static>(result: Result<Found, Refusal>) -> Result<T, Refusal> {
    Ok(*result?.downcast().expect("a query returns its own type"))
}
