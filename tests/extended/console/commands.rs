//! Pastes the commands that the console shows into a shell.

use super::Console;
use dfs_tests::cluster::{CommandResult, build, this_build};

/// Returns the command that a form shows.
fn command_of(page: &str) -> String {
    let (_, rest) = page.split_once("id=\"equivalent\"").unwrap_or_else(|| panic!("{page}"));
    let (code, _) = rest.split_once("<code>").unwrap().1.split_once("</code>").unwrap();
    [("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&#39;", "'"), ("&amp;", "&")]
        .iter()
        .fold(code.to_owned(), |code, (entity, text)| code.replace(entity, text))
}

#[test]
fn a_forms_command_acts_on_the_same_name_as_its_button() {
    let console = Console::start();
    let cluster = &console.cluster;
    let session = console.session("dev", &console.password);
    let paste = |page: &str| {
        let command = command_of(&session.get(page).text());
        let functions = r#"aws() { printf '%s|' "$@"; }; dfs-cli() { "$DFS" "$@"; }"#;
        let mut shell = build("bash");
        shell.env("DFS", this_build()).env("DFS_CLUSTER", cluster.path());
        shell.current_dir(console.scratch.path()).args(["-c", &format!("{functions}; {command}")]);
        CommandResult::run(shell).succeeds().stdout
    };

    // The console's links have names in their escaped form.
    cluster.run(&["s3", "bucket", "create", "docs"]).succeeds();
    cluster.put("docs/a\nb\u{202e}", b"1");
    let arguments = paste(r"delete-version?name=docs/a\x0ab\xe2\x80\xae&version=0");
    assert!(arguments.contains("|--key|a\nb\u{202e}|"), "{arguments:?}");

    let listing = session.get("files?name=docs").text();
    assert!(listing.contains(r"a\x0ab\xe2\x80\xae") && !listing.contains('\u{202e}'), "{listing}");

    for (query, name) in [
        ("-rf", "-rf"),
        ("~", "~"),
        ("dfs:a", "dfs:a"),
        ("$(touch ran)`id`'", "$(touch ran)`id`'"),
        (r"b\xe2\x80\xae\x0a", "b\u{202e}\n"),
    ] {
        paste(&format!("new-folder?folder={query}"));
        cluster.run(&["rmdir", &format!("dfs:/{name}")]).succeeds();
    }
    assert!(!console.scratch.path().join("ran").exists());
}
