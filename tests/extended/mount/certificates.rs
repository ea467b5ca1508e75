//! A mount and its certificate.

use dfs_tests::cluster::{Cluster, wait_until};
use dfs_tests::mount::Mounted;
use dfs_tests::needs;
use std::fs::{self};
use std::sync::Arc;

/// Tests promises A120 and A122 (`docs/GUARANTEES.md`). The old key is revoked, so that the test need not wait for its end.
#[test]
fn a_mount_continues_with_a_renewed_certificate_and_ends_with_a_revoked_one() {
    needs!();
    let cluster = Cluster::shared();
    let scratch = cluster.scratch();
    let (directory, file) = (scratch.path().to_str().unwrap(), scratch.path().join("client.toml"));
    for name in ["ca.pem", "ca.key"] {
        fs::copy(cluster.path().join("certs").join(name), scratch.path().join(name)).unwrap();
    }
    cluster
        .run(&["certs", "issue", "--role", "admin", "--name", "laptop", "--days", "9", "--dir", directory])
        .succeeds();
    let own = fs::read_to_string(cluster.path().join("client.toml")).unwrap();
    fs::write(&file, own.replace("certs/client.", "admin-laptop.").replace("certs/", "")).unwrap();
    let file = file.to_str().unwrap();
    let mounted = Mounted::new(Arc::clone(&cluster), &["--cluster", file]);
    mounted.run("echo 1 >before");
    wait_until("the mount warns", || mounted.log().contains("of admin laptop is valid only until"));
    wait_until("the cluster has renewed it", || mounted.log().contains("renewed the certificate"));

    let shown = cluster.run(&["certs", "show", file]).succeeds().stdout;
    let old = shown.lines().find_map(|line| line.strip_prefix("key")).unwrap().trim();
    cluster.run(&["certs", "renew", "--dir", directory]).succeeds();
    let listed = cluster.run(&["certs", "list", "--cluster", file]).succeeds().stdout;
    let (of_authority, of_cluster) = listed.split_once("\n\n").unwrap();
    assert!(of_authority.contains(old) && of_authority.matches("admin laptop").count() == 2, "{listed}");
    assert!(of_cluster.contains(old), "{listed}");
    wait_until("the mount has reloaded", || mounted.log().contains("using the renewed certificate"));
    cluster.run(&["certs", "revoke", old]).succeeds();
    mounted.run("echo 2 >after; is 1 cat before");
    assert_eq!(mounted.stored("after"), b"2\n");

    cluster.run(&["certs", "revoke", file]).succeeds();
    assert_eq!(fs::create_dir(mounted.path("late")).unwrap_err().kind(), std::io::ErrorKind::PermissionDenied);
}
