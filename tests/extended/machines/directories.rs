//! Tests which directories a machine accepts for its nodes, and what it does to them.

use dfs_tests::cluster::wait_until;
use dfs_tests::site::Site;
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, lchown, symlink};

/// Replaces `old` with `new` in machine 1's `machine.toml`.
fn edit(site: &Site, old: &str, new: &str) {
    let path = site.path("m1/machine.toml");
    let text = fs::read_to_string(&path).unwrap();
    assert!(text.contains(old), "{text}");
    fs::write(path, text.replace(old, new)).unwrap();
}

#[test]
fn an_existing_directory_is_closed_to_other_users() {
    let site = Site::new();
    fs::create_dir(site.path("a")).unwrap();
    fs::set_permissions(site.path("a"), Permissions::from_mode(0o755)).unwrap();

    site.run(1, &format!("init --data a {}", site.host(1))).succeeds();
    assert_eq!(site.path("a").metadata().unwrap().mode() & 0o777, 0o700);
}

#[test]
fn a_disk_that_is_smaller_than_the_reserve_is_refused() {
    let site = Site::new();
    let init =
        |reserve| site.run(1, &format!("init --data a --reserve-bytes {reserve} {}", site.host(1)));

    init("1000000GiB").fails(6, "is too small");
    assert!(!site.path("a").exists() && !site.path("recovery.key").exists());

    init("4KiB").succeeds();
    // Raise the reserved space in machine.toml from 4 KiB to more than any disk has.
    edit(&site, "\"4096\"", "\"1000000GiB\"");
    site.run(1, "disks add b --same-disk").fails(6, "is too small");
    site.run(1, "disks replace a b").fails(6, "is too small");

    fs::create_dir(site.path("b")).unwrap();
    let doctor = site.run(1, "doctor --data b").fails(1, "problems").stdout;
    assert_eq!(doctor.matches("is too small").count(), 2, "{doctor}");
}

/// The user and group id of the service.
const SERVICE: u32 = 65_534;

/// Returns a site whose first machine belongs to [`SERVICE`]. Skips the test unless root runs it.
fn site_with_service_user() -> Option<Site> {
    let site = Site::new();
    fs::create_dir(site.path("m1")).unwrap();
    if !rustix::process::geteuid().is_root()
        || chown(site.path("m1"), Some(SERVICE), Some(SERVICE)).is_err()
    {
        dfs_tests::cluster::skip("it needs root");
        return None;
    }

    fs::set_permissions(site.path(""), Permissions::from_mode(0o755)).unwrap();
    Some(site)
}

#[test]
fn root_refuses_a_path_that_another_account_can_redirect() {
    const OTHER: u32 = 65_533;
    let Some(site) = site_with_service_user() else { return };
    let create = |name: &str, user: u32, mode: u32| {
        fs::create_dir(site.path(name)).unwrap();
        chown(site.path(name), Some(user), Some(user)).unwrap();
        fs::set_permissions(site.path(name), Permissions::from_mode(mode)).unwrap();
    };
    create("victim", 0, 0o755);
    let places = [
        ("service", SERVICE, 0o755),
        ("other", OTHER, 0o755),
        ("open", 0, 0o777),
        ("tmp", 0, 0o1777),
    ];
    for (name, user, mode) in places {
        create(name, user, mode);
        let link = site.path(&format!("{name}/link"));
        symlink("../victim", &link).unwrap();
        lchown(link, Some(user.max(OTHER)), None).unwrap();
    }
    symlink("other/link", site.path("indirect")).unwrap();
    let init = |options: &str| site.run(1, &format!("init {options} {}", site.host(1)));

    for link in ["service/link", "other/link", "open/link", "tmp/link", "indirect"] {
        for options in [
            format!("--data {link}"),
            format!("--data {link}/disk"),
            format!("--data a --recovery-key {link}/key"),
            format!("--data a --client-file {link}/new/client.toml"),
            format!("--data a --dir {link}"),
            format!("--data a --dir {link}/new/machine"),
        ] {
            init(&options).fails(8, "can change where");
        }
        site.run(1, &format!("serve --init {link}")).fails(8, "can change where");
    }

    // A link could still appear in these places, or another directory could be renamed to them.
    for options in ["--data other/disk", "--data open/disk", "--data a --dir open"] {
        init(options).fails(8, "can change where");
    }
    create("service/of-root", 0, 0o755);
    init("--data service/of-root").fails(8, "belongs to the user root");

    // Root's own links work, and so do the service's directories and files in others' directories.
    symlink("tmp", site.path("own")).unwrap();
    init("--data own/disk service/disk --same-disk --recovery-key other/key").succeeds();
    for line in ["disks add other/link --same-disk", "disks replace storage-1 service/link"] {
        site.run(1, line).fails(8, "can change where");
    }

    assert_eq!(site.path("victim").metadata().unwrap().uid(), 0);
    assert_eq!(fs::read_dir(site.path("victim")).unwrap().count(), 0);
}

