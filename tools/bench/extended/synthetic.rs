//! The generated clusters and their metadata.

use crate::checker::tables::StateTables;
use crate::checker::{indexes, kept_files, name_tree, usage};
use dfs_bench::synthetic::SyntheticCluster;
use dfs_core::model::token::TokenSecret;
use dfs_core::settings::ClusterSettings;
use dfs_core::types::id::ClusterId;
use dfs_metadata::counters;
use dfs_metadata::inspect::find_census_error;
use std::collections::BTreeSet;

#[test]
fn replicas_are_on_different_hosts_and_each_node_lists_its_own() {
    for (hosts, disks_per_host) in [(1, 1), (2, 3), (3, 1), (4, 2), (8, 12)] {
        let cluster = SyntheticCluster { files: 1001, hosts, disks_per_host };
        for file in 0..cluster.files {
            let hosts = BTreeSet::from_iter(cluster.holders(file).map(|id| cluster.host(id)));
            assert_eq!(hosts.len(), usize::from(cluster.replication()));
        }

        for node in cluster.nodes() {
            let is_on_node = |file: &u64| cluster.holders(*file).any(|holder| holder == node);
            assert!(cluster.files_on(node, 7).eq((7..cluster.files).filter(is_on_node)));
        }
    }
}

#[test]
fn a_generated_state_is_consistent_and_has_its_files() {
    let cluster = SyntheticCluster { files: 50, hosts: 4, disks_per_host: 2 };
    let secret = TokenSecret(Default::default());
    let state = cluster.generate(ClusterId(1), secret, ClusterSettings::default()).unwrap();

    assert_eq!(counters(&state).unwrap().files, 50);
    assert_eq!(find_census_error(&state).unwrap(), None);

    let mut tables = StateTables::default();
    for (key, value) in state.into_pairs() {
        tables.set(&key, &value, true).unwrap();
    }
    for check in [name_tree::check, kept_files::check, indexes::check, usage::check] {
        check(&tables).unwrap();
    }
}
