//! Tests what requests do to files, and the requests that are refused.

use super::{expect, new_drive, through_new_gateway};
use dfs_tests::cluster::{bytes, wait_until};
use dfs_tests::s3::Connection;

#[test]
fn a_broken_put_leaves_the_old_file() {
    let (s3, drive) = new_drive("dav-broken");
    expect(201, drive.put("a", "old").send());

    let whole = drive.put("a", bytes(9 << 20, 1)).bytes();
    expect(400, Connection::open(&drive.address).finish(&whole[..whole.len() - 1]));
    // Finder states the size of its chunks in a header of its own.
    let headers = [("transfer-encoding", "chunked"), ("x-expected-entity-length", "4")];
    let head = drive.request("PUT", "a").headers(&headers).open_head().bytes;
    let short = [&head[..], b"\r\n3\r\nnew\r\n0\r\n\r\n"].concat();
    expect(400, Connection::open(&drive.address).complete(&short));
    expect(400, drive.put("a", "n").header("content-range", "bytes 0-0/3").send());

    assert_eq!(drive.get("a").text(), "old");
    wait_until("the upload is aborted", || {
        s3.cluster.json(&["list", "--all", "home/dav-broken"])["open_uploads"]
            == serde_json::json!([])
    });
}

#[test]
fn a_condition_holds_until_the_commit() {
    let (_s3, drive) = new_drive("dav-condition");
    let etag = expect(201, drive.put("a", "1").send()).header("etag").unwrap().to_owned();
    expect(412, drive.put("a", "2").header("if-none-match", "*").send());

    let headers = [("if-match", &*etag), ("expect", "100-continue"), ("content-length", "1")];
    let mut slow = Connection::open(&drive.address);
    slow.write(&drive.request("PUT", "a").headers(&headers).bytes());
    assert_eq!(slow.response_head().status, 100);
    expect(204, drive.put("a", "3").header("if-match", &etag).send());
    expect(412, slow.complete(b"4"));
    assert_eq!(drive.get("a").text(), "3");
}

#[test]
fn a_put_keeps_the_files_properties_in_one_change_and_a_copy_replaces_them() {
    let (s3, drive) = new_drive("dav-properties");
    let update = "<propertyupdate xmlns='DAV:'><set><prop><a xmlns='b'>kept</a></prop></set></propertyupdate>";
    expect(201, drive.put("a", "1").send());
    expect(207, drive.request("PROPPATCH", "a").body(update).send());
    s3.cluster.run(&["watches", "add", "home/dav-properties"]).succeeds();
    expect(204, drive.put("a", "2").send());
    assert!(drive.list("a").text().contains(">kept<"));
    let history = s3.cluster.run(&["history", "home/dav-properties", "--json"]).succeeds().stdout;
    assert!(history.contains("created") && !history.contains("attributes_changed"), "{history}");

    expect(201, drive.put("plain", "3").send());
    expect(204, drive.transfer("COPY", "plain", "a").send());
    assert!(!drive.list("a").text().contains(">kept<"));
}

#[test]
fn concurrent_changes_of_different_properties_all_last() {
    let (_s3, drive) = new_drive("dav-patches");
    let patch = |action: &str, number: usize| {
        let property = format!("<prop><p{number} xmlns='b'>value {number}</p{number}></prop>");
        let body = format!(
            "<propertyupdate xmlns='DAV:'><{action}>{property}</{action}></propertyupdate>"
        );
        expect(207, drive.request("PROPPATCH", "a").body(body).send());
    };
    expect(201, drive.put("a", "1").send());
    patch("set", 0);

    std::thread::scope(|scope| {
        for number in 0..8 {
            scope.spawn(move || patch(if number == 0 { "remove" } else { "set" }, number));
        }
    });
    let listing = drive.list("a").text();
    let kept = Vec::from_iter((0..8).filter(|number| listing.contains(&format!("value {number}"))));
    assert_eq!(kept, [1, 2, 3, 4, 5, 6, 7]);
}

#[test]
fn a_copy_of_a_file_without_an_owner_gives_no_permissions_to_an_inherited_group() {
    use std::os::unix::fs::PermissionsExt;

    let (s3, drive) = new_drive("dav-group");
    let scratch = s3.cluster.scratch();
    let file = scratch.path().join("f");
    std::fs::write(&file, "text").unwrap();
    std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o640)).unwrap();
    s3.cluster.upload(&file, "home/dav-group/d/f").succeeds();
    let local = scratch.path().join("owned");
    std::fs::create_dir(&local).unwrap();
    s3.cluster
        .run(&["sync", "--archive", local.to_str().unwrap(), "dfs:home/dav-group/owned"])
        .succeeds();

    for (from, to) in [("d/f", "d/g"), ("d/f", "owned/f"), ("d", "owned/d")] {
        expect(201, drive.transfer("COPY", from, to).send());
    }
    for (number, (name, mode)) in
        [("d/g", 0o640), ("owned/f", 0o600), ("owned/d/f", 0o600)].into_iter().enumerate()
    {
        let copy = scratch.path().join(number.to_string());
        s3.cluster.download(&format!("home/dav-group/{name}"), &copy).succeeds();
        assert_eq!(copy.metadata().unwrap().permissions().mode() & 0o777, mode, "{name}");
    }
}

