//! Which audited groups go into the backlog.

use super::*;

#[test]
fn the_audit_reports_missing_replicas_but_not_those_of_a_restarted_node() {
    let verified_on = |node| CopyFacts { verified: true, ..on(node) };
    let is_reported = |replicas: &[CopyFacts]| {
        let (group, _) = group(1, vec![chunk(1, 0, replicas)]);
        assess_audited(&group, &nodes(&[alive(); 3])).is_some()
    };

    assert!(is_reported(&[verified_on(1), verified_on(2)]));
    assert!(!is_reported(&[verified_on(1), verified_on(2), on(3)]));
}
