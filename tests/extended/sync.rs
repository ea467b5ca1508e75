//! Tests `sync`, and `copy` with paths such as `dfs:photos`.

use dfs_client::failure::FailureKind;
use dfs_client::local_file::set_modified_at;
use dfs_client::{Client, FileName};
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{AttributeChange, ExtendedChange, FileOwner, ListEntry};
use dfs_tests::cluster::{Cluster, CommandResult, add_user, bytes, wait_until};
use dfs_tests::fault::flip_bits;
use dfs_tests::metrics;
use dfs_tests::s3::S3;
use dfs_tests::sync::User;
use dfs_transfer::{
    Comparison, Event, FileProgress, Goal, Kept, Observer, Options, SaveObserver, Side, Transfer,
};
use dfs_transport::world::World;
use std::cell::RefCell;
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};

/// Tests guarantee A115 (`docs/reference/guarantees.md`).
///
/// The tree is uploaded, copied within the cluster, copied to another cluster, and downloaded.
#[test]
fn a_tree_stays_the_same_on_every_route() {
    let cluster = Cluster::shared();
    let other = Cluster::start(1, 1);
    let user = User::of(&cluster);
    user.run(&format!("cluster add other {}", other.path().display())).succeeds();
    user.create_source();

    let sync_all = || {
        let routes =
            ["source dfs:sync/a", "dfs:sync/a/ dfs:sync/b", "dfs:sync/b other:", "other: copy"];
        let changes = routes.map(|route| user.sync(&format!("--delete {route}")));
        assert_eq!(user.tree("source"), user.tree("copy"));
        changes
    };
    sync_all();
    assert!(user.path("copy/sparse").metadata().unwrap().blocks() < 1000, "the hole is kept");

    user.set_time("source/d/touched", 2000);
    fs::set_permissions(user.path("source/a.txt"), Permissions::from_mode(0o700)).unwrap();
    fs::hard_link(user.path("source/large"), user.path("source/more")).unwrap();
    fs::remove_dir_all(user.path("source/gone")).unwrap();

    // A file becomes a directory, and a directory and a link become files.
    fs::remove_file(user.path("source/a")).unwrap();
    fs::remove_dir_all(user.path("source/d/e")).unwrap();
    fs::remove_file(user.path("source/link")).unwrap();
    for name in ["a/b", "d/e", "link"] {
        user.write(&format!("source/{name}"), "new");
    }

    let expected = "copy a/b, copy d/e, copy link, delete a, delete d/e/, delete d/e/f, delete \
                    gone/, delete gone/x, delete link, link more, mkdir a/, update a.txt, update \
                    d/touched";
    assert_eq!(sync_all(), [expected; 4]);

    // The ctime shows a change that keeps the size and the mtime.
    user.write("source/d/same", "D/SAME");
    user.set_time("source/d/same", 1000);
    for route in ["source dfs:sync/a", "dfs:sync/a dfs:sync/b", "dfs:sync/b other:", "other: copy"]
    {
        assert_eq!(user.changes(route), "copy d/same");
        assert_eq!(user.changes(&format!("--checksum {route}")), "");
    }
    assert_eq!(user.read("copy/d/same"), "D/SAME");

    user.run("cp dfs:sync/a/d/same other:single").succeeds();
    user.run("cp dfs:sync/a/a.txt other:single").fails(4, "already exists");
    user.run("cp -r dfs:sync/a/a other:into/").succeeds();
    assert_eq!([other.get("single"), other.get("into/a/b")], [&b"D/SAME"[..], b"new"]);
}

#[test]
fn nothing_is_written_through_a_local_link() {
    let cluster = Cluster::shared();
    let user = User::of(&cluster);
    for name in ["source/d/x", "source/f", "outside/x", "outside/y"] {
        user.write(name, name);
    }
    symlink("../outside", user.path("source/escape")).unwrap();
    user.run("sync source dfs:sync-links").succeeds();

    // Fill the target with links that lead out of it.
    fs::create_dir(user.path("copy")).unwrap();
    for (name, target) in [("d", "../outside"), ("f", "../outside/x"), ("surplus", "../outside")] {
        symlink(target, user.path("copy").join(name)).unwrap();
    }
    let outside = user.tree("outside");

    // `sync` replaces those links without following them. It skips the source's link `escape`,
    // which leads outside, unless `--all-links` is given.
    let changes = user.changes("--delete dfs:sync-links copy");
    assert_eq!(
        changes,
        "copy d/x, copy f, delete d, delete f, delete surplus, mkdir d/, skip escape"
    );
    assert_eq!(user.sync("--all-links dfs:sync-links copy"), "copy escape");
    assert_eq!((user.tree("outside"), user.tree("copy")), (outside, user.tree("source")));
}

