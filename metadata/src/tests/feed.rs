//! The feed of changes: its events, its bounds, and who sees what.

#[path = "../../tests/feed/follower.rs"]
mod follower;

use super::access::{user, with_homes};
use super::checker::tables::StateTables;
use super::*;
use crate::feed::watch;
use dfs_core::limit::{WATCH_LEASE, WATCHES_MAX, WRITER_SILENCE_MAX, WRITING_EVENT_INTERVAL};
use dfs_core::types::id::CommitNumber;
use dfs_core::types::name::NameBytes;
use follower::{TreeCopy, apply_event};

const NOTHING: [&str; 0] = [];

/// Returns the tree, and the paths of the files whose events may be held back or left out.
fn tree_of(state: &Memory) -> (TreeCopy, BTreeSet<NameBytes>) {
    let mut tables = StateTables::default();
    let is_needed = |key: &[u8]| [ENTRIES.number(), INODES.number()].contains(&key[0]);
    for (key, value) in state.pairs.iter().filter(|(key, _)| is_needed(key)) {
        tables.set(key, value, true).unwrap();
    }

    let (mut tree, mut uncertain) = (TreeCopy::new(), BTreeSet::new());
    let mut directories = vec![(InodeId::ROOT, NameBytes::default())];
    while let Some((directory, prefix)) = directories.pop() {
        let range = (directory, NameBytes::default())..(InodeId(directory.0 + 1), "".into());
        for ((_, name), id) in tables.directory_entries.range(range.clone()) {
            directories.push((*id, NameBytes::concat(&[&prefix, name, b"/"])));
            tree.insert(NameBytes::concat(&[&prefix, name, b"/"]), (*id, None));
        }
        for ((_, name), id) in tables.file_entries.range(range) {
            let (file, path) = (&tables.inodes[id], NameBytes::concat(&[&prefix, name]));
            if file.unfinished.is_some() || file.links() > 64 {
                uncertain.insert(path.clone());
            }
            tree.insert(path, (*id, file.version().map(|version| version.commit)));
        }
    }
    (tree, uncertain)
}

/// Checks that, if the root were watched, the entry's events would turn the old tree into the new.
///
/// The other tests' machines call this for each entry, so it covers every command that they use.
pub fn check_events(machine: &Machine, entry: &Entry) {
    let mut state = machine.state.clone();
    let add_watch = AddWatch { directory: NameBytes::default() };
    let add_watch =
        RequestKey { first_tried: entry.time, ..request_key(u128::MAX, 0) }.of(add_watch);
    let admin = Caller::Admin(ADMIN.to_owned());
    if format_level(&state).unwrap() < FormatLevel::RELEASE_0_5
        || !counters(&state).unwrap().feed.is_idle()
    {
        return;
    }
    let added = apply(&state, &Entry::new(entry.time, entry.leadership, admin, add_watch)).unwrap();
    let Ok(Outcome::AddWatch(cursor)) = added.outcome else { return };
    state.write(added.changes);

    let (mut copy, _) = tree_of(&state);
    state.write(apply(&state, entry).unwrap().changes);
    let (mut tree, uncertain) = tree_of(&state);

    let mut rows = crate::cluster::feed::rows_from(&NameBytes::default(), cursor.position);
    let mut events = Vec::new();
    while let Some((_, row)) = rows.next(&state).unwrap() {
        events.push(row.event);
    }
    for event in &events {
        let FeedEvent::File(event) = event else { continue };
        if !apply_event(&mut copy, b"", event) {
            let listed = tree.iter().filter(|(path, _)| path.starts_with(&event.path));
            copy.extend(listed.map(|(path, value)| (path.clone(), *value)));
        }
    }

    copy.retain(|path, _| !uncertain.contains(path));
    tree.retain(|path, _| !uncertain.contains(path));
    assert_eq!(copy, tree, "{entry} has the events {events:?}");
}

/// A user's place in the feed of a path.
struct Reader {
    user: &'static str,
    request: ReadFeed,
}

impl Reader {
    fn new(user: &'static str, name: &str, start: FeedStart) -> Reader {
        Reader { user, request: ReadFeed { name: name.into(), start, limit: 1000 } }
    }

    /// Adds a lasting watch as the administrator.
    fn lasting(machine: &mut Machine, directory: &str) -> Reader {
        let cursor = machine.once(AddWatch { directory: directory.into() }).unwrap();
        Reader::new(ADMIN, directory, FeedStart::Cursor(cursor))
    }

    /// Follows a directory from now on, as `watch` does.
    fn following(machine: &mut Machine, user: &'static str, directory: &str) -> Reader {
        let renewal = RenewWatch { directory: directory.into() };
        machine.as_user(user, |machine| machine.apply(renewal)).unwrap();
        let mut reader = Reader::new(user, directory, FeedStart::Now);
        assert_eq!(reader.lines(machine), NOTHING);
        reader
    }

