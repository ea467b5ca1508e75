//! The cluster itself: its settings, storage nodes, history, events and executed requests.

pub mod allotment;
pub mod event;
pub mod feed;
pub mod history;
pub mod lease_holder;
pub mod membership;
pub mod origin;
pub mod privilege;
pub mod query;
pub mod request;
pub mod returned_lists;
pub mod revocation;
pub mod secret;
pub mod storage_nodes;
pub mod unlisted;
pub mod upgrade;
pub mod withdrawal;
