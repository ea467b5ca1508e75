//! Each start of a storage node gets a higher incarnation number, and each new store gets a higher generation number.
//!
//! Otherwise, late messages of an earlier process would be accepted, and copies on a store that no longer exists would
//! count.
//!
//! The check compares the newest metadata state at two moments. It does not see node starts in between, but later
//! incarnation numbers must be higher too.

use super::{Evidence, Invariant};
use dfs_core::id::NodeId;
use dfs_core::meta::NodeRecord;
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct IncarnationsRise {
    nodes: BTreeMap<NodeId, NodeRecord>,
}

impl Invariant for IncarnationsRise {
    const NAME: &'static str = "incarnations-rise";
    const STATEMENT: &'static str =
        "Each start of a storage node has a higher incarnation, and each new store of it a higher generation.";

    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        let mut facts = 0;
        for now in evidence.view.newest_state.iter().flat_map(|state| state.tables.nodes.values()) {
            if let Some(before) = self.nodes.insert(now.node, now.clone()) {
                let same_process = now.boot == before.boot && now.incarnation == before.incarnation;
                let same_store = now.store == before.store && now.generation == before.generation;
                if !(same_process || now.incarnation > before.incarnation) {
                    let (node, was, is) = (now.node, before.incarnation, now.incarnation);
                    return Err(format!(
                        "storage node {node} was restarted, and its incarnation went from {was} to {is}"
                    ));
                }
                if !(same_store || now.generation > before.generation) {
                    let (node, was, is) = (now.node, before.generation, now.generation);
                    return Err(format!(
                        "storage node {node} has a new store, and its generation went from {was} to {is}"
                    ));
                }
            }
            facts += 1;
        }
        Ok(facts)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::TestEvidence;
    use super::*;
    use dfs_core::id::{BootId, Incarnation, StoreId};

    fn seen(boot: u128, incarnation: u64, store: u128, generation: u32) -> TestEvidence {
        let mut test = TestEvidence::new();
        test.set_chunks(&[]);
        let record = NodeRecord {
            build: Default::default(),
            location: Default::default(),
            node: NodeId(1),
            incarnation: Incarnation(incarnation),
            store: StoreId(store),
            boot: BootId(boot),
            address: ([10, 0, 0, 1], 1).into(),
            generation,
            drops: 0,
            mode: Default::default(),
        };
        test.change_tables(|tables| tables.nodes.insert(record.node, record));
        test
    }

    fn fails(then: &TestEvidence) -> bool {
        let mut invariant = IncarnationsRise::default();
        assert_eq!(invariant.check(&seen(7, 2, 5, 0).evidence()).unwrap(), 1);
        invariant.check(&then.evidence()).is_err()
    }

    #[test]
    fn each_start_has_a_higher_incarnation() {
        assert!(!fails(&seen(7, 2, 5, 0)));
        assert!(!fails(&seen(8, 3, 5, 0)));
        assert!(fails(&seen(8, 2, 5, 0)));
        assert!(fails(&seen(7, 1, 5, 0)));
    }

    #[test]
    fn each_new_store_has_a_higher_generation() {
        assert!(!fails(&seen(8, 3, 6, 1)));
        assert!(fails(&seen(8, 3, 6, 0)));
        // A store that was used before may be used again.
        assert!(!fails(&seen(9, 4, 5, 2)));
    }
}
