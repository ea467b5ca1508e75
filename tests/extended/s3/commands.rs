//! Tests the commands around the S3 gateway: `s3`, `bench s3`, and gateways in local clusters.

use dfs_tests::cluster::{Cluster, CommandResult, wait_until};
use serde_json::Value;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;

/// Sends a request to a presigned URL. Returns the status and the body of the response.
fn send(method: &str, url: &str, body: &str) -> (u16, String) {
    let (host, target) = url.trim().strip_prefix("http://").unwrap().split_once('/').unwrap();
    let mut stream = TcpStream::connect(host).unwrap();
    let headers = format!("host: {host}\r\nconnection: close\r\ncontent-length: {}", body.len());
    stream
        .write_all(format!("{method} /{target} HTTP/1.1\r\n{headers}\r\n\r\n{body}").as_bytes())
        .unwrap();

    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();

    // The status code follows `HTTP/1.1 `.
    let status = response[9..12].parse().unwrap();
    let (_, body) = response.split_once("\r\n\r\n").unwrap();
    (status, body.to_owned())
}

/// Runs a command whose arguments are separated by spaces.
fn run(cluster: &Cluster, line: &str) -> CommandResult {
    cluster.run(&line.split(' ').collect::<Vec<_>>())
}

fn run_with_input(cluster: &Cluster, line: &str, input: &str) -> CommandResult {
    let mut child = cluster
        .command(&line.split(' ').collect::<Vec<_>>())
        .stdin(Stdio::piped())
        .spawn()
        .unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    CommandResult::wait(child)
}

/// Reads an object with the user `dev`'s key. Returns the status and the body.
fn get(cluster: &Cluster, object: &str) -> (u16, String) {
    send("GET", &cluster.run(&["s3", "presign", object]).succeeds().stdout, "")
}

/// Returns the status with which the first gateway responds to a GET with this key.
fn status_with(cluster: &Cluster, object: &str, id: &str, secret: &str) -> u16 {
    let mut command = cluster.command(&["s3", "presign", object]);
    command.env("AWS_ENDPOINT_URL", format!("http://{}", cluster.address("gateway-1")));
    command.env("AWS_ACCESS_KEY_ID", id).env("AWS_SECRET_ACCESS_KEY", secret);
    send("GET", &CommandResult::run(command).succeeds().stdout, "").0
}

/// Runs a command that prints lines of JSON, and returns one field of each.
fn fields(cluster: &Cluster, line: &str, field: &str) -> Vec<Value> {
    let output = run(cluster, &format!("{line} --json")).succeeds().stdout;
    output.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()[field].clone()).collect()
}

/// Tests guarantees A63 and A151 (`docs/reference/guarantees.md`).
#[test]
fn a_local_cluster_has_a_gateway_and_can_get_more() {
    let cluster = Cluster::empty();
    let exports = cluster.launcher(&["up", "-d", "-m", "1", "-s", "1"]).succeeds().stdout;
    assert!(exports.starts_with(&format!(
        "export AWS_ENDPOINT_URL=http://{}\n",
        cluster.address("gateway-1")
    )));
    assert_eq!(cluster.launcher(&["env"]).succeeds().stdout, exports);
    assert_eq!(
        cluster.path().join("s3.toml").metadata().unwrap().permissions().mode() & 0o777,
        0o600
    );

    // A URL that is presigned for PUT does not allow GET. `send` returns the status and the body.
    run(&cluster, "s3 bucket create notes --owner dev").succeeds();
    let url = cluster.run(&["s3", "presign", "notes/a b+ä", "--put"]).succeeds().stdout;
    assert_eq!(send("PUT", &url, "text").0, 200);
    assert_eq!(send("GET", &url, "").0, 403);
    assert_eq!(cluster.get("notes/a b+ä"), b"text");

    // Adding a second gateway changes neither the key nor the first gateway's address.
    assert_eq!(cluster.launcher(&["up", "-d", "-g", "2"]).succeeds().stdout, exports);
    cluster.launcher(&["up", "-d", "-g", "1"]).fails(2, "-g 2");

    let chaos = cluster.json(&["chaos", "kill", "gateway-2", "--for", "1ms"]);
    assert_eq!(chaos["faults"][0]["node"], "gateway-2");
    run(&cluster, "chaos wipe gateway-2").fails(2, "can only be killed");
    run(&cluster, "nodes gateway-1").fails(3, "no details for gateways");
    // With the first gateway down, `s3 presign` uses the second.
    cluster.launcher(&["kill", "gateway-1"]).succeeds();
    assert_eq!(get(&cluster, "notes/a b+ä"), (200, "text".to_owned()));

    // Another program takes the first gateway's port.
    let address = cluster.address("gateway-1");
    cluster.launcher(&["down"]).succeeds();
    let other_listener = TcpListener::bind(address).unwrap();
    let result = cluster.launcher(&["up", "-d"]);
    assert!(result.code == 10 && result.stderr.contains("gateway-1 did not start"), "{result:?}");
    // With no other node to wait for, the launcher probes the port before the gateway has failed.
    // It must not mistake the other program for the gateway.
    cluster.launcher(&["restart", "gateway-1"]).fails(1, "gateway-1 exited during startup");
    drop(other_listener);

    cluster.launcher(&["down", "--purge"]).succeeds();
    assert!(!cluster.path().exists());
}

