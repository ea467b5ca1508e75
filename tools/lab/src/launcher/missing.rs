//! The nodes of a local cluster that did not start, and whether the cluster works without them.

use super::Shape;
use dfs_client::advice;
use dfs_client::failure::Failure;
use dfs_core::types::id::{NodeName, Role};
use std::collections::BTreeMap;

/// Whether the cluster has run before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Start {
    First,
    Again,
}

/// Collects the nodes that did not start.
pub struct MissingNodes {
    shape: Shape,
    /// True if the cluster has never been ready.
    is_new: bool,
    reasons: BTreeMap<NodeName, Failure>,
}

impl MissingNodes {
    pub fn new(shape: Shape, start: Start) -> MissingNodes {
        MissingNodes { shape, is_new: start == Start::First, reasons: BTreeMap::new() }
    }

    /// Records why a node did not start.
    ///
    /// Fails if the cluster cannot work without the missing nodes.
    pub fn add(&mut self, name: NodeName, reason: Failure) -> Result<(), Failure> {
        let failure = reason.clone();
        self.reasons.insert(name, reason);

        let role_count = match name.role {
            Role::Metadata => self.shape.metadata(),
            Role::Gateway => self.shape.gateways(),
            _ => self.shape.storage(),
        };
        let required_count = match name.role {
            // A new cluster is initialised with all metadata nodes.
            Role::Metadata if self.is_new => role_count,
            Role::Metadata => role_count / 2 + 1,
            Role::Gateway => 0,
            _ => self.shape.write_quorum(),
        };
        let missing_count = self.reasons.keys().filter(|node| node.role == name.role).count();
        if missing_count <= usize::from(role_count - required_count) {
            return Ok(());
        }

        let subject = if self.is_new { "the first start" } else { "the cluster" };
        let mut hint = advice!(
            "{subject} needs {required_count} of {role_count} {} nodes",
            name.role.to_string()
        );
        if self.is_new {
            hint = advice!(
                "{}; {} lets you start over with other ports",
                hint,
                "cluster down --purge"
            );
        }

        let messages: Vec<&str> =
            self.reasons.values().map(|reason| reason.message.as_str()).collect();
        Err(Failure { message: messages.join("; "), ..failure }.add_hint(hint))
    }

    /// Returns the missing nodes, each with the reason why it did not start.
    pub fn into_reasons(self) -> BTreeMap<NodeName, Failure> {
        self.reasons
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Marks `names` as missing in a cluster with the given numbers of nodes.
    ///
    /// Returns the error's hint, or `None` if the cluster works without them.
    fn hint(metadata: u16, storage: u16, start: Start, names: &[&str]) -> Option<String> {
        let mut missing = MissingNodes::new(Shape::new(metadata, storage).unwrap(), start);
        let reason = |name: &str| Failure::other(format_args!("{name} ended")).hint("see its log");
        let outcome =
            names.iter().try_for_each(|name| missing.add(name.parse().unwrap(), reason(name)));

        let failure = outcome.err()?;
        assert!(names.iter().all(|name| failure.message.contains(name)), "{failure}");
        failure.hint.map(|hint| hint.to_string())
    }

    #[test]
    fn a_cluster_works_with_a_majority_of_metadata_nodes_and_a_write_quorum_of_storage_nodes() {
        // `hint` takes the numbers of metadata and storage nodes, whether this is the first start,
        // and the missing nodes. It returns `None` if the cluster works without them.
        assert_eq!(hint(3, 3, Start::Again, &["metadata-1", "storage-2"]), None);
        assert_eq!(hint(1, 5, Start::Again, &["storage-1", "storage-2", "storage-3"]), None);

        let needs = |text: &str| Some(format!("see its log; {text}"));
        let two = hint(3, 3, Start::Again, &["metadata-1", "metadata-3"]);
        assert_eq!(two, needs("the cluster needs 2 of 3 metadata nodes"));
        assert_eq!(
            hint(1, 1, Start::Again, &["storage-1"]),
            needs("the cluster needs 1 of 1 storage nodes")
        );
        let storage = hint(3, 3, Start::Again, &["metadata-1", "storage-1", "storage-2"]);
        assert_eq!(storage, needs("the cluster needs 2 of 3 storage nodes"));
    }

    #[test]
    fn the_first_start_needs_all_metadata_nodes() {
        // `hint` returns the error's hint if a cluster of 3 metadata and 3 storage nodes cannot
        // start without the given nodes.
        assert_eq!(hint(3, 3, Start::First, &["storage-2"]), None);
        let metadata = hint(3, 3, Start::First, &["metadata-3"]);
        assert!(metadata.is_some_and(|hint| {
            hint.contains("the first start needs 3 of 3 metadata nodes; `dfs-cli")
        }));
    }
}
