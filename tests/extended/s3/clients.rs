//! Tests guarantee A150 (`docs/reference/guarantees.md`) with real S3 clients.
//!
//! If a client is not installed, its test is skipped with a message.

mod notifications;
mod temporary_keys;

use dfs_tests::cluster::{Cluster, CommandResult, TIMEOUT, build, bytes, finish, this_build};
use dfs_tests::s3::is_skipped;
use std::fs::{self, OpenOptions};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use tempfile::TempDir;

const MIB: usize = 1 << 20;
/// The files in the directory `source`, with their sizes. The clients send the largest one in
/// parts.
const FILES: [(&str, usize); 6] = [
    ("empty", 0),
    ("one", 1),
    ("a b+c%20&=ä.txt", 100),
    ("deep/er/small", 4096),
    ("deep/chunk", 4 * MIB + 1),
    ("large", 11 * MIB),
];

/// A user of a cluster with one gateway. The user's home contains [`FILES`] in `source`.
struct User {
    home: TempDir,
    cluster: Cluster,
}

impl User {
    fn new() -> User {
        User::of(Cluster::with_gateways(1, 1, 1))
    }

    fn of(cluster: Cluster) -> User {
        let home = cluster.scratch();

        fs::create_dir_all(home.path().join("source/deep/er")).unwrap();
        for (name, size) in FILES {
            fs::write(home.path().join("source").join(name), bytes(size, size as u64)).unwrap();
        }

        fs::create_dir(home.path().join("bin")).unwrap();
        std::os::unix::fs::symlink(this_build(), home.path().join("bin/dfs-cli")).unwrap();
        User { home, cluster }
    }

    /// Runs a script with the variables that `cluster env` prints.
    ///
    /// The rest of the environment is cleared, so that the developer's settings and proxies have no
    /// effect.
    #[track_caller]
    fn run(&self, script: &str) {
        let home = self.home.path();
        let mut shell = build("bash");
        shell
            .env_clear()
            .env("HOME", home)
            .env("LANG", "C.UTF-8")
            .env("DFS_CLUSTER", self.cluster.path());
        shell.env("PATH", format!("{}/bin:{}", home.display(), std::env::var("PATH").unwrap()));

        let prelude = r#"set -Eeuo pipefail; trap 'echo "failed: $BASH_COMMAND" >&2' ERR; eval "$(dfs-cli cluster env)""#;
        shell.current_dir(home).args(["-c", &format!("{prelude}\n{script}")]);
        CommandResult::from(finish(shell.spawn().unwrap(), 6 * TIMEOUT)).succeeds();
    }

    /// Runs `use_boto3.py` after `preparation`.
    #[track_caller]
    fn run_boto3(&self, preparation: &str) {
        fs::write(self.home.path().join("use_boto3.py"), include_str!("clients/use_boto3.py"))
            .unwrap();
        self.run(&format!("{preparation}\npython3 use_boto3.py"));
        assert!(self.cluster.get("boto/large") == bytes(11 * MIB, 11 * MIB as u64));
    }
}

/// Over HTTP, boto3 signs the body and sends its checksum in a header.
#[test]
fn boto3_works_over_http() {
    if !is_skipped(&["python3 -c 'import boto3'"]) {
        User::new().run_boto3("");
    }
}

/// Over HTTPS, boto3 sends the body in chunks, with its checksum in a trailer.
#[test]
fn boto3_works_over_https() {
    if is_skipped(&["python3 -c 'import boto3'", "command -v openssl"]) {
        return;
    }

    let user = User::new();
    let mut settings =
        OpenOptions::new().append(true).open(user.cluster.settings_file("gateway-1")).unwrap();
    let home = user.home.path().display();
    writeln!(settings, "tls_certificate = \"{home}/tls.pem\"\ntls_key = \"{home}/tls.key\"")
        .unwrap();

    user.run_boto3(
        r#"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout tls.key -out tls.pem \
            -subj /CN=gateway -addext subjectAltName=IP:127.0.0.1
        chmod 600 tls.key
        dfs-cli cluster restart gateway-1
        export AWS_ENDPOINT_URL=${AWS_ENDPOINT_URL/http/https} AWS_CA_BUNDLE=tls.pem SSL_CERT_FILE=tls.pem"#,
    );
}

