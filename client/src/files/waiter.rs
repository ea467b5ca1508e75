//! The [`Waiter`]: a gateway's client that waits for a result. No change begins after it has gone.

use std::fmt::Debug;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

/// Somebody who waits for the result of a request. See [`Client::signed_for`](crate::Client::signed_for).
pub trait Waiter: Debug + Send + Sync {
    /// Returns false if the waiter has given up. The result must be current, even right after the process was suspended.
    fn is_waiting(&self) -> bool;
}

/// Runs `work`, and checks the waiter before each poll. Returns `None` as soon as the waiter has gone.
pub(crate) async fn while_waiting<F: Future>(waiter: &dyn Waiter, mut work: Pin<Box<F>>) -> Option<F::Output> {
    poll_fn(|cx| if waiter.is_waiting() { work.as_mut().poll(cx).map(Some) } else { Poll::Ready(None) }).await
}
