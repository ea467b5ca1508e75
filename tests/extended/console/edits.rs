//! Tests that two edits of a setting never undo each other silently.

use super::{Console, Session};
use std::thread;

/// Opens a form, and returns the hidden field that a browser would send with it.
fn open(session: &Session, page: &str) -> String {
    let text = session.get(page).text();
    let (_, rest) = text.split_once(r#"name="basis" value=""#).expect("the form has a basis");
    format!("basis={}", &rest[..rest.find('"').unwrap()])
}

#[test]
fn edits_of_a_setting_never_undo_each_other() {
    let console = Console::start();
    let session = console.session("dev", &console.password);
    let run = |line: &str| console.cluster.run(&Vec::from_iter(line.split(' '))).succeeds();
    let send = |page: &str, fields: &str| session.change("POST", page).body(fields).send();
    run("s3 bucket create logs --owner dev");

    // Rules that are added at the same moment all stay.
    let prefixes = ["one/", "two/", "three/", "four/"];
    thread::scope(|scope| {
        for prefix in prefixes {
            let fields = format!("prefix={prefix}&days=7");
            scope.spawn(move || assert_eq!(send("new-rule?name=logs", &fields).status, 303));
        }
    });
    let page = session.get("remove-rule?name=logs&id=rule-4").text();
    assert!(prefixes.iter().any(|prefix| page.contains(prefix)), "{page}");
    assert!(send("new-rule?name=logs", "prefix=%01&days=7").text().contains("control characters"));

    // An old form does not remove a newer rule that has got the same id.
    let removal = "remove-rule?name=logs&id=rule-1";
    let basis = open(&session, removal);
    assert_eq!(send(removal, &basis).status, 303);
    assert_eq!(send("new-rule?name=logs", "prefix=five/&days=7").status, 303);
    assert!(send(removal, &basis).text().contains("someone else changed"));

    // A form that was opened before another edit is refused, and works once it is opened again.
    for (page, fields, edit) in [
        ("quota?name=logs", "bytes=9GiB", "quota logs --bytes 7GiB"),
        ("schedule?name=logs", "hourly=2&daily=7", "snapshot schedule logs --daily 7"),
        ("user-limits?name=dev", "quota=9GiB&buckets=7", "users set dev --buckets 7 --files 77"),
        ("bucket-access?name=logs", "access=private", "grant logs --group everyone --allow list"),
    ] {
        let basis = open(&session, page);
        run(edit);
        let refusal = send(page, &format!("{basis}&{fields}")).text();
        assert!(refusal.contains("someone else changed"), "{page}: {refusal}");
        assert_eq!(send(page, &format!("{}&{fields}", open(&session, page))).status, 303, "{page}");
    }

    // The new size has not reset the limit on files.
    assert!(run("users set dev --object-lock 1d").stderr.contains("9 GiB and 77 files"));
    assert!(run("users set dev --quota 8GiB").stderr.contains("8 GiB and 77 files"));
}
