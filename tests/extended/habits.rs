//! Tests the short forms of commands, names of clusters, completion, and output on terminals and
//! closed streams.

use dfs_tests::cluster::{Cluster, CommandResult, TIMEOUT, build, finish, this_build, wait_until};
use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::sync::Arc;
use tempfile::TempDir;

/// Shell functions that every script can use.
///
/// `is TEXT COMMAND…` checks a command's output, and `fails CODE TEXT COMMAND…` checks its exit
/// code and error.
const PRELUDE: &str = r#"
    set -eEuo pipefail; trap 'echo "failed in line $LINENO: $BASH_COMMAND" >&2' ERR
    is() { local out; out=$("${@:2}"); [[ ${out//$'\n'/ } == "$1" ]] || { echo "${*:2}: $out" >&2; false; }; }
    fails() {
        local out code=0; out=$("${@:3}" 2>&1) || code=$?
        [[ $code == "$1" && $out == *"$2"* ]] || { echo "${*:3}: $code $out" >&2; false; }
    }
"#;

/// A user of the shared cluster, with an empty home directory and `dfs-cli` on the path.
struct User {
    home: TempDir,
    cluster: Arc<Cluster>,
}

impl User {
    fn new() -> User {
        let cluster = Cluster::shared();
        let home = cluster.scratch();
        std::fs::create_dir(home.path().join("bin")).unwrap();
        std::os::unix::fs::symlink(this_build(), home.path().join("bin/dfs-cli")).unwrap();
        User { home, cluster }
    }

    /// Returns a command that runs `program` in the user's home directory and environment.
    fn command(&self, program: &str) -> Command {
        let mut command = build(program);
        let home = self.home.path();
        let path = format!("{}/bin:{}", home.display(), std::env::var("PATH").unwrap());

        command
            .current_dir(home)
            .env("HOME", home)
            .env("PATH", path)
            .env("DFS_CLUSTER", self.cluster.path());
        for name in ["XDG_CONFIG_HOME", "XDG_STATE_HOME", "NO_COLOR", "CLICOLOR", "CLICOLOR_FORCE"]
        {
            command.env_remove(name);
        }
        command
    }

    /// Runs a Bash script after [`PRELUDE`], and asserts that it succeeds.
    #[track_caller]
    fn run(&self, script: &str) {
        let mut bash = self.command("bash");
        bash.args(["-c", &format!("{PRELUDE}{script}")]);
        CommandResult::from(finish(bash.spawn().unwrap(), 6 * TIMEOUT)).succeeds();
    }

    /// Returns a command that runs `line` on a terminal with this many columns, using script(1).
    fn terminal(&self, columns: usize, line: &str) -> Command {
        let mut script = self.command("script");
        script.args(["-qec", &format!("stty cols {columns} rows 24; {line}"), "/dev/null"]);
        script.env("SHELL", "/bin/sh").env("TERM", "xterm").stdin(Stdio::piped());
        script
    }

    /// Runs `line` on a terminal, and returns its output.
    fn terminal_output(&self, columns: usize, line: &str) -> String {
        let mut script = self.terminal(columns, line).spawn().unwrap();
        // Keep standard input open until the command exits.
        let _keyboard = script.stdin.take();
        CommandResult::wait(script).succeeds().stdout
    }
}

/// Returns the width of the longest line, in columns.
///
/// The only double-width character in these tests is `写`.
fn widest(screen: &str) -> usize {
    let width = |line: &str| {
        // Skip the escape sequences. Each of them ends with a letter.
        let mut pieces = line.split('\x1b');
        let first = pieces.next().unwrap_or_default();
        let rest =
            pieces.map(|piece| piece.split_once(char::is_alphabetic).map_or("", |(_, text)| text));
        rest.chain([first]).map(|text| text.chars().count() + text.matches('写').count()).sum()
    };

    screen.split(['\r', '\n']).map(width).max().unwrap_or(0)
}

/// Commands take sources and a target as `cp` does. A target that ends in `/` is a directory.
///
/// In the script, `is TEXT COMMAND` checks the output, and `fails CODE TEXT COMMAND` the error.
#[test]
fn the_last_argument_is_the_target_and_a_slash_makes_it_a_directory() {
    User::new().run(
        r#"echo a >a; echo b >b; mkdir -p tree/sub other; echo c >tree/sub/c; echo x >other/a
        dfs-cli put a b short/; dfs-cli upload a short/renamed; echo piped | dfs-cli put - dfs:short/piped
        dfs-cli put -r tree short/; dfs-cli put -r tree short/exact; dfs-cli put -r tree short/exact
        dfs-cli put a short/exact; dfs-cli append b short/piped; dfs-cli mkdir -p short/empty/
        is 'a b empty/ exact/ piped renamed tree/' dfs-cli ls short
        is 'a sub/c' dfs-cli ls -R short/exact/; is '' dfs-cli ls short/empty; is short/a dfs-cli ls short/a
        [[ $(dfs-cli ls -lah short) == *'2 B'*' renamed'* && $(dfs-cli ls) == *short/* ]]
        is 'a piped b' dfs-cli cat short/a short/piped; is pi dfs-cli cat short/piped --range 0-1
        fails 2 'not a directory' dfs-cli put a b short/typo; fails 2 'several sources' dfs-cli put a other/a short/d/
        fails 8 '1 of 2' dfs-cli put missing b short/d/; is b dfs-cli ls short/d
        fails 3 'short/none' dfs-cli ls short/none; fails 3 'is a directory' dfs-cli cat short/tree

        dfs-cli get short/renamed; dfs-cli get short/a short/b new/; dfs-cli download short/piped new
        dfs-cli get -r short/tree into/; dfs-cli get -r short/tree exact; dfs-cli get -r short/tree short/b both/
        is 'a a b piped b c c c b' cat renamed new/{a,b,piped} {into/tree,exact,both/tree}/sub/c both/b
        is a dfs-cli get -q short/a -; fails 3 'with -r' dfs-cli get short/tree
        fails 2 'not a directory' dfs-cli get short/a short/b typo

        dfs-cli mv short/a short/b short/moved/; dfs-cli mv short/renamed short/moved; dfs-cli mv short/moved short/m
        for line in 'dfs:short/m/a a' 'short/m/a dfs:short/a' 'short/m/a .'; do fails 2 'this machine' dfs-cli mv $line; done
        fails 2 dfs:PATH dfs-cli cp short/m/a .; fails 2 dfs:PATH dfs-cli cp short/m/a ./
        is 'would delete short/m/a' dfs-cli rm short/m/a --dry-run; [[ $(dfs-cli rm -r short/m --dry-run) == *short/m/b* ]]
        is 'a b renamed' dfs-cli ls short/m; dfs-cli verify short/m; is 3 dfs-cli replication short/m
        [[ $(dfs-cli stat short/m) == *'3 files, 0 directories'* && $(dfs-cli stat / --json) == *'"directory"'* ]]
        [[ $(dfs-cli stat short/m/a) != *storage-* && $(dfs-cli stat short/m/a --chunks) == *storage-* ]]
        dfs-cli rm short/m/a short/m/b; dfs-cli rmdir short/empty; is renamed dfs-cli ls short/m
        [[ $(dfs-cli df -h) == *'for files (3 copies)'* && $(dfs-cli --help) == *'Transfer files:'*'upload, put'* ]]"#,
    );
}

/// Tests guarantees A4 and A10 (`docs/reference/guarantees.md`).
///
/// The name `photos` never matches `photos.txt` or `photos-2026`; only `--prefix` does. In the
/// script, `is TEXT COMMAND` checks the output, and `fails CODE TEXT COMMAND` checks the error.
#[test]
fn a_name_means_that_file_or_directory_and_only_a_prefix_matches_text() {
    User::new().run(
        r#"echo x >x; for name in photos/a photos-2026/b photos.txt; do dfs-cli put x whole/$name; done
        names() { dfs-cli list "$@" | awk 'NR > 1 && !/\/$/ { print $NF }'; }
        is whole/photos/a names whole/photos
        is 'whole/photos-2026/b whole/photos.txt whole/photos/a' names --prefix whole/photos
        fails 3 'with -r' dfs-cli rm whole/photos; fails 3 'no such file' dfs-cli rm -r whole/pho --yes
        fails 2 root dfs-cli rm -rf /; fails 2 root dfs-cli rm -rf ''; fails 2 confirmation dfs-cli rm -r whole/photos
        dfs-cli delete -r whole/photos --yes; is 'photos-2026/ photos.txt' dfs-cli ls whole
        dfs-cli delete --prefix whole/pho --yes; is '' names --prefix whole/
        is whole/photos/a names --deleted whole/photos
        dfs-cli undelete -r whole/photos; is photos/ dfs-cli ls whole
        dfs-cli undelete --prefix whole/photos; is 'photos-2026/ photos.txt photos/' dfs-cli ls whole

        dfs-cli rm -rf whole/photos; dfs-cli put x whole/photos; dfs-cli rm -r whole/photos
        dfs-cli undelete -r whole/photos; is x dfs-cli cat whole/photos
        dfs-cli rm -rf whole/photos whole/photos.txt whole/photos-2026; dfs-cli purge -r whole/photos --yes
        dfs-cli undelete -r whole; is 'photos-2026/b photos.txt' dfs-cli ls -R whole"#,
    );
}

/// `/NAME` and `s3://NAME` are paths in the cluster, except where a local path may be meant.
#[test]
fn a_path_may_begin_with_a_slash_or_the_s3_scheme() {
    User::new().run(
        r#"echo x >x; dfs-cli put x /rooted/a; dfs-cli cp x s3://rooted/b
        dfs-cli cp /rooted/a /rooted/c; dfs-cli mv /rooted/c /rooted/d; dfs-cli rm /rooted/a
        is 'b d' dfs-cli ls /rooted; is 'b d' dfs-cli ls s3://rooted
        [[ $(dfs-cli list --prefix /rooted/b) == *rooted/b* ]]; dfs-cli why s3://rooted/b
        for line in 'cp /rooted/b /dev/b' 'mv rooted/b /dev/' 'rm -rf /dev' "put x $PWD/x"; do
            fails 2 'on this machine' dfs-cli $line
        done
        dfs-cli quota /rooted --bytes 1TB; [[ $(dfs-cli quota ls) == *'931.3 GiB'*rooted/* ]]
        dfs-cli quota s3://rooted --none
        for root in / /. s3://; do fails 2 root dfs-cli rm -rf $root; done"#,
    );
}

#[test]
fn a_write_to_a_mistyped_bucket_creates_nothing() {
    User::new().run(
        r#"mkdir d; echo x >d/x; dfs-cli put d/x spelled/x
        dfs-cli put d/x spelled/gone; dfs-cli rm spelled/gone; dfs-cli snapshot create spelled s
        for line in 'put d/x' 'put -r d' 'cp d/x' 'cp dfs:spelled/x' 'mv dfs:spelled/x' \
            'sync d' 'append d/x' mkdir 'undelete spelled/gone --to' \
            'snapshot restore spelled s --to'; do
            fails 3 'no such bucket: misspelled' dfs-cli $line s3://misspelled/x
        done
        fails 3 misspelled dfs-cli stat misspelled"#,
    );
}

/// A cluster's alias works in `--cluster`, `DFS_CLUSTER` and paths, and Bash completes it.
///
/// In the script, `is TEXT COMMAND` checks the output, and `fails CODE TEXT COMMAND` the error.
#[test]
fn a_cluster_has_one_name_for_all_commands_and_the_shell_completes_names() {
    User::new().run(
        r#"[[ $(dfs-cli cluster status) == "$DFS_CLUSTER"* ]]
        dfs-cli cluster add prod "$DFS_CLUSTER/client.toml"; fails 3 'no cluster' dfs-cli cluster add none /none
        unset DFS_CLUSTER; [[ -L .config/dfs/clusters/prod && $(dfs-cli cluster list) == *prod* ]]
        echo x >x; dfs-cli put x 'named/a b/c' --cluster prod; [[ $(dfs-cli put x prod:named/ 2>&1) == *prod:named/x* ]]
        is 'a b/ x' env DFS_CLUSTER=prod dfs-cli ls named; is x dfs-cli cat prod:named/x
        [[ $(dfs-cli cluster status --cluster prod) == *storage-1*running* ]]
        fails 3 'names are prod' dfs-cli ls --cluster prdo; fails 3 prdo dfs-cli cluster down --cluster prdo

        source <(dfs-cli completions bash)
        tab() {
            COMP_LINE="dfs-cli $1"; read -ra COMP_WORDS <<<"${COMP_LINE//:/ : }"; COMP_CWORD=$((${#COMP_WORDS[@]} - 1))
            _dfs_cli; printf '%s\n' "${COMPREPLY[@]}"
        }
        is 'named/a\ b/ named/x' tab 'get --cluster prod named/'; is named/x tab 'cat prod:named/x'
        is prod tab 'status --cluster pr'; is undelete tab 'undel'; is bin/ tab 'put bi'; is '' tab 'cat named/'
        is named/ tab 'put x prod:name'; is bin/ tab 'get prod:named/x bi'
        is storage-1 tab 'cluster restart --cluster prod storage-1'; is metadata-1 tab 'nodes --cluster prod metadata-1'
        fails 2 "write '--cluster prod'" dfs-cli status prod:; fails 3 wildcards dfs-cli rm 'prod:named/*'
        fails 3 'dfs:prdo:x' dfs-cli put x prdo:x --cluster prod; fails 3 prdo dfs-cli mkdir prdo:a --cluster prod
        dfs-cli cluster forget prod; fails 3 'no cluster is named' dfs-cli ls --cluster prod
        fails 2 metadata dfs-cli cluster up -m 2 --cluster new; [[ $(dfs-cli cluster list) == *'no named'* ]]"#,
    );
}

/// Hints and completions can be pasted, and listings cannot be reordered by a name.
#[test]
fn a_printed_name_is_neither_run_nor_changed() {
    User::new().run(
        r#"for name in 'pasted/$(touch ran)' 'pasted/`touch ran`' $'pasted/it\'s\n\xe9' 'pasted/a\x41' -pasted '~pasted' dfs:pasted; do
            dfs-cli mkdir "dfs:/$name/inner"
            hint=$(dfs-cli revoke "dfs:/$name" --user nobody-here 2>&1 || true); hint=${hint#*hint: \`}
            dfs-cli grant "dfs:/$name" --group pasters --allow list
            [[ $(eval "${hint%%\`*}") == *pasters* ]]

            hint=$(dfs-cli rmdir "dfs:/$name" 2>&1 || true)
            eval "dfs-cli delete --yes ${hint#*: dfs-cli delete }"; fails 3 'no such' dfs-cli stat "dfs:/$name/inner"
        done
        [[ ! -e ran ]]

        echo x >x; dfs-cli put x $'reversed/a\xe2\x80\xaeb'; dfs-cli put x 'reversed/$(id)'; dfs-cli put x reversed/c
        is '$(id) a\xe2\x80\xaeb c' dfs-cli ls reversed; is x dfs-cli cat $'reversed/a\xe2\x80\xaeb'
        [[ $(dfs-cli ls reversed --json) == *$'a\xe2\x80\xaeb'* ]]
        [[ $(dfs-cli du $'reversed/a\xe2\x80\xaeb' --json) == *$'a\xe2\x80\xaeb'* ]]
        mkdir $'a\xe2\x80\xaeb'; [[ $(dfs-cli get $'reversed/a\xe2\x80\xaeb' . 2>&1 || true) == *'a\xe2\x80\xaeb is a directory'* ]]

        source <(dfs-cli completions bash)
        tab() { COMP_WORDS=(dfs-cli cat "$1"); COMP_CWORD=2; _dfs_cli; printf '%s\n' "${COMPREPLY[@]}"; }
        is reversed/c tab '"reversed/'; is 'reversed/$(id) reversed/c' tab "'reversed/""#,
    );
}

/// Commands exit with code 8 if they need a standard stream that is closed or full.
///
/// In the script, `is TEXT COMMAND` checks the output, and `fails CODE TEXT COMMAND` the error.
#[test]
fn a_closed_or_full_stream_is_an_error() {
    User::new().run(
        r#"echo x >x; dfs-cli put x streams/x
        for line in 'download -n streams/x -o -' 'get streams/x /dev/stdout' 'cat streams/x' 'ls streams' \
            'stat streams/x --json' 'put x streams/x --overwrite --json' df --help --version; do
            fails 8 'standard output' eval "dfs-cli $line >&-"; fails 8 'no space left' eval "dfs-cli $line >/dev/full"
        done
        fails 8 'standard output' eval 'dfs-cli cat streams/x 1<x'
        fails 8 'standard input' eval 'dfs-cli put - streams/empty <&-'; is x dfs-cli ls streams
        dfs-cli cat streams/x 1<>/dev/null; dfs-cli get streams/x copy >&-"#,
    );
}

#[test]
fn output_fits_the_terminal_and_has_colours_unless_they_are_unwanted() {
    let user = User::new();
    let long_name = "写".repeat(40);
    user.run(&format!(
        "mkdir -p tree/sub; echo x >tree/{long_name}; echo y >tree/sub/y; dfs-cli put -r tree \
         fits/tree"
    ));

    // On a terminal of 60 columns, both `ls` and `stat` show all 40 characters of the name.
    let screen = user.terminal_output(
        60,
        &format!("dfs-cli ls -l fits/tree; dfs-cli nodes; dfs-cli stat fits/tree/{long_name}"),
    );
    assert!(
        widest(&screen) <= 60 && screen.matches('写').count() == 80 && screen.contains("\x1b["),
        "{screen}"
    );

    // With `NO_COLOR`, the output has no escape sequences.
    let plain_screen = user.terminal_output(
        60,
        "export NO_COLOR=1; dfs-cli ls -l fits/tree; dfs-cli cat fits/none; dfs-cli --help",
    );
    assert!(!plain_screen.contains('\x1b'), "{plain_screen}");

    for line in
        [format!("dfs-cli put -r tree fits/{long_name}"), "dfs-cli get -r fits/tree".to_owned()]
    {
        // Retry, because a transfer may finish before its progress bar shows the total.
        wait_until("the bar has the total", || {
            let screen = user.terminal_output(60, &line);
            let bars: Vec<&str> =
                screen.split(['\r', '\n']).filter(|line| line.contains("loading ")).collect();
            assert!(bars.iter().all(|bar| widest(bar) <= 60), "{screen}");
            bars.iter().any(|bar| bar.contains(" of 2 files, ") && bar.contains(" of 4 B"))
        });
    }
}

/// In `top`, the key `p` pauses and `q` quits. Quitting restores the terminal's settings.
#[test]
fn q_ends_top_and_the_terminal_is_as_before() {
    let user = User::new();
    let line =
        "before=$(stty -g); timeout --foreground 60 dfs-cli top && test $before = $(stty -g)";
    let mut top = user.terminal(80, line).spawn().unwrap();
    let mut keyboard = top.stdin.take().unwrap();
    let mut screen = BufReader::new(top.stdout.take().unwrap()).lines();

    for (expected_text, key) in [("q quit", b"p"), ("paused", b"q")] {
        assert!(screen.any(|line| line.unwrap().contains(expected_text)), "{expected_text}");
        keyboard.write_all(key).unwrap();
    }

    CommandResult::wait(top).succeeds();
}
