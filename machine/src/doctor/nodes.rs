//! Checks that this machine's nodes work, and reports other storage nodes that are offline.

use super::{Finding, see_log};
use dfs_client::failure::Failure;
use dfs_client::report::words::{member_role, names, storage_state};
use dfs_client::{ClientError, ClusterNodes, advice};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{NodeName, Role};
use dfs_core::wire::metadata::Health;

/// Turns the leader's list of nodes into findings.
///
/// `own_nodes` are this machine's metadata and storage nodes.
pub fn check(listing: Result<ClusterNodes, ClientError>, own_nodes: &[NodeName]) -> Vec<Finding> {
    let cluster_nodes = match listing {
        Ok(cluster_nodes) => cluster_nodes,
        Err(error) => {
            let lacks_right = matches!(error, ClientError::Refused(Refusal::NotObserver { .. }));
            let Failure { message, hint, .. } = error.into();
            let finding = if lacks_right { Finding::warning } else { Finding::problem };
            let fix = hint.unwrap_or_else(|| advice!("see {}", "status"));
            return vec![finding(
                "nodes",
                format!("the storage nodes were not checked: {message}"),
                fix,
            )];
        }
    };

    let mut findings: Vec<Finding> =
        own_nodes.iter().filter_map(|node| fault(&cluster_nodes, *node)).collect();
    if findings.is_empty() && !own_nodes.is_empty() {
        findings.push(Finding::ok(
            "nodes",
            format_args!("the leader is in contact with {}", names(own_nodes)),
        ));
    }

    // Also warn about storage nodes on other machines that are not alive.
    let offline_nodes = cluster_nodes.storage.iter().filter(|info| info.health != Health::Alive);
    let offline_nodes: Vec<_> = offline_nodes
        .map(|info| NodeName::storage(info.address.node))
        .filter(|node| !own_nodes.contains(node))
        .collect();
    if !offline_nodes.is_empty() {
        let text = format!("not alive, and so not checked: {}", names(&offline_nodes));
        findings.push(Finding::warning("nodes", text, advice!("see {}", "status")));
    }
    findings
}

/// Returns a problem or a warning if the leader reports `node` as unhealthy, and otherwise `None`.
fn fault(cluster_nodes: &ClusterNodes, node: NodeName) -> Option<Finding> {
    let problem =
        |state: &str| Some(Finding::problem("nodes", format_args!("{node}: {state}"), see_log()));
    let warning = |state: &str| {
        Some(Finding::warning(
            "nodes",
            format_args!("{node}: {state}"),
            advice!("see {}", "status"),
        ))
    };

    if node.role == Role::Metadata {
        return match cluster_nodes.metadata.iter().find(|info| info.address.node == node.id) {
            None => problem("not in the cluster"),
            Some(info) if !info.responds() => problem("silent"),
            Some(info) if info.differs => problem("diverged"),
            Some(info) if let Some(fault) = info.fault => problem(fault.word()),
            Some(info) if !info.can_commit() => warning(member_role(info)),
            Some(_) => None,
        };
    }

    let Some(info) = cluster_nodes.storage.iter().find(|info| info.address.node == node.id) else {
        return problem("not in the cluster");
    };
    // A storage node that is merely slow, or whose health is still unknown, gets a warning. One
    // that is down, unreachable or refusing chunks is a problem.
    let is_impaired =
        info.unreachable.is_some() || info.load.is_some_and(|load| load.refuses_chunks);
    match info.health {
        Health::Alive if !is_impaired && !info.slow => None,
        Health::Alive | Health::Unknown if !is_impaired => warning(&storage_state(info)),
        _ => problem(&storage_state(info)),
    }
}

#[cfg(test)]
mod tests {
    use super::super::CheckResult::{self, Problem, Warning};
    use super::*;
    use crate::sample::storage_node;
    use dfs_core::types::id::NodeId;
    use dfs_core::wire::metadata::StorageNodeInfo;

    /// Runs the node check, and returns only the severity of each finding.
    fn results(
        listing: Result<ClusterNodes, ClientError>,
        own_nodes: &[NodeName],
    ) -> Vec<CheckResult> {
        check(listing, own_nodes).iter().map(|finding| finding.result).collect()
    }

    /// Failing to list the nodes is a warning if the user lacks permission, and otherwise a
    /// problem.
    #[test]
    fn only_a_missing_right_excuses_a_missing_list() {
        assert_eq!(
            results(Err(ClientError::Refused(Refusal::NotObserver { user: "a".into() })), &[]),
            [Warning]
        );
        assert_eq!(results(Err(ClientError::Refused(Refusal::Overloaded)), &[]), [Problem]);
    }

    /// A node that is not alive is always reported, and more severely if it is on this machine.
    #[test]
    fn a_node_that_is_not_alive_is_never_passed_over() {
        // The cluster has only storage node 1. The second argument of `results` lists this
        // machine's nodes.
        let cluster_with = |health| {
            Ok(ClusterNodes {
                gateways: Default::default(),
                metadata: Vec::new(),
                storage: vec![StorageNodeInfo { health, ..storage_node(1) }],
            })
        };
        let own_nodes = [NodeName::storage(NodeId(1))];

        assert_eq!(results(cluster_with(Health::Alive), &own_nodes), [CheckResult::Ok]);
        assert_eq!(results(cluster_with(Health::Unknown), &own_nodes), [Warning]);
        assert_eq!(results(cluster_with(Health::Dead), &own_nodes), [Problem]);
        assert_eq!(results(cluster_with(Health::Dead), &[]), [Warning]);

        // The cluster knows neither of these two nodes.
        assert_eq!(
            results(
                cluster_with(Health::Alive),
                &[NodeName::storage(NodeId(2)), NodeName::metadata(NodeId(1))]
            ),
            [Problem; 2]
        );
    }
}