#[test]
fn an_unchanged_tree_needs_one_request_per_thousand_entries() {
    let cluster = Cluster::start(1, 1);
    let user = User::of(&cluster);
    // Use empty files, which are fast to upload.
    for number in 0..1100 {
        user.write(&format!("source/{}/{number}", number % 50), "");
    }
    user.run("sync source dfs:tree").succeeds();

    let requests = || metrics::requests(&cluster.address("metadata-1"), "\"namespace\"");

    for route in ["source dfs:tree", "dfs:tree source"] {
        let before = requests();
        let totals = user.run(&format!("sync --delete --json {route}")).succeeds().stdout;
        assert!(totals.lines().count() == 1 && totals.contains(r#""unchanged":1100"#), "{totals}");
        // Expect two pages and a few lookups, which a busy machine may retry. One request per
        // directory would exceed the limit.
        assert!((2..25).contains(&(requests() - before)), "{route}: {}", requests() - before);
    }
}

#[test]
fn downloading_and_restoring_a_tree_needs_no_lookup_for_each_file() {
    const FILES: u64 = 240;
    const DIRECTORIES: u64 = 24;

    let cluster = Cluster::start(1, 1);
    let user = User::of(&cluster);
    for number in 0..FILES {
        user.write(&format!("source/top/{}/{number}", number % DIRECTORIES), "text");
    }
    user.run("sync source dfs:tree").succeeds();
    user.run("snapshot create tree before").succeeds();

    let address = cluster.address("metadata-1");
    let requests_of = |line: &str, label: &str| {
        let before = metrics::requests(&address, label);
        user.run(line).succeeds();
        metrics::requests(&address, label) - before
    };

    let count = requests_of("download -r tree --out copy", "\"locate_");
    assert!(count < FILES / 16, "download: {count}");
    assert_eq!(user.tree("copy"), user.tree("source"));

    user.run("rm -r --yes tree/top").succeeds();
    let count = requests_of("undelete -r tree/top", "\"find_entry");
    assert!(count < DIRECTORIES / 2, "undelete: {count}");

    // A directory needs three lookups, and sixteen names share a search for lost data.
    user.run("rm -r --yes tree/top").succeeds();
    let count = requests_of("snapshot restore --yes tree before", "\"find_");
    assert!(count < FILES, "restore: {count}");
    user.run("download -r tree --out restored").succeeds();
    assert_eq!(user.tree("restored"), user.tree("source"));
}

#[test]
fn overwrite_replaces_a_file_with_a_directory_and_back() {
    let cluster = Cluster::shared();
    let user = User::of(&cluster);
    // In the tree `one`, `a` is a file and `b` is a directory. In `two`, it is the other way round.
    for name in ["one/a", "one/b/x", "two/a/y", "two/a/z/z", "two/b"] {
        user.write(name, name);
    }
    user.run("upload -r one --name swapped").succeeds();

    // Exit code 4 means that a name already exists.
    assert_eq!(user.run("upload -r two --name swapped").code, 4);
    user.run("upload -r two --name swapped --overwrite").succeeds();
    user.run("download -r swapped --out copy").succeeds();
    assert_eq!(user.tree("copy"), user.tree("two"));
}

#[test]
fn an_implicit_target_may_lose_its_last_entry() {
    let cluster = Cluster::shared();
    let user = User::of(&cluster);
    user.write("file", "new");
    user.run("put file implicit/source/a").succeeds();
    user.run("put file implicit/target/a/b").succeeds();

    user.run("sync --delete dfs:implicit/source dfs:implicit/target").succeeds();
    assert_eq!(cluster.get("implicit/target/a"), b"new");
}

#[test]
fn a_new_mode_does_not_reach_a_former_hard_link() {
    let cluster = Cluster::shared();
    let user = User::of(&cluster);
    let set_mode = |mode| fs::set_permissions(user.path("source/a"), Permissions::from_mode(mode));
    let sync_both = || {
        user.run("sync source dfs:relinked").succeeds();
        user.run("sync dfs:relinked copy").succeeds();
    };

    user.write("source/a", "text");
    set_mode(0o600).unwrap();
    fs::hard_link(user.path("source/a"), user.path("source/b")).unwrap();
    sync_both();

    // `a` becomes a public file that again has two names. `b` stays private.
    fs::remove_file(user.path("source/a")).unwrap();
    user.write("source/a", "text");
    set_mode(0o644).unwrap();
    fs::hard_link(user.path("source/a"), user.path("source/c")).unwrap();
    sync_both();

    assert_eq!(user.tree("copy"), user.tree("source"));
}

#[test]
fn an_archive_copy_does_not_open_another_hard_link_of_its_target() {
    let cluster = Cluster::shared();
    let user = User::of(&cluster);
    let set_mode = |mode| fs::set_permissions(user.path("source/a"), Permissions::from_mode(mode));

    user.write("source/a", "text");
    set_mode(0o600).unwrap();
    fs::hard_link(user.path("source/a"), user.path("source/b")).unwrap();
    user.run("sync source dfs:twins").succeeds();
    let private_mode = cluster.json(&["stat", "twins/b"])["mode"].clone();

    set_mode(0o644).unwrap();
    fs::rename(user.path("source/b"), user.path("source/c")).unwrap();
    assert_ne!(user.run("put -a source twins").code, 0);
    assert!(user.run("put -a source/a twins/a").stderr.contains("--overwrite"));
    user.run("put -a --overwrite source/a twins/a").succeeds();
    assert_ne!(cluster.json(&["stat", "twins/a"])["mode"], private_mode);
    assert_eq!(cluster.json(&["stat", "twins/b"])["mode"], private_mode);
}

/// Changes a tree after a transfer is planned, and before it copies the first file.
struct Disturbance<F> {
    change: RefCell<Option<F>>,
    /// The path and the outcome of each finished file.
    results: RefCell<Vec<String>>,
}

impl<F> SaveObserver for Disturbance<F> {}

impl<F: FnOnce()> Observer for Disturbance<F> {
    fn report(&self, event: Event<'_>) {
        match event {
            Event::Planned(_) => {
                if let Some(change) = self.change.take() {
                    change();
                }
            }
            Event::Done(done) if !done.path.is_empty() && !done.path.ends_with(b"/") => {
                let outcome = done.result.as_ref().map(|report| report.outcome);
                self.results.borrow_mut().push(format!("{} {outcome:?}", done.path));
            }
            _ => {}
        }
    }

    fn begin_file(&self) -> Box<dyn FileProgress + '_> {
        Box::new(())
    }
}

/// Does what `sync --delete` does while `change` disturbs it. Returns the files' sorted outcomes.
async fn disturbed_sync(
    user: &User<'_>,
    source: &str,
    target: &str,
    change: impl FnOnce(),
) -> Result<String, FailureKind> {
    let world = &World::production("test");
    let client = Client::connect(user.cluster.path()).await.unwrap();
    let side = |path: &str| match path.strip_prefix("dfs:") {
        Some(name) => Side::cluster(world, client.clone(), name.parse().ok(), String::new()),
        None => Side::local(user.path(path)),
    };

    let source = &side(source);
    let target = &side(target);
    let options =
        &Options::new(Goal::Mirror(Comparison { deletes: true, ..Comparison::default() }));
    let observer = &Disturbance { change: RefCell::new(Some(change)), results: RefCell::default() };
    let kept = &Kept::default();
    let transfer = Transfer { world, source, target, options, observer, kept };
    transfer.run().await.map_err(|failure| failure.kind)?;

    let mut results = observer.results.take();
    results.sort();
    Ok(results.join(", "))
}

#[tokio::test]
async fn nothing_is_deleted_if_a_file_vanishes_from_the_source() {
    let cluster = Cluster::shared();
    let user = User::of(&cluster);
    user.write("source/a", "new bytes");
    user.write("source/replaced", "a file");
    for name in ["a", "replaced/x", "surplus"] {
        cluster.put(&format!("vanish/{name}"), b"old");
    }

    let remove = || fs::remove_file(user.path("source/a")).unwrap();
    let results = disturbed_sync(&user, "source", "dfs:vanish", remove).await;
    assert_eq!(results.unwrap(), "a Ok(Vanished)");
    assert_eq!(cluster.get("vanish/replaced/x"), b"old");

    // No copy fails here, because the file is up to date. Only the second pass misses it.
    user.run("sync dfs:vanish copy").succeeds();
    user.write("copy/only-here", "x");
    let remove = || drop(user.run("rm vanish/a").succeeds());
    let results = disturbed_sync(&user, "dfs:vanish", "copy", remove).await;
    assert_eq!(results.unwrap(), "a Ok(Vanished)");
}

#[tokio::test]
async fn files_that_the_first_scan_missed_are_not_lost() {
    let cluster = Cluster::shared();
    let user = User::of(&cluster);
    user.write("source/kept", "x");
    user.run("sync source dfs:missed").succeeds();
    for name in ["old-name", "returns"] {
        cluster.put(&format!("missed/{name}"), b"x");
    }

    let add = || {
        user.write("source/new-name", "x");
        user.write("source/returns", "x");
    };
    let results = disturbed_sync(&user, "source", "dfs:missed", add).await;
    assert_eq!(results.unwrap(), "new-name Ok(Copied), old-name Ok(Deleted)");
}

#[tokio::test]
async fn a_lost_root_fails_the_run() {
    let cluster = Cluster::shared();
    let user = User::of(&cluster);
    user.write("disk/new", "x");
    cluster.put("lost-root/old", b"x");
    // Leaves an empty directory, as unmounting does.
    let replace_disk = |new_name: &str| {
        fs::rename(user.path("disk"), user.path(new_name)).unwrap();
        fs::create_dir(user.path("disk")).unwrap();
    };

    let results = disturbed_sync(&user, "disk", "dfs:lost-root", || replace_disk("first")).await;
    assert_eq!(results, Err(FailureKind::LocalFile));
    assert_eq!(cluster.get("lost-root/old"), b"x");

    let results = disturbed_sync(&user, "dfs:lost-root", "disk", || replace_disk("second")).await;
    assert_eq!(results, Err(FailureKind::LocalFile));
    assert!(user.tree("disk").is_empty());

    let rename = || drop(user.run("mv lost-root lost-root-moved").succeeds());
    let results = disturbed_sync(&user, "dfs:lost-root", "first", rename).await;
    assert_eq!(results, Err(FailureKind::NotFound));
    assert_eq!(user.read("first/new"), "x");
}

/// Changes a tree after a transfer has copied its first file.
struct LateDisturbance<F>(RefCell<Option<F>>);

impl<F> SaveObserver for LateDisturbance<F> {}

impl<F: FnOnce()> Observer for LateDisturbance<F> {
    fn report(&self, event: Event<'_>) {
        if matches!(event, Event::Done(done) if done.bytes.is_some())
            && let Some(change) = self.0.take()
        {
            change();
        }
    }

    fn begin_file(&self) -> Box<dyn FileProgress + '_> {
        Box::new(())
    }
}

