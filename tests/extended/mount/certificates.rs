//! Tests how a mount handles the renewal and the revocation of its certificate.

use dfs_tests::cluster::{Cluster, wait_until};
use dfs_tests::mount::Mounted;
use dfs_tests::needs;
use std::fs;
use std::sync::Arc;

/// Tests guarantees A120 and A122 (`docs/reference/guarantees.md`).
///
/// The test revokes the old key instead of waiting for its certificate to expire.
#[test]
fn a_mount_continues_with_a_renewed_certificate_and_ends_with_a_revoked_one() {
    needs!();
    let cluster = Cluster::shared();
    let scratch = cluster.scratch();
    let directory = scratch.path().to_str().unwrap();
    let file = scratch.path().join("client.toml");

    // Write a client file whose certificate expires soon.
    for name in ["ca.pem", "ca.key"] {
        fs::copy(cluster.path().join("certs").join(name), scratch.path().join(name)).unwrap();
    }
    cluster
        .run(&[
            "certs", "issue", "--role", "admin", "--name", "laptop", "--days", "9", "--dir",
            directory,
        ])
        .succeeds();
    let default_client_file = fs::read_to_string(cluster.path().join("client.toml")).unwrap();
    fs::write(
        &file,
        default_client_file.replace("certs/client.", "admin-laptop.").replace("certs/", ""),
    )
    .unwrap();
    let file = file.to_str().unwrap();

    let mounted = Mounted::new(Arc::clone(&cluster), &["--cluster", file]);
    mounted.run("echo 1 >before");
    wait_until("the mount warns", || mounted.log().contains("of admin laptop is valid only until"));
    wait_until("the cluster has renewed it", || mounted.log().contains("renewed the certificate"));

    // Renew the certificate by hand, with a new key. The listing still shows the old key too.
    let description = cluster.run(&["certs", "show", file]).succeeds().stdout;
    let old_key = description.lines().find_map(|line| line.strip_prefix("key")).unwrap().trim();
    cluster.run(&["certs", "renew", "--dir", directory]).succeeds();
    let listing = cluster.run(&["certs", "list", "--cluster", file]).succeeds().stdout;
    let (authority_section, cluster_section) = listing.split_once("\n\n").unwrap();
    assert!(
        authority_section.contains(old_key)
            && authority_section.matches("admin laptop").count() == 2,
        "{listing}"
    );
    assert!(cluster_section.contains(old_key), "{listing}");

    // Once the mount uses the new key, revoking the old one does not affect it.
    wait_until("the mount has reloaded", || {
        mounted.log().contains("using the renewed certificate")
    });
    cluster.run(&["certs", "revoke", old_key]).succeeds();
    mounted.run("echo 2 >after; is 1 cat before");
    assert_eq!(mounted.stored("after"), b"2\n");

    // Revoking the current key ends the mount's access.
    cluster.run(&["certs", "revoke", file]).succeeds();
    assert_eq!(
        fs::create_dir(mounted.path("late")).unwrap_err().kind(),
        std::io::ErrorKind::PermissionDenied
    );
}
