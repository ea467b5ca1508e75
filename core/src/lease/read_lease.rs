//! Read leases: how mounts cache metadata and never show stale data.
//!
//! The model is the client cache of Chubby (Burrows, OSDI 2006, section 2.7). A lease covers one
//! directory: its attributes, its names, its absent names, and the files that have their only name
//! in it. A file with several names has a lease of its own, and a holder can ask for one on any
//! other file. Leases exist only in the leader's
//! memory, in a `ReadLeaseTable`. Each *holder* has a [`LeaseCache`].
//!
//! A *name lease* covers only the name of one directory. It comes with that directory's lease, but
//! changes inside the directory or beside it do not recall it. So paths through busy directories
//! cost no requests.
//!
//! 1. The leader notes a read before it starts, and grants no lease on what has changed since.
//! 2. A change is applied at once. Its reply waits until the holders have acknowledged their
//!    recalls, or have expired. Until then they count as holders for later changes too.
//! 3. Any request that reads a row of such a change waits with it, including a retry or a refusal.
//! 4. Recalls are numbered, and stay until they are acknowledged. No renewal extends the leases
//!    beyond one term after the oldest pending recall. A holder of another epoch drops all leases.
//! 5. A holder does not cache a reply that has crossed a recall or its own change. It drops the
//!    items that its own change affects before it sends that change.
//! 6. A holder counts its term from *sending* the renewal, which a majority confirms.
//! 7. A new leader shows and acknowledges no change until the holders in the replicated state have
//!    dropped their leases, or for one term.
//! 8. The kernel gets the names of files only briefly, and never beyond the term. A holder
//!    acknowledges a recall only after these names have expired.
//! 9. The kernel gets the name of a directory just as briefly, and only under its name lease. The
//!    holder reports its expiry separately, so that no other recall waits for it. A holder's own
//!    rename or removal does not wait, because its kernel moves or drops the name itself.
//!
//! Times are durations since any fixed moment. The holder's clock must include the time for which
//! its machine was suspended. The leader's clock may run up to a tenth faster.

mod cache;
mod journal;
mod kind;

pub use cache::{CacheMiss, KernelLease, KernelLeaseId, LeaseCache, OwnChange, ReadTicket};
pub use journal::{Journal, JournalMark};
pub use kind::{Lease, LeaseKind};
