//! Type-erased queries of the metadata state.
//!
//! Erasing the types lets the code that runs queries be compiled once, instead of once per query.

use super::StateView;
use dfs_core::model::refusal::Refusal;
use dfs_metadata::{MetadataError, StateReader};
use futures_util::future::BoxFuture;
use std::any::Any;

/// The type-erased result of a query.
pub(super) type QueryOutput = Box<dyn Any + Send>;
/// A query that runs once, on another thread.
pub(super) type Query = Box<dyn FnOnce(&StateView) -> Result<QueryOutput, MetadataError> + Send>;
/// A query that runs again if it needs a record that is not in memory.
pub(super) type Lookup = Box<dyn Fn(&dyn StateReader) -> Result<QueryOutput, MetadataError> + Send>;
/// A running query.
pub(super) type Reading<'a> = BoxFuture<'a, Result<QueryOutput, Refusal>>;

/// A read of either kind.
pub(super) enum StateRead {
    Query(Query),
    Lookup(Lookup),
}

/// Creates each attempt of a read that may have to run again.
pub(super) type RepeatableRead = Box<dyn Fn() -> StateRead + Send>;

/// Erases the type of a query that may read many records.
pub(super) fn scan<T: Send + 'static, E: Into<MetadataError>>(
    read: impl FnOnce(&StateView) -> Result<T, E> + Send + 'static,
) -> StateRead {
    StateRead::Query(Box::new(move |view| erase(read(view))))
}

/// Erases the type of a query that reads a few records.
pub(super) fn lookup<T: Send + 'static, E: Into<MetadataError>>(
    read: impl Fn(&dyn StateReader) -> Result<T, E> + Send + 'static,
) -> StateRead {
    StateRead::Lookup(Box::new(move |view| erase(read(view))))
}

/// Boxes a query's result to erase its type.
pub(super) fn erase<T: Send + 'static>(
    result: Result<T, impl Into<MetadataError>>,
) -> Result<QueryOutput, MetadataError> {
    match result {
        Ok(value) => Ok(Box::new(value)),
        Err(error) => Err(error.into()),
    }
}

/// Downcasts a type-erased query result to its original type `T`.
pub(super) fn restore<T: 'static>(result: Result<QueryOutput, Refusal>) -> Result<T, Refusal> {
    Ok(*result?.downcast().expect("a query returns its own type"))
}

/// Like [`restore`], for a result that may be absent.
pub(super) fn restore_optional<T: 'static>(
    result: Result<Option<QueryOutput>, Refusal>,
) -> Result<Option<T>, Refusal> {
    result.transpose().map(restore).transpose()
}
