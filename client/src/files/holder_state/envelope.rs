//! Encloses a holder's requests in [`ServeHolder`], and applies their replies.
//!
//! The envelope keeps a request from recalling its sender's own delegation. Its reply delivers
//! recalls, so a lock ends stale leases whatever the holder's clock says.

use super::{ChangeDescription, HolderState};
use dfs_core::lease::read_lease::{LeaseCache, OwnChange};
use dfs_core::wire::metadata::{
    EndLeases, HolderHeader, HolderReply, RenewLeases, ServeHolder, StartLeases,
};
use dfs_core::wire::{Request, Service};
use dfs_transport::encoded::{EncodedRequest, ReceivedMessage};
use std::sync::atomic::Ordering;

/// How a holder sends a request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Enclosure<'c> {
    /// Without an envelope.
    Bare,
    /// In an envelope that names the mount.
    Named,
    /// In an envelope that also announces the cached items that this change affects.
    WithIntent(&'c ChangeDescription),
}

impl Enclosure<'_> {
    /// Returns how a request without a write intent is sent.
    pub(crate) fn of<R: Request>() -> Self {
        let bare_methods =
            [StartLeases::METHOD, RenewLeases::METHOD, EndLeases::METHOD, ServeHolder::METHOD];
        let is_named = R::SERVICE == Service::Namespace && !bare_methods.contains(&R::METHOD);
        if is_named { Enclosure::Named } else { Enclosure::Bare }
    }
}

/// An enclosed request that awaits its reply. Dropping it abandons its change.
pub(crate) struct RunningRequest<'h> {
    state: &'h HolderState,
    header: Option<HolderHeader>,
    change: Option<OwnChange>,
}

impl HolderState {
    /// Drops the cached items that a request affects. Returns `None` if it gets no envelope.
    pub(crate) fn begin(&self, enclosure: Enclosure<'_>) -> Option<RunningRequest<'_>> {
        if !self.uses_envelopes.load(Ordering::SeqCst) {
            return None;
        }

        let change = match enclosure {
            Enclosure::Bare => return None,
            Enclosure::Named => None,
            Enclosure::WithIntent(ChangeDescription { key, targets, .. }) => {
                self.with_cache(|cache, now| cache.begin_change(key.id, targets, now))
            }
        };
        let intent_header = change.as_ref().map(|change| change.header);
        let header = intent_header.or_else(|| self.with_cache(LeaseCache::header));
        Some(RunningRequest { state: self, header, change })
    }
}

impl RunningRequest<'_> {
    /// Returns the request to send in place of `request`.
    pub(crate) fn enclose(&self, request: &EncodedRequest) -> EncodedRequest {
        EncodedRequest::new(&ServeHolder {
            mount: self.state.mount,
            holder: self.header,
            intent: self.change.as_ref().map(|change| change.intent.clone()),
            request: request.enclosed(),
        })
    }

    /// Updates the cache, and returns the reply to the enclosed request.
    pub(crate) fn finish(mut self, reply: HolderReply) -> ReceivedMessage {
        self.state.seen_changes.fetch_max(*reply.changes, Ordering::Relaxed);
        if let Some(header) = self.header {
            self.state.handle_recalls(header.id, &reply.recalls);
        }
        if let Some(change) = self.change.take() {
            self.state.cache.lock().finish_change(change, reply.grants);
        }

        ReceivedMessage::enclosed(reply.level, reply.reply)
    }
}

impl Drop for RunningRequest<'_> {
    fn drop(&mut self) {
        if let Some(change) = self.change.take() {
            self.state.cache.lock().abandon_change(change);
        }
    }
}
