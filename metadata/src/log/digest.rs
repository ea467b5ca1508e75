//! A running digest of all state changes, which metadata nodes use to compare their states.

use crate::table::Changes;
use sha2::{Digest as _, Sha256};

/// Extends the digest `previous` with the `changes` of the log entry at `index`.
#[must_use]
pub fn extend_digest(previous: u64, index: u64, changes: &Changes) -> u64 {
    let mut hasher = Sha256::new();
    hasher.update(previous.to_le_bytes());
    hasher.update(index.to_le_bytes());

    for (key, value) in changes {
        for part in [Some(key), value.as_ref()] {
            // Prefix each part with its length. `u64::MAX` distinguishes a deletion from an empty
            // value.
            let length = part.map_or(u64::MAX, |part| part.len() as u64);
            hasher.update(length.to_le_bytes());
            hasher.update(part.map_or(&[][..], Vec::as_slice));
        }
    }

    let [a, b, c, d, e, f, g, h, ..] = hasher.finalize().0;
    u64::from_le_bytes([a, b, c, d, e, f, g, h])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_digest_depends_on_every_change_before() {
        // `put` writes one fixed key. `digest` covers two log entries, of which only the first
        // varies.
        let put = |value: &[u8]| vec![(vec![1], Some(value.to_vec()))];
        let digest = |first: &Changes| extend_digest(extend_digest(0, 1, first), 2, &put(b"b"));

        assert_eq!(digest(&put(b"a")), digest(&put(b"a")));
        // Another value, an empty value, a deletion, no change, and a repeated change.
        let others =
            [put(b"b"), put(b""), vec![(vec![1], None)], vec![], [put(b"a"), put(b"a")].concat()];
        assert!(others.iter().all(|other| digest(other) != digest(&put(b"a"))));
    }
}
