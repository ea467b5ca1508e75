//! Guarantee 113: names can contain any bytes, and paths can be longer than `PATH_MAX`.

use dfs_tests::mount::Mounted;
use dfs_tests::needs;
use rustix::fs::{Mode, OFlags, mkdirat, openat};
use rustix::io::Errno;
use std::fs::File;
use std::io::{Write, read_to_string};

/// Names with invalid UTF-8 or newlines work in mounts and commands, and listings escape them.
#[test]
fn names_are_bytes_in_mounts_and_in_commands() {
    needs!();
    let first = Mounted::shared();
    let second = first.mount_again(&[]);
    first.run_with(
        &second,
        r#"d=$'caf\xe9'; mkdir $d; echo latin >$d/$'\xff'; echo line >$d/$'a\nb'; echo plain >$d/'\xff'; ln $d/$'\xff' $d/$'\xfe'
        sync $d/*; is $'\\\\xff\na\\nb\n\\376\n\\377' ls -b $OTHER/$d; is latin cat $OTHER/$d/$'\xfe'

        is latin $DFS download --name $PREFIX/$d/$'\xff' --out -
        $DFS list --prefix $PREFIX/$d/ >$LOCAL/list; $DFS list --json --prefix $PREFIX/$d/ >$LOCAL/json
        for shown in '\xff' '\x5cxff' 'a\x0ab'; do
            grep -F 'caf\xe9/'$shown $LOCAL/list; grep -F 'caf\\xe9/'"${shown//\\/\\\\}" $LOCAL/json
        done

        $DFS download -r $PREFIX/$d --out $LOCAL/$d; diff -r $d $LOCAL/$d
        $DFS upload -r $LOCAL/$d --name $PREFIX/up$d; $DFS copy --from $PREFIX/up$d --to $PREFIX/copy$d
        $DFS move --from $PREFIX/copy$d --to $PREFIX/moved$d; $DFS verify --prefix $PREFIX/moved$d
        $DFS delete --yes -r $PREFIX/moved$d/; $DFS undelete -r $PREFIX/moved$d/; diff -r $d moved$d
        $DFS delete --name $PREFIX/up$d/$'a\nb'; $DFS purge --yes $PREFIX/up$d/$'a\nb'"#,
    );
}

#[test]
fn a_path_can_have_thousands_of_bytes() {
    const LEVELS: usize = 120;
    needs!();
    let first = Mounted::shared();
    let second = first.mount_again(&[]);

    // Descend one level at a time with `openat`, because the whole path exceeds `PATH_MAX`.
    let part = "x".repeat(255);
    let open = |directory: &File, name: &str, flags| {
        File::from(openat(directory, name, flags | OFlags::CLOEXEC, Mode::RWXU).unwrap())
    };
    let make_subdirectory = |parent: File, _| {
        mkdirat(&parent, &part, Mode::RWXU).map(|()| open(&parent, &part, OFlags::DIRECTORY))
    };
    let deepest_directory =
        (0..LEVELS).try_fold(File::open(&first.root).unwrap(), make_subdirectory).unwrap();

    // Create so many files that their paths do not fit into one Raft log entry.
    for number in 0..12 {
        let mut file =
            open(&deepest_directory, &number.to_string(), OFlags::CREATE | OFlags::WRONLY);
        write!(file, "deep {number}").unwrap();
        file.sync_all().unwrap();
    }

    assert_eq!(first.stored(&format!("{}7", format!("{part}/").repeat(LEVELS))), b"deep 7");
    // Nine more levels would exceed the limit of 32,768 bytes for a path.
    assert_eq!(
        (0..9).try_fold(deepest_directory, make_subdirectory).err(),
        Some(Errno::NAMETOOLONG)
    );

    first.run(&format!("$DFS delete --yes -r $PREFIX/{part}/; $DFS undelete -r $PREFIX/{part}/"));
    let deepest_directory = (0..LEVELS).fold(File::open(&second.root).unwrap(), |parent, _| {
        open(&parent, &part, OFlags::DIRECTORY)
    });
    assert_eq!(read_to_string(open(&deepest_directory, "11", OFlags::RDONLY)).unwrap(), "deep 11");
}
