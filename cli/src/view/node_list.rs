//! Names several nodes in one line.

use dfs_core::id::NodeName;

/// Maximum number of nodes that a list names.
const NAMES_MAX: usize = 4;

/// Lists the first few nodes, and counts the others.
pub fn names(nodes: &[NodeName]) -> String {
    let listed = nodes.iter().take(NAMES_MAX).map(NodeName::to_string).collect::<Vec<_>>().join(", ");
    if nodes.len() > NAMES_MAX { format!("{listed} and {} more", nodes.len() - NAMES_MAX) } else { listed }
}
