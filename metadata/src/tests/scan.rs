//! The stored positions of the leader's scans.

use super::edit::with_100_byte_file_a;
use crate::repair::scan::ScanRecord;
use crate::{RecordScan, stored_scan};
use dfs_core::model::ScanKind;

#[test]
fn each_scan_keeps_its_own_latest_position() {
    let (mut machine, _) = with_100_byte_file_a();
    let at = |position: u8| ScanRecord { cursor: Some(vec![position]), ..ScanRecord::default() };

    for (kind, position) in [(ScanKind::Audit, 1), (ScanKind::Balance, 2), (ScanKind::Audit, 3)] {
        machine.apply(RecordScan { kind, record: at(position) }).unwrap();
    }

    let records = [ScanKind::Audit, ScanKind::Balance, ScanKind::Lifecycle]
        .map(|kind| stored_scan(&machine.state, kind).unwrap());
    assert_eq!(records, [Some(at(3)), Some(at(2)), None]);
}