#[tokio::test]
async fn a_moved_implicit_target_fails_the_run() {
    let cluster = Cluster::shared();
    let user = User::of(&cluster);
    let rename = |name: &str| drop(user.run(&format!("mv {name} {name}-moved")).succeeds());
    cluster.put("implicit-roots/source/new", b"x");
    cluster.put("implicit-roots/old/file", b"x");

    let change = || rename("implicit-roots/old");
    let results =
        disturbed_sync(&user, "dfs:implicit-roots/source", "dfs:implicit-roots/old", change).await;
    assert_eq!(results, Err(FailureKind::NotFound));

    // This target appears only with the first copied file.
    let world = &World::production("test");
    let client = Client::connect(cluster.path()).await.unwrap();
    let side = |name: &str| Side::cluster(world, client.clone(), name.parse().ok(), String::new());
    let transfer = Transfer {
        world,
        source: &side("implicit-roots/source"),
        target: &side("implicit-roots/new"),
        options: &Options::new(Goal::Add),
        observer: &LateDisturbance(RefCell::new(Some(|| rename("implicit-roots/new")))),
        kept: &Kept::default(),
    };
    assert_eq!(transfer.run().await.unwrap_err().kind, FailureKind::NotFound);
}

#[test]
fn a_command_names_its_cluster_while_there_are_two() {
    let cluster = Cluster::shared();
    let user = User::of(&cluster);
    fs::create_dir_all(user.path("state/dfs")).unwrap();
    symlink(cluster.path(), user.path("state/dfs/cluster")).unwrap();
    user.write("source/a", "x");

    let count_notes = || {
        let mut command = cluster.command(&["sync", "source", "dfs:two-clusters"]);
        command
            .current_dir(user.home.path())
            .env_remove("DFS_CLUSTER")
            .env("XDG_STATE_HOME", user.path("state"))
            .env("XDG_CONFIG_HOME", user.path("config"));
        CommandResult::run(command).succeeds().stderr.matches("local test cluster").count()
    };
    assert_eq!(count_notes(), 0);

    user.write("config/dfs/client.toml", "");
    assert_eq!(count_notes(), 1);

    // A user who has chosen a cluster needs no note.
    assert!(!user.run("sync source dfs:two-clusters").succeeds().stderr.contains("local test"));
}

