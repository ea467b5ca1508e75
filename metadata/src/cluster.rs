//! The cluster itself: its settings, storage nodes, history, events and executed requests.

pub mod access_key;
pub mod admission;
pub mod allotment;
pub mod event;
pub mod expiry;
pub mod history;
pub mod host;
pub mod invitation;
pub mod issuer;
pub mod lease_holder;
pub mod membership;
pub mod origin;
pub mod privilege;
pub mod query;
pub mod request;
pub mod returned_lists;
pub mod revocation;
pub mod storage_nodes;
pub mod unlisted;
pub mod upgrade;
