//! Tests the mount together with the command line and S3, and the features that NFS servers need.

use dfs_tests::cluster::{Cluster, wait_until};
use dfs_tests::mount::{Mounted, lacks_root};
use dfs_tests::needs;
use dfs_tests::s3::S3;
use dfs_tests::s3::gateway::GatewayProcess;
use std::sync::Arc;
use tokio::time::Instant;

fn bucket(name: &str) -> (S3, Mounted) {
    let s3 = S3::shared();
    let mounted = Mounted::start(Arc::clone(&s3.cluster), s3.bucket(name), &[]);
    (s3, mounted)
}

#[test]
fn s3_guesses_types_and_names_the_link_that_keeps_a_bucket() {
    needs!();
    let (s3, mounted) = bucket("doors-types");
    mounted.run("echo '<p>' > index.html; echo x > plain; mkdir d; ln -s nowhere d/link");
    let type_of = |key: &str| s3.head(&format!("/doors-types/{key}")).send().header("content-type").map(str::to_owned);
    assert_eq!([type_of("index.html").unwrap(), type_of("plain").unwrap()], ["text/html", "application/octet-stream"]);
    mounted.run(r#"rm index.html plain; mv d/link .; rmdir d; fails 'still has link' $DFS s3 bucket remove $PREFIX"#);
    assert!(s3.delete("/doors-types").send().fails(409, "BucketNotEmpty").text().contains("still has link"));
    assert!(s3.get("/doors-none").send().fails(404, "NoSuchBucket").text().contains("s3 bucket adopt"));
}

#[test]
fn a_key_is_as_old_as_its_name() {
    needs!();
    let (s3, mounted) = bucket("doors-times");
    mounted.run("mkdir old; echo x > a; echo x > old/b; sleep 1.1; echo x > mark; mv a moved; mv old new");
    let time = |key: &str| s3.get("/doors-times").query("prefix", key).send().value("LastModified");
    assert!(time("moved") >= time("mark") && time("new/b") >= time("mark"));
}

#[test]
fn a_program_in_a_directory_that_s3_has_emptied_sees_the_next_object() {
    needs!();
    let (s3, mounted) = bucket("doors-inbox");
    s3.put("/doors-inbox/in/box/first").body("1").send().succeeds();
    let script = r#"cd in/box; is first ls; touch $LOCAL/inside; soon test -e $LOCAL/emptied
        sleep 1.1; is '' ls; [[ ! -e second ]]; touch $LOCAL/looked; soon test -e second; is second ls; is 2 cat second; rm second"#;
    let (program, local) = (mounted.shell(script).spawn().unwrap(), mounted.local.path());
    wait_until("the program is inside", || local.join("inside").exists());
    s3.delete("/doors-inbox/in/box/first").send().succeeds();
    std::fs::write(local.join("emptied"), "").unwrap();
    wait_until("the program has looked", || local.join("looked").exists());
    s3.put("/doors-inbox/in/box/second").body("2").send().succeeds();
    dfs_tests::mount::ended(program).succeeds();
}

#[test]
fn one_command_restores_a_tree_whose_files_were_overwritten() {
    needs!();
    Mounted::shared().run(
        r#"mkdir -p t/d; for name in t/a t/d/b t/c t/e t/from t/to; do echo good > $name; done; chmod 600 t/a
        sleep 2.5; time=$(date -u -d '1 second ago' '+%F %T')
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
    let (s3, mounted) = bucket("doors-undelete");
    let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    s3.put("/doors-undelete?versioning").body(enabled).send().succeeds();
    mounted.run(
        r#"mkdir d; echo 1 > d/a; echo 2 > d/b; $DFS rm -r --yes $PREFIX/d; $DFS undelete -r $PREFIX/d; soon test -e d/a; is '1 2' echo $(cat d/*)
        rm d/a; $DFS purge $PREFIX/d/a --yes; $DFS undelete $PREFIX/d/a; is 1 cat d/a"#,
    );
    let versions = s3.get("/doors-undelete?versions").send();
    assert!(
        versions.values("Key") == ["d/", "d/a", "d/b"] && !versions.text().contains("<DeleteMarker>"),
        "{}",
        versions.text()
    );
    let id = s3.head("/doors-undelete/d/b").send().header("x-amz-version-id").unwrap().to_owned();
    s3.delete("/doors-undelete/d/b").query("versionId", &id).send().succeeds();
    mounted.run("$DFS undelete $PREFIX/d/b; is 2 cat d/b");
}

#[test]
fn writes_in_place_fit_a_quota_that_their_file_fits() {
    needs!("python3");
    let mounted = Mounted::shared();
    mounted.run("$DFS quota $PREFIX --bytes 1MiB; head -c 700000 /dev/zero > db");
    mounted.run_python(
        &mounted,
        r#"
file, content = os.open(A / "db", O_RDWR), bytearray(700_000)
for round in range(1, 9):
    for at in range(round * 1000, 600_000, 100_000):
        content[at:at + 60_000] = bytes([round]) * 60_000
        os.pwrite(file, content[at:at + 60_000], at)
    os.fsync(file)
assert (A / "db").read_bytes() == content
with open(A / "more", "wb", 0) as more: fails(errno.EDQUOT, more.write, bytes(400_000))
"#,
    );
}

#[test]
fn the_trash_counts_stored_bytes_and_a_pipe_must_have_its_size() {
    needs!();
    Mounted::new(Cluster::start(1, 1), &[]).run(
        r#"echo whole > f; fails 'has 5 bytes instead of 6' $DFS put - $PREFIX/f --overwrite --size 6 <<< half; is whole cat f
        $DFS put -q - $PREFIX/f --overwrite --size 4 <<< new; is new cat f
        truncate -s 20G sparse; rm sparse; $DFS df | grep -q '; 6 B can be undeleted'"#,
    );
}

#[test]
fn fsync_of_a_directory_stores_its_new_names() {
    needs!("python3");
    let mounted = Mounted::shared();
    mounted.run_python(
        &mounted.again(&[]),
        r#"
(A / "d").mkdir()
file = os.open(A / "d/new", O_CREAT | O_WRONLY); os.write(file, b"bytes")
os.fsync(os.open(A / "d", O_RDONLY))
fails(errno.ENOTEMPTY, os.rmdir, B / "d")
os.setxattr(A / "d/new", "user.large", b"x" * 65536); same(os.getxattr(B / "d/new", "user.large"), b"x" * 65536)
"#,
    );
}

#[test]
fn file_handles_and_positions_last_across_mounts() {
    needs!("python3");
    if lacks_root() {
        return;
    }
    let mounted = Mounted::shared();
    mounted
        .run("mkdir -p list a/b; echo bytes > a/b/f; touch list/name-{10..69}; echo x | $DFS put -q - $PREFIX-outside");
    mounted.run_python(
        &mounted.again(&[]),
        r#"
import ctypes as C, json, struct
libc = C.CDLL(None, use_errno=True)
def handle_of(path):
    handle = C.create_string_buffer(struct.pack("Ii", 128, 0), 136)
    same(libc.name_to_handle_at(-100, bytes(path), handle, C.byref(C.c_int()), 0), 0)
    return handle
def opened(handle):
    file = libc.open_by_handle_at(os.open(B, O_RDONLY), handle, O_RDONLY)
    if file < 0: raise OSError(C.get_errno(), "")
    return file
handle = handle_of(A / "a/b/f")
same(os.read(opened(handle), 9), b"bytes\n")
same(os.readlink(f"/proc/self/fd/{opened(handle_of(A / 'a/b'))}"), str(B / "a/b"))
outside = json.loads(subprocess.check_output([os.environ["DFS"], "stat", "--json", PREFIX + "-outside"]))["id"]
struct.pack_into("II", handle, 8, outside >> 32, outside & 0xffffffff)
fails(errno.ESTALE, opened, handle)

libc.opendir.restype = libc.readdir.restype = C.c_void_p; libc.telldir.restype = C.c_long
def next_name(stream): return C.string_at(libc.readdir(stream) + 19).decode()
def name_at(root, position):
    stream = C.c_void_p(libc.opendir(bytes(root / "list"))); libc.seekdir(stream, C.c_long(position))
    return next_name(stream)
stream = C.c_void_p(libc.opendir(bytes(A / "list")))
while next_name(stream) != "name-40": pass
position = libc.telldir(stream)
for number in range(10, 20): (A / f"list/name-{number}").unlink()
(A / "list/early").touch()
same(name_at(B, position), "name-41")
(A / "list/name-40").unlink()
same(name_at(A, position), "name-41")
"#,
    );
}

#[test]
fn an_open_reader_gets_an_error_if_a_recovery_has_lost_its_bytes() {
    needs!();
    Mounted::new(Cluster::start(1, 1), &[]).run(
        r#"node=$DFS_CLUSTER/nodes/metadata-1
        echo older-bytes > f; echo same > g; $DFS meta backup $LOCAL/backup; echo newer-bytes > f; exec 3< f 4< g
        $DFS cluster kill metadata-1 --dir $DFS_CLUSTER; rm -r $node/data
        $DFS meta recover --config $node/node.toml --from $LOCAL/backup; $DFS cluster restart metadata-1 --dir $DFS_CLUSTER
        is older-bytes cat f; fails 'Input/output' cat <&3; is same cat <&4"#,
    );
}

#[test]
fn the_helper_waits_for_a_late_cluster_and_repairs_a_dead_mount() {
    needs!();
    if lacks_root() {
        return;
    }
    Mounted::new(Cluster::start(1, 1), &[]).run(
        r#"echo content > f; cd; mkdir late; ln -s $DFS mount.dfs; trap 'umount -l $LOCAL/late' EXIT
        helper() { ./mount.dfs $DFS_CLUSTER late -o prefix=$PREFIX,log=$LOCAL/late.log,$1; }
        $DFS cluster kill metadata-1 --dir $DFS_CLUSTER; helper bg,lazytime,users,timeout=1s; [[ ! -e late/f ]]
        $DFS cluster restart metadata-1 --dir $DFS_CLUSTER; soon test -e late/f
        helper defaults; helper remount,ro,user_id=0; fails Read-only touch late/f; helper remount,rw; touch late/f
        for process in /proc/[0-9]*; do if grep -qas "$LOCAL/late.log" $process/cmdline; then kill -9 ${process#/proc/} || true; fi; done
        soon eval '! ls late 2> /dev/null'; helper defaults; is content cat late/f"#,
    );
}

#[test]
fn status_names_the_files_whose_unused_bytes_fill_a_quota() {
    needs!();
    let mounted = Mounted::new(Cluster::start(1, 1), &[]);
    // The quota is lowered afterwards, because a mount would merge the files before it fails a write.
    mounted.run(
        r#"mkdir d; head -c 900000 /dev/urandom | $DFS put - $PREFIX/d/cut; truncate -s 600000 d/cut; $DFS quota $PREFIX --bytes 150000
        soon eval '[[ $($DFS status || true) == *"the worst: $PREFIX/d/cut"* ]]'"#,
    );
}

#[test]
fn a_full_temporary_directory_fails_the_write_and_the_old_content_can_be_restored() {
    needs!("python3", "mount");
    if lacks_root() {
        return;
    }
    let mounted = Mounted::shared();
    mounted.run(
        r#"echo old > f; cd $LOCAL; mkdir small m; mount -t tmpfs -o size=1m none small; trap 'cd /; $DFS umount $LOCAL/m; umount -l $LOCAL/small' EXIT
        $DFS mount -d m --prefix $PREFIX --temp-dir small --log small.log
        # Bytes that are written backwards cannot be uploaded meanwhile.
        fails 'No space left' python3 -c 'import os
file = os.open("m/f", os.O_WRONLY | os.O_TRUNC)
for at in range(200, 0, -1): os.pwrite(file, bytes(1 << 20), at << 20)'
        grep -q 'undelete --overwrite' small.log; $DFS undelete --overwrite $PREFIX/f; is old $DFS cat $PREFIX/f"#,
    );
}

#[test]
fn mount_all_repairs_a_killed_mount_of_a_named_cluster() {
    needs!("unshare", "mount", "pkill");
    if lacks_root() {
        return;
    }
    // mount(8) looks for its helpers only in /sbin, so the test has a private one.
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
    let (s3, mounted) = bucket("doors-endless");
    mounted.run("truncate -s 15T holes");
    let gateway = GatewayProcess::start(&s3, &[]);
    let (mut connection, idle) = (gateway.s3.connect(), gateway.cpu_ticks());
    let copy = gateway.s3.put("/doors-endless/copy").header("x-amz-copy-source", "doors-endless/holes");
    connection.write(&copy.header("x-amz-checksum-algorithm", "SHA256").bytes());
    wait_until("the gateway hashes", || gateway.cpu_ticks() > idle + 50);
    drop(connection);
    let mut last = (Instant::now(), gateway.cpu_ticks());
    wait_until("the gateway has been idle for two seconds", || {
        if gateway.cpu_ticks() > last.1 + 3 {
            last = (Instant::now(), gateway.cpu_ticks());
        }
        last.0.elapsed().as_secs() >= 2
    });
    s3.get("/doors-endless/copy").send().fails(404, "NoSuchKey");
}