#[tokio::test]
async fn copies_in_another_cluster_have_all_attributes_and_objects_keep_their_etag() {
    let source_s3 = S3::shared();
    let target_s3 = S3::start(1, 1, 1);
    let user = User::of(&source_s3.cluster);
    user.run(&format!("cluster add other {}", target_s3.cluster.path().display())).succeeds();

    let source = source_s3.bucket("relay");
    let target = target_s3.bucket("relay");
    for key in ["d/page", "empty"] {
        let put = source_s3
            .put(&format!("/{source}/{key}"))
            .header("content-type", "text/html")
            .header("x-amz-meta-color", "red");
        // The body is "e" for `d/page`, and empty for `empty`.
        put.header("x-amz-tagging", "a=1").body(&key[5..]).send().succeeds();
    }

    let source_client = Client::connect(source_s3.cluster.path()).await.unwrap();
    let target_client = Client::connect(target_s3.cluster.path()).await.unwrap();
    // Sets a source entry's owner and mode, and sets or removes an extended attribute.
    let change_attributes = async |name: &str, owner: u32, value: Option<&str>| {
        let owner = Some(FileOwner { user: owner, group: 7 });
        let mode = Some(0o700.into());
        let extended =
            ExtendedChange { name: "user.note".to_owned(), value: value.map(Into::into) };
        let name: FileName = format!("{source}/{name}").parse().unwrap();
        source_client
            .tree()
            .set_attributes(
                name,
                AttributeChange { owner, mode, ..AttributeChange::default() },
                Some(extended),
            )
            .await
            .unwrap();
    };

    // Returns the attributes that a copy must preserve.
    let describe = async |client: &Client, name: String| {
        let entry = client.tree().find(name.parse::<FileName>().unwrap()).await.unwrap().unwrap();
        let (attributes, extended) = match entry {
            ListEntry::File(file) => (file.attributes, file.extended),
            ListEntry::Directory(directory) => (directory.attributes, directory.extended),
        };
        (attributes.modified, attributes.mode, attributes.owner, extended)
    };

    let assert_same_attributes = async |copy: &str| {
        for name in ["d", "d/page", "empty"] {
            assert_eq!(
                describe(&target_client, format!("{copy}/{name}")).await,
                describe(&source_client, format!("{source}/{name}")).await,
                "{name}"
            );
        }
    };

    let headers = |s3: &S3, path: String| {
        let response = s3.get(&path).send().succeeds();
        ["etag", "content-type", "x-amz-meta-color", "x-amz-tagging-count"]
            .map(|name| response.header(name).unwrap().to_owned())
    };

    // Both `sync` and `cp` must carry over a new attribute, and then its removal.
    for (owner, value) in [(1001, Some("x")), (1002, None)] {
        change_attributes("d", owner, value).await;
        change_attributes("d/page", owner, value).await;
        user.sync(&format!("dfs:{source} other:{target}"));
        assert_same_attributes(&target).await;
        user.run(&format!("cp -r --overwrite dfs:{source} other:plain")).succeeds();
        assert_same_attributes("plain").await;
    }

    // The copied objects have the same S3 headers as their originals.
    user.run(&format!("cp dfs:{source}/d/page other:{target}/single")).succeeds();
    user.run(&format!("cp dfs:{source}/empty other:{target}/single")).fails(4, "already exists");
    for (key, copy) in [("d/page", "d/page"), ("empty", "empty"), ("d/page", "single")] {
        assert_eq!(
            headers(&target_s3, format!("/{target}/{copy}")),
            headers(&source_s3, format!("/{source}/{key}"))
        );
    }

    // A change of the metadata alone makes `sync` copy the object again.
    let copy = source_s3
        .put(&format!("/{source}/empty"))
        .header("x-amz-copy-source", format!("/{source}/empty"));
    copy.header("x-amz-metadata-directive", "REPLACE")
        .header("x-amz-meta-color", "blue")
        .send()
        .succeeds();
    assert_eq!(user.sync(&format!("dfs:{source} other:{target}")), "copy empty");

    // Replace the target with a copy that has the right bytes and attributes, but no ETag.
    // `sync --checksum` must copy it again.
    user.run(&format!("cp --overwrite other:plain/d/page other:{target}/d/page")).succeeds();
    assert_eq!(user.changes(&format!("--checksum dfs:{source} other:{target}")), "copy d/page");
}

