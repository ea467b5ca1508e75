//! Tests that restores, copies and writes give nobody new access to a file.
//!
//! In the scripts, `is TEXT COMMAND` checks the output, `fails TEXT COMMAND` expects an error, and
//! `soon COMMAND` retries until it succeeds.

use dfs_tests::cluster::{Cluster, add_user};
use dfs_tests::mount::{Mounted, lacks_root};
use dfs_tests::needs;
use dfs_tests::s3::S3;
use std::sync::Arc;

/// Defines `private DIRECTORY`, which creates one with a secret, and `has 'MODE UID' NAME`.
const FUNCTIONS: &str = r#"
    private() { mkdir -m 700 $1; echo secret > $1/pay; chown -R 1001:1001 $1; }
    has() { test "$(stat -c '%a %u' $2)" = "$1"; }"#;

#[test]
fn missing_parents_come_back_as_they_were() {
    needs!("setfacl");
    if lacks_root() {
        return;
    }

    Mounted::shared().run(&format!(
        r#"{FUNCTIONS}
        for name in snapshot name id moved both; do private $name; done; id=$(stat -c %i id/pay)
        $DFS snapshot create $PREFIX monday
        rm -r snapshot name id {{moved,both}}/pay; mv moved elsewhere; mv both gone; rmdir gone
        mkdir name; rmdir name; setfacl -d -m u:1002:rwx .

        $DFS snapshot restore $PREFIX monday snapshot/pay --yes
        $DFS undelete $PREFIX/{{name,elsewhere,gone}}/pay; $DFS undelete --id $id
        for name in snapshot name id elsewhere gone; do
            soon has '700 1001' $name; is secret cat $name/pay; is '' getfacl -sR $name
        done"#
    ));
}

#[test]
fn nothing_is_restored_into_a_directory_that_other_users_can_enter() {
    needs!();
    if lacks_root() {
        return;
    }

    add_user(&Cluster::shared(), "successor");
    Mounted::shared().run(&format!(
        r#"{FUNCTIONS}
        private open; mkdir granted; echo secret > granted/pay; $DFS snapshot create $PREFIX monday
        rm -r open granted; mkdir -m 755 open granted; echo new > granted/own
        $DFS grant $PREFIX/granted --user successor --allow all

        for name in open granted; do
            fails 'different directory' $DFS undelete $PREFIX/$name/pay
            fails 'different directory' $DFS undelete -r $PREFIX/$name
            fails 'different directory' $DFS snapshot restore $PREFIX monday $name/pay --yes --no-undo
        done

        # A whole restore resets the mode, but cannot withdraw the grant.
        fails 'different directory' $DFS snapshot restore $PREFIX monday --yes --no-undo
        soon has '700 1001' open; soon test -e open/pay; is own ls granted

        # A directory with the same grants can take the files.
        rm -r granted; mkdir granted; $DFS grant $PREFIX/granted --user successor --allow all
        $DFS undelete $PREFIX/granted/own"#
    ));
}

#[test]
fn a_restore_does_not_reuse_the_directory_of_another_user() {
    needs!();
    if lacks_root() {
        return;
    }

    Mounted::shared().run(&format!(
        r#"{FUNCTIONS}
        mkdir -p -m 755 x/sub; echo old > x/sub/moved; $DFS snapshot create $PREFIX monday
        mv x/sub/moved .; rm -r x; private x; mkdir x/sub; mv moved x/sub
        foreign=$(stat -c %i x/sub)

        $DFS snapshot restore $PREFIX monday --yes --no-undo
        is old $DFS cat $PREFIX/x/sub/moved
        replaced() {{ test $(stat -c %i x/sub) != $foreign; }}; soon replaced
        fails 'different directory' $DFS undelete $PREFIX/x/pay"#
    ));
}

#[test]
fn a_strangers_change_clears_set_group_id() {
    needs!("setpriv", "fallocate");
    if lacks_root() {
        return;
    }

    Mounted::new(Cluster::start(1, 1), &["--allow-other"]).run(
        r#"as_group() { setpriv --reuid 1002 --regid $1 --clear-groups sh -c "$2"; }
        head -c 2M /dev/urandom > source
        for change in 'fallocate -l 9 f' 'fallocate -p -l 1 f' 'truncate -s 1 f' ': > f' \
            'echo >> f' 'cp source f'; do
            echo old > f; chown 1001:1001 f; chmod 6666 f
            as_group 1001 "$change"; is 2666 stat -c %a f
            as_group 1002 "$change"; is 666 stat -c %a f
        done
        chmod 6777 f; echo more | $DFS append - $PREFIX/f
        cleared() { test $(stat -c %a f) = 777; }; soon cleared"#,
    );
}

/// The cluster cannot share the blob of a truncated file with another bucket.
#[test]
fn s3_copies_stay_private_if_they_store_bytes_again_or_have_parts() {
    needs!();
    if lacks_root() {
        return;
    }

    let s3 = S3::shared();
    let mount = |name| Mounted::start(Arc::clone(&s3.cluster), s3.bucket(name), &[]);
    let source = mount("private-source");
    let target = mount("private-target");
    source.run("echo secret > pay; truncate -s 3 pay; chmod 600 pay; chown 1001 pay");

    let copy = |path: &str| {
        s3.put(path).header("x-amz-copy-source", "/private-source/pay").send().succeeds()
    };
    copy("/private-target/whole");

    let upload = s3.post("/private-target/parts?uploads").send().succeeds().value("UploadId");
    let path = format!("/private-target/parts?uploadId={upload}");
    let etag = copy(&format!("{path}&partNumber=1")).value("ETag");
    let parts = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>\
         </CompleteMultipartUpload>"
    );
    s3.post(&path).body(parts).send().succeeds();

    target.run(&format!("{FUNCTIONS}; soon has '600 1001' whole; soon has '600 1001' parts"));
}
