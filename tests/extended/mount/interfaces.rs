//! Tests the mount together with the command line and S3, and the features that NFS servers need.

use dfs_tests::cluster::{Cluster, wait_until};
use dfs_tests::mount::{Mounted, lacks_root};
use dfs_tests::needs;
use dfs_tests::s3::S3;
use dfs_tests::s3::gateway::GatewayProcess;
use std::sync::Arc;
use tokio::time::Instant;

/// Creates a bucket, and mounts it.
fn bucket(name: &str) -> (S3, Mounted) {
    let s3 = S3::shared();
    let mounted = Mounted::start(Arc::clone(&s3.cluster), s3.bucket(name), &[]);
    (s3, mounted)
}

/// S3 derives the content type of a mount's file from its extension.
///
/// If only a symbolic link keeps a bucket from being deleted, the error names that link.
#[test]
fn s3_guesses_types_and_names_the_link_that_keeps_a_bucket() {
    needs!();
    let (s3, mounted) = bucket("interfaces-types");
    mounted.run("echo '<p>' > index.html; echo x > plain; mkdir d; ln -s nowhere d/link");

    let type_of = |key: &str| {
        s3.head(&format!("/interfaces-types/{key}"))
            .send()
            .header("content-type")
            .map(str::to_owned)
    };
    assert_eq!(
        [type_of("index.html").unwrap(), type_of("plain").unwrap()],
        ["text/html", "application/octet-stream"]
    );

    mounted.run(r#"rm index.html plain; mv d/link .; rmdir d; fails 'still contains link' $DFS s3 bucket remove $PREFIX"#);
    assert!(
        s3.delete("/interfaces-types")
            .send()
            .fails(409, "BucketNotEmpty")
            .text()
            .contains("still contains link")
    );
    assert!(
        s3.get("/interfaces-none")
            .send()
            .fails(404, "NoSuchBucket")
            .text()
            .contains("s3 bucket adopt")
    );
}

/// Renaming a file or its directory updates the S3 object's `LastModified`.
///
/// The file `mark` is written just before the renames, as a reference time.
#[test]
fn a_key_is_as_old_as_its_name() {
    needs!();
    let (s3, mounted) = bucket("interfaces-times");
    mounted.run(
        "mkdir old; echo x > a; echo x > old/b; sleep 1.1; echo x > mark; mv a moved; mv old new",
    );

    let time =
        |key: &str| s3.get("/interfaces-times").query("prefix", key).send().value("LastModified");
    assert!(time("moved") >= time("mark") && time("new/b") >= time("mark"));
}

/// A working directory stays usable when S3 deletes its last object and later adds another.
///
/// In the script, `is TEXT COMMAND` checks the output, and `soon COMMAND` retries until it
/// succeeds.
#[test]
fn a_program_in_a_directory_that_s3_has_emptied_sees_the_next_object() {
    needs!();
    let (s3, mounted) = bucket("interfaces-inbox");
    s3.put("/interfaces-inbox/in/box/first").body("1").send().succeeds();

    // The test and the program take turns, through marker files in `$LOCAL`.
    let script = r#"cd in/box; is first ls; touch $LOCAL/inside; soon test -e $LOCAL/emptied
        sleep 1.1; is '' ls; [[ ! -e second ]]; touch $LOCAL/looked; soon test -e second; is second ls; is 2 cat second; rm second"#;
    let program = mounted.shell(script).spawn().unwrap();
    let local = mounted.local.path();

    wait_until("the program is inside", || local.join("inside").exists());
    s3.delete("/interfaces-inbox/in/box/first").send().succeeds();
    std::fs::write(local.join("emptied"), "").unwrap();

    wait_until("the program has looked", || local.join("looked").exists());
    s3.put("/interfaces-inbox/in/box/second").body("2").send().succeeds();
    dfs_tests::mount::wait_for_exit(program).succeeds();
}

/// `undelete --as-of` restores overwritten, replaced and deleted files to their earlier content.
///
/// It leaves newer files alone, and a name to which an older file was moved.
///
/// In the script, `is TEXT COMMAND` checks the output, and `fails TEXT COMMAND` expects an error.
#[test]
fn one_command_restores_a_tree_whose_files_were_overwritten() {
    needs!();
    Mounted::shared().run(
        r#"mkdir -p t/d; for name in t/a t/d/b t/c t/e t/from t/to; do echo good > $name; done; chmod 600 t/a
        sync t/a t/d/b t/c t/e t/from t/to; time=$(date -u -d '3 seconds' '+%F %T'); sleep 8
        echo bad > t/a; echo worse > t/a; echo bad > t/new; mv t/new t/d/b; rm t/c; echo later > t/later; rm t/later; echo kept > t/kept
        moved=$(stat -c %i t/from); mv t/from t/to
        $DFS undelete -r $PREFIX/t --as-of "$time" 2>&1 | grep -q 'restored 3 files.*1 file (name in use).*1 file (written after'; is $moved stat -c %i t/to
        is 'good good good good kept' echo $(cat t/a t/d/b t/c t/e t/kept); is 600 stat -c %a t/a; [[ ! -e t/later ]]
        fails 'no deleted file' $DFS undelete -r $PREFIX/none --as-of 1h; fails future $DFS undelete -r $PREFIX/t --as-of 2200-01-01"#,
    );
}

#[test]
fn undelete_restores_a_tree_in_a_bucket_with_versioning() {
    needs!();
    let (s3, mounted) = bucket("interfaces-undelete");
    let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    s3.put("/interfaces-undelete?versioning").body(enabled).send().succeeds();

    mounted.run(
        r#"mkdir d; echo 1 > d/a; echo 2 > d/b; $DFS rm -r --yes $PREFIX/d; $DFS undelete -r $PREFIX/d; soon test -e d/a; is '1 2' echo $(cat d/*)
        rm d/a; $DFS purge $PREFIX/d/a --yes; $DFS undelete $PREFIX/d/a; is 1 cat d/a"#,
    );

    // Undeleting has removed the delete markers, and has added no versions.
    let versions = s3.get("/interfaces-undelete?versions").send();
    assert!(
        versions.values("Key") == ["d/", "d/a", "d/b"]
            && !versions.text().contains("<DeleteMarker>"),
        "{}",
        versions.text()
    );

    // Even a version that was deleted by its id can be restored from the trash.
    let id =
        s3.head("/interfaces-undelete/d/b").send().header("x-amz-version-id").unwrap().to_owned();
    s3.delete("/interfaces-undelete/d/b").query("versionId", &id).send().succeeds();
    mounted.run("$DFS undelete $PREFIX/d/b; is 2 cat d/b");
}

/// Overwritten bytes do not count against a quota, so a 700 kB file can be edited within 1 MiB.
#[test]
fn writes_in_place_fit_a_quota_that_their_file_fits() {
    needs!("python3");
    let mounted = Mounted::shared();
    mounted.run("$DFS quota $PREFIX --bytes 1MiB; head -c 700000 /dev/zero > db");
    mounted.run_python(&mounted, "extended/mount/interfaces/overwrite_within_quota.py");
}

/// A piped upload fails if its length differs from `--size`.
///
/// The trash's size in `df` counts the 6 overwritten bytes, but not a deleted file's holes.
#[test]
fn the_trash_counts_stored_bytes_and_a_pipe_must_have_its_size() {
    needs!();
    Mounted::new(Cluster::start(1, 1), &[]).run(
        r#"echo whole > f; fails 'has 5 bytes instead of 6' $DFS put - $PREFIX/f --overwrite --size 6 <<< half; is whole cat f
        $DFS put -q - $PREFIX/f --overwrite --size 4 <<< new; is new cat f
        truncate -s 20G sparse; rm sparse; $DFS df | grep -q '; 6 B in the trash'"#,
    );
}

#[test]
fn fsync_of_a_directory_stores_the_open_files_below_it() {
    needs!("python3");
    let mounted = Mounted::shared();
    mounted.run_python(&mounted.mount_again(&[]), "extended/mount/interfaces/sync_directory.py");
}

/// File handles and directory offsets from one mount work in another, as NFS servers require.
#[test]
fn file_handles_and_positions_last_across_mounts() {
    needs!("python3");
    if lacks_root() {
        return;
    }
    let mounted = Mounted::shared();
    mounted.run(
        "mkdir -p list a/b; echo bytes > a/b/f; touch list/name-{10..69}; echo x | $DFS put -q - \
         $PREFIX-outside",
    );
    mounted.run_python(
        &mounted.mount_again(&[]),
        "extended/mount/interfaces/handles_and_positions.py",
    );
}

/// Restoring a metadata backup makes reads fail with EIO on a file that changed after the backup.
///
/// Only descriptors opened before the restore fail. Unchanged files stay readable.
#[test]
fn an_open_reader_gets_an_error_if_a_recovery_has_lost_its_bytes() {
    needs!();
    Mounted::new(Cluster::start(1, 1), &[]).run(
        r#"node=$DFS_CLUSTER/nodes/metadata-1
        echo older-bytes > f; echo same > g; $DFS meta backup $LOCAL/backup; echo newer-bytes > f; exec 3< f 4< g
        $DFS cluster kill metadata-1 --dir $DFS_CLUSTER; rm -r $node/data
        $DFS meta recover --config $node/node.toml --from $LOCAL/backup --allow-older; $DFS cluster restart metadata-1 --dir $DFS_CLUSTER
        is older-bytes cat f; fails 'Input/output' cat <&3; is same cat <&4"#,
    );
}

/// With the option `bg`, calls time out until the cluster is up, and then work.
///
/// It also supports `remount`, and replaces a mount whose process was killed.
#[test]
fn the_helper_waits_for_a_late_cluster_and_repairs_a_dead_mount() {
    needs!();
    if lacks_root() {
        return;
    }
    Mounted::new(Cluster::start(1, 1), &[]).run(
        r#"echo content > f; cd; mkdir late; ln -s $DFS mount.dfs; trap 'umount -l $LOCAL/late' EXIT
        helper() { ./mount.dfs $DFS_CLUSTER late -o prefix=$PREFIX,log=$LOCAL/late.log,$1; }
        $DFS cluster kill metadata-1 --dir $DFS_CLUSTER; helper bg,lazytime,users,timeout=1s; fails Input/output ls late
        $DFS cluster restart metadata-1 --dir $DFS_CLUSTER; soon test -e late/f
        helper defaults; helper remount,ro,user_id=0; fails Read-only touch late/f; helper remount,rw; touch late/f
        for process in /proc/[0-9]*; do if grep -qas "$LOCAL/late.log" $process/cmdline; then kill -9 ${process#/proc/} || true; fi; done
        soon eval '! ls late 2> /dev/null'; helper defaults; is content cat late/f"#,
    );
}

/// A truncated file still stores its cut-off bytes. If they fill a quota, `status` names the file.
#[test]
fn status_names_the_files_whose_unused_bytes_fill_a_quota() {
    needs!();
    let mounted = Mounted::new(Cluster::start(1, 1), &[]);

    // Set the quota last. Otherwise the mount would rewrite the file to free its unused bytes.
    mounted.run(
        r#"mkdir d; head -c 900000 /dev/urandom | $DFS put - $PREFIX/d/cut; truncate -s 600000 d/cut; $DFS quota $PREFIX --bytes 150000
        soon eval '[[ $($DFS status || true) == *"most affected: $PREFIX/d/cut"* ]]'"#,
    );
}

#[test]
fn a_full_temporary_directory_fails_the_write_and_the_old_content_can_be_restored() {
    needs!("python3", "mount");
    if lacks_root() {
        return;
    }
    let mounted = Mounted::shared();
    // Mount again with a temporary directory of only 1 MiB, and overflow it while rewriting `f`.
    // The mount's log must then suggest `undelete`.
    mounted.run(
        r#"echo old > f; cd $LOCAL; mkdir small m; mount -t tmpfs -o size=1m none small; trap 'cd /; $DFS umount $LOCAL/m; umount -l $LOCAL/small' EXIT
        $DFS mount -d m --prefix $PREFIX --buffer-size 64MiB --temp-dir small --log small.log
        fails 'No space left' python3 "$TESTS/extended/mount/interfaces/write_backwards.py"
        grep -q 'undelete --overwrite' small.log; $DFS undelete --overwrite $PREFIX/f; is old $DFS cat $PREFIX/f"#,
    );
}

/// `mount -a` mounts an fstab entry only once, and mounts it again after its process was killed.
#[test]
fn mount_all_repairs_a_killed_mount_of_a_named_cluster() {
    needs!("unshare", "mount", "pkill");
    if lacks_root() {
        return;
    }

    // mount(8) looks for its helpers only in /sbin, so bind a directory over it in a private mount
    // namespace.
    Mounted::shared().run(
        r#"echo content > f; cd $LOCAL; mkdir m sbin; ln -s $DFS sbin/mount.dfs; export XDG_CONFIG_HOME=$LOCAL; $DFS cluster add named $DFS_CLUSTER
        echo "named:$PREFIX $LOCAL/m dfs _netdev,noatime,log=$LOCAL/fstab.log 0 0" > fstab; export -f is fails soon
        unshare --mount bash -ec 'mount --bind sbin /sbin; trap "$DFS umount m" EXIT
            mount -a -T fstab; is content cat m/f; mount -a -T fstab; is 1 grep -c " $LOCAL/m " /proc/self/mounts
            pkill -KILL -f "^dfs-cli mount .* $LOCAL/m "; soon eval "stat -f m |& grep -q not.connected"
            mount -a -T fstab; is content cat m/f'"#,
    );
}

#[test]
fn a_gateway_stops_hashing_a_copy_when_its_client_has_gone() {
    needs!();
    let (s3, mounted) = bucket("interfaces-endless");
    mounted.run("truncate -s 15T holes");
    let gateway = GatewayProcess::start(&s3, &[]);
    let mut connection = gateway.s3.connect();

    // Request a copy with a checksum of 15 TiB, and detect the hashing by its CPU ticks (10 ms).
    let idle_ticks = gateway.cpu_ticks();
    let copy = gateway
        .s3
        .put("/interfaces-endless/copy")
        .header("x-amz-copy-source", "interfaces-endless/holes");
    connection.write(&copy.header("x-amz-checksum-algorithm", "SHA256").bytes());
    wait_until("the gateway hashes", || gateway.cpu_ticks() > idle_ticks + 50);

    // Disconnect. The idle timer restarts whenever the gateway has used more than three ticks.
    drop(connection);
    let mut idle_since = Instant::now();
    let mut last_ticks = gateway.cpu_ticks();
    wait_until("the gateway has been idle for two seconds", || {
        if gateway.cpu_ticks() > last_ticks + 3 {
            idle_since = Instant::now();
            last_ticks = gateway.cpu_ticks();
        }
        idle_since.elapsed().as_secs() >= 2
    });

    s3.get("/interfaces-endless/copy").send().fails(404, "NoSuchKey");
}

/// The files are found even if the trash is empty, or their modification time was set back.
#[test]
fn undelete_names_the_files_that_were_changed_in_place() {
    needs!();
    Mounted::shared().run(
        r#"mkdir t; for name in edited grown same; do echo good > t/$name; done; sync t/*
        time=$(date -u -d '3 seconds' '+%F %T'); sleep 5
        printf x 1<> t/edited; touch -d 2020-01-01 t/edited; echo more >> t/grown; sync t/*
        reports() ( fails "$1" $DFS undelete -qr $PREFIX/t --as-of "$time" )
        for text in 't/edited: changed in place' 'skipped 2 files' 'snapshot restore'; do
            reports "$text"
        done"#,
    );
}
