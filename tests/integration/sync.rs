//! Tests `sync`, and `copy` with paths such as `dfs:photos`.

use dfs_tests::cluster::Cluster;
use dfs_tests::local_tree::create_unreadable;
use dfs_tests::sync::User;
use std::fs;

#[test]
fn nothing_is_deleted_unasked() {
    let cluster = Cluster::shared();
    let user = User::of(&cluster);
    for name in ["keep", "old", "logs/a.log", "d/x"] {
        user.write(&format!("source/{name}"), name);
    }
    user.run("sync source dfs:sync-safe").succeeds();
    user.run("sync dfs:sync-safe copy").succeeds();
    let names = cluster.names("sync-safe/");
    let copy = user.tree("copy");

    // A source that is empty, missing or otherwise wrong is refused.
    fs::create_dir_all(user.path("empty/lost+found")).unwrap();
    user.run("mkdir -n sync-empty").succeeds();
    user.run("sync --delete empty dfs:sync-safe").fails(6, "empty has no files");
    user.run("sync --delete missing dfs:sync-safe").fails(8, "no such directory: missing");
    user.run("sync --delete dfs:sync-empty copy").fails(6, "has no files");
    user.run("sync --delete dfs:sync-missing copy").fails(3, "no such directory: dfs:sync-missing");
    user.run("sync --delete source/keep dfs:sync-safe").fails(8, "is not a directory");
    user.run("sync --delete dfs:sync-safe/d dfs:sync-safe").fails(2, "overlap");
    user.run("sync source copy").fails(2, "both directories are local");
    user.run("sync source typo:a").fails(3, "no cluster is named typo");

    // Without `--delete`, the target keeps its files.
    fs::remove_file(user.path("source/old")).unwrap();
    fs::remove_dir_all(user.path("source/logs")).unwrap();
    assert_eq!(user.changes("source dfs:sync-safe"), "");

    // A file does not replace a directory without `--delete` either.
    fs::remove_dir_all(user.path("source/d")).unwrap();
    user.write("source/d", "a file");
    user.run("sync -q source dfs:sync-safe").fails(4, "--delete replaces it");
    assert_eq!((cluster.names("sync-safe/"), user.tree("copy")), (names, copy));

    // An unreadable directory in the source prevents deletions, unless it is excluded.
    create_unreadable(&user.path("source"));
    user.run("sync -q --delete --exclude /d source dfs:sync-safe")
        .fails(8, "3 paths were not deleted");
    let changes = user.sync("--delete --exclude upper/ --exclude *.log source dfs:sync-safe");
    assert_eq!(changes, "copy d, delete d/, delete d/x, delete old");
    assert_eq!(cluster.get("sync-safe/logs/a.log"), b"logs/a.log");

    user.run("sync --delete --allow-empty dfs:sync-empty copy").succeeds();
    assert!(user.tree("copy").is_empty());
}

#[test]
fn copy_takes_local_paths_and_paths_in_the_cluster() {
    let cluster = Cluster::shared();
    let user = User::of(&cluster);
    for name in ["a", "b", "d/c", "x:y"] {
        user.write(name, name);
    }

    user.run("cp a dfs:cp/one").succeeds();
    user.run("cp a b ./x:y dfs:cp/many/").succeeds();
    user.run("cp -r d dfs:cp/").succeeds();
    user.run("cp cp/one cp/two").succeeds();
    user.run("cp dfs:cp/two dfs:cp/many/b dfs:cp/d").succeeds();
    let names = ["d/b", "d/c", "d/two", "many/a", "many/b", "many/x:y", "one", "two"];
    assert_eq!(cluster.names("cp/"), names.map(|name| format!("cp/{name}")));

    user.run("cp dfs:cp/one got").succeeds();
    user.run("cp dfs:cp/many/a dfs:cp/many/b new/").succeeds();
    user.run("cp -r dfs:cp/d new/").succeeds();
    assert_eq!(
        ["got", "new/a", "new/b", "new/d/c"].map(|path| user.read(path)),
        ["a", "a", "b", "d/c"]
    );
    assert_eq!(user.run("cp dfs:cp/one -").succeeds().stdout, "a");

    user.run("cp b dfs:cp/one").fails(4, "already exists");
    user.run("cp b dfs:cp/one --overwrite").succeeds();
    user.run("cp a b dfs:cp/one").fails(2, "is not a directory");
    user.run("cp a dfs:cp/two dfs:cp/").fails(2, "same place");
    user.run("cp d dfs:cp/e").fails(8, "is a directory");
}
