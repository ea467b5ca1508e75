//! The [`Waiter`]: a gateway's client that waits for a result.
//!
//! The gateway starts no change after its client has stopped waiting.

use std::fmt::Debug;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

/// The sender of a request to a gateway, which may disconnect before the result is ready.
pub trait Waiter: Debug + Send + Sync {
    /// Returns false if the client has stopped waiting.
    ///
    /// The result must be current, even right after this process was suspended.
    fn is_waiting(&self) -> bool;
}

/// Runs `work` while the request's sender (`waiter`) still waits. Otherwise returns `None`.
///
/// The sender is checked before each poll of `work`.
pub(crate) async fn while_waiting<F: Future>(
    waiter: &dyn Waiter,
    mut work: Pin<Box<F>>,
) -> Option<F::Output> {
    poll_fn(
        |cx| if waiter.is_waiting() { work.as_mut().poll(cx).map(Some) } else { Poll::Ready(None) },
    )
    .await
}