#[test]
fn a_cluster_without_a_gateway_says_how_to_get_one() {
    let cluster = Cluster::shared();
    run(&cluster, "cluster env").fails(3, "cluster up -d -g 1");
    run(&cluster, "bench s3").fails(3, "has no S3 gateway");
}

/// Tests guarantee A153 (`docs/reference/guarantees.md`).
#[test]
fn access_keys_are_created_imported_and_revoked() {
    let cluster = Cluster::with_gateways(1, 1, 1);
    run(&cluster, "users add alice --no-home --no-file --buckets 1").succeeds();
    run(&cluster, "s3 bucket create private --owner alice").succeeds();
    cluster.put("private/a", b"text");
    // `get` signs as the user `dev`, who has no rights on alice's bucket.
    assert_eq!(get(&cluster, "private/a").0, 403);

    run(&cluster, "s3 key create --user nobody").fails(3, "nobody");
    let key = cluster.json(&["s3", "key", "create", "--user", "alice"]);
    assert_eq!(key["endpoint"], cluster.s3_env()["endpoint"]);
    let id = key["access_key_id"].as_str().unwrap();
    let secret = key["secret_access_key"].as_str().unwrap();
    assert_eq!(status_with(&cluster, "private/a", id, secret), 200);
    assert!(!run(&cluster, "s3 key list --json").succeeds().stdout.contains(secret));

    // Import a key from another system. Its secret needs at least 8 characters, and its id must be
    // new.
    let import =
        |secret: &str| run_with_input(&cluster, "s3 key import OLD-KEY --user alice", secret);
    import("short\n").fails(2, "8 to 128");
    import("an/old+secret\n").succeeds();
    import("another/secret\n").fails(4, "already exists");
    assert_eq!(status_with(&cluster, "private/a", "OLD-KEY", "an/old+secret"), 200);
    assert_eq!(fields(&cluster, "s3 key list", "user"), ["alice", "alice", "dev"]);

    run(&cluster, &format!("s3 key revoke {id}")).succeeds();
    assert_eq!(status_with(&cluster, "private/a", id, secret), 403);
    run(&cluster, &format!("s3 key revoke {id}")).fails(3, "no such access key");
    assert_eq!(fields(&cluster, "s3 key list --user alice", "access_key_id"), ["OLD-KEY"]);
}

#[test]
fn buckets_are_created_adopted_and_removed_within_a_limit() {
    let cluster = Cluster::with_gateways(1, 1, 1);
    let scratch = cluster.scratch();
    let file = scratch.path().join("alice.toml").display().to_string();
    run(&cluster, &format!("users add alice --buckets 1 --output {file}")).succeeds();
    let alice = |line: &str| run(&cluster, &format!("{line} --cluster {file}"));

    // Only an administrator can raise alice's limit of one bucket.
    alice("s3 bucket create first").succeeds();
    alice("s3 bucket create second").fails(12, "dfs-cli users set alice --buckets N");
    alice("users set alice --buckets 2").fails(11, "admin");
    run(&cluster, "users set alice --buckets 2").succeeds();
    assert!(alice("whoami").succeeds().stdout.contains("at most 2"));
    assert_eq!(cluster.json(&["users", "show", "alice"])["buckets_max"], 2);

    // An existing directory is invisible to S3 until it is adopted as a bucket.
    cluster.put("photos/cat", b"purr");
    assert_eq!(get(&cluster, "photos/cat").0, 404);
    alice("s3 bucket create photos").fails(4, "s3 bucket adopt");
    alice("s3 bucket adopt photos").fails(11, "manage");
    run(&cluster, "s3 bucket adopt photos --owner dev").succeeds();
    assert_eq!(get(&cluster, "photos/cat"), (200, "purr".to_owned()));

    alice("s3 bucket create vault --object-lock").fails(11, "users set --object-lock");
    run(&cluster, "users set alice --object-lock 1d").succeeds();
    alice("s3 bucket create vault --object-lock").succeeds();
    assert_eq!(fields(&cluster, "s3 bucket list", "object_lock"), [false, false, true]);
    assert_eq!(
        fields(&cluster, &format!("s3 bucket list --cluster {file}"), "name"),
        ["first", "vault"]
    );

    // With `--keep-files`, the bucket becomes a plain directory again.
    run(&cluster, "s3 bucket remove photos").fails(6, "--keep-files");
    run(&cluster, "s3 bucket remove photos --keep-files").succeeds();
    assert_eq!((get(&cluster, "photos/cat").0, cluster.get("photos/cat")), (404, b"purr".to_vec()));

    alice("s3 bucket remove first").succeeds();
    run(&cluster, "s3 bucket remove first").fails(3, "no such bucket");
}

