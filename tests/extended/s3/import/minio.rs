//! Imports a real MinIO with its users.

use super::{MIB, Proxy, Sides, put, put_parts, stored_parts};
use dfs_tests::cluster::{CommandResult, build, bytes, skip, wait_until};
use dfs_tests::s3::signature::Key;
use dfs_tests::s3::{S3, is_skipped};
use std::net::TcpStream;
use std::process::{Child, Stdio};

/// A MinIO process, which is killed when this is dropped.
struct Minio(Child);

impl Drop for Minio {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Returns a client with a key that a script has created.
fn with_key(s3: &S3, id: &str) -> S3 {
    S3 { key: Some(Key { id: id.to_owned(), secret: format!("{id}-secret") }), ..s3.clone() }
}

/// Starts a MinIO with four drives, and a cluster. Returns `None` if the test is skipped.
fn start() -> Option<(Sides, Minio)> {
    // Only conda-forge has MinIO, so CI can install it only with micromamba.
    if ["minio", "micromamba"].iter().all(|name| build(name).arg("--version").output().is_err()) {
        skip("neither MinIO nor micromamba is installed");
        return None;
    }
    if is_skipped(&["command -v minio", "mc --version | grep -q MinIO"]) {
        return None;
    }
    let target = S3::start(1, 1, 1);
    let source = S3 { address: target.cluster.free_address(), ..with_key(&target, "chief") };
    let sides = Sides::new(source, target);
    let Sides { source, scratch, .. } = &sides;

    let mut command = build("minio");
    command.args(["server", "--quiet", "--address", &source.address, "drive{1...4}"]);
    command.envs([("MINIO_ROOT_USER", "chief"), ("MINIO_ROOT_PASSWORD", "chief-secret")]);
    command.envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off"), ("MINIO_CI_CD", "1")]);
    command.current_dir(scratch).env("HOME", scratch.path());
    let minio = Minio(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    wait_until("MinIO serves", || {
        TcpStream::connect(&source.address).is_ok() && source.get("/").send().status == 200
    });
    Some((sides, minio))
}

/// Runs a script with `mc`, and exports the users to `old-iam-info.zip`.
fn administer(sides: &Sides, script: &str) {
    let script = [include_str!("mc.sh"), script, "mc admin cluster iam export old"].join("\n");
    let mut bash = build("bash");
    bash.args(["-c", &script]).current_dir(&sides.scratch).env("HOME", sides.scratch.path());
    bash.env("MC_HOST_old", format!("http://chief:chief-secret@{}", sides.source.address));
    CommandResult::run(bash).succeeds();
}

/// Checks that each key gets this status for a request, on both sides.
#[track_caller]
fn assert_statuses(sides: &Sides, requests: &[(&str, &str, &str, u16)]) {
    for (id, method, path, status) in requests {
        for side in [&sides.source, &sides.target] {
            let response = with_key(side, id).request(method, path).send();
            assert_eq!(response.status, *status, "{id} {method} {path}: {}", response.text());
        }
    }
}

#[test]
fn minio_moves_in_with_its_history_and_its_applications_keep_their_keys() {
    let Some((mut sides, _minio)) = start() else { return };
    let proxy = Proxy::start(&sides.source.address);
    sides.address.clone_from(&proxy.address);
    let Sides { source, target, .. } = &sides;
    administer(&sides, include_str!("minio.sh"));

    let headers = [("content-type", "text/x"), ("x-amz-meta-a", "b"), ("x-amz-tagging", "k=v%20w")];
    put(source, "/media/pub/a +%ä", "one", &headers);
    source.delete("/media/pub/a +%ä").send().succeeds();
    put(source, "/media//pub/a +%ä", "two", &[]);
    put_parts(source, "/media/parts", &[5 * MIB, 1]);
    put(source, "/plain/file", "plain", &[]);
    put(source, "/plain/notes/", "contents", &[]);

    let mut omissions = vec![
        "a key that ends with a slash cannot have contents",
        "plain: lifecycle: the rules are set once",
        "media: lifecycle rule",
        "user denied: Deny is not supported",
        "service account of-denied: its user was not",
        "group administrators: the name is invalid or in use",
    ];
    let line = "--iam old-iam-info.zip --delete";
    let dry_run = sides.import(&format!("{line} --dry-run"), &omissions);
    assert_eq!(target.get("/").send().values("Name"), [""; 0]);

    // Kill the import in the middle of an object, and run the same command again.
    proxy.stall("partNumber=2");
    let mut child = sides.command(&sides.address, line).spawn().unwrap();
    wait_until("a part and a key's history are stored", || {
        target.get("/media?versions").send().values("VersionId").len() == 3
            && stored_parts(target, "media", "parts") == 1
    });
    child.kill().and_then(|()| child.wait()).unwrap();

    let mut totals = sides.import(line, &omissions);
    assert_eq!([&totals["present"], &totals["copied"], &dry_run["copied"]], [3, 4, 7]);
    for field in ["present", "copied", "copied_bytes"] {
        totals[field] = dry_run[field].clone();
    }
    assert_eq!(totals, dry_run);

    omissions.drain(..2);
    assert_eq!(sides.import(&format!("{line} --skip plain/notes/"), &omissions)["copied"], 0);
    sides.assert_equal("media");
    sides.assert_equal("vault");
    for (setting, field) in
        [("vault?object-lock", "Days"), ("plain?lifecycle", "Days"), ("media?tagging", "Value")]
    {
        let value = |s3: &S3| s3.get(&format!("/{setting}")).send().succeeds().value(field);
        assert_eq!(value(target), value(source));
    }

    let requests = [
        ("chief", "GET", "/vault/held", 200),
        ("webapp", "PUT", "/media//new", 200),
        ("webapp", "GET", "/media/new", 200),
        ("webapp", "GET", "/media?prefix=/pub", 200),
        ("webapp", "GET", "/plain/file", 403),
        ("thumbs", "GET", "/media/pub/a +%ä", 200),
        ("thumbs", "GET", "/media/new", 403),
        ("inheritor", "GET", "/media/new", 200),
        ("reader", "GET", "/plain/file", 200),
        ("reader", "PUT", "/plain/file", 403),
        ("worker", "PUT", "/plain/home/worker/a", 200),
        ("worker", "GET", "/plain?prefix=home/worker/", 200),
        ("worker", "PUT", "/plain/home/reader/a", 403),
        ("former", "GET", "/plain/file", 403),
    ];
    assert_statuses(&sides, &requests);
    target.anonymous().get("/media/pub/a +%ä").send().succeeds();
    with_key(target, "denied").get("/plain/file").send().fails(403, "InvalidAccessKeyId");

    let keys = target.cluster.run(&["s3", "key", "list", "--json"]).succeeds().stdout;
    let mut expiring = keys.lines().filter(|line| !line.contains("\"expires\":null"));
    assert!(expiring.next().unwrap().contains("thumbs") && expiring.next().is_none(), "{keys}");
    let groups = target.cluster.run(&["groups", "list"]).succeeds().stdout;
    assert!(groups.contains("readers") && !groups.contains("worker"), "{groups}");
}

#[test]
fn nobody_gets_more_than_minio_gives() {
    let Some((sides, _minio)) = start() else { return };
    let Sides { source, target, scratch, .. } = &sides;
    administer(&sides, include_str!("rights.sh"));
    put(source, "/data/file", "text", &[]);
    put(source, "/gone/file", "text", &[]);

    // Here, `backup` is the holder of a certificate, and `dormant` is nobody yet.
    let mut add = target.cluster.command(&["users", "add", "backup", "--no-home"]);
    add.current_dir(scratch);
    CommandResult::run(add).succeeds();
    target.cluster.run(&["users", "add", "dormant", "--no-home", "--no-file"]).succeeds();

    let mut omissions = vec![
        "group contractors: it is disabled",
        "user bob: its group contractors is disabled",
        "user backup: another user has this name here",
        "service account empty:",
        "data: policy: it names a principal other than *",
    ];
    let line = "--iam old-iam-info.zip";
    sides.import(line, &omissions);
    let refused = ["bob", "of-bob", "empty", "dormant", "carol"];
    assert_statuses(&sides, &refused.map(|id| (id, "GET", "/data/file", 403)));
    assert_statuses(&sides, &[("carol", "GET", "/gone/file", 200)]);
    with_key(target, "backup").get("/data/file").send().fails(403, "InvalidAccessKeyId");

    administer(
        &sides,
        r#"policy "$(statement Allow s3:GetObject 'data/*')" >read.json
        policy "$(statement Allow 's3:*' '*')" "$(statement Deny 's3:*' 'data/*')" >deny.json
        mc admin user svcacct edit old narrowed --policy read.json
        mc admin user svcacct edit old refused --policy deny.json
        mc admin user svcacct edit old rotated --secret-key another-secret
        mc admin user svcacct edit old shortened --expiry "$(date -d '+2 days' +%F)"
        mc rb --force old/gone"#,
    );
    omissions.extend(["service account refused: Deny", "gone: the source no longer lists"]);
    let changed =
        ["key narrowed: the", "key refused: the", "key rotated: the", "key shortened: the"];
    sides.import(line, &[&omissions[..], &changed].concat());
    sides.import(&format!("{line} --delete"), &omissions);

    let requests = [
        ("alice", "PUT", "/data/new", 200),
        ("narrowed", "GET", "/data/file", 200),
        ("narrowed", "PUT", "/data/file", 403),
        ("refused", "GET", "/data/file", 403),
        ("rotated", "GET", "/data/file", 403),
    ];
    assert_statuses(&sides, &requests);
    let key = Some(Key { id: "rotated".to_owned(), secret: "another-secret".to_owned() });
    S3 { key, ..target.clone() }.get("/data/file").send().succeeds();
    let keys = target.cluster.run(&["s3", "key", "list", "--json"]).succeeds().stdout;
    let shortened = keys.lines().find(|line| line.contains("shortened")).unwrap();
    assert!(!shortened.contains("\"expires\":null"), "{keys}");
}

#[test]
fn a_later_run_gives_back_nothing_that_either_side_has_revoked() {
    let Some((sides, _minio)) = start() else { return };
    let Sides { source, target, .. } = &sides;
    administer(
        &sides,
        "mc mb old/data
        for user in keyless narrowed leaver gone stayer; do
            mc admin user add old $user $user-secret
        done
        for user in keyless narrowed; do mc admin policy attach old readwrite --user $user; done
        mc admin group add old team leaver gone stayer
        mc admin policy attach old readwrite --group team",
    );
    put(source, "/data/file", "text", &[]);
    let line = "--iam old-iam-info.zip";
    sides.import(line, &[]);

    for command in [
        "s3 key revoke keyless",
        "revoke data --user narrowed --allow write",
        "groups remove team leaver",
    ] {
        target.cluster.run(&Vec::from_iter(command.split(' '))).succeeds();
    }
    let omissions =
        ["keyless: its key was revoked", "narrowed: grant on data", "leaver: it was removed"];
    sides.import(line, &omissions);

    administer(&sides, "mc admin user rm old gone");
    let stderr = CommandResult::run(sides.command(&sides.address, line)).stderr;
    assert!(stderr.contains("not imported: user gone: the export lacks it"), "{stderr}");
    sides.import(&format!("{line} --delete"), &omissions);

    for (id, method, status) in [
        ("keyless", "GET", 403),
        ("narrowed", "GET", 200),
        ("narrowed", "PUT", 403),
        ("leaver", "GET", 403),
        ("gone", "GET", 403),
        ("stayer", "GET", 200),
        ("chief", "GET", 200),
    ] {
        let response = with_key(target, id).request(method, "/data/file").send();
        assert_eq!(response.status, status, "{id} {method}");
    }
}

#[test]
fn the_keys_that_minio_hides_are_named() {
    let Some((mut sides, _minio)) = start() else { return };
    let Sides { source, target, .. } = &sides;
    source.bucket("tree");
    // The hidden keys come second. Their obstacles are beside directories, and in one without any.
    let listed = ["a", "flat/[b]*\\", "flat/c", "mixed/d", "mixed/sub/e", "mixed/z"];
    let hidden = ["a/1", "flat/[b]*\\/2", "flat/c/3/4", "flat/c/5/", "mixed/d/6/7/8", "mixed/z/9"];
    for key in listed.iter().chain(&hidden) {
        put(source, &format!("/tree/{key}"), "", &[]);
    }
    // An object of this size has files of its own on the drives.
    source.put("/tree/flat/large").body(bytes(MIB, 1)).send().succeeds();

    let omissions =
        ["/1:", "/2:", "/3/4:", "/5/:", "/6/7/8:", "z/9: MinIO does not list it while mixed/z"];
    assert_eq!(sides.import("", &omissions)["copied"], 7);
    sides.import("--dry-run --skip tree/a/1", &omissions[1..]);
    sides.import("--delete --quick --skip tree/a", &omissions);

    // Another server's bucket of the same name does not replace this one.
    put(source, "/tree/a", "another", &[]);
    let proxy = Proxy::start(&source.address);
    let result = CommandResult::run(sides.command(&proxy.address, "--delete"));
    assert!(result.stderr.contains("tree: it was imported from another URL"), "{}", result.stderr);
    assert_eq!(target.get("/tree/a").send().text(), "");

    // A run that cannot search says so. The last one fails, but still sets the lifecycle rules.
    administer(
        &sides,
        "mc ilm rule add old/tree --expire-days 30
        mc admin user add old app app-secret; mc admin policy attach old readwrite --user app",
    );
    sides.source = with_key(&sides.source, "app");
    let stderr = CommandResult::run(sides.command(&sides.address, "")).succeeds().stderr;
    assert!(stderr.contains("tree: not searched for keys that MinIO hides"), "{stderr}");
    sides.import("--delete", &["tree: not searched for keys that MinIO hides"]);
    assert_eq!(sides.target.get("/tree?lifecycle").send().value("Days"), "30");
}
