//! Tests that a shell passes the names in a printed command on unchanged.

use dfs_client::ShellCommand;
use dfs_tests::cluster::{CommandResult, build};
use dfs_tests::document::root;
use dfs_tests::s3::is_skipped;
use std::io::Write;
use std::process::Stdio;

/// Words that a shell would split, expand or run.
const WORDS: &[&[u8]] = &[
    b"",
    b"a b  c",
    b"$(echo ran) `echo ran` $HOME ${PATH}",
    b"it's \"so\" \\",
    b"'$(echo ran)'",
    b"\\'; echo ran; #",
    b"'\n!! !e",
    b"a\nb\n",
    b"\x1b[2J\t\r\x017",
    b"caf\xe9a",
    br"caf\xe9 \012",
    b"~",
    b"~root/a",
    b"a=~:~",
    b"{a,b} * [a]? #",
    b"a && b | c > d &",
    b"-rf",
    "größe\u{a0}\u{202e}fdp.exe".as_bytes(),
];

/// Types `script` into a shell, and returns what it prints.
fn output_of(shell: &str, options: &[&str], script: &str) -> Vec<u8> {
    let mut command = build(shell);
    command.args(options).env("HISTFILE", "/dev/null");
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());

    let mut child = command.spawn().unwrap();
    writeln!(child.stdin.take().unwrap(), "{script}").unwrap();
    child.wait_with_output().unwrap().stdout
}

#[test]
fn bash_passes_every_word_unchanged() {
    let single_bytes = (1..=u8::MAX).map(|byte| vec![byte]);
    let words = Vec::from_iter(WORDS.iter().map(|word| word.to_vec()).chain(single_bytes));
    let expected = words.iter().flat_map(|word| [word, &b"\0"[..]].concat()).collect::<Vec<_>>();
    let command = words.into_iter().fold(ShellCommand::new(r"printf %s\0"), ShellCommand::word);

    let line = command.to_string();
    assert!(!line.contains(['`', '\n', '\u{202e}']), "{line}");
    for script in [line, format!("{command:#}")] {
        // `-H` expands `!`, as an interactive shell does.
        let output = output_of("bash", &["-H", "-o", "history"], &script);
        assert_eq!(output.escape_ascii().to_string(), expected.escape_ascii().to_string());
    }
}

#[test]
fn any_shell_reads_an_exported_variable() {
    let value = r#"~/a b/$(echo ran)`echo ran`'"\n"#;
    let script = format!("{:#}; printf %s \"$NAME\"", ShellCommand::export("NAME", value));
    assert_eq!(output_of("sh", &[], &script), value.as_bytes());
}

/// Only [`ShellCommand`] may put a value into a `dfs-cli` command.
#[test]
fn no_message_formats_a_value_into_a_command() {
    if is_skipped(&["git rev-parse"]) {
        return;
    }

    let mut git = build("git");
    git.args(["ls-files", "*.rs", ":!*tests*", ":!sim"]).current_dir(root());
    let mut faults = Vec::new();

    for path in CommandResult::run(git).succeeds().stdout.lines() {
        let Ok(source) = std::fs::read_to_string(root().join(path)) else { continue };
        let source = source.split("#[cfg(test)]\nmod tests {").next().unwrap().replace("\\\n", "");
        let code = source.lines().filter(|line| !line.trim_start().starts_with("//"));

        for rest in code.flat_map(|line| line.split("dfs-cli ").skip(1)) {
            let arguments = rest.split(['`', '"', '\'', '\\', ';', ')']).next().unwrap();
            if arguments.contains('{') {
                faults.push(format!("{path}: dfs-cli {arguments}"));
            }
        }
    }
    assert!(faults.is_empty(), "use ShellCommand for {faults:#?}");
}