/// Tests guarantee 168 (`docs/reference/guarantees.md`).
///
/// Revoking a client's certificate also revokes the S3 access keys that were created with it.
#[test]
fn the_access_key_of_a_thief_ends_with_the_stolen_client_file() {
    let cluster = Cluster::with_gateways(1, 1, 1);
    let scratch = cluster.scratch();
    let file = scratch.path().join("alice.toml").display().to_string();
    run(&cluster, &format!("users add alice --output {file}")).succeeds();
    run(&cluster, "s3 bucket create payroll --owner alice").succeeds();
    cluster.put("payroll/a", b"text");

    let output = run(&cluster, &format!("s3 key create --json --cluster {file}")).succeeds().stdout;
    let key: Value = serde_json::from_str(&output).unwrap();
    let id = key["access_key_id"].as_str().unwrap();
    let secret = key["secret_access_key"].as_str().unwrap();
    assert_eq!(status_with(&cluster, "payroll/a", id, secret), 200);

    let owners = fields(&cluster, "certs list", "owner");
    assert!(
        ["admin local", "client alice", "gateway-1", "storage-1"]
            .iter()
            .all(|owner| owners.contains(&(*owner).into())),
        "{owners:?}"
    );
    wait_until("the key of the metadata node is listed", || {
        fields(&cluster, "certs list", "owner").contains(&"metadata-1".into())
    });

    assert!(run(&cluster, &format!("certs revoke {file}")).succeeds().stderr.contains(id));
    assert_eq!(status_with(&cluster, "payroll/a", id, secret), 403);
}

/// Tests guarantee A155 (`docs/reference/guarantees.md`).
#[test]
fn access_keys_work_after_a_recovery_that_gets_the_secret() {
    let cluster = Cluster::with_gateways(1, 1, 1);
    let scratch = cluster.scratch();
    let secret = scratch.path().join("secret").display().to_string();
    let backup = scratch.path().join("backup").display().to_string();
    run(&cluster, "s3 bucket create notes --owner dev").succeeds();
    cluster.put("notes/a", b"text");

    run(&cluster, &format!("s3 secret export {secret}")).succeeds();
    run(&cluster, &format!("s3 secret export {secret}")).fails(4, "already exists");
    assert_eq!(std::fs::metadata(&secret).unwrap().permissions().mode() & 0o777, 0o600);

    // Use the gateway once, so that the cluster records its key before the backup.
    assert_eq!(get(&cluster, "notes/a").0, 200);
    run(&cluster, &format!("meta backup {backup}")).succeeds();

    let secret_text = std::fs::read_to_string(&secret).unwrap();
    let secret_bytes = dfs_client::secret_file::decode(secret_text.trim()).unwrap().0;
    assert!(!std::fs::read(&backup).unwrap().windows(32).any(|part| part == secret_bytes));

    let recover = |options: &str| {
        cluster.launcher(&["kill", "metadata-1"]).succeeds();
        std::fs::remove_dir_all(cluster.data("metadata-1")).unwrap();
        let config = cluster.settings_file("metadata-1");
        let line = format!("meta recover --config {} {options} {backup}", config.display());
        let recovery = run(&cluster, &line).succeeds();
        for node in ["metadata-1", "gateway-1"] {
            cluster.launcher(&["restart", node]).succeeds();
        }
        recovery.stderr
    };

    // The cluster's root key decrypts the secret in the backup.
    assert!(!recover("--allow-older --from").contains("S3"));
    wait_until("the key works", || get(&cluster, "notes/a") == (200, "text".to_owned()));

    // With a new secret, access keys fail until the old one is imported.
    assert!(recover("--new-s3-secret --allow-older --from").contains("replace all S3 access keys"));
    wait_until("the gateway is served, and the key is refused", || {
        get(&cluster, "notes/a").0 == 403
    });

    run_with_input(&cluster, "s3 secret import -", &"0".repeat(64))
        .fails(6, "not created with this secret");
    run(&cluster, &format!("s3 secret import {secret}")).succeeds();
    wait_until("the key works again", || get(&cluster, "notes/a") == (200, "text".to_owned()));
}

#[test]
fn the_benchmark_measures_a_gateway_and_leaves_nothing() {
    let cluster = Cluster::with_gateways(1, 1, 1);

    let line = "bench s3 --size 6MiB --duration 100ms --keys 30 --parts 20 --transfers 4";
    let report = cluster.json(&line.split(' ').collect::<Vec<_>>());

    // The report has one entry for each of the benchmark's seven phases.
    let work = report["work"].as_array().unwrap();
    assert!(
        work.len() == 7 && work.iter().all(|phase| phase["operations"].as_u64() > Some(0)),
        "{report}"
    );
    assert!(
        work[0]["gateway_cpu_ms"].as_u64() > Some(0)
            && report["gateway_memory_peak_bytes"].is_u64(),
        "{report}"
    );

    assert_eq!(run(&cluster, "s3 bucket list").succeeds().stdout, "");
    assert_eq!(cluster.names(""), [""; 0]);
}
