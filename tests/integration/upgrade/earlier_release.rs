//! Tests guarantee 166 (`docs/reference/guarantees.md`): the data of release 0.3.0 is refused, and
//! nothing in it is changed.
//!
//! That release wrote the archive. It has the machine `m1` with a metadata node, its disk `a1`, the
//! gateway machine `m3`, the local cluster `local`, a backup and the recovery key. The keys in it
//! protect nothing.

use dfs_tests::cluster::{CommandResult, build, wait_until};
use dfs_tests::site::Site;
use std::fs;

const ARCHIVE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/release-0.3.0.tar.gz");
const REFUSAL: &str = "belongs to release 0.3.0 or earlier";

/// Runs a shell script in the site's directory, and returns its output.
fn shell(site: &Site, script: &str) -> String {
    let mut command = build("sh");
    command.args(["-ec", script]).env("ARCHIVE", ARCHIVE).current_dir(site.path(""));
    CommandResult::run(command).succeeds().stdout
}

/// Extracts the archive into `old`, runs the script `edit` there, and then runs `test`.
///
/// Afterwards, all bytes, owners, modes and change times must be as they were before `test`.
fn with_old_data(site: &Site, edit: &str, test: impl FnOnce()) {
    let extract = r#"tar --extract --gzip --touch --no-same-owner --file "$ARCHIVE""#;
    shell(site, &format!("mkdir old; (cd old; {extract}; {edit}); cp -a old original"));
    let describe = || shell(site, r"find old -printf '%p %u %m %C@\n' | sort");
    let description = describe();
    assert!(description.contains("old/a1/FORMAT"), "{description}");

    test();

    shell(site, "diff --recursive --no-dereference old original");
    assert_eq!(describe(), description);
}

/// Checks that a command is refused in two lines.
#[track_caller]
fn assert_refused(site: &Site, machine: u8, line: &str) {
    let stderr = site.run(machine, line).fails(2, REFUSAL).stderr;
    assert_eq!(stderr.lines().count(), 2, "{line}: {stderr}");
}

#[test]
fn the_machines_and_local_clusters_of_an_earlier_release_are_refused() {
    let site = Site::with_disks("a");
    let invitation = site.invite("metadata");
    // A machine that has left its cluster keeps its metadata, but has no `machine.toml`.
    let edit = "cp -a m1 left; rm left/machine.toml";

    with_old_data(&site, edit, || {
        for directory in ["old/m1", "old/m3", "old/left"] {
            for line in [
                "serve",
                "init --data new --same-disk",
                &format!("join {invitation} --data new --same-disk"),
                "disks list",
                "disks add new --same-disk",
                "disks replace storage-1 --force",
                "disks remove storage-1",
                "leave --force --yes",
                "doctor",
                "certs renew --recovery-key old/recovery.key",
                "meta recover --lost metadata-2,metadata-3",
            ] {
                assert_refused(&site, 2, &format!("{line} --dir {directory}"));
            }
        }

        for line in ["up -d", "restart storage-1", "down --purge"] {
            assert_refused(&site, 2, &format!("cluster {line} --dir old/local"));
        }
    });
}

#[test]
fn the_data_directories_and_backups_of_an_earlier_release_are_refused() {
    let site = Site::with_disks("a");
    let invitation = site.invite("storage");
    site.admin("meta backup new.backup").succeeds();
    // Earlier releases did not always record the level.
    let edit = "rm local/nodes/*/data/FORMAT";

    with_old_data(&site, edit, || {
        let host = site.host(2);
        for disk in ["old/a1", "old/m1/metadata-1", "old/local/nodes/storage-1/data"] {
            let options = format!("--data {disk} --same-disk {host}");
            assert_refused(&site, 2, &format!("join {invitation} {options}"));
            assert_refused(&site, 1, &format!("disks add {disk} --same-disk"));
            assert_refused(&site, 1, &format!("disks replace a {disk} --same-disk --force"));
        }

        let config = |node| format!("--config old/local/nodes/{node}/node.toml");
        for line in [
            format!("node storage --join {}", config("storage-1")),
            format!("node metadata {}", config("metadata-1")),
            format!("meta recover {}", config("metadata-1")),
            format!("meta recover --from new.backup {}", config("metadata-1")),
        ] {
            assert_refused(&site, 0, &line);
        }

        for backup in ["old/metadata.backup", "old/a1/backups"] {
            let recover = format!("meta recover --from {backup}");
            assert_refused(&site, 3, &format!("{recover} --dry-run"));
            let options = "--recovery-key old/recovery.key --lost metadata-1";
            assert_refused(&site, 3, &format!("{recover} {options}"));
        }
        assert!(!site.path("m3").exists());
    });
}

#[test]
fn an_old_directory_of_any_kind_is_refused_for_any_purpose_and_so_is_a_path_inside_it() {
    let site = Site::new();
    with_old_data(&site, "true", || {
        let init = format!("init --same-disk --client-file client.toml {}", site.host(1));
        let node = "node storage --join --config old/local/nodes/storage-1/node.toml";

        for old in ["old/a1", "old/m3", "old/local"] {
            for path in [old, &format!("{old}/new")] {
                assert_refused(&site, 1, &format!("{init} --data new --dir {path}"));
                assert_refused(&site, 1, &format!("{init} --data {path}"));
                assert_refused(&site, 1, &format!("{node} --data {path}"));
                assert_refused(&site, 1, &format!("cluster up -d --dir {path}"));
            }
        }

        for cluster in ["old/local", "old/local/client.toml"] {
            assert_refused(&site, 0, &format!("status --cluster {cluster}"));
        }

        // Names that nodes use prove nothing in other directories.
        shell(&site, "mkdir -p backups m1/backups own/backups own/stores own/segments");
        site.run(1, &format!("{init} --data own")).fails(4, "is not empty");
        site.run(1, &format!("{init} --data new")).succeeds();
    });
}

#[test]
fn leaving_does_not_rename_the_metadata_of_an_earlier_release() {
    let site = Site::new();
    site.run(1, &format!("init --data a --same-disk {}", site.host(1))).succeeds();
    shell(&site, "mv m1/metadata-1 own; ln -s ../old/m1/metadata-1 m1/metadata-1");

    with_old_data(&site, "true", || assert_refused(&site, 1, "leave --force --yes"));
    assert!(site.path("m1/metadata-1").exists() && site.path("m1/machine.toml").exists());
}

#[test]
fn a_node_waits_while_the_disk_of_an_earlier_release_is_in_place_of_its_own() {
    let site = Site::with_disks("a");
    site.until_nodes_healthy(1, 1);
    site.stop(1);
    fs::rename(site.path("a"), site.path("own")).unwrap();
    std::os::unix::fs::symlink("old/a1", site.path("a")).unwrap();

    with_old_data(&site, "true", || {
        site.start(1);
        wait_until("the node refuses the disk", || site.log(1).contains(REFUSAL));
        site.until_reachable(1);

        assert!(site.run(1, "disks list").stdout.contains("of an earlier release"));
        assert_refused(&site, 1, "disks replace storage-1 --force");
        assert_refused(&site, 1, "disks replace storage-1 --force --keep-data");
        assert_eq!(site.log(1).matches(REFUSAL).count(), 1, "the node was restarted");

        fs::remove_file(site.path("a")).unwrap();
        fs::rename(site.path("own"), site.path("a")).unwrap();
        wait_until("the node runs again", || {
            site.log(1).matches("opened the chunk store").count() > 1
        });
    });
}
