//! The console says who can reach a bucket, and its forms give no more than they say.

use super::{Browser, Console, Session};
use dfs_tests::s3::{Request, Response, key_in};

/// A console with the bucket `pay` of the administrator `dev`, and the colleague `bob`.
pub struct Office {
    pub console: Console,
    pub dev: Session,
    pub bob: Session,
}

impl Office {
    pub fn start() -> Office {
        let console = Console::start();
        let dev = console.session("dev", &console.password);
        let bob = console.session("bob", &console.add_user("bob"));
        assert_eq!(post(&dev, "new-bucket", "bucket=pay").status, 303);
        console.cluster.put("pay/roll", b"first");
        Office { console, dev, bob }
    }

    /// Runs a command as the administrator, and returns all that it prints.
    #[track_caller]
    pub fn run(&self, line: &str) -> String {
        let result = self.console.cluster.run(&Vec::from_iter(line.split(' '))).succeeds();
        result.stdout + &result.stderr
    }

    fn s3(&self, is_signed: bool, method: &str, target: &str) -> Request {
        let settings = self.console.cluster.s3_env();
        let address = settings["endpoint"].as_str().unwrap().trim_start_matches("http://");
        Request::new(address, key_in(&settings).filter(|_| is_signed).as_ref(), method, target)
    }

    fn as_dev(&self, method: &str, target: &str) -> Request {
        self.s3(true, method, target)
    }

    fn as_stranger(&self, method: &str, target: &str) -> u16 {
        self.s3(false, method, target).send().status
    }

    /// Checks that the console, the command line and S3 give the same answer about `pay`.
    #[track_caller]
    fn assert_audience(&self, word: &str, text: &str) {
        for page in ["buckets", "bucket?name=pay", "settings?name=pay", "bucket-access?name=pay"] {
            let shown = self.dev.get(page).text();
            assert!(shown.contains(text), "{page}: {shown}");
        }
        assert!(self.run("s3 bucket list").contains(text));
        assert_eq!(self.console.cluster.json(&["s3", "bucket", "list"])["access"], word);

        let is_public = matches!(word, "all-users" | "anybody");
        assert_eq!(self.run("grants pay").contains("public access: "), is_public);
        let status = self.as_dev("GET", "/pay?policyStatus").send().succeeds();
        assert_eq!(status.value("IsPublic"), is_public.to_string());
    }
}

pub fn post(session: &Session, page: &str, body: &str) -> Response {
    session.change("POST", page).body(body).send()
}

/// Returns the text between the first `start` and the next `end`.
#[track_caller]
pub fn between<'t>(text: &'t str, start: &str, end: &str) -> &'t str {
    let rest = text.split_once(start).unwrap_or_else(|| panic!("no {start} in {text}")).1;
    rest.split_once(end).unwrap().0
}

#[test]
fn all_interfaces_name_the_same_audience_of_a_bucket() {
    let office = Office::start();
    office.assert_audience("private", "private");

    office.run("mkdir pay/open");
    office.run("grant pay/open --user bob --allow read");
    office.assert_audience("shared", "shared with named users or groups");

    office.run("grant / --group everyone --allow list,read");
    office.assert_audience("all-users", "all users: list,read");
    assert!(!office.dev.get("new-bucket").text().contains("private"));

    office.run("revoke / --group everyone");
    office.run("grant pay/open --group anonymous --allow read-current");
    office.assert_audience("anybody", "anybody on the network: read-current in some directories");
}

#[test]
fn a_public_bucket_lets_strangers_read_its_current_files_and_nothing_else() {
    let office = Office::start();
    let make_public =
        |body: &str| post(&office.dev, "bucket-access?name=pay", &format!("access=public{body}"));
    assert_eq!(post(&office.dev, "versioning?name=pay", "status=Enabled").status, 303);
    office.as_dev("PUT", "/pay/roll").body("second").send().succeeds();
    office.run("mkdir pay/inbox");
    office.run("grant pay --group anonymous --allow list,read,read-history,write");
    office.run("grant pay/inbox --group anonymous --allow write");

    // The form cannot take what the root gives.
    office.run("grant / --group anonymous --allow list");
    assert!(make_public("").text().contains("on /, which includes this bucket"));
    office.run("revoke / --group anonymous");

    assert_eq!(make_public("").status, 303);
    let assert_read_only = || {
        assert_eq!(office.as_stranger("GET", "/pay/roll"), 200);
        for (method, target) in [
            ("GET", "/pay"),
            ("GET", "/pay/roll?versionId=null"),
            ("PUT", "/pay/new"),
            ("PUT", "/pay/inbox/new"),
            ("DELETE", "/pay/roll"),
        ] {
            assert_eq!(office.as_stranger(method, target), 403, "{method} {target}");
        }
    };
    assert_read_only();

    // A policy that gives strangers more is deleted, but only after a confirmation.
    let policy = r#"{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Principal": "*",
        "Action": ["s3:PutObject", "s3:DeleteObject"], "Resource": "arn:aws:s3:::pay/inbox/*"}]}"#;
    office.as_dev("PUT", "/pay?policy").body(policy).send().succeeds();
    let question = make_public("").text();
    let confirmation = between(&question, "name=\"confirmed\" value=\"", "\"");
    assert_eq!(make_public(&format!("&confirmed={confirmation}")).status, 303);
    assert_read_only();
}

