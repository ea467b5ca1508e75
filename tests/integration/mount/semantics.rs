//! Tests guarantee 103: file operations behave as programs expect.

use dfs_tests::cluster::bytes;
use dfs_tests::mount::{MIB, Mounted};
use dfs_tests::needs;
use rustix::fs::{
    CWD, RenameFlags, XattrFlags, getxattr, listxattr, removexattr, renameat_with, setxattr,
};
use rustix::io::Errno;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::{FileExt, MetadataExt};

/// Renames, removals and symbolic links follow POSIX, and a second mount sees the same result.
///
/// In the script, `is TEXT COMMAND` checks the output, and `fails TEXT COMMAND` expects an error.
#[test]
pub fn names_behave_as_in_a_local_directory() {
    needs!();
    let mount = Mounted::shared();
    mount.cluster.put(&format!("{}/implicit/file", mount.prefix), b"uploaded");

    mount.run(
        r#"is uploaded cat implicit/file; rm implicit/file
        mkdir -p a/b empty; echo one >a/b/f; echo two >g; number=$(stat -c %i g)
        fails 'not empty' rmdir a/b; fails 'not empty' mv -T empty a; fails exists mkdir a
        mv g a/b/f; echo more >>a/b/f; is $number stat -c %i a/b/f
        exec 3>a/b/open; mv -T a empty; echo moved >&3; exec 3>&-
        ln -s empty/b/f link; is 255 stat -f -c %l .; (($(stat -f -c %a .) > 0))"#,
    );

    mount.mount_again(&[]).run(
        r#"is $'empty\nimplicit\nlink' ls; is $'two\nmore' cat link; is moved cat empty/b/open; rm -r *; is '' ls -A"#,
    );
}

/// Owners, modes, nanosecond times and extended attributes are visible in a second mount.
#[test]
pub fn attributes_are_stored() {
    needs!();
    let mount = Mounted::shared();
    let owner = r#"owner=$([[ $UID = 0 ]] && echo 12:34 || echo $UID:$(id -g))"#;
    mount.run(&format!(
        "{owner}; echo x >f; mkdir d; chown $owner f d; chmod 4750 f d; touch -d @1000.000000123 \
         f d; cp -p f copy"
    ));

    for path in [mount.path("f"), mount.path("d")] {
        let set = |name, value: &[u8], flags| setxattr(&path, name, value, flags);
        assert_eq!(
            [set("user.a", b"1", XattrFlags::CREATE), set("user.b", b"2", XattrFlags::empty())],
            [Ok(()); 2]
        );
        assert_eq!(set("user.a", b"3", XattrFlags::CREATE), Err(Errno::EXIST));
        // A value of 64 KiB fits, but another 9,000 bytes exceed the total limit for one file.
        assert_eq!(set("user.c", &[0; 65_536], XattrFlags::empty()), Ok(()));
        assert_eq!(
            [set("user.d", &[0; 9000], XattrFlags::empty()), removexattr(&path, "user.c")],
            [Err(Errno::NOSPC), Ok(())]
        );
        assert_eq!(
            [removexattr(&path, "user.b"), removexattr(&path, "user.b")],
            [Ok(()), Err(Errno::NODATA)]
        );
    }

    let other = mount.mount_again(&[]);
    other.run(&format!(r#"{owner}; for name in f d copy; do is "4750 $owner 1000.000000123" stat -c '%a %u:%g %.9Y' $name; done; echo y >f"#));
    // Only `user.a` is left. Its name takes 7 bytes with the final NUL, and its value one byte.
    for path in [other.path("f"), other.path("d")] {
        let mut names = [0_u8; 7];
        let mut value = [0_u8; 1];
        assert_eq!(
            (listxattr(&path, &mut names), getxattr(&path, "user.a", &mut value)),
            (Ok(7), Ok(1))
        );
        assert_eq!((&names, &value), (b"user.a\0", b"1"));
    }
}

#[test]
pub fn an_open_file_survives_the_loss_of_its_name() {
    needs!();
    let mount = Mounted::shared();

    for (length, is_synced) in [(100, false), (100, true), (7 * MIB, false)] {
        let mut content = bytes(length, 1);
        let path = mount.path("f");
        let mut writer = File::create(&path).unwrap();
        let reader = File::open(&path).unwrap();
        writer.write_all(&content).unwrap();
        if is_synced {
            writer.sync_all().unwrap();
        }

        // Give the name to another file, and keep writing to the first one.
        fs::remove_file(&path).unwrap();
        fs::write(&path, "another").unwrap();
        writer.write_all_at(b"changed", 5).and_then(|()| writer.sync_all()).unwrap();
        content[5..12].copy_from_slice(b"changed");
        drop(writer);

        let mut buffer = vec![0; length];
        reader.read_exact_at(&mut buffer, 0).unwrap();
        assert!(buffer == content && reader.metadata().unwrap().nlink() == 0);
        assert_eq!(mount.stored("f"), b"another");
        fs::remove_file(&path).unwrap();
    }
}

#[test]
pub fn holes_take_no_space() {
    needs!();
    let mount = Mounted::shared();

    // `f` is a hole of 1 TiB followed by three bytes, and must take only one block.
    mount.run(
        "truncate -s 1T f; printf end >>f; printf x | dd of=small bs=1 seek=200000 status=none",
    );
    mount.mount_again(&[]).run(
        "is '1099511627779 1' stat -c '%s %b' f; is end tail -c 3 f; cmp -n 1000000 f /dev/zero; \
         rm f",
    );
    assert!(mount.stored("small") == [&[0; 200_000][..], b"x"].concat());
}

/// In the script, `is TEXT COMMAND` checks the output, and `fails TEXT COMMAND` expects an error.
#[test]
pub fn what_is_not_supported_is_refused() {
    needs!();
    let mount = Mounted::shared();
    mount.run(
        r#"touch f g; fails 'too long' touch $(printf %0256d 0)
        fails supported fallocate -z -l 100 f; fails 'too large' truncate -s 1P f; is $'f\ng' ls"#,
    );

    assert_eq!(
        renameat_with(CWD, mount.path("f"), CWD, mount.path("g"), RenameFlags::WHITEOUT),
        Err(Errno::INVAL)
    );
    assert_eq!(setxattr(mount.path("f"), "other.a", b"", XattrFlags::empty()), Err(Errno::NOTSUP));
    mount.mount_again(&["--read-only"]).run("cat f; fails Read-only touch f; fails Read-only rm f");
}
