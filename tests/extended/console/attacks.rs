//! Attacks sessions with hostile files, from other origins, and after they should have ended.

use super::{Browser, Console, Session};
use dfs_tests::cluster::wait_until;
use dfs_tests::s3::{Connection, Request, S3};
use serde_json::json;

const SCRIPT: &str = "<script>localStorage.attacked = 1</script>";

#[test]
fn no_name_and_no_file_runs_on_the_consoles_origin() {
    let Some(mut browser) = Browser::start() else { return };
    let console = Console::start();
    console.sign_in(&mut browser, "alice", &console.add_user("alice"));

    let picture = format!("<svg xmlns='http://www.w3.org/2000/svg'>{SCRIPT}</svg>");
    let files = [
        ("<img src=x onerror='localStorage.attacked=1'>", "markup"),
        ("\"><b>&amp;name=..%2f#?+", "syntax"),
        ("-rf $(id) ü", "shell"),
        ("page.html", SCRIPT),
        ("picture.svg", &picture),
        ("picture.png", &format!("<!doctype html>{SCRIPT}")),
    ];
    browser.drop_files(&files.map(|(name, text)| console.local_file(name, text.as_bytes())));
    browser.see("Uploaded 6 of 6 files");

    for (count, (name, text)) in files.into_iter().enumerate() {
        assert_eq!(console.cluster.get(&format!("home/alice/{name}")), text.as_bytes());
        browser.follow(name);
        assert_eq!(browser.string("document.querySelector('.preview').innerText"), text);

        browser.click("Download");
        wait_until("the browser saves the file instead of showing it", || {
            std::fs::read_dir(browser.downloads()).is_ok_and(|files| files.count() > count)
        });
        browser.follow("Delete");
        browser.follow("Delete");
        browser.see(&format!("deleted {name}"));
    }
    browser.follow("Trash");
    assert_eq!(browser.evaluate("'attacked' in localStorage"), false);
}

/// Returns a second of silence, as a WAV file.
fn sound() -> Vec<u8> {
    let header = b"RIFF\x64\x1f\0\0WAVEfmt \x10\0\0\0\x01\0\x01\0\x40\x1f\0\0\x40\x1f\0\0\x01\0\x08\0data\x40\x1f\0\0";
    [&header[..], &[0x80; 8000]].concat()
}

#[test]
fn a_page_from_the_gateway_runs_its_script_but_sets_no_cookie() {
    let Some(mut browser) = Browser::start() else { return };
    let console = Console::start();
    let s3 = S3::of(console.cluster);
    let bucket = s3.bucket("site");
    s3.cluster.run(&["grant", &bucket, "--group", "anonymous", "--allow", "read"]).succeeds();
    let gateway = s3.cluster.address("gateway-1");
    let publish = |name: &str, media_type: &str, content: &[u8]| {
        let target = format!("/{bucket}/{name}");
        s3.put(&target).header("content-type", media_type).body(content).send().succeeds();
        format!("http://{gateway}{target}")
    };

    let script = "<script>try { document.cookie = 'planted=1; Path=/' } finally { self.ran = true }</script>";
    let xhtml = format!("<html xmlns='http://www.w3.org/1999/xhtml'>{script}</html>");
    let svg = format!("<svg xmlns='http://www.w3.org/2000/svg'>{script}</svg>");
    let pages = [
        ("text/html", script),
        ("unknown/unknown", script),
        ("image/png, text/html", script),
        ("application/xhtml+xml", &xhtml),
        ("text/xml", &xhtml),
        ("image/svg+xml", &svg),
    ];
    for (number, (media_type, page)) in pages.into_iter().enumerate() {
        browser.open(&publish(&number.to_string(), media_type, page.as_bytes()));
        browser.wait_for("self.ran");
    }

    // The viewers have the gateway's real origin, so they see its cookies.
    browser.open(&publish("picture", "image/gif", super::PICTURE));
    assert_eq!(browser.evaluate("[document.images[0].width, document.cookie]"), json!([1, ""]));
    browser.open(&publish("sound", "audio/wav", &sound()));
    browser.wait_for("document.querySelector('video').duration == 1");
}

