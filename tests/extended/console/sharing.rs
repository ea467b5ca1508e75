//! Share links, drop boxes, and what the console shows of grants.

use super::files::decoded;
use super::{Browser, Console, PICTURE, Session};
use dfs_tests::cluster::{CommandResult, build, bytes, wait_until};
use dfs_tests::mount::Mounted;
use dfs_tests::s3::{Connection, Request, Response, key_in};
use std::collections::BTreeSet;
use std::io::Write;
use std::time::Duration;
use tokio::time::Instant;

/// A console with the colleagues `ann` and `bob`, and the file `home/ann/plan.txt`.
struct Office {
    console: Console,
    ann: Session,
    bob: Session,
}

/// The address of a link, as somebody without an account uses it.
struct Link {
    address: String,
    path: String,
}

const TEXT: &str = "Crème brûlée <script>alert(1)</script>";

impl Office {
    fn on(console: Console) -> Office {
        let [ann, bob] = ["ann", "bob"].map(|name| console.session(name, &console.add_user(name)));
        console.cluster.put("home/ann/plan.txt", TEXT.as_bytes());
        Office { console, ann, bob }
    }

    /// Runs a command as the administrator, and returns all that it prints.
    #[track_caller]
    fn run(&self, line: &str) -> String {
        let result = self.console.cluster.run(&Vec::from_iter(line.split(' '))).succeeds();
        result.stdout + &result.stderr
    }

    fn overwrite(&self, name: &str, content: &str) {
        let file = self.console.local_file("source", content.as_bytes());
        self.run(&format!("put --overwrite {} {name}", file.display()));
    }

    /// Sends one of the forms that make a link.
    #[track_caller]
    fn link(&self, session: &Session, form: &str, fields: &str) -> Link {
        let page = post(session, form, fields).succeeds().text();
        let start = format!("{}/s/", self.console.url());
        let token = &page.split_once(&start).unwrap_or_else(|| panic!("{page}")).1[..48];
        Link { address: self.console.address.clone(), path: format!("/s/{token}/") }
    }

    fn s3(&self, is_signed: bool, method: &str, target: &str) -> Request {
        let settings = self.console.cluster.s3_env();
        let address = settings["endpoint"].as_str().unwrap().trim_start_matches("http://");
        Request::new(address, key_in(&settings).filter(|_| is_signed).as_ref(), method, target)
    }
}

impl Link {
    fn id(&self) -> &str {
        &self.path[3..19]
    }

    fn request(&self, method: &str, page: &str) -> Request {
        Request::new(&self.address, None, method, &format!("{}{page}", self.path))
    }

    fn get(&self, page: &str) -> Response {
        self.request("GET", page).send()
    }

    fn put(&self, name: &str, content: &[u8]) -> u16 {
        self.request("PUT", name).body(content).send().status
    }

    /// Checks that the link gives a page with this status and text, and no file.
    #[track_caller]
    fn assert_ended(&self, status: u16, text: &str) {
        for response in [self.get(""), self.get("download")] {
            let page = response.text();
            assert!(response.status == status && page.contains(text), "{page}");
            assert!(page.contains("<html") && !page.contains("home/"), "{page}");
        }
    }
}

fn post(session: &Session, page: &str, body: &str) -> Response {
    session.change("POST", page).body(body).send()
}

#[test]
fn a_link_gives_no_file_that_a_mount_is_still_writing() {
    let office = Office::on(Console::start());
    let file = office.link(&office.ann, "share?name=home/ann/plan.txt", "");
    let folder = office.link(&office.ann, "share?name=home/ann", "");
    let mounted = Mounted::start(office.console.cluster.clone(), "home/ann".to_owned(), &[]);

    let mut writer = std::fs::File::create(mounted.path("plan.txt")).unwrap();
    wait_until("the file is emptied", || file.get("download").text() != TEXT);
    file.assert_ended(503, "still being written");
    assert!(!folder.get("").succeeds().text().contains("plan.txt"));

    writer.write_all(b"whole").unwrap();
    drop(writer);
    wait_until("the file is finished", || file.get("download").text() == "whole");
}