#[test]
fn a_copy_whose_data_is_lost_is_never_up_to_date() {
    let cluster = Cluster::start(1, 1);
    let user = User::of(&cluster);
    let content = bytes(100_000, 109);
    user.write("tree/file", &content);
    user.write("tree/intact", "intact");
    fs::hard_link(user.path("tree/file"), user.path("tree/link")).unwrap();
    for line in ["sync tree dfs:a", "sync dfs:a dfs:b", "sync dfs:a dfs:newer"] {
        user.run(line).succeeds();
    }

    assert!(flip_bits(&cluster, "storage-1", &content[70_000..][..32]) > 0);
    user.run("get --verify-only a/file").fails(7, "is damaged");
    wait_until("the leader knows the loss", || !user.changes("--dry-run tree dfs:a").is_empty());

    let fails = |line: &str, reason: &str| {
        let result = user.run(line);
        assert!(result.code == 7 && result.stderr.contains(reason), "{result:?}");
    };

    // No copy within the cluster spreads the loss.
    for line in ["sync dfs:a dfs:b", "cp -r a c", "cp a/file single"] {
        fails(line, "its data is lost");
    }

    assert_eq!(user.sync("tree dfs:a"), "copy file, link link");
    assert_eq!(user.sync("dfs:a dfs:b"), "copy file, link link");
    assert!(cluster.get("b/link") == content);

    user.set_time("tree/file", 1000);
    fails("sync --update tree dfs:newer", "is newer, but its data is lost");
}