    fn read(&mut self, machine: &mut Machine) -> Result<Vec<FeedEntry>, Refusal> {
        let mut entries = Vec::new();
        loop {
            let read = |machine: &mut Machine| query(read_feed(&machine.access(), &self.request));
            let page = machine.as_user(self.user, read)?;
            self.request.start = FeedStart::Cursor(page.next);
            entries.extend(page.entries);
            if !page.more {
                return Ok(entries);
            }
        }
    }

    /// Reads the new events, as lines such as `created a (copy)`.
    fn lines(&mut self, machine: &mut Machine) -> Vec<String> {
        let line = |entry: FeedEntry| match entry.event {
            FeedEvent::File(event) => {
                let from = event.from.map_or_default(|from| format!("{from} to "));
                let cause = format!(" ({})", event.cause).replace(" (request)", "");
                format!("{} {from}{}{cause}", event.kind, event.path)
            }
            other => format!("{other:?}"),
        };
        self.read(machine).unwrap().into_iter().map(line).collect()
    }
}

fn add_file(machine: &mut Machine, text: &str) -> FileInfo {
    machine.send(new_file(text, Expect::Any, 10)).unwrap()
}

fn move_name(machine: &mut Machine, from: &str, to: &str) {
    machine.once(MoveName { replaces: true, ..move_of(from, to) }).unwrap();
}

/// Sends a commit as a shared mount does, for a program with the uid 1000.
pub fn send_for(machine: &mut Machine, writer: WriterState, commit: CheckedCommit) -> FileInfo {
    let commit = machine.stage(commit);
    let program = Some(Program { uid: Some(1000), writer });
    let key = RequestKey { program, ..machine.key(1 << 125 | machine.log.len() as u128) };
    machine.apply(key.of(commit)).unwrap().file
}

fn report_writer(machine: &mut Machine, file: &FileInfo, writer: WriterState) {
    let files = vec![(file.inode, Program { uid: None, writer })];
    machine.apply(ReportOpenFiles { files }).unwrap();
}

/// Waits, and then does what the leader does for the feeds.
fn expire_feeds_after(machine: &mut Machine, time: std::time::Duration) {
    machine.wait(time.as_millis() as u64 + 1);
    let due = |machine: &Machine| due_feed_expiries(&machine.state, ClusterTime(machine.now));
    while let Some(command) = due(machine).unwrap().pop() {
        machine.apply(command).unwrap();
    }
}

#[test]
fn each_change_gives_one_event_and_an_unwatched_one_gives_no_row() {
    let mut machine = Machine::checked();
    machine.make_directory(1, "in").unwrap();
    let mut reader = Reader::lasting(&mut machine, "in/");
    add_file(&mut machine, "out/tree/x");
    assert_eq!(machine.row_count(FEED_ROWS.number()), 0);

    add_file(&mut machine, "in/a");
    let file = machine.send(append("in/a", 5)).unwrap();
    machine.send(copy_of(&file, "in/b", Expect::Absent)).unwrap();
    machine.link(file.inode, "in/c").unwrap();
    move_name(&mut machine, "in/b", "in/c");
    machine.remove("in/c");
    move_name(&mut machine, "out/tree", "in/tree");
    move_name(&mut machine, "in", "gone");
    assert_eq!(
        reader.lines(&mut machine),
        [
            "created in/a",
            "modified in/a",
            "created in/b (copy)",
            "created in/c (link)",
            "renamed in/b to in/c",
            "deleted in/c",
            "renamed out/tree/ to in/tree/",
            "renamed in/ to gone/",
        ]
    );
}

#[test]
fn a_file_is_reported_when_its_writer_is_done_or_dead() {
    let mut machine = Machine::checked();
    let mut reader = Reader::lasting(&mut machine, "");
    let begin = |text| Commit { is_unfinished: true, ..new_file(text, Expect::Absent, 10) };

    let file = send_for(&mut machine, WriterState::Open, begin("a"));
    assert_eq!(reader.lines(&mut machine), NOTHING);
    expire_feeds_after(&mut machine, WRITING_EVENT_INTERVAL);
    report_writer(&mut machine, &file, WriterState::Open);
    let file = send_for(&mut machine, WriterState::Closed, Commit::finish(file.inode));
    assert_eq!(reader.lines(&mut machine), ["writing a", "created a"]);

    // Two edits in place, and a close without a commit. Only the writer's user can report that.
    let file = send_for(&mut machine, WriterState::Open, write(&file, 0..2));
    let file = send_for(&mut machine, WriterState::Open, write(&file, 4..6));
    machine.as_user("mallory", |machine| report_writer(machine, &file, WriterState::Closed));
    assert_eq!(reader.lines(&mut machine), NOTHING);
    report_writer(&mut machine, &file, WriterState::Closed);
    let entries = reader.read(&mut machine).unwrap();
    let [FeedEntry { event: FeedEvent::File(event), .. }] = &entries[..] else {
        panic!("{entries:?}")
    };
    assert_eq!((event.kind, event.by.uid), (ChangeKind::Modified, Some(1000)));

    // A program is killed, and then a whole mount.
    send_for(&mut machine, WriterState::Interrupted, begin("b"));
    send_for(&mut machine, WriterState::Open, begin("c"));
    expire_feeds_after(&mut machine, WRITER_SILENCE_MAX);
    assert_eq!(reader.lines(&mut machine), ["interrupted b", "interrupted c"]);
    assert_eq!(machine.row_count(OPEN_WRITES.number()), 0);
}

