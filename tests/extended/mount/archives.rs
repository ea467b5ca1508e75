//! Tests the owners, modes, ACLs and extended attributes that `put`, `get`, `cp` and `sync` keep.
//!
//! In the scripts, `is TEXT COMMAND` checks a command's output.

use dfs_tests::mount::{Mounted, lacks_root};
use dfs_tests::needs;

/// Defines the functions of these tests.
///
/// - `says TEXT COMMAND...` checks that a command succeeds with output that contains `TEXT`.
/// - `has 'MODE UID' PATH` waits until a path has this mode and owner.
const FUNCTIONS: &str = r#"cd $LOCAL; umask 022; C=dfs:$PREFIX
says() { local got; got=$("${@:2}" 2>&1) && [[ $got == *"$1"* ]] || { echo "${*:2}: $got" >&2; exit 1; }; }
shows() { [[ $(stat -c '%a %u' "$2") == "$1" ]]; }; has() { soon shows "$@"; }
"#;

/// Creates the directory `tree`, with every type of file and every kind of attribute.
const TREE: &str = r#"mkdir -p tree/{shared/plain,empty,read-only}; cd tree
for name in program pay shared/old read-only/file $'odd\xff\n name'; do echo "$name" >"$name"; done
truncate -s 64M sparse; echo end >>sparse; ln pay shared/pay; mkfifo pipe; mknod null c 1 3
ln -s /etc/ outside; ln -s pay inside; ln -P inside inside-too
chown -hR 1234:55 .; chown 77 pay; chmod 6755 program; chmod 600 pay; chmod 640 shared/old
setfacl -m u:78:rw pay pipe; setfacl -m g:79:rx,d:u:78:rwx . shared; chmod 3770 shared
python3 -c 'import os, struct
os.setxattr("program", "security.capability", struct.pack("<5I", 0x2000001, 1 << 13, 0, 0, 0))
os.setxattr("inside", "trusted.link", b"", follow_symlinks=False)
for path in ".", "read-only/file": os.setxattr(path, "user.note", bytes(range(256)) * 4)'
chmod -R a-w read-only; find . -exec touch -h -d @1000000000.5 {} +; cd ..
"#;

fn run(script: &str) {
    if !lacks_root() {
        Mounted::shared().run(&format!("{FUNCTIONS}{script}"));
    }
}

#[test]
fn an_archive_comes_back_with_all_that_rsync_compares() {
    needs!("rsync", "setfacl", "python3");
    let script = r#"all='--archive --privileged --all-links'
        same() { is '' rsync -naHAXci --delete "$@"; }
        $DFS put -a tree $C/a; $DFS cp -a $C/a $C/b; $DFS get $all $C/b one; same tree/ one
        (($(stat -c %b one/sparse) < 1000))

        # An archive also completes a plain copy, in both directions.
        says 'left out: owners of 17 paths, ACLs of 5 paths' $DFS sync tree $C/c
        says 'left out: owners' $DFS sync $C/b two
        for route in "tree $C/c" "$C/c two"; do
            $DFS sync $all $route; says 'up to date' $DFS sync $all $route
        done
        same tree/ two
        $DFS put -r tree $C/d; $DFS get -r $C/d three; $DFS cp $all tree $C/d; $DFS cp $all $C/d three
        same tree/ three

        # It removes attributes too, and keeps a capability when only the owner differs.
        setfacl -b tree/pay tree/shared; chown 9 two/program
        $DFS sync -a tree $C/c; $DFS sync $all $C/c two; same tree/ two

        for name in program outside pipe; do
            $DFS put -a tree/$name $C/; $DFS get $all $C/$name single/; same tree/$name single/
        done

        says 'privileged attributes' $DFS get -a $C/a safe; has '755 1234' safe/program
        test ! -e safe/null -a ! -L safe/outside
        is '[]' python3 -c 'import os; print(os.listxattr("safe/program"))'"#;
    run(&format!("{TREE}{script}"));
}

