//! Guarantees 102 and 104: when other clients see a mount's writes, and what the writes cost.

use dfs_tests::cluster::{Cluster, bytes, wait_until};
use dfs_tests::mount::{MIB, Mounted, wait_for_exit};
use dfs_tests::needs;
use std::fs::{self, File};
use std::io::{Read, Seek, Write};
use std::os::unix::fs::FileExt;

/// Rewriting a file keeps its inode. Other clients see the old content or a prefix of the new one.
#[test]
pub fn others_see_a_new_content_grow_in_place() {
    needs!();
    let first = Mounted::shared();
    let second = first.mount_again(&[]);
    let old = bytes(3 * MIB, 1);
    let new = bytes(9 * MIB, 2);
    fs::write(first.path("f"), &old).unwrap();
    let mut early_reader = File::open(second.path("f")).unwrap();

    // Edit the first seven bytes, and then rewrite the file from a process that keeps it open.
    first.run("printf changed | dd of=f conv=notrunc status=none");
    let writer = first.writer("f", &new);
    assert!(fs::read(first.path("f")).unwrap() == new, "a mount sees its own writes at once");
    let stored_bytes = first.stored("f");
    assert!(stored_bytes == [b"changed", &old[7..]].concat() || new.starts_with(&stored_bytes));

    wait_for_exit(writer).succeeds();
    assert!(fs::read(second.path("f")).unwrap() == new);
    let mut bytes_read = Vec::new();
    assert!(
        early_reader.read_to_end(&mut bytes_read).is_ok() && bytes_read == new,
        "an open reader has the same inode"
    );
}

/// An invalidation during the lookup would make the kernel ignore its reply, and keep the old size.
#[test]
fn an_open_right_after_a_remote_append_knows_the_new_size() {
    needs!();
    let writer = Mounted::shared();

    for (kind, options) in [("shared", [].as_slice()), ("personal", &["--personal"])] {
        let reader = writer.mount_again(options);
        for round in 0..5 {
            let name = format!("{kind}-{round}");
            let append = |mount: &Mounted, bytes: &[u8]| {
                let file = File::options().create(true).append(true).open(mount.path(&name));
                let mut file = file.unwrap();
                file.write_all(bytes).unwrap();
                file.stream_position().unwrap()
            };

            append(&writer, &[1; 100]);
            assert_eq!(fs::metadata(reader.path(&name)).unwrap().len(), 100);
            append(&writer, &[2; 900]);

            // Like `mmap` and `sendfile`, an append uses the kernel's size without refreshing it.
            assert_eq!(append(&reader, &[3]), 1001, "{name}");
        }
    }
}

#[test]
pub fn two_mounts_that_append_lose_nothing() {
    needs!();
    let first = Mounted::shared();
    let second = first.mount_again(&[]);

    // Four processes, two in each mount, together append the numbers 0 to 199.
    let appenders = [(&first, 0), (&second, 1), (&first, 2), (&second, 3)].map(|(mount, start)| {
        mount
            .shell(&format!("for n in $(seq {start} 4 199); do printf '%0300d\\n' $n >>log; done"))
            .spawn()
            .unwrap()
    });
    for appender in appenders {
        wait_for_exit(appender).succeeds();
    }

    for mount in &[first, second] {
        mount.run("cmp <(sort log) <(printf '%0300d\\n' {0..199})");
    }
}

#[test]
fn a_descriptor_that_appends_and_reads_keeps_appends_whole_and_mappings_current() {
    needs!("python3");
    let first = Mounted::shared();
    first.run_python(&first.mount_again(&[]), "extended/mount/sharing/readable_appends.py");
}

#[test]
fn a_new_file_is_uploaded_while_it_is_written_and_memory_is_bounded() {
    needs!();
    let mount = Mounted::new(Cluster::start(1, 1), &["--buffer-size", "64MiB"]);
    let content = bytes(50 * MIB, 1);
    mount.run("fails 'between 32 MiB and' $DFS mount $LOCAL --buffer-size 1MiB");

    // Seven processes write 50 MiB each. Chunks must reach the cluster before they close their
    // files.
    let writers: Vec<_> =
        (0..7).map(|number| mount.writer(&number.to_string(), &content)).collect();
    wait_until("chunks arrive", || {
        mount.cluster.json(&["nodes"])["storage"][0]["chunks"].as_u64() >= Some(12)
    });
    for writer in writers {
        wait_for_exit(writer).succeeds();
    }

    mount.run("ls | xargs -P 7 -n 1 cmp 0");
    assert!(mount.stored("6") == content);

    // The mount's peak memory is below 192 MiB.
    mount.run(&format!(
        "read -r _ peak _ < <(grep VmHWM /proc/{}/status); is 1 expr $peak '<' 196608",
        mount.process.id()
    ));
}

/// Two mounts that create the same name share one file. With `O_EXCL`, the second one fails.
#[test]
fn two_mounts_can_create_the_same_file_unless_it_is_a_lock_file() {
    needs!();
    let first = Mounted::shared();
    let second = first.mount_again(&[]);

    let create = |mount: &Mounted| {
        File::options().write(true).create(true).truncate(false).open(mount.path("f")).unwrap()
    };
    for (offset, file) in (0..).zip([create(&first), create(&second)]) {
        file.write_all_at(b"x", offset).and_then(|()| file.sync_all()).unwrap();
    }
    assert_eq!(first.stored("f"), b"xx");

    let _lock_file = File::create_new(first.path("lock")).unwrap();
    assert_eq!(
        File::create_new(second.path("lock")).unwrap_err().kind(),
        std::io::ErrorKind::AlreadyExists
    );
}