#[test]
fn every_page_shows_that_a_private_bucket_cancels_a_grant_to_everyone() {
    let office = Office::start();
    office.run("grant pay --group everyone --allow list,read");
    assert_eq!(post(&office.dev, "bucket-access?name=pay", "access=private").status, 303);

    assert_ne!(office.bob.get("download?name=pay/roll").status, 200);
    office.assert_audience("private", "private");
    for text in [
        office.dev.get("settings?name=pay").text(),
        office.dev.get("bucket?name=pay").text(),
        office.dev.get("user?name=bob").text(),
        office.bob.get("account").text(),
        office.run("grants pay"),
        office.run("users show bob"),
    ] {
        let text = text.replace("<wbr>", "");
        assert!(text.contains("list,read (cancelled by the public access block)"), "{text}");
    }
}

#[test]
fn only_a_manager_restores_a_deleted_version() {
    let office = Office::start();
    office.run("grant pay --user bob --allow list,read,write");
    assert_eq!(post(&office.dev, "versioning?name=pay", "status=Enabled").status, 303);
    office.as_dev("PUT", "/pay/roll").body("second").send().succeeds();

    let deletion = "delete-version?name=pay/roll&version=0";
    assert!(office.dev.get(deletion).text().contains("only those who manage the bucket"));
    assert_eq!(post(&office.dev, deletion, "").status, 303);

    let trash = office.dev.get("trash?name=pay").text();
    let id = between(&trash, "name=pay/roll&amp;id=", "\"");
    let restore = |session, page: &str| post(session, page, "to=pay/again").status;
    assert!(office.bob.get("trash?name=pay").text().contains("Nothing to restore"));

    // The trash also lists the file's replacement, by its revision.
    for id in [id, &format!("{id}@1"), ""] {
        assert_eq!(restore(&office.bob, &format!("undelete?name=pay/roll&id={id}")), 422, "{id}");
    }
    restore(&office.bob, "undo-deletion?name=pay");
    assert_eq!(office.console.cluster.names("pay/"), ["pay/roll"]);
    assert_eq!(office.as_dev("GET", "/pay/roll?versionId=null").send().status, 404);

    assert_eq!(restore(&office.dev, &format!("undelete?name=pay/roll&id={id}")), 303);
    assert_eq!(office.console.cluster.get("pay/again"), b"first");
}

#[test]
fn a_user_who_may_only_add_uploads_and_makes_folders_but_replaces_nothing() {
    let office = Office::start();
    let Office { console, dev, bob } = &office;
    assert!(dev.get("grant?name=pay").text().contains("value=\"add\""));
    assert_eq!(post(dev, "grant?name=pay", "kind=user&who=bob&allow=add").status, 303);

    let page = bob.get("files?name=pay").text();
    assert!(
        page.contains("Upload files") && page.contains("New folder") && !page.contains(">roll<"),
        "{page}"
    );
    assert_eq!(post(bob, "new-folder?name=pay", "folder=scans").status, 303);

    let upload = |query: &str| {
        bob.change("PUT", &format!("upload?name=pay&{query}")).body("scan").send().status
    };
    assert_eq!(bob.change("PUT", "upload?name=pay&path=scans/2026/").body("").send().status, 204);
    assert_eq!(upload("path=scans/2026/one&modified=1000"), 204);
    assert!(upload("path=roll") >= 400 && upload("path=roll&replace=1") >= 400);
    assert_eq!(console.cluster.get("pay/scans/2026/one"), b"scan");
    assert_eq!(console.cluster.get("pay/roll"), b"first");

    let Some(mut browser) = Browser::start() else { return };
    let password = office.run("users password bob");
    console.sign_in(&mut browser, "bob", password.lines().next().unwrap());
    browser.open("files?name=pay");
    browser
        .drop_files(&[console.local_file("roll", b"forged"), console.local_file("two", b"scan")]);
    browser.see("Uploaded 1 of 2 files");
    browser.see("you may only add files");
}