#[test]
fn another_origin_on_the_same_host_cannot_use_a_session() {
    let Some(mut browser) = Browser::start() else { return };
    let console = Console::start();
    let cluster = &console.cluster;
    cluster.run(&["s3", "bucket", "create", "site"]).succeeds();
    cluster.run(&["grant", "site", "--group", "anonymous", "--allow", "read"]).succeeds();
    cluster.put("site/picture.gif", super::PICTURE);
    cluster.put("victim.gif", super::PICTURE);

    // Assume the worst: a script runs outside a sandbox, and has learnt the session's path.
    console.sign_in(&mut browser, "dev", &console.password);
    let home = browser.string("new URL('.', location).href");
    browser.open(&format!("http://{}/site/picture.gif", cluster.address("gateway-1")));

    let attack = format!("({})({})", include_str!("attack.js"), json!(home));
    let expected = json!({ "cookie": "", "page": "blocked", "picture": "blocked" });
    assert_eq!(browser.evaluate(&attack), expected);
    assert_eq!(cluster.get("victim.gif"), super::PICTURE);

    // Nor can it lead the browser into the session of its author.
    let Session { home, cookie, .. } = console.session("eve", &console.add_user("eve"));
    let url = console.url();
    browser.evaluate(&format!(
        "document.cookie = '{cookie}; Path={home}'; location = '{url}{home}files'"
    ));
    browser.see("You are signed out");
    browser.open(&url);
    browser.wait_for("document.querySelector('.account').innerText == 'dev'");
}

#[test]
fn a_session_ends_when_its_user_is_disabled() {
    let Some(mut browser) = Browser::start() else { return };
    let console = Console::start();
    console.sign_in(&mut browser, "alice", &console.add_user("alice"));
    browser.follow("New folder");
    browser.fill("Name", "late");

    console.cluster.run(&["users", "disable", "alice"]).succeeds();
    browser.submit();
    browser.see("You are signed out");
    console.cluster.run(&["stat", "home/alice/late"]).fails(3, "late");
}

#[test]
fn a_session_needs_its_cookie_and_its_path_and_does_not_outlive_its_password() {
    let console = Console::start();
    let cluster = &console.cluster;
    let password = console.add_user("alice");
    cluster.put("home/alice/file", b"secret");
    let download = |session: &Session| session.get("download?name=home/alice/file").status;

    let [first, second, third] = [(); 3].map(|()| console.session("alice", &password));
    let mixed = Session { cookie: second.cookie.clone(), ..console.session("alice", &password) };
    assert_eq!([&first, &mixed].map(download), [200, 403]);
    assert_eq!(first.request("POST", "delete?name=home/alice/file").send().status, 403);

    first.change("POST", "sign-out").send();
    assert_eq!([&first, &second].map(download), [403, 200]);

    // Enabling a user brings no session back.
    for verb in ["disable", "enable"] {
        cluster.run(&["users", verb, "alice"]).succeeds();
    }
    let fourth = console.session("alice", &password);
    assert_eq!([&second, &third, &fourth].map(download), [403, 403, 200]);

    cluster.run(&["users", "password", "alice"]).succeeds();
    assert_eq!(download(&fourth), 403);
    assert_eq!(console.send_password("alice", &password).status, 403);
}

#[test]
fn wrong_passwords_cost_no_log_entry_and_lock_nobody_out() {
    let console = Console::start();
    let entries = || console.cluster.json(&["status"])["leader"]["applied_index"].as_u64().unwrap();

    let before = entries();
    // One after the other, each guess would wait for a second.
    std::thread::scope(|scope| {
        let console = &console;
        for user in ["dev", "nobody"].repeat(50) {
            scope.spawn(move || {
                assert!(
                    console
                        .send_password(user, "guess")
                        .text()
                        .contains("the name or the password is wrong")
                )
            });
        }
    });
    // The leader has some entries of its own.
    assert!(entries() < before + 20);
    console.session("dev", &console.password);

    let foreign = Request::new(&console.address, None, "POST", "/").header("origin", "null");
    assert_eq!(foreign.body(format!("user=dev&password={}", console.password)).send().status, 403);
}

