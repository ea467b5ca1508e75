//! Tests the use of certificates and private keys.

use dfs_tests::cluster::{Cluster, CommandResult, executable, wait_until};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// Tests guarantee A58 (`docs/reference/guarantees.md`).
///
/// Clients and nodes both refuse certificates that another authority has
/// issued.
#[test]
fn certificates_of_another_authority_are_refused() {
    let cluster = Cluster::start(1, 1);
    let scratch = cluster.scratch();
    let foreign = scratch.path().join("foreign");
    let mut certificates = executable();
    certificates.args(["certs", "dev", "--dir"]).arg(&foreign);
    CommandResult::run(certificates).succeeds();

    let address = cluster.json(&["nodes"])["metadata"][0]["address"].as_str().unwrap().to_owned();
    let list_with_authority = |ca: &Path| {
        let file = scratch.path().join("client.toml");
        let certificate = foreign.join("client.pem");
        let key = foreign.join("client.key");
        let text = format!(
            "addresses = [\"{address}\"]\nca = {ca:?}\ncertificate = {certificate:?}\nkey = \
             {key:?}\n"
        );
        std::fs::write(&file, text).unwrap();

        // On a busy machine, the handshake can outlast the timeout.
        let mut result = None;
        wait_until("the node responds", || {
            let arguments = ["list", "--cluster", file.to_str().unwrap(), "--timeout", "3s"];
            !result.insert(cluster.run(&arguments)).stderr.contains("no response")
        });
        result.unwrap()
    };

    // Use the foreign client certificate, first trusting the foreign CA and then the cluster's.
    list_with_authority(&foreign.join("ca.pem")).fails(5, "certificate");
    list_with_authority(&cluster.path().join("certs").join("ca.pem")).fails(8, "trust domain");

    // The client can exit before the node has logged the failed handshake.
    wait_until("the node's log names the certificate as the cause", || {
        let log = std::fs::read_to_string(cluster.path().join("nodes/metadata-1/log")).unwrap();
        log.to_lowercase().contains("certificate")
    });
}

/// Adds the paths of all key files below a directory to `keys`.
fn find_keys(directory: &Path, keys: &mut Vec<std::path::PathBuf>) {
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            find_keys(&path, keys);
        } else if path.extension().is_some_and(|extension| extension == "key") {
            keys.push(path);
        }
    }
}

/// Tests guarantee A62 (`docs/reference/guarantees.md`).
#[test]
fn private_keys_are_readable_only_by_their_owner_and_never_logged() {
    let cluster = Cluster::shared();
    let mut keys = Vec::new();
    find_keys(&cluster.path(), &mut keys);
    assert!(keys.len() >= 8, "an authority, six nodes and a client: {keys:?}");

    let mut secrets = Vec::new();
    for key in &keys {
        let mode = std::fs::metadata(key).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode, 0o600, "{}", key.display());
        let text = std::fs::read_to_string(key).unwrap();
        secrets.push(text.lines().nth(1).expect("a PEM body").to_owned());
    }

    for node in std::fs::read_dir(cluster.path().join("nodes")).unwrap() {
        let log = std::fs::read_to_string(node.unwrap().path().join("log")).unwrap();
        assert!(secrets.iter().all(|secret| !log.contains(secret)));
    }

    let output = cluster.run(&["certs", "show", keys[0].to_str().unwrap()]);
    assert!(
        secrets
            .iter()
            .all(|secret| !output.stdout.contains(secret) && !output.stderr.contains(secret))
    );
}

/// Tests guarantees A120 and A123 (`docs/reference/guarantees.md`).
#[test]
fn an_admin_revokes_one_key_and_only_an_admin_gets_a_backup() {
    let cluster = Cluster::shared();
    let scratch = cluster.scratch();
    let certs = cluster.path().join("certs");
    let text = |path: &Path| path.to_str().unwrap().to_owned();
    cluster
        .run(&["certs", "issue", "--role", "client", "--name", "robbed", "--dir", &text(&certs)])
        .succeeds();

    let settings = std::fs::read_to_string(cluster.path().join("client.toml")).unwrap();
    let settings = settings
        .replace("certs/client.", "certs/client-robbed.")
        .replace("\"certs/", &format!("\"{}/", text(&certs)));
    let file = text(&scratch.path().join("robbed.toml"));
    // Runs a command as the client `robbed`, with a client file that expects this cluster id.
    let run_as_victim = |cluster_id: &str, arguments: &[&str]| {
        std::fs::write(&file, format!("cluster = \"{cluster_id}\"\n{settings}")).unwrap();
        cluster.run(&[arguments, &["--cluster", &file]].concat())
    };

    let cluster_id = cluster.json(&["status"])["cluster"].as_str().unwrap().to_owned();
    run_as_victim(&"0".repeat(32), &["settings", "show"]).fails(5, "another cluster");
    run_as_victim(&cluster_id, &["settings", "show"]).succeeds();

    let admin_certificate = text(&certs.join("client.pem"));
    for arguments in [
        ["meta", "backup", &text(&scratch.path().join("backup"))],
        ["certs", "revoke", &admin_certificate],
    ] {
        let refusal = run_as_victim(&cluster_id, &arguments);
        assert!(
            refusal.code != 0 && refusal.stderr.contains("role does not allow"),
            "{}",
            refusal.stderr
        );
    }

    cluster.run(&["certs", "revoke", &admin_certificate]).fails(6, "cannot lock yourself out");
    cluster
        .run(&["certs", "revoke", &text(&certs.join("ca.pem"))])
        .fails(2, "authority cannot be revoked");
    cluster.run(&["certs", "revoke", "robbed"]).fails(3, "neither a file nor a 32-digit key id");

    // The administrator revokes the client's key, so the command that worked before is refused.
    assert!(
        cluster.run(&["certs", "revoke", &file]).succeeds().stderr.contains("of client robbed")
    );
    let refusal = run_as_victim(&cluster_id, &["settings", "show"]);
    assert!(refusal.code != 0 && refusal.stderr.contains("was revoked"), "{}", refusal.stderr);
    assert!(cluster.run(&["certs", "revoked"]).succeeds().stdout.contains("of client robbed"));
    wait_until("there is an event", || {
        cluster.run(&["events"]).stdout.contains("local revoked key")
    });
}