#[test]
fn a_copy_opens_no_existing_directory_and_no_replaced_file() {
    needs!();
    run(
        r#"mkdir -p open/d; echo new >open/d/a; ln open/d/{a,b}; chown -R 1001 open; $DFS put -a open $C/open
        mkdir -m 700 home home/d; echo older >home/d/b; chown -R 1002 home; chmod 4600 home/d/b
        for name in copied put synced; do $DFS put -a home $C/$name; done

        $DFS cp -r --overwrite $C/open $C/copied; $DFS put -r --overwrite open $C/put; $DFS get -r $C/open home
        for path in $ROOT/copied $ROOT/put home; do
            has '700 1002' $path; has '700 1002' $path/d; has '600 1002' $path/d/b; is new cat $path/d/b
        done

        $DFS sync $C/open $C/synced; cd $ROOT
        has '700 1002' synced; has '755 1002' synced/d; has '644 1002' synced/d/b

        # A directory that was only created as a parent still protects its file in a copy.
        $DFS put $LOCAL/open/d/a $C/put/outer/inner/a; $DFS cp -r $C/put/outer $C/outer
        has '700 1002' outer; has '700 1002' outer/inner"#,
    );
}

#[test]
fn the_mask_of_an_acl_never_becomes_the_permissions_of_the_group() {
    needs!("setfacl", "getfacl");
    run(
        r#"mkdir -m 700 tree; echo secret >tree/pay; mkfifo tree/pipe; chmod 600 tree/*; setfacl -Rm u:77:rwX tree
        $DFS put -r tree $C/put; $DFS sync tree $C/synced; says 'ACLs of 1 path' $DFS put tree/pay $C/
        for path in put synced; do has '700 0' $ROOT/$path; done
        for path in pay {put,synced}/{pay,pipe}; do has '600 0' $ROOT/$path; done

        acl=$(getfacl tree/pay); echo new >new; chmod 666 new; $DFS put new $C/; $DFS get $C/new tree/pay
        is "$acl" getfacl tree/pay"#,
    );
}

#[test]
fn an_upload_gives_no_permissions_to_the_group_of_its_directory() {
    needs!();
    run(
        r#"mkdir -p s/d; echo a >s/f; echo b >s/d/g; chgrp -R 500 s; chmod 640 s/f s/d/g; chmod 2775 s/d
        M=$OLDPWD; mkdir $M/{other,same,shared}; chgrp 600 $M/{other,shared}; chgrp 500 $M/same; chmod g+s $M/shared
        says 'left out: owner' $DFS put s/f $C/other/implicit/; has '600 0' $M/other/implicit/f
        for name in other same shared; do $DFS sync s $C/$name/s; done
        for name in same shared; do has '640 0' $M/$name/s/d/g; has '2775 0' $M/$name/s/d; done

        # Neither a second run nor a replacement opens the copies.
        says 'up to date' $DFS sync s $C/other/s; echo more >>s/f; $DFS sync s $C/other/s
        has '600 0' $M/other/s/f; has '600 0' $M/other/s/d/g; has '755 0' $M/other/s/d
        chgrp 500 $M/other/implicit/f; chmod 640 $M/other/implicit/f
        $DFS put --overwrite s/f $C/other/implicit/; has '640 0' $M/other/implicit/f"#,
    );
}

#[test]
fn a_copy_of_a_file_without_an_owner_gives_no_permissions_to_the_group_of_its_directory() {
    needs!();
    run(r#"mkdir -p s/d; echo a >s/d/f; chmod 640 s/d/f; chmod 750 s/d; $DFS sync s $C/s
        M=$OLDPWD; mkdir $M/{other,shared}; chgrp 600 $M/{other,shared}; chmod g+s $M/shared
        for name in other shared; do $DFS cp $C/s/d/f $C/$name/f; $DFS sync $C/s $C/$name/s; done
        says 'up to date' $DFS sync $C/s $C/other/s
        has '600 0' $M/other/f; has '600 0' $M/other/s/d/f; has '700 0' $M/other/s/d
        has '640 0' $M/shared/f; has '640 0' $M/shared/s/d/f; has '2750 0' $M/shared/s/d
        $DFS cp $C/s/d/f $C/s/g; has '640 0' $M/s/g"#);
}

#[test]
fn a_restore_takes_back_what_had_no_owner() {
    needs!();
    run(
        r#"echo x >f; $DFS put f $C/d/f; $DFS snapshot create $C/d s; M=$OLDPWD; chown -R 1234:1234 $M/d
        $DFS snapshot restore $C/d s --yes; has '644 0' $M/d/f; has '755 0' $M/d"#,
    );
}
