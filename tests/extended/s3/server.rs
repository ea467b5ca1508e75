//! Tests the gateway as a server: HTTPS, host names, limits, slow clients, health, logging and
//! shutdown.

use dfs_core::types::id::Role;
use dfs_tests::cluster::{CommandResult, build, bytes, executable, wait_until};
use dfs_tests::metrics::metrics;
use dfs_tests::s3::gateway::GatewayProcess;
use dfs_tests::s3::{Connection, S3};
use dfs_transport::authority::Authority;
use dfs_transport::world::World;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    ClientConfig, ClientConnection, DigitallySignedStruct, Error, SignatureScheme, StreamOwned,
};
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use std::time::Duration;

/// An object size, in bytes, that exceeds the buffers of a loopback connection.
const LARGE: usize = 32 << 20;

/// Number of connections that send anonymous requests. The gateway serves far fewer at once.
const FLOODERS: usize = 400;

/// Accepts any server certificate, so that a test can inspect it.
#[derive(Debug)]
struct AcceptAny(WebPkiSupportedAlgorithms);

type Verdict = Result<HandshakeSignatureValid, Error>;

impl ServerCertVerifier for AcceptAny {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Verdict {
        rustls::crypto::verify_tls12_signature(message, certificate, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Verdict {
        rustls::crypto::verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}

#[allow(
    deprecated,
    reason = "ring has no post-quantum key exchange, but it is the only TLS library of this \
              project"
)]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Opens an HTTPS connection, and returns it with the server's certificate.
fn connect_securely(s3: &S3) -> (Connection, CertificateDer<'static>) {
    let verifier = AcceptAny(provider().signature_verification_algorithms);
    let config =
        ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let config = config.unwrap().dangerous().with_custom_certificate_verifier(Arc::new(verifier));
    let mut session = ClientConnection::new(
        Arc::new(config.with_no_client_auth()),
        "localhost".try_into().unwrap(),
    )
    .unwrap();

    let mut certificate = None;
    let connection = Connection::wrapped(&s3.address, |mut socket| {
        session.complete_io(&mut socket).expect("a handshake");
        certificate = session.peer_certificates().map(|chain| chain[0].clone());
        Box::new(StreamOwned::new(session, socket))
    });

    (connection, certificate.expect("a certificate"))
}

#[tokio::test]
async fn https_uses_a_new_certificate_without_a_restart() {
    let s3 = S3::shared();
    let world = World::production("test");
    let authority = Authority::create(&world).unwrap();
    let scratch = s3.cluster.scratch();
    let issue = |name| {
        authority
            .issue(Role::Storage, name, Duration::from_secs(3600), world.wall_clock.now())
            .unwrap()
    };
    let old = issue("1");
    let new = issue("2");

    let [certificate, key] =
        ["tls.pem", "tls.key"].map(|name| scratch.path().join(name).display().to_string());
    std::fs::write(&certificate, &old.certificate_pem)
        .and(std::fs::write(&key, &old.key_pem))
        .unwrap();
    // A key that others can read works, with a warning.
    std::fs::set_permissions(&key, PermissionsExt::from_mode(0o644)).unwrap();
    let gateway =
        GatewayProcess::start(&s3, &["--tls-certificate", &certificate, "--tls-key", &key]);
    assert!(gateway.log().contains("other users can read the private key"));
    let s3 = &gateway.s3;
    let presents = |pem: &str| {
        connect_securely(s3).1 == CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()
    };

    let mut connection = connect_securely(s3).0;
    let content = bytes(1_500_000, 1);
    s3.put("/secure").send_on(&mut connection).succeeds();
    s3.put("/secure/a").body(&content).send_on(&mut connection).succeeds();

    // The new certificate does not match the old key, so the gateway keeps the old pair.
    std::fs::write(&certificate, &new.certificate_pem).unwrap();
    wait_until("the gateway notices the wrong key", || {
        gateway.log().contains("keeping the old TLS certificate")
    });
    assert!(presents(&old.certificate_pem));

    std::fs::write(&key, &new.key_pem).unwrap();
    wait_until("the gateway shows the new certificate", || presents(&new.certificate_pem));
    assert!(s3.get("/secure/a").send_on(&mut connection).succeeds().body == content);

    // The gateway does not respond to plain HTTP.
    let mut plain = s3.connect();
    plain.write(&s3.get("/secure/a").bytes());
    assert!(!plain.rest().starts_with(b"HTTP"));
}

#[test]
fn a_gateway_does_not_start_on_a_used_address_or_with_http_for_other_machines() {
    let s3 = S3::shared();
    let start = |address: &str| {
        let mut command = executable();
        command
            .args(["node", "gateway", "--listen", address, "--config"])
            .arg(s3.cluster.settings_file("gateway-1"));
        CommandResult::run(command)
    };

    start(&s3.address).fails(1, "cannot listen on");
    start("0.0.0.0:0").fails(2, "allow_http");
}

/// With `--domains`, the gateway takes the bucket from a host name such as `BUCKET.s3.example.com`.
#[test]
fn a_host_below_a_domain_names_the_bucket() {
    let gateway = GatewayProcess::start(&S3::shared(), &["--domains", "s3.example.com"]);
    let s3 = &gateway.s3;
    // With a bucket in the host name, `/_health` is an ordinary key rather than the health check.
    s3.put("/").header("host", "hosted.s3.example.com:9000").send().succeeds();
    s3.put("/_health").header("host", "hosted.s3.example.com").body("an object").send().succeeds();
    assert_eq!(
        s3.get("/_health").header("host", "hosted.s3.example.com").send().text(),
        "an object"
    );

    // The bare domain and IP addresses take the bucket from the path.
    for host in ["s3.example.com", "[::1]:9000", &s3.address] {
        assert_eq!(s3.get("/hosted/_health").header("host", host).send().text(), "an object");
    }

    // Other host names are refused, except for the health check.
    for host in ["gateway.elsewhere.org:9000", "other.s3.example.org"] {
        let response =
            s3.delete("/hosted/_health").header("host", host).send().fails(400, "InvalidRequest");
        assert!(response.text().contains("`domains`"));
        s3.anonymous().get("/_health/live").header("host", host).send().succeeds();
    }
}

/// A virtual-hosted request for an unconfigured domain is refused, not read as path-style.
///
/// Otherwise the key `misled/dump` would go to the bucket `misled`.
#[test]
fn a_bucket_in_front_of_an_unknown_domain_does_not_lead_to_the_bucket_that_the_key_begins_with() {
    let s3 = S3::shared();
    let put = |host: &str| s3.put("/misled/dump").header("host", host).body(host).send();
    s3.bucket("misled");
    s3.publish("misled/");

    // These hosts cannot name a bucket, so the requests are path-style.
    put("s3.example.org").succeeds();
    put("dfs.storage.svc.cluster.local").succeeds();
    put("gateway").succeeds();

    // These could, although no such bucket exists.
    for host in ["with.dots.Example.test:9000", "missing.nas", "mistyped.s3.example.test"] {
        assert!(put(host).fails(400, "InvalidRequest").text().contains("`domains`"));
        for request in [
            s3.delete("/misled/dump").presigned(60),
            s3.get("/misled/dump"),
            s3.anonymous().get("/misled/dump"),
            s3.anonymous().request("OPTIONS", "/misled/dump"),
        ] {
            request.header("host", host).send().fails(400, "InvalidRequest");
        }
    }

    assert_eq!(s3.get("/misled/dump").send().text(), "gateway");
}

#[test]
fn a_gateway_with_domains_also_serves_the_names_in_its_certificate() {
    if dfs_tests::s3::is_skipped(&["command -v openssl"]) {
        return;
    }

    let s3 = S3::shared();
    let scratch = s3.cluster.scratch();
    let [certificate, key] =
        ["tls.pem", "tls.key"].map(|name| scratch.path().join(name).display().to_string());

    let mut openssl = build("openssl");
    openssl.args(
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=gateway".split(' '),
    );
    openssl.args(["-addext", "subjectAltName=DNS:named.example.org,DNS:*.example.net"]);
    openssl.args(["-keyout", &key, "-out", &certificate]);
    CommandResult::run(openssl).succeeds();

    s3.bucket("named");
    let options =
        ["--domains", "s3.example.com", "--tls-certificate", &certificate, "--tls-key", &key];
    let gateway = GatewayProcess::start(&s3, &options);

    let status = |host| {
        gateway
            .s3
            .get("/named")
            .header("host", host)
            .send_on(&mut connect_securely(&gateway.s3).0)
            .status
    };
    // The certificate covers the first three hosts, but the third could name a bucket.
    let hosts = ["named.example.org", "s3.example.net", "missing.example.net", "s3.example.org"];
    assert_eq!(hosts.map(status), [200, 200, 400, 400]);
}

#[test]
fn each_request_is_logged_with_its_id_and_without_its_signature() {
    let gateway = GatewayProcess::start(&S3::shared(), &["--log-level", "debug"]);
    let s3 = &gateway.s3;

    let head = s3.get("/logged/a").presigned(60).open_head();
    let response =
        s3.connect().finish(&[&head.bytes[..], b"\r\n"].concat()).fails(404, "NoSuchBucket");
    let id = response.header("x-amz-request-id").unwrap();
    assert_eq!(response.value("RequestId"), id);

    wait_until("the request is logged", || gateway.log().contains(id));
    let log = gateway.log();
    let line = log.lines().find(|line| line.contains(id)).unwrap();
    assert!(
        ["dev", "/logged/a", "GetObject", "404", "NoSuchBucket"]
            .iter()
            .all(|fact| line.contains(fact)),
        "{line}"
    );
    assert!(
        !log.contains(&head.signature) && !log.contains(&s3.key.as_ref().unwrap().secret),
        "{log}"
    );
    assert_eq!(gateway.metric(r#"requests_total{operation="GetObject",status="404"}"#), 1.0);
}

#[test]
fn a_refused_head_is_logged_with_its_error() {
    let gateway = GatewayProcess::start(&S3::shared(), &[]);
    let s3 = &gateway.s3;
    let head = || s3.head("/logged/a");
    let signer = |offset_seconds| super::guard::signer(s3, offset_seconds);
    let mut forger = signer(0);
    forger.key.secret.push('x');
    let mut stranger = signer(0);
    stranger.key.id = "unknown".to_owned();

    for (request, status, code) in [
        (head(), 404, "NoSuchBucket"),
        (head().signed_by(forger), 403, "SignatureDoesNotMatch"),
        (head().signed_by(stranger), 403, "InvalidAccessKeyId"),
        (head().signed_by(signer(-1000)), 403, "RequestTimeTooSkewed"),
        (head().signed_by(signer(-120)).presigned(60), 403, "AccessDenied"),
        (head().query("partNumber", "one"), 400, "InvalidArgument"),
        (head().query("newFeature", ""), 501, "NotImplemented"),
        (s3.head("/Logged/a"), 400, "InvalidBucketName"),
    ] {
        let response = request.send().fails(status, "");
        let id = response.header("x-amz-request-id").unwrap();
        wait_until("the request is logged", || gateway.log().contains(id));

        let log = gateway.log();
        let line = log.lines().find(|line| line.contains(id)).unwrap();
        assert!(line.contains(code), "{line}");
    }
}

#[test]
fn a_read_that_fails_halfway_breaks_the_connection_and_health_follows_the_cluster() {
    let s3 = S3::start(1, 1, 1);
    let gateway = GatewayProcess::start(&s3, &["--memory-bytes", "32MiB"]);
    let s3 = &gateway.s3;
    let content = bytes(LARGE, 1);
    s3.bucket("broken");
    s3.cluster.put("broken/a", &content);

    // Kill the only storage node during a download. The client must get a truncated but correct
    // prefix.
    let mut download = s3.connect();
    download.write(&s3.get("/broken/a").bytes());
    assert_eq!(
        download.response_head().succeeds().header("content-length"),
        Some(LARGE.to_string().as_str())
    );
    s3.cluster.launcher(&["kill", "storage-1"]).succeeds();
    let body = download.rest();
    assert!(body.len() < LARGE && content.starts_with(&body));

    // `/_health/live` needs only the gateway.
    let status = |path| s3.anonymous().get(path).send().status;
    wait_until("the gateway reports the missing storage", || status("/_health/read") == 503);
    assert_eq!([status("/_health"), status("/_health/live")], [503, 200]);
}

#[test]
fn the_health_check_fails_when_requests_would() {
    let s3 = S3::start(3, 3, 1);
    let check = |path| s3.anonymous().get(path).send().text();
    s3.cluster
        .run(&["settings", "set", "heartbeat_interval_ms=300ms", "suspect_after_ms=3s"])
        .succeeds();
    wait_until("the gateway is healthy", || check("/_health") == "ok\n");

    for node in ["storage-1", "storage-2"] {
        s3.cluster.launcher(&["kill", node]).succeeds();
    }
    wait_until("writes are impossible", || {
        check("/_health") == "too few storage or metadata nodes\n"
    });
    wait_until("reads are possible", || check("/_health/read") == "ok\n");

    // The leader stays up, but loses its majority.
    let status = s3.cluster.run(&["status", "--json"]).stdout;
    let leader = &serde_json::from_str::<serde_json::Value>(&status).unwrap()["leader"]["name"];
    for node in ["metadata-1", "metadata-2", "metadata-3"].into_iter().filter(|node| leader != node)
    {
        s3.cluster.launcher(&["kill", node]).succeeds();
    }
    wait_until("nothing is possible", || check("/_health/read") == "no metadata leader\n");
}

/// Begins an upload, and waits until the gateway asks for the body.
fn begin_upload(s3: &S3, target: &str, size: usize) -> Connection {
    let request =
        s3.put(target).header("content-length", size.to_string()).header("expect", "100-continue");
    let mut connection = s3.connect();
    assert_eq!(
        request.header("x-amz-content-sha256", "UNSIGNED-PAYLOAD").send_on(&mut connection).status,
        100
    );
    connection
}

#[test]
fn a_stopping_gateway_finishes_running_requests_and_closes_idle_connections() {
    let shared = S3::shared();
    let gateway = GatewayProcess::start(&shared, &[]);
    let s3 = &gateway.s3;
    let content = bytes(5_000_000, 2);

    let unused_connection = s3.connect();
    let mut idle_connection = s3.connect();
    s3.put("/stopping").send_on(&mut idle_connection).succeeds();
    let upload = begin_upload(s3, "/stopping/a", content.len());

    // After SIGTERM, both idle connections close without sending anything, but the upload finishes.
    gateway.terminate();
    assert!(unused_connection.rest().is_empty() && idle_connection.rest().is_empty());
    upload.complete(&content).succeeds();
    assert_eq!(gateway.wait(), Some(0));
    assert!(shared.get("/stopping/a").send().body == content);
}

#[test]
fn a_user_that_has_used_up_its_memory_is_slowed_down_and_others_are_not() {
    let gateway = GatewayProcess::start(&S3::shared(), &["--memory-bytes", "32MiB"]);
    let greedy = &gateway.s3;
    let other = gateway.s3.new_user("modest");
    let content = bytes(100_000, 3);
    greedy.bucket("greedy");
    other.bucket("modest");

    // A large document takes the user's whole share: half of the 16 MiB for request bodies.
    let document = begin_upload(greedy, "/greedy?tagging", 2_000_000);
    assert_eq!(gateway.metric("reserved_memory_bytes"), f64::from(8 << 20));
    other.put("/modest/a").body(&content).send().succeeds();
    greedy.put("/greedy/tiny").body("needs no memory").send().succeeds();
    greedy.put("/greedy/b").body(&content).send().fails(503, "SlowDown");

    // Closing the connection frees its memory, so the same request succeeds now.
    drop(document);
    greedy.put("/greedy/b").body(&content).send().succeeds();
}

#[test]
fn slow_transfers_hold_little_memory_and_arrive_intact() {
    let gateway = GatewayProcess::start(&S3::shared(), &["--memory-bytes", "32MiB"]);
    let s3 = &gateway.s3;
    let video = bytes(4_500_000, 4);
    let picture = bytes(100_000, 5);
    s3.bucket("unhurried");
    s3.cluster.put("unhurried/video", &video);

    // Pause six downloads, and uploads in their first and in their second chunk.
    let [download, other_downloads @ ..] = [(); 6].map(|()| {
        let mut connection = s3.connect();
        connection
            .write(&s3.get("/unhurried/video").unsigned_header("connection", "close").bytes());
        connection.response_head().succeeds();
        connection
    });
    let uploads = [4_300_000, 1_500_000].map(|offset| {
        let mut connection = begin_upload(s3, &format!("/unhurried/{offset}"), video.len());
        connection.write(&video[..offset]);
        (connection, offset)
    });
    wait_until("the memory is free", || gateway.metric("reserved_memory_bytes") == 0.0);

    s3.put("/unhurried/video").body(&picture).send().succeeds();
    assert!(s3.get("/unhurried/video").send().body == picture);

    drop(other_downloads);
    wait_until("the log shows the cuts", || gateway.log().matches("ConnectionClosed").count() == 5);

    // Resume all at once, so that none stalls. The download still reads the replaced object.
    std::thread::scope(|scope| {
        for (connection, offset) in uploads {
            let video = &video;
            scope.spawn(move || {
                connection.complete(&video[offset..]).succeeds();
                assert!(s3.get(&format!("/unhurried/{offset}")).send().body == *video);
            });
        }
        assert!(download.rest() == video);
    });
}

/// A connection that holds a whole chunk has a slice of the read. A copy is much smaller.
#[test]
fn a_download_is_copied_only_while_its_user_has_slow_clients() {
    const CHUNK: f64 = 4_194_304.0;
    let gateway = GatewayProcess::start(&S3::shared(), &[]);
    let s3 = &gateway.s3;
    let content = bytes(16 << 20, 6);
    s3.bucket("sliced");
    s3.put("/sliced/a").body(&content).send().succeeds();

    let pause_download = || {
        let mut connection = s3.connect();
        connection.write(&s3.get("/sliced/a").unsigned_header("connection", "close").bytes());
        connection.response_head().succeeds();
        connection
    };
    let reserved = || gateway.metric("reserved_memory_bytes");

    let first = pause_download();
    wait_until("the first download keeps one chunk", || reserved() == CHUNK);
    let second = pause_download();
    wait_until("the second keeps only copies", || reserved() < 1.25 * CHUNK);

    assert!(first.rest() == content && second.rest() == content);
    wait_until("the memory is free", || reserved() == 0.0);
}

#[test]
fn a_get_of_a_mebibyte_asks_the_leader_once_and_one_storage_node_once() {
    const GETS: u64 = 20;
    let s3 = S3::start(1, 1, 1);
    let content = bytes(1 << 20, 7);
    s3.bucket("counted");
    s3.put("/counted/a").body(&content).send().succeeds();

    let requests = |node: &str, label: &str| -> u64 {
        let page = metrics(&s3.cluster.address(node));
        let lines = page.lines().filter(|line| line.starts_with("dfs_requests_total"));
        let counts = lines.filter(|line| line.contains(label));
        counts.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
    };
    let earlier_calls = requests("metadata-1", "\"namespace");
    for _ in 0..GETS {
        assert!(s3.get("/counted/a").send().body == content);
    }

    // A node counts a request after its reply. The gateway also refreshes its bucket and its key.
    wait_until("the reads are counted", || requests("storage-1", "\"read") >= GETS);
    let calls = requests("metadata-1", "\"namespace") - earlier_calls;
    let reads = requests("storage-1", "\"read");
    assert!(calls < 2 * GETS - 2 && reads <= GETS + 2, "{calls} calls, {reads} reads");
}

#[test]
fn status_shows_a_gateway_that_keeps_refusing_requests() {
    let gateway = GatewayProcess::start(&S3::start(1, 1, 1), &["--max-connections", "4"]);
    let s3 = &gateway.s3;
    s3.bucket("busy");

    let mut uploads = [(); 2].map(|()| begin_upload(s3, "/busy/a", LARGE));
    wait_until("status names the limit", || {
        // Poll slowly: the refusals must last for ten seconds.
        #[allow(clippy::disallowed_methods, reason = "paces the polling of a real process")]
        std::thread::sleep(Duration::from_secs(1));
        for upload in &mut uploads {
            upload.write(b"a");
        }

        s3.get("/").send().fails(503, "SlowDown");
        s3.cluster.run(&["status"]).stdout.contains("gateway-1 keeps refusing requests")
    });
}

#[test]
fn a_request_overtakes_the_listings_of_another_user() {
    let gateway = GatewayProcess::start(&S3::start(1, 1, 1), &["--threads", "1"]);
    let s3 = &gateway.s3;
    let lister = s3.new_user("lister");
    lister.bucket("listed");
    s3.put(&format!("/{}/f", s3.bucket("quiet"))).body("content").send().succeeds();
    let listings = || gateway.log().matches("ListObjects").count();

    let flood = lister.get("/listed").bytes().repeat(100);
    let mut connections: Vec<Connection> = (0..FLOODERS).map(|_| s3.connect()).collect();
    for connection in &mut connections {
        connection.write(&flood);
    }
    wait_until("each connection has had a turn", || listings() > FLOODERS);

    // Measure the delay in listings. Without shares, each request waits behind hundreds of them.
    let listings_before = listings();
    let mut connection = s3.connect();
    for _ in 0..10 {
        s3.head("/quiet/f").send_on(&mut connection).succeeds();
    }

    let listings_meanwhile = listings() - listings_before;
    assert!(listings_meanwhile < 10 * FLOODERS / 4, "{listings_meanwhile}");
}

#[test]
fn neither_idle_connections_nor_one_user_keep_others_out() {
    let gateway = GatewayProcess::start(&S3::shared(), &["--max-connections", "6"]);
    let greedy = &gateway.s3;
    let other = gateway.s3.new_user("patient");
    greedy.bucket("crowded");

    // One user can keep only half of the six connections busy.
    let uploads = [(); 3].map(|()| begin_upload(greedy, "/crowded/a", 4));
    greedy.get("/").send().fails(503, "SlowDown");

    // The gateway closes idle connections to admit another user.
    let idle = [(); 6].map(|()| greedy.connect());
    other.get("/").send().succeeds();
    assert!(gateway.metric("connections") <= 6.0);

    // The uploads would have timed out by now if the gateway had waited for the idle connections to
    // expire.
    for upload in uploads {
        upload.complete(b"text").succeeds();
    }
    drop(idle);
}

/// At its connection limit, a gateway closes anonymous connections to admit other clients.
#[test]
fn neither_busy_connections_nor_slow_forms_without_a_key_keep_others_out() {
    let gateway = GatewayProcess::start(&S3::shared(), &["--max-connections", "4"]);
    let s3 = &gateway.s3;
    let anonymous = gateway.s3.anonymous();

    let mut busy = [(); 4].map(|()| s3.connect());
    wait_until("a full gateway ends a connection with its response", || {
        anonymous.get("/_health/live").send_on(&mut busy[0]).header("connection") == Some("close")
    });
    drop(busy);

    // Fill the gateway with forms whose bodies never arrive.
    let forms = [(); 4].map(|()| {
        let form =
            anonymous.post("/any").header("content-type", "multipart/form-data; boundary=edge");
        let mut connection = s3.connect();
        let form = form.header("content-length", "1000").header("expect", "100-continue");
        assert_eq!(form.send_on(&mut connection).status, 100);
        connection
    });

    s3.get("/").send().succeeds();
    // At least one connection was closed without a response. It was evicted, because a timeout
    // would have sent one.
    assert!(forms.into_iter().any(|form| form.rest().is_empty()));
}

#[test]
fn oversized_and_stalled_requests_end() {
    let gateway = GatewayProcess::start(&S3::shared(), &[]);
    let s3 = &gateway.s3;
    s3.bucket("stalled");
    s3.cluster.put("stalled/large", &vec![1; LARGE]);

    s3.get("/").unsigned_header("cookie", "c".repeat(200_000)).send().fails(431, "");
    s3.connect().finish(b"no HTTP at all\r\n\r\n").fails(400, "");

    // Stall three requests: in the response, in the request head, and in the request body.
    let mut reader = s3.connect();
    let mut head = s3.connect();
    reader.write(&s3.get("/stalled/large").bytes());
    reader.response_head().succeeds();
    head.write(b"GET / HTTP/1.1\r\nhost: ");
    let mut writer = begin_upload(s3, "/stalled/a", 5_000_000);
    writer.write(&vec![1; 4_500_000]);

    // All three time out. `rest` reads until the gateway closes the connection.
    writer.response().fails(400, "RequestTimeout");
    drop((writer, head.rest()));
    wait_until("all connections have ended", || gateway.metric("connections") == 0.0);
    assert!(reader.rest().len() < LARGE);
    assert!(gateway.log().contains("ClientStalled"));
    assert_eq!(gateway.metric("reserved_memory_bytes"), 0.0);
    s3.head("/stalled/a").send().fails(404, "");
}

#[test]
fn a_signed_request_overtakes_a_flood_of_requests_without_a_key() {
    let gateway = GatewayProcess::start(&S3::start(1, 1, 1), &[]);
    let s3 = &gateway.s3;
    s3.put(&format!("/{}/f", s3.bucket("flooded"))).body("content").send().succeeds();
    let refusals = || gateway.log().matches("AccessDenied").count();

    let flood = s3.anonymous().get("/flooded/f").bytes().repeat(100);
    let mut connections: Vec<Connection> = (0..FLOODERS).map(|_| s3.connect()).collect();
    for connection in &mut connections {
        connection.write(&flood);
    }
    wait_until("each connection has had a turn", || refusals() > FLOODERS);

    // Measure the delay in refused requests, not seconds. Without fair scheduling, each request to
    // the leader would wait behind one anonymous request per connection.
    let refusals_before = refusals();
    let mut connection = s3.connect();
    for _ in 0..10 {
        s3.head("/flooded/f").send_on(&mut connection).succeeds();
    }

    let refusals_meanwhile = refusals() - refusals_before;
    assert!(refusals_meanwhile < 10 * FLOODERS / 2, "{refusals_meanwhile}");
}
