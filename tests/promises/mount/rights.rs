//! A mount has the rights of the user in its certificate.

use super::Mounted;
use crate::cluster::Cluster;
use crate::rights::add_user;

#[test]
fn a_missing_right_fails_the_open_and_not_the_close() {
    needs!();
    let cluster = Cluster::shared();
    let file = add_user(&cluster, "mounter");
    for name in ["shown/file", "hidden/file", "inbox/file"] {
        cluster.put(&format!("mounter/{name}"), b"bytes");
    }
    cluster.run(&["grant", "mounter/shown", "--user", "mounter", "--allow", "list,read"]).succeeds();
    cluster.run(&["grant", "mounter/inbox", "--user", "mounter", "--allow", "write"]).succeeds();
    Mounted::start(cluster, String::new(), &["--cluster", file.to_str().unwrap()]).run(
        r#"
        denied() { fails "Permission denied" "$@"; }
        opens() { bash -c "exec 3$1"; }
        is mounter ls home
        is "inbox shown" echo $(ls mounter)
        echo mine > home/mounter/a; mkdir home/mounter/d; mv home/mounter/a home/mounter/d/
        is mine cat home/mounter/d/a
        df . > /dev/null
        denied mkdir home/other
        cd mounter
        is bytes cat shown/file
        denied opens '>> shown/file'; denied opens '> shown/file'; denied opens '> shown/new'
        denied rm -f shown/file; denied chmod 600 shown/file; denied stat hidden; denied stat none
        echo letter > inbox/letter
        denied ls inbox; denied opens '< inbox/file'
        "$DFS" grant mounter/shown --user mounter --allow write
        echo more >> shown/file
        "$DFS" revoke mounter/shown --user mounter --rights write
        refused() { ! opens '>> shown/file' 2> /dev/null; }
        soon refused
        is letter "$DFS" cat mounter/inbox/letter
        "#,
    );
}