/// Run as root, a command gives a directory to the service's user only if an argument names it.
#[test]
fn root_gives_the_service_only_a_directory_that_root_has_named() {
    let Some(site) = site_with_service_user() else { return };
    site.run(1, &format!("init --data a {}", site.host(1))).succeeds();
    let owner = |name| site.path(name).metadata().ok().map(|metadata| metadata.uid());
    assert_eq!(
        [owner("a"), owner("m1/metadata-1"), owner("recovery.key")],
        [SERVICE, SERVICE, 0].map(Some)
    );

    // The service's user can edit machine.toml, so root must not trust the paths in it.
    edit(&site, "/a\"", "/storage-1\"");
    site.run(1, "disks replace storage-1 --force").fails(8, "cannot write to");
    fs::create_dir(site.path("storage-1")).unwrap();
    site.run(1, "disks replace storage-1 --force").fails(8, "belongs to the user root");
    edit(&site, "\"storage-1\"", "\"storage-2\"");
    site.run(1, "disks replace storage-1 --force").fails(3, "is not one of this machine's disks");
    assert_eq!(owner("storage-1"), Some(0));

    // The directory's owner becomes the service's user if the command line names the path.
    site.run(1, "disks replace ./storage-1 --force --same-disk").succeeds();
    assert_eq!(owner("storage-1"), Some(SERVICE));
}

#[test]
fn the_data_disks_and_the_recovery_key_are_enough_after_the_system_disk_is_lost() {
    let site = Site::with_disks("a");
    site.run(1, "disks add b --same-disk").succeeds();
    site.until_nodes_healthy(1, 2);
    site.put_test_file(1);
    site.admin("meta backup saved").succeeds();

    // Each data disk keeps a copy of machine.toml. The directory `m1` stands for the system disk.
    let file = site.path("m1/machine.toml");
    let copy = site.path("a/machine.toml");
    wait_until("the copy has the new disk", || fs::read(&copy).ok() == fs::read(&file).ok());
    site.stop(1);
    fs::remove_dir_all(site.path("m1")).unwrap();

    // The recovery fails until machine.toml is restored from that copy.
    let recover = "meta recover --from saved --recovery-key recovery.key";
    site.run(1, recover).fails(3, "each data disk has a copy");
    fs::create_dir(site.path("m1")).unwrap();
    fs::copy(copy, file).unwrap();
    site.run(1, recover).succeeds();

    site.start(1);
    site.until_nodes_healthy(1, 2);
    site.check_test_file(1);
}

#[test]
fn a_disk_returns_to_a_machine_that_has_forgotten_it() {
    let site = Site::with_disks("a");
    let file = site.path("m1/machine.toml");
    let copy = site.path("b/machine.toml");
    let old_settings = fs::read(&file).unwrap();
    site.run(1, "disks add b --same-disk").succeeds();
    wait_until("the disk has a copy", || copy.exists());

    // Roll the machine's configuration back to before disk `b` was added.
    site.stop(1);
    fs::write(&file, old_settings).unwrap();
    fs::remove_file(site.path("m1/storage-2.key")).unwrap();

    // The disk cannot be added as new, but its copy of machine.toml restores it.
    site.run(1, "disks add b --same-disk").fails(4, "restore machine.toml from there");
    fs::copy(copy, file).unwrap();
    site.run(1, "certs renew --recovery-key recovery.key").succeeds();
    site.start(1);
    site.until_nodes_healthy(1, 2);
}