#[test]
fn a_link_shows_its_file_as_text_follows_it_and_ends_with_it() {
    let office = Office::on(Console::start());
    let link = office.link(&office.ann, "share?name=home/ann/plan.txt", "");

    let page = link.get("").succeeds();
    assert_eq!(page.header("content-type"), Some("text/html; charset=utf-8"));
    assert!(page.text().contains("Crème brûlée &lt;script&gt;") && !page.text().contains("home/"));
    let download = link.get("download").succeeds();
    assert_eq!(download.text(), TEXT);
    assert!(download.header("content-disposition").unwrap().starts_with("attachment"));
    assert!(download.header("content-security-policy").unwrap().starts_with("sandbox"));
    assert_eq!(link.put("other", b"text"), 403);

    for shown in [office.run("grants home/ann/plan.txt"), office.run("grants home")] {
        assert!(shown.contains(link.id()), "{shown}");
    }
    for page in ["keys", "file?name=home/ann/plan.txt"] {
        assert!(office.ann.get(page).text().contains(&link.path), "{page}");
    }

    // It is renamed, overwritten, and saved as an editor does it.
    office.run("mv home/ann/plan.txt home/ann/final.txt");
    office.overwrite("home/ann/plan.txt", "another file");
    office.overwrite("home/ann/final.txt", "second");
    assert_eq!(link.get("download").text(), "second");
    office.run("mv home/ann/final.txt home/ann/final.txt~");
    office.overwrite("home/ann/final.txt", "third");
    office.run("rm home/ann/final.txt~");
    assert_eq!(link.get("download").text(), "third");

    office.run("rm home/ann/final.txt");
    link.assert_ended(410, "has been deleted");
    office.overwrite("home/ann/final.txt", "a secret");
    link.assert_ended(410, "has been deleted");
}

#[test]
fn a_folders_link_gives_its_present_files_while_its_maker_may_share_them() {
    let office = Office::on(Console::start());
    for name in ["pub/a.txt", "pub/sub/é b.txt", "pub/old.txt"] {
        office.console.cluster.put(&format!("home/ann/{name}"), name.as_bytes());
    }
    let local = office.console.cluster.scratch();
    std::os::unix::fs::symlink("../plan.txt", local.path().join("way-out")).unwrap();
    office.run(&format!("sync {} dfs:home/ann/pub", local.path().display()));
    assert!(office.run("ls home/ann/pub").contains("way-out"));
    office.run("snapshot create home/ann/pub monday");
    office.run("rm home/ann/pub/old.txt");
    let link = office.link(&office.ann, "share?name=home/ann/pub", "");

    let page = link.get("").succeeds().text();
    assert!(page.contains("a.txt") && !page.contains("old.txt") && !page.contains("home/"));
    assert!(link.get("?path=sub").text().contains("é b.txt"));
    assert_eq!(link.get("download?path=sub/é b.txt").text(), "pub/sub/é b.txt");
    for path in [
        "../plan.txt",
        "/home/ann/plan.txt",
        "way-out",
        "old.txt",
        ".snapshots",
        ".snapshots/monday/old.txt",
    ] {
        for page in ["", "download"] {
            assert_eq!(link.get(&format!("{page}?path={path}")).status, 404, "{path}");
        }
    }

    let code = "import io, sys, urllib.request as u, zipfile as z\n\
                print([n for n in z.ZipFile(io.BytesIO(u.urlopen(sys.argv[1]).read())).namelist() if n[-1] != '/'])";
    let mut python = build("python3");
    python.args(["-c", code, &format!("{}{}download", office.console.url(), link.path)]);
    assert_eq!(CommandResult::run(python).succeeds().stdout, "['pub/a.txt', 'pub/sub/é b.txt']\n");

    assert!(office.ann.get("settings?name=home/ann/pub/sub").text().contains("through a link"));

    // A colleague who may write there still cannot share it.
    office.run("grant home/ann --user bob --allow list,read,write");
    assert!(!office.bob.get("files?name=home/ann/pub").text().contains("share?"));
    assert_eq!(post(&office.bob, "share?name=home/ann/pub", "").status, 422);

    office.run("revoke home/ann --user ann --rights manage");
    link.assert_ended(410, "no longer works");
    office.run("grant home/ann --user ann --allow manage");
    assert!(office.run("users disable ann").contains("the link to home/ann/pub"));
    link.assert_ended(410, "no longer works");
    office.run("users enable ann");
    link.get("").succeeds();

    office.run(&format!("links revoke {}", link.id()));
    link.assert_ended(404, "withdrawn");
    assert!(office.run("events").contains(&format!("revoked ann's link {}", link.id())));
}

