//! The limits of a snapshotter whose directories have their own quotas, as volumes do.

use super::undo::{as_snapshotter, keep};
use super::*;
use dfs_core::limit::USER_SNAPSHOT_ROOTS_MAX;

fn set_size(machine: &mut Machine, directory: &str, bytes: u64) {
    machine.user = ADMIN;
    machine.set_quota(directory, Quota { bytes: Some(bytes), files: None });
    machine.user = "ann";
}

#[test]
fn a_volume_uses_up_only_its_own_limit() {
    let mut machine = as_snapshotter();
    set_size(&mut machine, "home/large", 50);
    set_size(&mut machine, "home/small", 1);
    for snapshot in ["1", "2", "3", "4"] {
        assert_eq!(keep(&mut machine, "home/large", snapshot, 40), None);
    }

    assert_eq!(keep(&mut machine, "home/large", "5", 40), Some(KeepTooMuch.into()));
    assert_eq!(keep(&mut machine, "home/small", "1", 1), None);
}

#[test]
fn quotas_that_a_snapshotter_can_set_do_not_raise_its_limit() {
    let mut machine = as_snapshotter();
    let refusals = ["home/1", "home/2", "home/3", "home/4", "home/5"].map(|directory| {
        set_size(&mut machine, directory, 99);
        keep(&mut machine, directory, "s", 90)
    });
    assert_eq!(refusals, [None, None, None, None, Some(KeepTooMuch.into())]);
}

#[test]
fn volumes_do_not_count_as_a_users_roots() {
    let mut machine = as_snapshotter();
    for number in 0..USER_SNAPSHOT_ROOTS_MAX {
        set_size(&mut machine, &format!("home/{number}"), 1);
        machine.take_snapshot(&format!("home/{number}"), "s").unwrap();
    }

    set_size(&mut machine, "home/volume", 1);
    for directory in ["home/volume", "home/plain"] {
        assert_eq!(keep(&mut machine, directory, "s", 1), None);
    }
}
