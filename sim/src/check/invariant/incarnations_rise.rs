//! Each start of a storage node gets a higher incarnation number, and each new store gets a higher
//! generation number.
//!
//! Otherwise, late messages of an earlier process would be accepted, and replicas on a store that
//! no longer exists would count.
//!
//! The check compares the newest metadata state at two moments. It does not see node starts in
//! between, but later incarnation numbers must be higher too.

use super::{Evidence, Invariant};
use dfs_core::types::id::NodeId;
use dfs_metadata::NodeRecord;
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct IncarnationsRise {
    /// Each storage node's record at the last check.
    nodes: BTreeMap<NodeId, NodeRecord>,
}

/// Checks that a restart raised the node's incarnation, and a new store raised its generation.
fn check_change(old: &NodeRecord, new: &NodeRecord) -> Result<(), String> {
    let is_same_process = new.boot == old.boot && new.incarnation == old.incarnation;
    if !is_same_process && new.incarnation <= old.incarnation {
        return Err(format!(
            "storage node {} was restarted, and its incarnation went from {} to {}",
            new.node, old.incarnation, new.incarnation
        ));
    }

    let is_same_store = new.store == old.store && new.generation == old.generation;
    if !is_same_store && new.generation <= old.generation {
        return Err(format!(
            "storage node {} has a new store, and its generation went from {} to {}",
            new.node, old.generation, new.generation
        ));
    }

    Ok(())
}

impl Invariant for IncarnationsRise {
    const NAME: &'static str = "incarnations-rise";
    const STATEMENT: &'static str = "A storage node's incarnation rises with each start, and its \
                                     generation with each new store.";

    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        let mut comparisons = 0;
        for record in
            evidence.view.newest_state.iter().flat_map(|state| state.tables.nodes.values())
        {
            if let Some(old_record) = self.nodes.insert(record.node, record.clone()) {
                check_change(&old_record, record)?;
            }
            comparisons += 1;
        }

        Ok(comparisons)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::TestEvidence;
    use super::*;
    use dfs_core::types::id::{BootId, Incarnation, StoreId};

    /// Returns evidence with a single storage node whose record has these values.
    fn evidence_with_node(
        boot: u128,
        incarnation: u64,
        store: u128,
        generation: u32,
    ) -> TestEvidence {
        let mut test = TestEvidence::new();
        test.set_chunks(&[]);

        let record = NodeRecord {
            class: Default::default(),
            build: Default::default(),
            location: Default::default(),
            node: NodeId(1),
            incarnation: Incarnation(incarnation),
            store: StoreId(store),
            boot: BootId(boot),
            address: ([10, 0, 0, 1], 1).into(),
            generation,
            drops: 0,
            discarded_before: dfs_core::types::id::BlobNumber(0),
            mode: Default::default(),
        };
        test.change_tables(|tables| tables.nodes.insert(record.node, record));
        test
    }

    /// Returns true if the invariant fails when a node's record changes to `next_state`.
    ///
    /// The node starts with boot id 7, incarnation 2, store 5 and generation 0.
    fn fails(next_state: &TestEvidence) -> bool {
        let mut invariant = IncarnationsRise::default();
        assert_eq!(invariant.check(&evidence_with_node(7, 2, 5, 0).evidence()).unwrap(), 1);
        invariant.check(&next_state.evidence()).is_err()
    }

    #[test]
    fn each_start_has_a_higher_incarnation() {
        // `fails` changes a node's record to the given one, and returns true if that breaks the
        // invariant. The node starts with `old_boot` and incarnation 2.
        let old_boot = 7;
        let new_boot = 8;
        let store = 5;
        let generation = 0;
        let node_with =
            |boot, incarnation| evidence_with_node(boot, incarnation, store, generation);

        assert!(!fails(&node_with(old_boot, 2)));
        assert!(!fails(&node_with(new_boot, 3)));

        // The incarnation must rise with a restart, and must never fall.
        assert!(fails(&node_with(new_boot, 2)));
        assert!(fails(&node_with(old_boot, 1)));
    }

    #[test]
    fn each_new_store_has_a_higher_generation() {
        // The arguments are boot id, incarnation, store and generation. In each case, a node with
        // store 5 and generation 0 restarts. The new store 6 is valid only with a higher
        // generation.
        assert!(!fails(&evidence_with_node(8, 3, 6, 1)));
        assert!(fails(&evidence_with_node(8, 3, 6, 0)));
        // A store that was used before may be used again.
        assert!(!fails(&evidence_with_node(9, 4, 5, 2)));
    }
}