#[test]
fn a_visitor_gets_a_long_folder_in_pages_and_in_the_usual_order() {
    let office = Office::on(Console::start());
    let photos = (1..=1010).map(|number| format!("Photo {number}"));
    for name in photos.chain(["Zoo/a".to_owned(), "A".to_owned()]) {
        office.console.local_file(&format!("album/{name}"), b"");
    }
    let album = office.console.scratch.path().join("album");
    office.run(&format!("put -r {} home/ann/album", album.display()));
    let link = office.link(&office.ann, "share?name=home/ann/album", "");

    let mut names = Vec::new();
    let mut next = Some(String::new());
    while let Some(query) = next {
        let page = link.get(&query).succeeds().text();
        assert!(!page.contains("home/ann"), "{page}");
        let rows = page.split("href=\"./?path=").skip(1);
        names.extend(rows.map(|row| decoded(row.split('"').next().unwrap())));
        next = page
            .split_once("\">Next page")
            .map(|(before, _)| decoded(before.rsplit_once("\"./").unwrap().1));
    }

    assert_eq!(names[..4], ["A", "Photo 1", "Photo 2", "Photo 3"]);
    assert!(names.len() == 1012 && BTreeSet::from_iter(&names).len() == 1012, "{names:?}");
    // The last part of the list begins with its folder.
    assert_eq!(names[1000], "Zoo");
}

#[test]
fn links_in_a_bucket_obey_its_block_and_give_no_older_version() {
    let office = Office::on(Console::start());
    office.run("s3 bucket create docs --owner dev");
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    office.s3(true, "PUT", "/docs?versioning").body(versioning).send().succeeds();
    let first = office.s3(true, "PUT", "/docs/a.txt").body("first").send().succeeds();

    // Reading an object is enough to share it for a week.
    office.run("grant docs --user bob --allow list,read");
    assert_eq!(post(&office.bob, "share?name=docs/a.txt", "expires=30d").status, 422);
    let link = office.link(&office.bob, "share?name=docs/a.txt", "");
    office.s3(true, "PUT", "/docs/a.txt").body("second").send().succeeds();
    let version = first.header("x-amz-version-id").unwrap();
    assert_eq!(link.get(&format!("download?version={version}")).text(), "second");

    // A drop box adds no version to an object, although the right `add` could.
    let address = office.run("links create docs --drop-box 1MiB");
    let drop_box =
        Link { address: link.address.clone(), path: address.lines().next().unwrap().into() };
    assert_eq!(drop_box.put("a.txt", b"third"), 204);
    assert_eq!(office.console.cluster.names("docs/"), ["docs/a (2).txt", "docs/a.txt"]);

    let block = "<PublicAccessBlockConfiguration><BlockPublicAcls>true</BlockPublicAcls></PublicAccessBlockConfiguration>";
    office.s3(true, "PUT", "/docs?publicAccessBlock").body(block).send().succeeds();
    link.assert_ended(410, "no longer works");
    assert_eq!(drop_box.put("b.txt", b"text"), 410);
    office
        .console
        .cluster
        .run(&["links", "create", "docs/a.txt"])
        .fails(11, "blocks public access");
    assert!(!office.bob.get("file?name=docs/a.txt").text().contains("share?"));

    office.s3(true, "DELETE", "/docs?publicAccessBlock").send().succeeds();
    link.get("").succeeds();
    office.s3(true, "DELETE", "/docs/a.txt").send().succeeds();
    office.s3(true, "PUT", "/docs/a.txt").body("fourth").send().succeeds();
    link.assert_ended(410, "has been deleted");
}