#[test]
fn a_repeated_copy_is_never_more_open_than_its_source() {
    let cluster = Cluster::shared();
    let user = User::of(&cluster);
    let chmod = |path: &str, mode| {
        fs::set_permissions(user.path(path), Permissions::from_mode(mode)).unwrap();
    };
    let modes = |root: &str| {
        ["", "d", "d/file", "linked"]
            .map(|path| user.path(root).join(path).metadata().unwrap().mode() & 0o7777)
    };
    user.write("tree/d/file", "file");
    user.write("tree/linked", "linked");
    fs::hard_link(user.path("tree/linked"), user.path("tree/d/linked")).unwrap();
    for (path, mode) in [("", 0o755), ("d", 0o755), ("d/file", 0o644), ("linked", 0o644)] {
        chmod(&format!("tree/{path}"), mode);
    }

    let copy_all = || {
        user.run("put -r tree closing/put").succeeds();
        user.run("cp -r closing/put closing/copied").succeeds();
        user.run("get -r closing/copied back").succeeds();
        user.run("sync tree dfs:closing/synced").succeeds();
        user.run("sync dfs:closing/synced synced").succeeds();
    };
    copy_all();

    chmod("tree/d/file", 0o640);
    let stderr = user.run("put tree/d/file closing/put/d/").succeeds().stderr;
    assert_eq!(stderr, "updated the attributes of closing/put/d/file\n");

    for (path, mode) in [("", 0o700), ("d", 0o750), ("d/file", 0o600), ("linked", 0o600)] {
        chmod(&format!("tree/{path}"), mode);
    }
    copy_all();
    assert_eq!([modes("back"), modes("synced")], [modes("tree"); 2]);
}

