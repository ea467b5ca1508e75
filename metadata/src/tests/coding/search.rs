//! Which blobs the converter reads, and when.

use super::*;
use dfs_core::types::time::WallTime;

impl Leader {
    /// Replaces the converter with one that knows only the stored position.
    fn fail_over(&mut self) {
        let record = self.converter.checkpoint().record().clone();
        self.converter = Converter::default();
        self.converter.resume(Some(record), Duration::ZERO, WallTime(0));
    }
}

#[test]
fn coded_data_is_not_searched_again_but_an_open_upload_is() {
    let mut leader = Leader::coded(&THREE_HOSTS);
    leader.searched_rows = 0;
    leader.fail_over();
    leader.set("rebalance_mib_per_s=64");
    leader.run();
    assert_eq!(leader.searched_rows, 0);

    leader.machine.create(create_request(2, "g"), &[1, 2, 6]).unwrap();
    for rounds in 1..=3 {
        leader.round();
        assert_eq!(leader.searched_rows, rounds);
    }
}

#[test]
fn data_comes_of_age_under_repeated_elections() {
    let mut leader = Leader::on(on_hosts(&THREE_HOSTS));
    leader.set("erasure_after_ms=600s");
    for minute in 1..=25 {
        leader.round();
        leader.fail_over();
        assert!(minute > 9 || leader.stages() == [None; 2]);
    }
    assert_eq!(leader.stages(), [Some(CodingStage::Coded); 2]);
}
