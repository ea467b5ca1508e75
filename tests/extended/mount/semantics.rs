//! Guarantee 103: files and directories behave as programs expect.

use dfs_tests::cluster::Cluster;
use dfs_tests::mount::Mounted;
use dfs_tests::needs;
use rustix::fs::{XattrFlags, getxattr, setxattr};

#[test]
fn the_root_of_the_cluster_keeps_its_attributes() {
    needs!();
    let first = Mounted::start(Cluster::start(1, 1).into(), String::new(), &[]);
    // Only root can give the directory to another owner.
    let owner = r#"owner=$([[ $UID = 0 ]] && echo 12:34 || echo $UID:$(id -g))"#;
    first.run(&format!("{owner}; mkdir d; chown $owner .; chmod 1777 .; touch -d @1000 ."));
    setxattr(&first.root, "user.a", b"1", XattrFlags::empty()).unwrap();

    let second = first.mount_again(&[]);
    second.run(&format!(r#"{owner}; is "1777 $owner 1000 3" stat -c '%a %u:%g %Y %h' ."#));
    assert_eq!(getxattr(&second.root, "user.a", &mut [0_u8; 1]), Ok(1));
}

#[test]
fn a_directory_of_several_pages_is_listed_and_removed() {
    needs!();
    let mount = Mounted::shared();
    mount.run("mkdir d; cd d; seq 1200 | xargs -P 8 -n 150 touch");
    // File 1201 is still open and buffered in the mount, but must be listed and removed too.
    let writer = mount.writer("d/1201", b"not stored yet");

    mount.run("diff <(seq 1201) <(ls d | sort -n); rm -r d");
    dfs_tests::mount::wait_for_exit(writer).succeeds();
    mount.run("is '' ls");
}

#[test]
fn fallocate_with_keep_size_succeeds_and_changes_nothing() {
    needs!("fallocate");
    Mounted::shared().run(
        r#"echo content >f; before=$(stat -c '%s %b %y %z' f)
        fallocate --keep-size -l 1M f; is "$before" stat -c '%s %b %y %z' f; is content cat f
        fails 'too large' fallocate --keep-size -o 4E -l 1 f; fails 'not supported' fallocate -z -l 1 f"#,
    );
}
