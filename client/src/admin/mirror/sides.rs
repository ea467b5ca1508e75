//! Pairs of values and of requests, one for each side of a mirror.

use super::MirrorError;
use crate::files::error::ClientError;

/// One value for the source, and one for the target.
#[derive(Clone, Copy, Default)]
pub(super) struct Sides<T> {
    pub source: T,
    pub target: T,
}

/// Runs a request at each side concurrently. An error says which side failed.
pub(super) async fn at_both<T>(
    source: impl Future<Output = Result<T, ClientError>>,
    target: impl Future<Output = Result<T, ClientError>>,
) -> Result<Sides<T>, MirrorError> {
    let (source, target) = tokio::join!(biased; source, target);
    Ok(Sides { source: source.map_err(MirrorError::Source)?, target: target? })
}