#[test]
fn a_broken_upload_leaves_no_file() {
    let console = Console::start();
    let session = console.session("dev", &console.password);
    let uploads = || console.cluster.run(&["ls", "--all"]).succeeds().stdout;

    let request = session.change("PUT", "upload?path=broken").body(vec![7; 20 << 20]).bytes();
    let mut connection = Connection::open(&console.address);
    connection.write(&request[..request.len() - 1]);
    wait_until("the upload has begun", || uploads().contains("broken"));

    drop(connection);
    assert!(session.get("files").text().contains("Unfinished uploads"));
    assert_eq!(session.get("download?name=broken").status, 404);
    assert_eq!(console.cluster.names("broken"), [""; 0]);
}

#[test]
fn one_users_stalled_uploads_delay_nobody_else_and_end_with_the_session() {
    let console = Console::start();
    let password = console.add_user("eve");
    console.cluster.put("small", b"content");

    let stalled = Vec::from_iter((0..40).map(|number| {
        let session = console.session("eve", &password);
        let upload = session.change("PUT", &format!("upload?path=home/eve/{number}"));
        let mut connection = Connection::open(&console.address);
        connection.write(&upload.body(vec![0; 20 << 20]).bytes()[..1000]);
        connection
    }));
    let session = console.session("dev", &console.password);
    assert_eq!(session.get("download?name=small").text(), "content");

    console.cluster.run(&["users", "disable", "eve"]).succeeds();
    for mut connection in stalled {
        assert_eq!(connection.response_head().status, 403);
    }
}

#[test]
fn a_form_that_is_cut_off_or_repeated_does_nothing_unexpected() {
    let console = Console::start();
    let session = console.session("dev", &console.password);
    let send = |page: &str, body: &str| session.change("POST", page).body(body).send().status;

    assert_eq!(send("new-key", &format!("expires=1h&padding={}", "x".repeat(40_000))), 400);

    send("new-bucket", "bucket=photos");
    for notice in ["versioning is enabled", "nothing was changed"] {
        assert_eq!(send("versioning?name=photos", "status=Enabled"), 303);
        assert!(session.get("bucket?name=photos").text().contains(notice));
    }

    console.cluster.put("target/file", b"unrelated");
    assert_eq!(send("move?name=source/file", "to=target"), 422);
}

#[test]
fn a_stolen_session_of_an_administrator_leaves_no_way_in() {
    let console = Console::start();
    let cluster = &console.cluster;
    let [bob, carol] = ["bob", "carol"].map(|name| console.add_user(name));
    cluster.run(&["groups", "add", "administrators", "bob", "carol"]).succeeds();

    // The thief has dev's password. It replaces that, and works on as bob, whose password it knows.
    for (user, password, victim) in [("dev", &console.password, "dev"), ("bob", &bob, "carol")] {
        let session = console.session(user, password);
        session.change("POST", &format!("password?name={victim}")).body("").send();
    }
    assert!(console.send_password("carol", &carol).header("set-cookie").is_none());

    let result = cluster.run(&["users", "password", "dev", "--made-since", "1h"]).succeeds();
    assert!(result.stderr.contains("revoked: password of carol"), "{}", result.stderr);
    console.session("dev", result.stdout.trim());
}

#[test]
fn a_bucket_does_not_get_its_old_public_grants_back_unasked() {
    let console = Console::start();
    let session = console.session("dev", &console.password);
    let set = |access: &str| {
        session.change("POST", "bucket-access?name=photos").body(format!("access={access}")).send()
    };
    console.cluster.run(&["s3", "bucket", "create", "photos"]).succeeds();
    console.cluster.run(&["grant", "photos", "--group", "everyone", "--allow", "write"]).succeeds();

    assert_eq!(set("private").status, 303);
    assert!(set("public").text().contains("earlier public grants apply again"));
}
