//! Tests the use of certificates and private keys.

use dfs_tests::cluster::{Cluster, CommandResult, bytes, executable, wait_until};
use std::net::UdpSocket;
use std::os::unix::fs::PermissionsExt;

/// Tests guarantee A61 (`docs/reference/guarantees.md`).
///
/// The test sends random datagrams to every node.
#[test]
#[allow(clippy::disallowed_methods, reason = "this test runs outside of nodes")]
fn nodes_survive_random_datagrams() {
    let cluster = Cluster::start(3, 3);
    cluster.put("a61", b"before");

    let nodes = cluster.json(&["nodes"]);
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let all_nodes =
        nodes["metadata"].as_array().unwrap().iter().chain(nodes["storage"].as_array().unwrap());
    for node in all_nodes {
        let address = node["address"].as_str().unwrap();
        for size in [1_usize, 20, 1199, 1200, 1452, 9000, 60_000] {
            for seed in 0..20 {
                let mut datagram = bytes(size, seed + size as u64);
                // Every second datagram begins like the first packet of a QUIC connection.
                if seed % 2 == 0 && size > 6 {
                    datagram[0] = 0xc0 | (datagram[0] & 0x0f);
                    datagram[1..5].copy_from_slice(&[0, 0, 0, 1]);
                }
                let _ = socket.send_to(&datagram, address);
            }
        }
    }

    assert_eq!(cluster.get("a61"), b"before");
    let status = cluster.json(&["status"]);
    assert_eq!(status["storage"]["alive"], 3, "{status}");
}

/// Tests guarantee A62 (`docs/reference/guarantees.md`).
#[test]
fn a_key_that_others_can_read_is_refused() {
    let cluster = Cluster::start(1, 1);
    let key = cluster.path().join("certs").join("client.key");
    std::fs::set_permissions(&key, std::fs::Permissions::from_mode(0o644)).unwrap();

    let result = cluster.run(&["list"]);
    assert_ne!(result.code, 0);
    assert!(result.stderr.contains("chmod 600"), "{}", result.stderr);
}

/// Tests guarantee A94 (`docs/reference/guarantees.md`).
#[test]
fn certificates_that_expire_soon_are_reported_and_renewed_while_nodes_run() {
    // Give these nodes their own authority, because a cluster that signs certificates would renew
    // them at once.
    let cluster = Cluster::empty();
    let scratch = cluster.scratch();
    let metadata = cluster.free_address();
    let command = |line: &str| {
        let mut command = executable();
        command.args(line.split(' ')).current_dir(scratch.path());
        command
    };
    CommandResult::run(command("certs dev --dir certs")).succeeds();

    let node = |role: &str, address: &str, start: &str| {
        let files = format!(
            "--data {role} --ca certs/ca.pem --certificate certs/{role}-1.pem --key \
             certs/{role}-1.key"
        );
        let parent = std::process::id();
        let mut node = command(&format!(
            "node {role} --node 1 --listen {address} {files} {start} --end-with-parent {parent}"
        ));
        node.stderr(std::fs::File::create(scratch.path().join(format!("{role}.log"))).unwrap())
            .spawn()
            .unwrap()
    };
    let nodes = [
        node("metadata", &metadata, &format!("--init --members 1={metadata}")),
        node(
            "storage",
            &cluster.free_address(),
            &format!("--join --metadata {metadata} --reserve-bytes 0"),
        ),
    ];

    let files = "ca = 'certs/ca.pem'\ncertificate = 'certs/client.pem'\nkey = 'certs/client.key'";
    std::fs::write(
        scratch.path().join("client.toml"),
        format!("addresses = ['{metadata}']\n{files}"),
    )
    .unwrap();
    let status = || CommandResult::run(command("status --cluster ./client.toml")).stdout;
    let log = || std::fs::read_to_string(scratch.path().join("storage.log")).unwrap();
    wait_until("both nodes run", || status().contains("1 of 1 alive"));

    // Certificates that expire in ten days cause warnings, until longer ones replace them.
    CommandResult::run(command("certs renew --days 10 --dir certs")).succeeds();
    wait_until("status warns", || status().contains("is valid only until"));
    wait_until("the node warns", || log().contains("is valid only until"));

    CommandResult::run(command("certs renew --days 365 --dir certs")).succeeds();
    wait_until("status no longer warns", || {
        let status = status();
        status.contains("1 of 1 alive") && !status.contains("is valid only until")
    });

    for mut node in nodes {
        node.kill().and_then(|()| node.wait()).unwrap();
    }
}

/// The nodes of a local cluster pick up certificates that `certs renew` writes.
#[test]
fn the_certificates_of_a_local_cluster_can_be_renewed_by_hand() {
    let cluster = Cluster::start(1, 1);
    let directory = cluster.path().join("certs");

    cluster
        .run(&["certs", "renew", "--days", "10", "--dir", directory.to_str().unwrap()])
        .succeeds();
    wait_until("the node warns", || {
        cluster.launcher(&["logs", "storage-1"]).stdout.contains("is valid only until")
    });
    cluster.put("file", b"content");
}
