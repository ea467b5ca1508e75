//! Tests archives, and uploads that are resumed.

use super::files::{Desk, encoded, link};
use super::{Browser, Console, Session};
use dfs_tests::cluster::{CommandResult, build, bytes, wait_until};
use dfs_tests::s3::{Connection, Request, is_skipped};
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::time::Duration;

const CHUNK: usize = 4 << 20;

/// Sends a request for an archive, and reads the head of the response.
#[track_caller]
fn begin_download(desk: &Desk, request: Request) -> Connection {
    let mut connection = Connection::open(&desk.console.address);
    connection.write(&request.header("connection", "close").bytes());
    assert_eq!(connection.response_head().header("content-type"), Some("application/zip"));
    connection
}

/// Returns a chunked body, and whether it has its last chunk (RFC 9112, section 7.1).
fn read_chunks(connection: Connection) -> (Vec<u8>, bool) {
    let (all, mut body) = (connection.rest(), Vec::new());
    let mut rest = &all[..];
    while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
        let length =
            usize::from_str_radix(str::from_utf8(&rest[..end]).unwrap().trim(), 16).unwrap();
        if length == 0 {
            return (body, true);
        }
        body.extend(rest[end + 1..].iter().take(length));
        rest = rest.get(end + length + 3..).unwrap_or_default();
    }
    (body, false)
}

#[test]
fn an_archive_of_a_folder_or_a_selection_opens_with_unzip_and_python() {
    if is_skipped(&["command -v unzip", "command -v python3"]) {
        return;
    }
    let desk = Desk::shared();
    let top = desk.console.scratch.path().join("zipped");
    desk.console.local_file("zipped/deep/film", &bytes(21 << 20, 1));
    let script = desk.console.local_file("zipped/run", b"#!/bin/sh");
    fs::set_permissions(script, fs::Permissions::from_mode(0o755)).unwrap();
    desk.console.local_file("zipped/empty file", b"");
    fs::create_dir(top.join("empty folder")).unwrap();
    symlink("run", top.join("link")).unwrap();
    let names = (0..100).map(|number| format!("small/{number}"));
    desk.fill("zipped", names.chain(["Счёт.txt", "um 10/Grüße", "a..b"].map(String::from)), None);

    let check = |request: Request, script: &str| {
        let (archive, is_complete) = read_chunks(begin_download(&desk, request));
        assert!(is_complete);
        let scratch = desk.console.cluster.scratch();
        fs::write(scratch.path().join("a.zip"), archive).unwrap();
        let mut shell = build("bash");
        shell
            .current_dir(scratch.path())
            .env("TOP", &top)
            .env("LC_ALL", "C.UTF-8")
            .args(["-ec", script]);
        CommandResult::run(shell).succeeds().stdout
    };

    check(
        desk.dev.request("GET", "download?name=zipped"),
        r#"unzip -q a.zip; diff -r --no-dereference zipped "$TOP"; test -x zipped/run
        test "$(stat -c %Y zipped/run)" = "$(stat -c %Y "$TOP/run")"
        python3 -m zipfile -e a.zip python; diff -r -x link python/zipped "$TOP""#,
    );

    // A name is never a way out of the target folder, and nothing is packed twice.
    desk.console.cluster.put("zipped/deep/..\\c:ü", b"text");
    let selection = ["zipped/run", "zipped/deep", "zipped/deep/film"]
        .map(|name| ("name".to_owned(), name.to_owned()));
    let request = desk.dev.change("POST", "download").body(encoded(&selection));
    assert_eq!(
        check(request, "unzip -Z1 a.zip"),
        "deep/\ndeep/..\u{ff3c}c\u{ff1a}ü\ndeep/film\nrun\n"
    );

    for name in ["zipped/twins/a:b", "zipped/twins/a\u{ff1a}b"] {
        desk.console.cluster.put(name, b"text");
    }
    let refusal = desk.dev.request("GET", "download?name=zipped/twins").send().text();
    assert!(refusal.contains("the same name as another file"), "{refusal}");
}

#[test]
fn an_archive_never_looks_complete_after_an_error() {
    let desk = Desk::shared();
    desk.console.cluster.put("cut/first", &bytes(40 << 20, 1));
    desk.console.cluster.put("cut/second", b"text");

    let reader = desk.console.session("reader", &desk.console.add_user("reader"));
    desk.run("mkdir cut");
    desk.run("grant cut --user reader --allow list,read");

    // The first file fills all buffers, so the second is listed but not read yet.
    let connection = begin_download(&desk, reader.request("GET", "download?name=cut"));
    desk.run("revoke cut --user reader");
    desk.run("grant cut --user reader --allow list");
    let (archive, is_complete) = read_chunks(connection);
    assert!(!is_complete && archive.starts_with(b"PK"));
    assert!(
        !archive[archive.len().saturating_sub(1000)..]
            .windows(4)
            .any(|bytes| bytes == b"PK\x05\x06")
    );

    // An error at the start gets a page.
    let refusal = reader.get("download?name=cut");
    assert!(refusal.status == 403 && refusal.text().contains("cut/first"), "{}", refusal.text());
}

/// Asks about an upload as the script does. Returns the status, and the stored checksums.
fn ask(session: &Session, path: &str, size: usize) -> (u16, Vec<u8>) {
    let reply = session.change("POST", &format!("upload?path={path}&size={size}")).body("").send();
    (reply.status, reply.body.get(4..).unwrap_or_default().to_vec())
}