#[test]
fn a_hard_link_that_becomes_a_separate_file_is_reported() {
    let cluster = Cluster::shared();
    let user = User::of(&cluster);
    user.write("tree/a", "linked");
    fs::create_dir(user.path("tree/limited")).unwrap();
    for name in ["tree/b", "tree/limited/c"] {
        fs::hard_link(user.path("tree/a"), user.path(name)).unwrap();
    }
    user.run("mkdir -p split-links/limited").succeeds();
    user.run("quota split-links/limited --bytes 1G").succeeds();

    // Only `c` is across the quota's boundary. A later run reports it again.
    let stderr = user.run("sync tree dfs:split-links").succeeds().stderr;
    assert!(stderr.contains("left out: hard links of 1 path;"), "{stderr}");
    let stdout = user.run("sync --json tree dfs:split-links").succeeds().stdout;
    assert!(stdout.contains(r#""hard_links":1"#), "{stdout}");
}

#[test]
fn syncs_in_both_directions_stop_comparing_equal_files() {
    let cluster = Cluster::shared();
    let user = User::of(&cluster);
    user.write("tree/file", "file");
    let sync_both_ways = || {
        assert_eq!(user.changes("dfs:both-ways tree"), "");
        assert_eq!(user.changes("tree dfs:both-ways"), "");
        let local = user.path("tree/file").metadata().unwrap();
        (local.ctime(), local.ctime_nsec())
    };

    user.run("sync tree dfs:both-ways").succeeds();
    assert_eq!(sync_both_ways(), sync_both_ways());
}

#[test]
fn a_swapped_source_with_fixed_times_is_copied() {
    let cluster = Cluster::shared();
    let user = User::of(&cluster);
    for name in ["live", "next"] {
        user.write(&format!("{name}/version"), name);
        user.set_time(&format!("{name}/version"), 1000);
        user.run(&format!("put -r {name} fixed-times/{name}")).succeeds();
    }
    let routes = [
        "live dfs:fixed-times/up",
        "dfs:fixed-times/live dfs:fixed-times/in",
        "dfs:fixed-times/live down",
    ];
    for route in routes {
        user.changes(route);
    }

    for (from, to) in [("live", "old"), ("next", "live")] {
        fs::rename(user.path(from), user.path(to)).unwrap();
        user.run(&format!("mv fixed-times/{from} fixed-times/{to}")).succeeds();
    }
    assert_eq!(routes.map(|route| user.changes(route)), ["copy version"; 3]);
}

#[test]
fn another_tree_with_the_same_fixed_times_is_copied_and_then_trusted() {
    let cluster = Cluster::shared();
    let user = User::of(&cluster);
    for name in ["one", "two"] {
        user.write(&format!("{name}/file"), name);
        symlink(name, user.path(&format!("{name}/link"))).unwrap();
        for entry in ["file", "link"] {
            set_modified_at(&user.path(name).join(entry), FileTime(1_000_000_000));
        }
        user.changes(&format!("{name} dfs:other-tree/{name}"));
    }

    for (source, target) in [("", "dfs:other-tree/up"), ("dfs:other-tree/", "down")] {
        let sync = |name: &str| user.changes(&format!("{source}{name} {target}"));
        sync("one");
        assert_eq!(["two", "two"].map(sync), ["copy file, copy link", ""]);
    }
    user.run("put -r one --name other-tree/put").succeeds();
    user.run("put -r --overwrite two --name other-tree/put").succeeds();
    assert_eq!(cluster.get("other-tree/put/file"), b"two");

    // Each comparison ends with a new stamp, which would change the ctime.
    let ctimes = || {
        user.changes("two dfs:other-tree/up");
        user.changes("dfs:other-tree/two down");
        let local = user.path("down/file").metadata().unwrap();
        let stored = user.run("stat --json other-tree/up/file").succeeds().stdout;
        (local.ctime(), local.ctime_nsec(), stored)
    };
    assert_eq!(ctimes(), ctimes());
}

#[test]
fn a_local_target_that_was_edited_is_copied_although_its_time_was_restored() {
    let cluster = Cluster::shared();
    let user = User::of(&cluster);
    cluster.put("edited-target/file", b"old");
    user.changes("dfs:edited-target copy");

    let file = fs::File::options().write(true).open(user.path("copy/file")).unwrap();
    let before = file.metadata().unwrap();
    // A stamp does not show an edit within a few milliseconds.
    wait_until("the ctime has risen", || {
        user.write("copy/file", "new");
        file.set_modified(before.modified().unwrap()).unwrap();
        let after = file.metadata().unwrap();
        let seconds = after.ctime() - before.ctime();
        seconds * 1_000_000_000 + after.ctime_nsec() - before.ctime_nsec() > 10_000_000
    });

    assert_eq!(user.changes("dfs:edited-target copy"), "copy file");
    assert_eq!(user.read("copy/file"), "old");
}

#[test]
fn a_directory_that_the_user_cannot_see_is_not_deleted() {
    let cluster = Cluster::shared();
    let user = User::of(&cluster);
    let client_file = add_user(&cluster, "half-blind");
    let sync = || {
        user.run(&format!("sync --delete dfs:half-seen copy --cluster {}", client_file.display()))
    };
    for name in ["a/kept", "a/gone", "b/file"] {
        cluster.put(&format!("half-seen/{name}"), b"x");
    }
    for name in ["a", "b"] {
        user.run(&format!("grant half-seen/{name} --user half-blind --allow list,read")).succeeds();
    }
    assert!(sync().succeeds().stderr.contains("covered only the part"));

    // A deletion counts where the user sees the whole directory.
    user.run("rm half-seen/a/gone").succeeds();
    sync().succeeds();
    assert!(!user.path("copy/a/gone").exists());

    user.run("revoke half-seen/b --user half-blind").succeeds();
    let result = sync();
    assert!(result.code == 11 && result.stderr.contains("2 paths were not deleted"), "{result:?}");
    assert_eq!(user.read("copy/b/file"), "x");
}

#[tokio::test]
async fn a_sync_does_not_create_a_moved_directory_again() {
    let cluster = Cluster::shared();
    let user = User::of(&cluster);
    user.write("source/private/old", "x");
    user.run("sync source dfs:moved-below").succeeds();
    user.write("source/private/new", "x");

    let rename = || drop(user.run("mv moved-below/private moved-below/other").succeeds());
    let results = disturbed_sync(&user, "source", "dfs:moved-below", rename).await.unwrap();
    assert!(results.starts_with("private/new Err"), "{results}");
    assert!(cluster.names("moved-below/private/").is_empty());
}

#[tokio::test]
async fn a_copy_within_a_cluster_does_not_create_a_moved_directory_again() {
    let cluster = Cluster::shared();
    let user = User::of(&cluster);
    cluster.put("moved-copy/from/private/old", b"x");
    user.run("sync dfs:moved-copy/from dfs:moved-copy/to").succeeds();
    for name in ["new", "sub/new"] {
        cluster.put(&format!("moved-copy/from/private/{name}"), b"x");
    }

    let rename = || drop(user.run("mv moved-copy/to/private moved-copy/other").succeeds());
    let results =
        disturbed_sync(&user, "dfs:moved-copy/from", "dfs:moved-copy/to", rename).await.unwrap();
    assert!(results.starts_with("private/new Err"), "{results}");
    assert!(cluster.names("moved-copy/to/private/").is_empty());
}

#[test]
fn a_sync_replaces_the_only_entry_of_an_implicit_directory() {
    let cluster = Cluster::shared();
    let user = User::of(&cluster);
    cluster.put("only-entry/from/d/x/file", b"new");
    cluster.put("only-entry/to/d/x", b"old");

    user.run("sync dfs:only-entry/from dfs:only-entry/to").succeeds();
    assert_eq!(cluster.get("only-entry/to/d/x/file"), b"new");
}
