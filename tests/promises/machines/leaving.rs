//! Tests when `leave` refuses.

use super::Site;
use crate::cluster::wait_until;
use std::fs;

#[test]
fn a_machine_that_cannot_leave_safely_changes_nothing() {
    let site = Site::of_three();
    site.admin("settings set replication=1").succeeds();

    // Machine 4 is a clone of machine 3.
    fs::create_dir(site.path("m4")).unwrap();
    for entry in fs::read_dir(site.path("m3")).unwrap().flatten().filter(|entry| entry.path().is_file()) {
        fs::copy(entry.path(), site.path("m4").join(entry.file_name())).unwrap();
    }
    let file = site.path("m4/machine.toml");
    fs::write(&file, fs::read_to_string(&file).unwrap().replace(&site.address(3), &site.address(4))).unwrap();
    site.run(4, "leave --yes").fails(6, "if this machine is a clone");
    site.run(4, "disks remove storage-3").fails(6, "if this machine is a clone");
    assert!(site.run(4, "doctor").stdout.contains("the cluster knows storage-3 at"));
    site.run(4, "leave --yes --force").succeeds();

    site.stop(2);
    wait_until("the member is silent", || site.problems().iter().any(|kind| kind == "metadata_nodes_degraded"));
    site.run(3, "leave --yes").fails(6, "no majority without metadata-3");

    site.admin("certs revoke m3/host.pem").succeeds();
    site.run(3, "leave --yes").fails(11, "cannot check that its data has moved");
    assert!(site.path("m3/machine.toml").exists());
    assert_eq!(site.json("nodes")["storage"][2]["mode"], "active");
}