#[test]
fn disabling_or_removing_a_user_lists_their_public_places_and_links() {
    let office = Office::start();
    let Office { dev, bob, .. } = &office;
    assert_eq!(post(bob, "new-bucket", "bucket=blog").status, 303);
    office.run("s3 bucket confirm blog");
    for line in [
        "mkdir blog/web",
        "mkdir pay/team",
        "mkdir pay/other",
        "grant pay/team --user bob --allow all",
    ] {
        office.run(line);
    }

    // Bob's places are those in his buckets and his home, and those that he opened.
    office.run("grant blog/web --group anonymous --allow read-current");
    office.run("grant home/bob --group everyone --allow list");
    office.run("grant pay/other --group everyone --allow list");
    assert_eq!(post(bob, "grant?name=pay/team", "kind=group&who=everyone&allow=add").status, 303);
    office.console.cluster.put("blog/draft", b"text");
    assert_eq!(post(bob, "share?name=blog/draft", "").status, 200);

    for text in [
        post(dev, "disable?name=bob", "").text(),
        office.run("users disable bob"),
        dev.get("remove-user?name=bob").text(),
        office.run("users remove bob --yes"),
    ] {
        for expected in [
            "anybody on the network has read-current on blog/web",
            "all users have list on home/bob",
            "all users have add on pay/team",
            "the link to blog/draft",
        ] {
            assert!(text.contains(expected) && !text.contains("pay/other"), "{expected}: {text}");
        }
    }
}

#[test]
fn forms_have_the_checks_and_warnings_of_their_commands() {
    let office = Office::start();
    let dev = &office.dev;
    for (page, refusal) in [
        ("revoke?name=pay&kind=user&who=bob", "has no grant on pay"),
        ("leave-group?name=bob&group=team", "bob was not a member of team"),
    ] {
        assert!(post(dev, page, "").text().contains(refusal), "{page}");
    }

    office.run("snapshot create pay monday");
    assert_eq!(post(dev, "grant?name=pay", "who=bob&allow=list,read").status, 303);
    assert!(dev.get("settings?name=pay").text().contains("also applies to the snapshots of pay"));

    office.run("grant home --group everyone --allow list");
    assert!(post(dev, "new-user", "user=carol").text().contains("through its grant on home"));

    // A removal that has stopped halfway can be repeated.
    for _ in 0..2 {
        assert!(post(dev, "remove-user?name=bob", "typed=bob").status < 400);
    }
}

#[test]
fn the_console_writes_to_a_colleagues_bucket_only_after_it_is_accepted() {
    let Office { console: _console, dev, bob } = Office::start();
    assert_eq!(post(&bob, "new-bucket", "bucket=backups").status, 303);
    let upload = || dev.change("PUT", "upload?path=backups/dump").body("secret").send();

    assert!(dev.get("files?name=backups").text().contains("accept-bucket?name=backups"));
    assert!(upload().text().contains("bob can read"));

    assert_eq!(post(&dev, "accept-bucket?name=backups", "").status, 303);
    assert_eq!(upload().status, 204);
}

#[test]
fn an_upload_does_not_create_a_moved_folder_again() {
    let office = Office::start();
    let upload =
        |query: &str| office.dev.change("PUT", &format!("upload?{query}")).body("x").send();
    office.run("mkdir pay/private");
    assert_eq!(upload("name=pay/private&path=first").status, 204);

    office.run("mv pay/private pay/moved");
    for query in
        ["name=pay/private&path=file", "name=pay&path=private/file", "name=pay&path=private/sub/"]
    {
        assert_eq!(upload(query).status, 404, "{query}");
    }
    assert!(office.console.cluster.names("pay/private/").is_empty());
}

/// Tests guarantees 250 and 252.
#[test]
fn the_activity_page_shows_each_change_once_and_only_to_those_who_may_list() {
    let Office { dev, bob, .. } = &Office::start();
    assert!(dev.get("activity?name=pay").text().contains("Changes are not recorded"));
    assert_eq!(post(dev, "add-watch?name=pay", "").status, 303);

    assert_eq!(dev.change("PUT", "upload?name=pay&path=scan").body("scan").send().status, 204);
    assert!(dev.get("trash?name=pay/scan").text().contains("Versions of scan"));
    assert_eq!(post(dev, "rename?name=pay/scan", "to=bill").status, 303);
    assert_eq!(post(dev, "delete?name=pay/bill", "").status, 303);

    let page = dev.get("activity?name=pay").text();
    let changes = page.split("<small>").skip(1).filter_map(|text| text.split(' ').next());
    assert_eq!(Vec::from_iter(changes), ["deleted", "renamed", "saved"], "{page}");
    assert!(dev.get("trash?name=pay").text().contains(" ago by <bdi>dev"));
    assert!(!bob.get("activity?name=pay").text().contains("bill"));

    assert_eq!(post(dev, "remove-watch?name=pay&user=dev", "").status, 303);
    assert!(dev.get("activity?name=pay").text().contains("Changes are not recorded"));
}
