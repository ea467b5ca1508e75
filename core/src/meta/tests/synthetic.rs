//! The generated metadata of benchmarks.

use super::*;
use crate::synthetic::{FILE_BYTES, SyntheticCluster, file_name};

#[test]
fn a_generated_state_is_consistent_and_has_its_files() {
    let cluster = SyntheticCluster { files: 50, hosts: 4, disks_per_host: 2 };
    let state = cluster.generate(ClusterId(1), SECRET, ClusterSettings::default()).unwrap();
    let state = Memory { pairs: state.into_pairs().collect(), ..Memory::default() };

    consistency::check(&state);
    assert_eq!(counters(&state).unwrap().files, 50);
    assert_eq!(stat(&state, &by_name(&file_name(49))).unwrap().size, u64::from(FILE_BYTES));
}