#[test]
fn aws_syncs_a_tree_in_both_directions() {
    if is_skipped(&["command -v aws"]) {
        return;
    }
    User::new().run(
        r#"aws() { command aws --endpoint-url "$AWS_ENDPOINT_URL" "$@"; }
        aws s3 mb s3://tree
        # Objects have times in whole seconds, so a file from the second of its upload would look newer.
        find source -type f -exec touch -d '1 minute ago' {} +
        aws s3 sync source s3://tree/copy
        dfs-cli get -r tree/copy by-cli
        diff -r source by-cli
        again=$(aws s3 sync source s3://tree/copy) && [[ -z $again ]] || { echo "sent again: $again" >&2; false; }
        rm source/deep/chunk && echo longer >source/one
        aws s3 sync --delete source s3://tree/copy
        echo 'by another interface' >source/new && dfs-cli put source/new tree/copy/
        aws s3 sync s3://tree/copy back
        diff -r source back
        aws s3 rb --force s3://tree
        [[ -z $(dfs-cli s3 bucket list) ]]"#,
    );
}

/// The gateway closes the connection after an empty PUT with `Expect: 100-continue`.
///
/// `aws` sends this for an empty file and gets no `100 Continue`. Its next request on the same
/// connection would hang.
#[test]
fn the_connection_ends_after_an_empty_body_that_expects_a_continue() {
    let s3 = dfs_tests::s3::S3::shared();
    s3.cluster.run(&["s3", "bucket", "create", "expects-continue", "--owner", "dev"]).succeeds();
    let url =
        s3.cluster.run(&["s3", "presign", "expects-continue/empty", "--put"]).succeeds().stdout;

    let (host, target) = url.trim().strip_prefix("http://").unwrap().split_once('/').unwrap();
    let mut stream = TcpStream::connect(host).unwrap();
    write!(
        stream,
        "PUT /{target} HTTP/1.1\r\nhost: {host}\r\nexpect: 100-continue\r\ncontent-length: \
         0\r\n\r\n"
    )
    .unwrap();

    let head: Vec<String> = BufReader::new(stream)
        .lines()
        .map(Result::unwrap)
        .take_while(|line| !line.is_empty())
        .collect();
    assert!(
        head[0] == "HTTP/1.1 200 OK" && head.iter().any(|line| line == "connection: close"),
        "{head:?}"
    );
}

/// rclone uses the configuration that `s3 key create` prints.
#[test]
fn rclone_syncs_and_checks_a_tree() {
    if is_skipped(&["command -v rclone"]) {
        return;
    }
    User::new().run(
        r#"dfs-cli s3 key create --user dev >settings && . ./settings
        sed -n '/\[dfs\]/,/^$/s/^# *//p' settings >rclone.conf
        rclone() { command rclone --config rclone.conf --retries 1 --s3-upload-cutoff 6M --s3-chunk-size 5M "$@"; }
        rclone sync source dfs:tree
        rclone check source dfs:tree
        rm source/deep/chunk && echo longer >source/one && touch -d 2020-01-01 source/large
        rclone sync source dfs:tree
        rclone check --download source dfs:tree
        dfs-cli get -r tree by-cli
        diff -r source by-cli
        echo differ >source/one
        if rclone check source dfs:tree; then false; fi"#,
    );
}

#[test]
fn restic_backs_up_prunes_and_checks() {
    if is_skipped(&["command -v restic"]) {
        return;
    }
    User::new().run(
        r#"export RESTIC_REPOSITORY=s3:$AWS_ENDPOINT_URL/backups RESTIC_PASSWORD=password
        restic init
        restic backup source
        rm source/large
        restic backup source
        restic forget --keep-last 1
        restic prune --max-unused 0
        restic check --read-data
        restic restore latest --target back
        diff -r source back/source"#,
    );
}
