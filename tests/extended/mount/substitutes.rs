//! Tests names that get another inode after the kernel has checked the old one.

use dfs_tests::cluster::Cluster;
use dfs_tests::mount::{Mounted, lacks_root};
use dfs_tests::needs;

#[test]
fn a_waiting_program_gains_no_access_to_what_takes_the_name() {
    needs!("python3");
    if lacks_root() {
        return;
    }

    let mounted = Mounted::new(Cluster::shared(), &["--allow-other"]);
    let other = mounted.mount_again(&[]);
    mounted.run_python(&other, "extended/mount/substitutes/directories.py");
}

#[test]
fn a_directory_that_another_machine_has_made_again_can_be_listed_at_once() {
    needs!();
    let mounted = Mounted::shared();
    mounted.run_with(
        &mounted.mount_again(&[]),
        r#"for n in 1 2 3; do mkdir -p $OTHER/a/b/$n; is $n ls a/b; is b ls a; rm -r $OTHER/a; done
        for n in 1 2 3; do $DFS put -q - $PREFIX/c/d/$n </dev/null; is $n ls c/d; $DFS rm $PREFIX/c/d/$n; done"#,
    );
}