#[test]
fn a_drop_box_renames_hides_and_limits_what_it_takes() {
    let office = Office::on(Console::start());
    office.run("watches add home/ann");
    office.run("snapshot create home/ann monday");
    let link = office.link(&office.ann, "drop-box?name=home/ann", "drop-box=8MiB");

    std::thread::scope(|scope| {
        for content in [b"1", b"2", b"3"] {
            scope.spawn(|| assert_eq!(link.put("plan.txt", content), 204));
        }
    });
    let cluster = &office.console.cluster;
    let mut contents = [2, 3, 4].map(|n| cluster.get(&format!("home/ann/plan ({n}).txt")));
    contents.sort();
    assert_eq!(contents, [b"1", b"2", b"3"]);
    assert_eq!(cluster.get("home/ann/plan.txt"), TEXT.as_bytes());
    assert!(office.run("history home/ann/").contains("plan (2).txt"));

    assert!(!link.get("?path=plan.txt").succeeds().text().contains("plan"));
    assert_eq!(link.get("download?path=plan.txt").status, 404);
    for name in ["..", ".snapshots", "a/b", "", "a\nb", &"x".repeat(5000)] {
        assert_eq!(link.put(name, b"text"), 400, "{name}");
    }

    let large = bytes(5 << 20, 1);
    assert_eq!(link.put("large", &large), 204);
    assert!(cluster.get("home/ann/large") == large);

    // What exceeds the limit or the folder's quota is refused before it is sent.
    let announce = |size: u64| {
        let mut connection = Connection::open(&link.address);
        let head =
            format!("PUT {}b HTTP/1.1\r\nhost: a\r\ncontent-length: {size}\r\n\r\n", link.path);
        connection.write(head.as_bytes());
        connection.response().status
    };
    assert_eq!([announce(4 << 20), announce(1 << 50)], [413, 413]);
    office.run("quota home/ann --bytes 6MiB");
    assert_eq!(announce(2 << 20), 413);
}

#[test]
fn a_password_is_needed_for_everything_and_guesses_are_slowed() {
    let office = Office::on(Console::start());
    let link = office.link(&office.ann, "share?name=home/ann/plan.txt", "password=sésame");
    link.assert_ended(403, "needs a password");
    assert!(!link.get("").text().contains("plan.txt"));

    let guess =
        |password: &str| link.request("POST", "").body(format!("password={password}")).send();
    let start = Instant::now();
    std::thread::scope(|scope| {
        for password in ["", "sesame"] {
            scope.spawn(|| assert_eq!(guess(password).status, 403));
        }
    });
    let right = guess("sésame");
    assert!(start.elapsed() >= Duration::from_secs(2));
    assert_eq!(guess(&"x".repeat(40_000)).status, 400);

    // The cookie opens this link, and only for the browser that has it.
    let cookie = right.header("set-cookie").unwrap().split_once(';').unwrap().0;
    assert_eq!(link.request("GET", "download").header("cookie", cookie).send().text(), TEXT);
    link.assert_ended(403, "needs a password");
    let other = office.link(&office.ann, "share?name=home/ann/plan.txt", "password=sésame");
    assert_eq!(other.request("GET", "download").header("cookie", cookie).send().status, 403);

    for path in [format!("/s/{}{:032}/", link.id(), 0), "/s/é/".to_owned(), link.path[..40].into()]
    {
        Link { address: link.address.clone(), path }.assert_ended(404, "incomplete");
    }
}

#[test]
fn a_link_expires_although_it_has_a_session() {
    let (console, clock) = Console::with_clock();
    let office = Office::on(console);
    let [short, long] = ["expires=1h", "expires=1d"]
        .map(|fields| office.link(&office.ann, "share?name=home/ann/plan.txt", fields));
    short.get("").succeeds();
    long.get("").succeeds();

    let status = |link: &Link| link.get("download").status;
    clock.advance(Duration::from_secs(2 * 60 * 60));
    dfs_tests::cluster::wait_until("the link expires", || status(&short) == 410);
    short.assert_ended(410, "has expired");

    // The other link outlasts the certificate of its session.
    clock.advance(Duration::from_secs(12 * 60 * 60));
    dfs_tests::cluster::wait_until("the other link works", || status(&long) == 200);
    short.assert_ended(410, "has expired");
}