#[test]
fn a_file_that_somebody_else_takes_from_its_writer_is_not_reported_as_created() {
    let mut machine = Machine::checked();
    let mut reader = Reader::lasting(&mut machine, "");
    for text in ["a", "b"] {
        send_for(&mut machine, WriterState::Open, new_file(text, Expect::Absent, 10));
    }

    machine.remove("a");
    move_name(&mut machine, "b", "c");
    expire_feeds_after(&mut machine, WRITER_SILENCE_MAX);
    assert_eq!(
        reader.lines(&mut machine),
        ["interrupted a", "deleted a", "renamed b to c", "interrupted c"]
    );
}

#[test]
fn a_reader_sees_only_the_names_that_it_may_list() {
    let (mut machine, _) = with_homes();
    Reader::lasting(&mut machine, "");
    let mut reader = Reader::following(&mut machine, "mallory", "home/mallory/");
    let is_denied = |error| matches!(error, Some(Refusal::AccessDenied { .. }));

    move_name(&mut machine, "home/alice/pay", "home/mallory/gift");
    move_name(&mut machine, "home/mallory/gift", "home/alice/secret");
    assert_eq!(
        reader.lines(&mut machine),
        ["created home/mallory/gift (move)", "deleted home/mallory/gift (move)"]
    );
    for name in ["", "home/alice/", "home/alice/secret"] {
        let mut spy = Reader::new("mallory", name, FeedStart::Time(WallTime(0)));
        assert!(is_denied(spy.read(&mut machine).err()), "{name}");
    }

    // Somebody else's events are not revealed by taking over their path.
    let mut heir = Reader::new("mallory", "old/", reader.request.start);
    add_file(&mut machine, "old/secret");
    move_name(&mut machine, "old", "moved");
    machine.share("old", "mallory", "list,read,manage");
    let lines = heir.lines(&mut machine);
    assert_eq!(lines[0], "Gap(Hidden)");
    assert!(!lines.concat().contains("secret") && !lines.concat().contains("moved"), "{lines:?}");

    machine.revoke("home/mallory", user("mallory")).unwrap();
    assert!(is_denied(reader.read(&mut machine).err()));
}

#[test]
fn lasting_watches_need_the_right_to_manage_and_are_bounded() {
    let (mut machine, _) = with_homes();
    machine.share("shared", "mallory", "list");
    machine.share("own", "mallory", "list,manage");
    machine.user = "mallory";
    let mut add = |directory: &str| machine.once(AddWatch { directory: directory.into() }).err();

    assert!(matches!(add("shared/"), Some(Refusal::AccessDenied { right: Right::Manage, .. })));
    assert_eq!(add("own/../"), Some(FeedRefusal::InvalidPath.into()));
    (0..WATCHES_MAX).for_each(|index| assert_eq!(add(&format!("own/{index}/")), None));
    assert_eq!((add("own/0/"), add("own/")), (None, Some(FeedRefusal::TooManyWatches.into())));

    machine.user = "alice";
    assert_eq!(list_watches(&machine.access(), &ListWatches { after: None }).unwrap(), []);
    let request = RemoveWatch { directory: "own/0/".into(), user: Some("mallory".to_owned()) };
    assert_eq!(machine.once(request.clone()), Err(Refusal::NotPermitted));
    assert_eq!(machine.as_user(ADMIN, |machine| machine.once(request)), Ok(true));
}

