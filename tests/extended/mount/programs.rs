//! Guarantee 106: real programs work. A second mount checks their results, so that no cache can
//! hide an error.

use dfs_tests::mount::Mounted;
use dfs_tests::needs;

/// A script that creates `$LOCAL/tree`, with various files, links, modes and old times.
const TREE: &str = r#"(mkdir -p $LOCAL/tree/{a/b,'with space',empty}; cd $LOCAL/tree
    for n in {1..20}; do seq $((n * n * 20)) >a/b/$n; done; head -c 5M /dev/urandom >'with space/große'; : >nothing
    ln -s a/b/1 link; ln -s ../link a/up; chmod 750 a/b/2 a; chmod 444 a/b/3; find . -exec touch -h -d 2001-02-03 {} +)"#;

#[test]
pub fn tar_extracts_an_archive() {
    needs!("tar");
    let mount = Mounted::shared();
    mount.run(&format!(
        "{TREE}; tar cf archive -C $LOCAL tree; tar xf archive; tar -g index -cf $LOCAL/full tree"
    ));

    // A second mount sees the same tree. An incremental `tar` finds only the one edited file,
    // although its size and mtime are unchanged.
    mount.mount_again(&[]).run(
        r#"tar --compare -f archive; is 29 eval 'find tree | wc -l'; du tree
        tr 1 2 <tree/a/b/4 >$LOCAL/4; touch -r tree/a/b/4 $LOCAL/4; cp -p $LOCAL/4 tree/a/b/4
        is tree/a/b/4 eval "tar -g index --no-check-device -cvf $LOCAL/changes tree | grep -v '/$'"; rm -r tree"#,
    );
}

#[test]
pub fn git_keeps_a_repository() {
    needs!("git");
    let mount = Mounted::shared();
    mount.run(&format!(
        "{TREE}; git config --global user.name test; git config --global user.email \
         test@example.org
        cp -a $LOCAL/tree .; cd tree; git init -b main; git add .; git commit -m first
        git switch -c other; git mv a moved; echo more >>nothing; git commit -am second; git \
         switch main; git merge other; git gc"
    ));

    mount.mount_again(&[]).run(
        "cd tree; git fsck --full --strict; is '' git status --short; is 2 git rev-list --count \
         HEAD",
    );
}

#[test]
pub fn a_second_rsync_transfers_nothing() {
    needs!("rsync");
    let mount = Mounted::shared();
    // With `-i`, rsync lists its changes, so the repeated runs must print nothing. `--link-dest`
    // then doubles a file's two hard links.
    let script = format!(
        "{TREE}; ln $LOCAL/tree/a/b/{{1,hard}}
        rsync -aH $LOCAL/tree .; is '' rsync -aHi $LOCAL/tree .; is '' rsync -aHic $LOCAL/tree \
         $OTHER
        rsync -aH --link-dest=$OTHER $LOCAL/tree $OTHER/next; is 4 stat -c %h next/tree/a/b/hard"
    );
    mount.run_with(&mount.mount_again(&[]), &script);
}