#[test]
fn a_folder_is_replaced_only_by_a_source_that_has_arrived() {
    let (s3, drive) = new_drive("dav-replace");
    let run = |line: &str| s3.cluster.run(&Vec::from_iter(line.split(' '))).succeeds();
    for name in ["large", "small", "limited", "limited/old"] {
        expect(201, drive.request("MKCOL", name).send());
    }
    expect(201, drive.put("large/a", bytes(2 << 20, 4)).send());
    expect(201, drive.put("small/a", "new").send());
    expect(201, drive.put("limited/old/b", "old").send());
    run("quota home/dav-replace/limited --bytes 1MiB");
    s3.cluster.put("dav-replace-shared/d/a", b"shared");
    run("grant dav-replace-shared --user dav-replace --allow list,read");
    let names = || s3.cluster.names("home/dav-replace/");
    let names_before = names();

    for (status, method, source) in [
        (507, "COPY", "large"),
        (507, "MOVE", "large"),
        (507, "MOVE", "large/a"),
        (403, "MOVE", "/dav-replace-shared/d"),
    ] {
        expect(status, drive.transfer(method, source, "limited/old").send());
        assert_eq!(names(), names_before, "{method} {source}");
        assert_eq!(drive.list("limited").values("D:href").len(), 2);
    }

    expect(204, drive.transfer("MOVE", "small", "limited/old").send());
    assert_eq!(drive.get("limited/old/a").text(), "new");
    expect(404, drive.get("limited/old/b"));
    run("undelete home/dav-replace/limited/old/b --to home/dav-replace/b");
}

#[test]
fn ranges_and_times_are_exact() {
    let (_s3, drive) = new_drive("dav-ranges");
    let content = bytes(9 << 20, 2);
    expect(201, drive.put("a", &content).header("x-oc-mtime", "1000000000").send());

    let whole = drive.get("a");
    assert!(whole.body == content);
    assert_eq!(whole.header("last-modified"), Some("Sun, 09 Sep 2001 01:46:40 GMT"));
    let range = |text: &str| drive.request("GET", "a").header("range", text).send();
    assert!(expect(206, range("bytes=4000000-4999999")).body == content[4_000_000..5_000_000]);
    assert_eq!(expect(206, range("bytes=-7")).body, content[content.len() - 7..]);
    expect(416, range("bytes=99999999-"));

    for (validator, status) in [("etag", 206), ("last-modified", 200)] {
        let rest = drive.request("GET", "a").header("range", "bytes=-7");
        expect(status, rest.header("if-range", whole.header(validator).unwrap()).send());
    }
}

#[test]
fn changes_reach_the_trash_and_the_feed_under_the_users_name() {
    let (s3, drive) = new_drive("dav-trash");
    let run = |line: &str| s3.cluster.run(&Vec::from_iter(line.split(' '))).succeeds().stdout;
    run("watches add home/dav-trash");
    expect(201, drive.request("MKCOL", "d").send());
    for (name, text) in [("d/a", "first"), ("d/a", "second"), ("d/b", "third")] {
        drive.put(name, text).send().succeeds();
    }

    run("undelete home/dav-trash/d/a --to home/dav-trash/first");
    expect(204, drive.transfer("MOVE", "d/b", "d/a").send());
    run("undelete home/dav-trash/d/a --to home/dav-trash/second");
    expect(204, drive.request("DELETE", "d").send());
    expect(404, drive.list("d"));
    run("undelete -r home/dav-trash/d");
    assert_eq!(
        ["first", "second", "d/a"].map(|name| drive.get(name).text()),
        ["first", "second", "third"]
    );

    let history = run("history home/dav-trash --json");
    let own = history.lines().filter(|line| line.contains("\"user\":\"dav-trash\""));
    assert!(own.count() >= 6, "{history}");
}