#[test]
fn lost_events_are_a_gap() {
    let mut machine = Machine::checked();
    let mut reader = Reader::following(&mut machine, ADMIN, "");
    add_file(&mut machine, "a");

    // The reader stays away until its watch has ended, and nothing of the feed is left.
    expire_feeds_after(&mut machine, WATCH_LEASE);
    assert_eq!(machine.bytes_of(&[WATCHES.number(), FEEDS.number(), FEED_ROWS.number()]), 0);
    assert_eq!(reader.read(&mut machine), Err(FeedRefusal::NotWatched.into()));
    Reader::lasting(&mut machine, "");
    assert_eq!(reader.lines(&mut machine), ["Gap(Unrecorded)"]);

    // Age drops a row.
    add_file(&mut machine, "b");
    expire_feeds_after(
        &mut machine,
        std::time::Duration::from_millis(ClusterSettings::default().feed_kept_ms),
    );
    add_file(&mut machine, "c");
    assert_eq!(reader.lines(&mut machine), ["Gap(Unrecorded)", "created c"]);

    // A recovery undoes what the reader has seen.
    let backup = machine.clone();
    add_file(&mut machine, "d");
    assert_eq!(reader.lines(&mut machine), ["created d"]);
    let mut machine = recovery::recovered(backup, &machine);
    add_file(&mut machine, "e");
    assert_eq!(reader.lines(&mut machine), ["Gap(Recovery)", "created e"]);

    let FeedStart::Cursor(cursor) = reader.request.start else { unreachable!() };
    for cursor in
        [FeedCursor { cluster: 7, ..cursor }, FeedCursor { position: CommitNumber::NOW, ..cursor }]
    {
        let outcome = Reader::new(ADMIN, "", FeedStart::Cursor(cursor)).read(&mut machine);
        assert_eq!(outcome, Err(FeedRefusal::ForeignCursor.into()));
    }
}

#[test]
fn a_flood_drops_only_the_rows_of_its_own_tree() {
    let mut machine = Machine::with_nodes(3);
    machine.once(ChangeSettings { changes: vec!["feed_max_mib=1".parse().unwrap()] }).unwrap();
    let mut quiet = Reader::lasting(&mut machine, "quiet/");
    let long_name = vec!["x".repeat(200); 4].join("/");
    let churn = |machine: &mut Machine, directory: &str, renames| {
        let text = |index| format!("{directory}{long_name}/{index}");
        add_file(machine, &text(0));
        (0..renames).for_each(|index| move_name(machine, &text(index), &text(index + 1)));
    };
    churn(&mut machine, "quiet/", 500);

    // Nested watches store each change twenty times.
    machine.share("flood", "mallory", "list,manage");
    for depth in 0..20 {
        let directory = format!("flood/{}", "d/".repeat(depth)).as_str().into();
        machine.as_user("mallory", |machine| machine.once(AddWatch { directory })).unwrap();
    }
    let mut flooded = Reader::new(ADMIN, "flood/", FeedStart::Now);
    flooded.lines(&mut machine);
    churn(&mut machine, &format!("flood/{}", "d/".repeat(20)), 700);
    add_file(&mut machine, "quiet/a");
    expire_feeds_after(&mut machine, std::time::Duration::ZERO);

    consistency::check(&machine.state);
    assert!(counters(&machine.state).unwrap().feed.bytes < 8 << 20);
    assert_eq!(flooded.lines(&mut machine)[0], "Gap(Unrecorded)");
    assert_eq!(quiet.lines(&mut machine)[0], "created quiet/");
}

#[test]
fn the_files_of_a_moved_directory_are_kept_for_notifications() {
    let mut machine = Machine::checked();
    let watched = NameBytes::from("bucket/");
    add_file(&mut machine, "tree/a");
    add_file(&mut machine, "tree/sub/b");
    machine.make_directory(1, "bucket").unwrap();

    let mut tx = Transaction::open(&machine.state).unwrap();
    tx.state.level = FormatLevel::NEWEST;
    let cursor = watch::add(&mut tx, WatchKind::Notification, &watched).unwrap();
    let (counters, changes) = (tx.counters.clone(), tx.state.into_changes());
    machine.state.write(changes);
    machine.tamper(|state| COUNTERS.put(state, (), &counters));

    move_name(&mut machine, "tree", "bucket/tree");
    machine.remove("bucket/tree/a");
    let entries = Reader::new(ADMIN, "bucket/", FeedStart::Cursor(cursor)).read(&mut machine);
    let page = list_moved_files(&machine.state, &watched, &entries.unwrap()[0], Default::default());
    let MovedFiles { files, next: None, has_gap: false } = page.unwrap() else { panic!() };
    assert_eq!(Vec::from_iter(files.iter().map(|(name, _)| name.to_string())), ["a", "sub/b"]);
}

#[test]
fn the_trash_says_who_has_removed_a_file() {
    let (mut machine, file) = with_homes();
    machine.as_user("alice", |machine| machine.remove("home/alice/pay"));
    add_file(&mut machine, "home/alice/pay");
    send_for(&mut machine, WriterState::Closed, new_file("home/alice/pay", Expect::Any, 1));

    let removers = machine.deleted(&file.name.to_string(), 9).into_iter().map(|item| item.by.0);
    let removers = BTreeSet::from_iter(removers.map(|by| by.unwrap().to_string()));
    assert_eq!(Vec::from_iter(removers), ["alice", "client (uid 1000)"]);
}