/// Sends a file without its last byte, and waits until the upload is open.
fn begin_upload(console: &Console, session: &Session, path: &str, content: &[u8]) -> Connection {
    let request = session.change("PUT", &format!("upload?path={path}")).body(content).bytes();
    let mut connection = Connection::open(&console.address);
    connection.write(&request[..request.len() - 1]);
    let uploads = || console.cluster.run(&["ls", "--all", "home/alice"]).succeeds().stdout;
    wait_until("the upload is open", || uploads().contains("film"));
    connection
}

#[test]
fn an_upload_continues_under_a_quota_after_the_gateway_has_restarted() {
    const PATH: &str = "home/alice/film";
    let console = Console::start();
    let cluster = &console.cluster;
    let password = console.add_user("alice");
    cluster.run(&["users", "set", "alice", "--quota", "24MiB"]).succeeds();
    let film = bytes(4 * CHUNK + 1000, 1);

    let _stalled = begin_upload(&console, &console.session("alice", &password), PATH, &film);
    wait_until("four chunks are stored", || {
        cluster.run(&["ls", "--all", "home/alice"]).stdout.contains("4 of 5")
    });
    cluster.launcher(&["kill", "gateway-1"]).succeeds();
    cluster.launcher(&["restart", "gateway-1"]).succeeds();
    wait_until("the console listens", || std::net::TcpStream::connect(&console.address).is_ok());
    let alice = console.session("alice", &password);
    assert!(alice.get("files?name=home/alice").text().contains("Unfinished uploads"));
    assert_eq!(ask(&alice, "home/alice/other", film.len()).0, 422);

    // A checksum stands only for a chunk that is stored with it.
    let (status, checksums) = ask(&alice, PATH, film.len());
    assert_eq!((status, checksums.len()), (200, 4 * 32));
    let wrong = [&film[..CHUNK], &[7; 32], &checksums[64..], &film[4 * CHUNK..]].concat();
    let upload = alice.change("PUT", &format!("upload?path={PATH}&size={}&stored=4", film.len()));
    assert_eq!(upload.body(wrong).send().status, 412);

    // The file has changed in its last stored chunk, so the browser sends that again. Its first
    // attempt breaks.
    let Some(mut browser) = Browser::start() else { return };
    let mut film = film;
    film[3 * CHUNK + 5] ^= 1;
    console.sign_in(&mut browser, "alice", &password);
    browser.open("files?name=home/alice");
    browser.evaluate(
        "const { send } = XMLHttpRequest.prototype;
         XMLHttpRequest.prototype.send = function (body) {
           send.call(this, body);
           if (!window.sent) this.abort();
           window.sent = body.size;
         }",
    );
    browser.drop_files(&[console.local_file("film", &film)]);
    browser.see("Uploaded 1 of 1 file; 1 resumed");
    assert_eq!(browser.evaluate("sent"), 2 * CHUNK + 2 * 32 + 1000);
    assert!(cluster.get(PATH) == film);
    assert!(!browser.text().contains("Unfinished uploads"));
}

#[test]
fn an_unfinished_upload_frees_its_quota_when_it_is_cancelled_or_expires() {
    let (console, clock) = Console::with_clock();
    let cluster = &console.cluster;
    let password = console.add_user("alice");
    let alice = console.session("alice", &password);
    let bob = console.session("bob", &console.add_user("bob"));
    cluster.run(&["users", "set", "alice", "--quota", "8MiB"]).succeeds();
    cluster.run(&["grant", "home/alice", "--user", "bob", "--allow", "list,read,write"]).succeeds();
    let film = bytes(CHUNK + 1000, 1);
    let fits = || ask(&alice, "home/alice/other", film.len()).0 == 204;

    drop(begin_upload(&console, &alice, "home/alice/film", &film));
    assert!(!fits() && !bob.get("files?name=home/alice").text().contains("cancel-upload"));
    let cancel = link(&alice.get("files?name=home/alice").text(), "cancel-upload");
    assert_eq!(alice.change("POST", &cancel).body("").send().status, 303);
    assert!(fits());

    // The script's button needs no list.
    drop(begin_upload(&console, &alice, "home/alice/film", &film));
    assert_eq!(ask(&alice, "home/alice/film&cancel=1", film.len()).0, 204);
    assert!(fits());

    // A forgotten upload stays for a week.
    drop(begin_upload(&console, &alice, "home/alice/film", &film));
    let is_listed = || cluster.run(&["ls", "--all", "home/alice"]).stdout.contains("film");
    clock.advance(Duration::from_hours(6 * 24));
    wait_until("the cluster has resumed", is_listed);
    let mut days = 0;
    wait_until("the upload has expired", || {
        // The leader checks uploads from time to time, against the time of its last log entry.
        // A move that causes an election does not count.
        days += 1;
        clock.advance(Duration::from_hours(24));
        cluster.run(&["mkdir", &format!("day-{days}")]);
        let listing = cluster.run(&["ls", "--all", "home/alice"]);
        listing.code == 0 && !listing.stdout.contains("film")
    });
    wait_until("a new sign-in", || console.send_password("alice", &password).status == 303);

    let alice = console.session("alice", &password);
    assert!(!alice.get("files?name=home/alice").text().contains("Unfinished uploads"));
    assert_eq!(ask(&alice, "home/alice/other", film.len()).0, 204);
}