#[test]
fn a_grant_is_replaced_shown_to_its_holder_and_refused_for_an_unknown_name() {
    let office = Office::on(Console::start());
    let give = |fields: &str| post(&office.ann, "grant?name=home/ann", fields);
    let upload = |name| {
        office
            .bob
            .change("PUT", &format!("upload?name=home/ann&path={name}"))
            .body("text")
            .send()
            .status
    };
    assert!(!office.bob.get("files?name=home/bob").text().contains("Shared with you"));

    assert_eq!(give("who=bob&allow=list,read,write").status, 303);
    assert_eq!(upload("first"), 204);
    assert_eq!(give("who=bob&allow=list,read").status, 303);
    assert_eq!(upload("second"), 403);
    let start = office.bob.get("files?name=home/bob").text();
    assert!(start.contains("Shared with you") && start.contains("files?name=home/ann"), "{start}");

    assert!(office.ann.get("share?name=home/ann").text().contains("\"grant?name=home/ann\""));
    assert!(office.bob.get("account").text().contains("Read, also old versions"));

    let form = "change-grant?name=home/ann&kind=user&who=bob";
    assert!(office.ann.get(form).text().contains("value=\"list,read\" selected"));
    assert_eq!(post(&office.ann, form, "allow=add").status, 303);
    assert_eq!(upload("third"), 204);

    for (fields, text) in [
        ("who=bbo", "no user bbo"),
        ("who=Bob", "no user Bob"),
        ("kind=group&who=bob", "no group bob"),
    ] {
        let refusal = give(fields);
        assert!(refusal.status == 422 && refusal.text().contains(text), "{}", refusal.text());
    }
    office.run("groups add team bob");
    assert_eq!(give("kind=group&who=team&allow=list,read,write").status, 303);
    let report = office.run("grant home/ann --user bob --allow list,read --exactly");
    assert!(
        report.contains("bob has list,read on") && report.contains("members of team keep write")
    );
}

#[test]
fn public_places_are_marked_with_an_address_that_gives_their_text() {
    let office = Office::on(Console::start());
    office.run("s3 bucket create site --owner ann");
    for name in ["site/web/é.txt", "site/private/b.txt"] {
        office.console.cluster.put(name, TEXT.as_bytes());
    }
    office.run("grant site/web --group anonymous --allow read");

    let endpoint = office.console.cluster.s3_env()["endpoint"].as_str().unwrap().to_owned();
    for (page, address) in [
        ("files?name=site", "site/web/"),
        ("files?name=site/web", "site/web/%C3%A9.txt"),
        ("file?name=site/web/é.txt", "site/web/%C3%A9.txt"),
    ] {
        let text = office.ann.get(page).text();
        assert_eq!(text.matches(&format!("href=\"{endpoint}/")).count(), 1, "{text}");
        assert!(text.contains(&format!("href=\"{endpoint}/{address}\"")), "{text}");
    }
    let object = office.s3(false, "GET", "/site/web/é.txt").send().succeeds();
    assert_eq!(object.header("content-type"), Some("text/plain; charset=utf-8"));
}

#[test]
fn a_visitor_unlocks_a_drop_box_and_sees_a_picture_in_a_browser() {
    let Some(mut browser) = Browser::start() else { return };
    let office = Office::on(Console::start());
    let url = |link: Link| format!("{}{}", office.console.url(), link.path);

    browser.open(&url(office.link(&office.ann, "drop-box?name=home/ann", "password=sesame")));
    browser.fill("Password", "sesame");
    browser.submit();
    browser.drop_files(&[office.console.local_file("dot #1.gif", PICTURE)]);
    browser.see("Sent");

    browser.open(&url(office.link(&office.ann, "share?name=home/ann", "")));
    browser.follow("dot #1.gif");
    browser.wait_for("document.querySelector('.preview img').naturalWidth == 1");
}
