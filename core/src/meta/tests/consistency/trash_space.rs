//! Checks the sums of reclaimable blobs and of overdrafts.

use super::*;
use crate::meta::inode::reclaimable;

/// Panics unless the totals match their rows, and every counted blob is still reclaimable.
pub fn check(state: &Memory, records: &[StateRecord]) {
    let mut tx = Transaction::open(state).unwrap();
    let totals = *tx.counters.trash;
    let mut sums =
        TrashTotals { reclaimable_bytes: 0, pending_recounts: 0, overdrawn_bytes: 0, ..totals };
    let mut counted_blobs = BTreeSet::new();
    let mut unexplained_bytes = BTreeMap::<InodeId, i128>::new();

    for record in records {
        match record {
            StateRecord::Reclaimable(blob, bytes) => {
                sums.reclaimable_bytes += bytes;
                counted_blobs.insert(*blob);
            }
            StateRecord::Recount(..) => sums.pending_recounts += 1,
            StateRecord::Overdraft(directory, overdraft) => {
                sums.overdrawn_bytes += overdraft.own_bytes();
                *unexplained_bytes.entry(*directory).or_default() +=
                    i128::from(overdraft.bytes_below);
                for ancestor in &overdraft.ancestors.0 {
                    *unexplained_bytes.entry(*ancestor).or_default() -=
                        i128::from(overdraft.own_bytes());
                }
            }
            _ => {}
        }
    }
    assert_eq!(sums, totals);
    assert!(unexplained_bytes.values().all(|bytes| *bytes == 0), "{unexplained_bytes:?}");

    // Judge the blobs again, to find a new reference that no transaction has noted.
    if totals.pending_recounts == 0 {
        tx.changed_blobs.clone_from(&counted_blobs);
        reclaimable::settle(&mut tx).unwrap();
        for blob in counted_blobs {
            assert!(RECLAIMABLE.contains(&tx.state, blob).unwrap(), "blob {blob} is in use");
        }
    }
}
