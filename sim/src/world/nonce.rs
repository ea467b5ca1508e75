//! Records each key and nonce with which any machine encrypts, and finds a pair that repeats.
//!
//! One repeated pair reveals the XOR of two plaintexts, and lets anybody forge tags (NIST SP
//! 800-38D, appendix A). The record outlives crashes, older copies of disks, and clones.

use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The keys and nonces of one world. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct UsedNonces(Arc<Mutex<NonceRecord>>);

#[derive(Debug, Default)]
struct NonceRecord {
    pairs: BTreeSet<([u8; 32], u32)>,
    repetitions: u64,
}

impl UsedNonces {
    /// Records that a message was encrypted with this key and nonce.
    pub fn add(&self, key: &[u8; 32], nonce: u32) {
        let mut record = self.0.lock();
        let is_new = record.pairs.insert((*key, nonce));
        record.repetitions += u64::from(!is_new);
    }

    /// Returns the number of different pairs.
    pub fn count(&self) -> u64 {
        self.0.lock().pairs.len() as u64
    }

    /// Returns the number of messages that used the pair of an earlier one.
    pub fn repetitions(&self) -> u64 {
        self.0.lock().repetitions
    }
}