#[test]
fn only_an_empty_folder_moves_out_of_a_directory_with_snapshots_whose_files_stay_readable() {
    let (s3, drive) = new_drive("dav-boundary");
    for name in ["kept", "kept/d", "kept/d/empty"] {
        expect(201, drive.request("MKCOL", name).send());
    }
    expect(201, drive.put("kept/d/a", "text").send());
    s3.cluster.run(&["snapshot", "create", "home/dav-boundary/kept", "monday"]).succeeds();

    expect(403, drive.transfer("MOVE", "kept/d/", "d/").send());
    expect(201, drive.transfer("COPY", "kept/d/", "d/").send());
    assert_eq!(drive.list("d").values("D:href").len(), 3);
    expect(201, drive.transfer("MOVE", "kept/d/empty/", "empty/").send());
    expect(404, drive.list("kept/d/empty"));

    // Only the last step of replacing such a directory is refused, so its contents come back.
    expect(403, drive.transfer("MOVE", "empty/", "kept/").send());
    assert_eq!(drive.get("kept/d/a").text(), "text");
    expect(207, drive.list("empty"));
    expect(204, drive.request("DELETE", "kept/d").send());
    assert_eq!(drive.get("kept/.snapshots/monday/d/a").text(), "text");
    expect(403, drive.put("kept/.snapshots/monday/d/a", "other").send());
}

#[test]
fn malformed_and_oversized_requests_are_refused_and_change_nothing() {
    let (_s3, drive) = new_drive("dav-malformed");
    expect(201, drive.request("MKCOL", "d").send());
    expect(201, drive.put("d/a", "text").send());

    let find = |body: String| drive.request("PROPFIND", "d").header("depth", "0").body(body);
    let entities = "<!DOCTYPE a [<!ENTITY a 'aaaa'><!ENTITY b '&a;&a;'>]><a>&b;</a>";
    let utf_16 =
        Vec::from_iter(format!("\u{feff}{entities}").encode_utf16().flat_map(u16::to_le_bytes));
    let move_to = |url: &str| drive.request("MOVE", "d/a").header("destination", url);
    for (status, request) in [
        (403, drive.request("PROPFIND", "d").header("depth", "infinity")),
        (403, drive.request("PROPFIND", "d")),
        (400, find("<propfind".to_owned())),
        (400, find("<a>".repeat(100) + &"</a>".repeat(100))),
        (413, find("<a/>".repeat(1000))),
        (413, find(" ".repeat(20_000))),
        (413, find(entities.to_owned())),
        (413, find(String::new()).body(utf_16)),
        (403, drive.transfer("MOVE", "d/a", "d")),
        (403, drive.transfer("COPY", "d", "d/inner")),
        (403, drive.transfer("MOVE", "d", "/")),
        (409, drive.transfer("MOVE", "d/a", "missing/a")),
        (403, drive.transfer("MOVE", "d/a", "d/x/../a")),
        (502, move_to("/davx/a")),
        (400, move_to("/dav/a%00")),
        (400, drive.request("MOVE", "d/a")),
        (403, drive.request("DELETE", "/")),
        (409, drive.put("missing/a", "")),
        (409, drive.put("d", "")),
        (400, drive.put(&"n".repeat(40_000), "")),
        (400, drive.put("d/a", "").header("if", "(<a>)".repeat(4000))),
        (405, drive.request("PATCH", "d/a")),
        (405, drive.request("POST", "d/a")),
    ] {
        let request = request.bytes();
        let response = Connection::open(&drive.address).complete(&request);
        let text = String::from_utf8_lossy(&request);
        assert_eq!(response.status, status, "{text:.300}: {:.300}", response.text());
    }
    assert_eq!(drive.get("d/a").text(), "text");
    assert_eq!(drive.list("").values("D:href").len(), 2);
}

#[test]
fn copies_that_pass_through_the_gateway_take_the_memory_of_three_transfers() {
    let (s3, drive) = new_drive("dav-copies");
    let (gateway, drive) = through_new_gateway(&s3, &drive);
    let content = bytes(12 << 20, 3);
    for name in ["d/a", "d/b", "d/c"] {
        s3.cluster.put(&format!("home/dav-copies/{name}"), &content);
    }
    // No file can share data with one on the other side of a quota.
    expect(201, drive.request("MKCOL", "limited").send());
    s3.cluster.run(&["quota", "home/dav-copies/limited", "--bytes", "1GiB"]).succeeds();

    let idle_mib = gateway.peak_memory_mib();
    std::thread::scope(|scope| {
        for number in 0..8 {
            let copy = drive.transfer("COPY", "d", &format!("limited/{number}"));
            scope.spawn(move || expect(201, copy.send()));
        }
    });
    let added_mib = gateway.peak_memory_mib() - idle_mib;
    assert!(added_mib < 150, "{added_mib} MiB");
    assert!(drive.get("limited/7/c").body == content);
}
