//! Checks that deleting the versions of one key does not step over the versions deleted before.

use super::super::cost::is_linear;
use super::*;

/// Returns a versioned bucket that does not check its tables after each entry.
fn unchecked_bucket() -> Bucket {
    let mut bucket = Bucket::versioned();
    bucket.machine.is_checked = false;
    bucket
}

#[test]
fn deleting_versions_and_markers_is_linear_in_any_order() {
    let orders: [fn(usize, usize) -> usize; 3] = [
        |index, _| index,
        |index, count| count - 1 - index,
        // From both ends towards the middle.
        |index, count| if index % 2 == 0 { index / 2 } else { count - 1 - index / 2 },
    ];

    for order in orders {
        is_linear(60, |count| {
            let mut bucket = unchecked_bucket();
            let version = |index| match index % 3 {
                0 | 1 => bucket.put("a", 1),
                _ => bucket.delete("a", None).unwrap(),
            };
            let versions: Vec<_> = (0..count).map(version).collect();

            for index in 0..count {
                bucket.delete("a", versions[order(index, count)]).unwrap();
            }
            assert_eq!(bucket.machine.row_count(KEPT_VERSIONS.number()), 0);
            bucket.machine
        });
    }
}

#[test]
fn adding_and_removing_a_marker_many_times_is_linear() {
    is_linear(50, |count| {
        let mut bucket = unchecked_bucket();
        bucket.put("a", 1);
        for _ in 0..count {
            let marker = bucket.delete("a", None).unwrap();
            bucket.delete("a", marker).unwrap();
        }
        bucket.machine
    });
}

#[test]
fn the_expiry_of_older_versions_is_linear() {
    is_linear(100, |count| {
        let mut bucket = unchecked_bucket();
        let rule =
            LifecycleRule { is_enabled: true, older_version_days: Some(1), ..Default::default() };
        bucket.change(BucketChange::Lifecycle(vec![rule])).unwrap();
        for _ in 0..count {
            bucket.put("a", 1);
        }
        bucket.delete("a", None).unwrap();

        bucket.machine.wait(DAY_MS);
        bucket.expire();
        assert_eq!(bucket.versions(), ["a=-"]);
        bucket.machine
    });
}
