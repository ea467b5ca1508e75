//! Targets, notifications, and the events that they get.

use super::*;
use crate::record::DeliveryCursor;
use crate::state::{DELIVERIES, NOTIFICATIONS};
use crate::tests::feed::send_for;
use crate::{Delivered, RecordDelivery, delivery_cursors, next_delivery, open_targets};
use dfs_core::limit::{DELIVERY_PAGE_MAX, USER_NOTIFYING_DIRECTORIES_MAX};
use dfs_core::types::name::NameBytes;

const URL: &str = "https://example.org/private";

fn rule(id: &str, events: &str) -> Notification {
    Notification {
        id: id.into(),
        list: NotificationList::Queue,
        arn: Notification::arn_of("hook"),
        events: events.split(' ').map(|events| format!("s3:{events}:*")).collect(),
        prefix: String::new(),
        suffix: String::new(),
    }
}

fn everything() -> Notification {
    rule("all", "ObjectCreated ObjectRemoved LifecycleExpiration")
}

/// Adds the target `hook` for these users. `secret` is the signing secret of a new target.
fn add_target(machine: &mut Machine, users: &[&str], secret: u8) -> bool {
    let settings = TargetSettings {
        name: "hook".into(),
        users: users.iter().map(|user| Principal::User((*user).into())).collect(),
        authorities: Vec::new(),
        allows_http: false,
        batch: 1,
        alerts: None,
    };
    let address = TargetAddress { url: URL.into(), token: None };
    let request = AddTarget { settings, address, renews_secret: false };
    let command = query(crate::seal_target(&machine.state, &request, ClientSecret(vec![secret])));
    machine.as_admin(|machine| machine.once(command.unwrap())).unwrap()
}

fn notify(machine: &mut Machine, directory: &str, rule: Notification) -> Result<(), Refusal> {
    let removed = Some(rule.id.clone());
    machine.once(ChangeNotifications {
        directory: Some(name(directory)),
        removed,
        added: vec![rule],
    })
}

/// Delivers all pages of `hook`'s only directory. Fails with the user who lacks the rights.
fn deliver(machine: &mut Machine) -> Result<Vec<String>, String> {
    let mut lines = Vec::new();
    loop {
        let (directory, cursor) = only_cursor(machine);
        let page = query(next_delivery(&machine.state, "hook", &directory, &cursor)).unwrap()?;
        for notice in &page.notices {
            let event: &str = notice.event.into();
            let ids = notice.notifications.iter().map(|rule| &rule.id);
            lines.extend(ids.map(|id| format!("{id} {event} {}", notice.path)));
        }
        lines.extend(page.gap.map(|_| "gap".to_owned()));

        record_cursor(machine, directory, page.next);
        if !page.more {
            return Ok(lines);
        }
    }
}

fn only_cursor(machine: &Machine) -> (NameBytes, DeliveryCursor) {
    delivery_cursors(&machine.state, "hook").unwrap().pop().unwrap()
}

fn record_cursor(machine: &mut Machine, directory: NameBytes, cursor: DeliveryCursor) {
    let delivered = Delivered::Events(vec![(directory, cursor)]);
    let command = RecordDelivery { target: "hook".into(), delivered };
    machine.as_admin(|machine| machine.apply(command)).unwrap();
}

/// Returns a cluster in which the administrator has set a notification on `in/`.
fn with_notification() -> Machine {
    let mut machine = Machine::with_nodes(3);
    add_target(&mut machine, &["alice"], 1);
    machine.once(AddUser { name: "alice".into(), ..AddUser::default() }).unwrap();
    machine.share("in", "alice", "all");
    notify(&mut machine, "in", everything()).unwrap();
    machine
}

#[test]
fn a_target_keeps_its_secret_and_no_row_reveals_its_address() {
    let mut machine = Machine::checked();
    assert!(add_target(&mut machine, &[], 1));
    assert!(!add_target(&mut machine, &["alice"], 2));

    let (address, secret) = open_targets(&machine.state).unwrap()[0].secrets.clone().unwrap();
    assert_eq!((&*address.url, secret.0), (URL, vec![1]));
    let mut values = machine.state.pairs.values();
    assert!(!values.any(|value| value.windows(7).any(|bytes| bytes == b"private")));
}

#[test]
fn a_user_needs_the_directory_and_the_target() {
    let mut bucket = Bucket::new();
    let machine = &mut bucket.machine;
    let unknown = Err(NotificationRefusal::UnknownTarget("hook".into()).into());
    assert_eq!(notify(machine, "pics", everything()), unknown);
    add_target(machine, &[], 1);
    assert_eq!(notify(machine, "pics", everything()), unknown);
    assert_eq!(query(crate::list_targets(&machine.access())), Ok(Vec::new()));

    add_target(machine, &["alice"], 1);
    assert!(matches!(notify(machine, "other", everything()), Err(Refusal::AccessDenied { .. })));
    assert_eq!(notify(machine, "pics/missing", everything()), Err(Refusal::NotFound));
    notify(machine, "pics", everything()).unwrap();

    // Removing the bucket or the target removes the notifications.
    let rows = |machine: &Machine| {
        [NOTIFICATIONS.number(), DELIVERIES.number()].map(|table| machine.row_count(table))
    };
    assert_eq!(rows(machine), [1, 1]);
    let mut without_target = machine.clone();
    let remove = || RemoveTarget { name: "hook".into() };
    assert_eq!(without_target.as_admin(|machine| machine.once(remove())), Ok(Some(1)));
    assert_eq!(without_target.as_admin(|machine| machine.once(remove())), Ok(None));
    machine.once(RemoveBucket { bucket: bucket.id, keeps_files: false }).unwrap();
    assert_eq!([rows(machine), rows(&without_target)], [[0, 0]; 2]);
}

#[test]
fn a_bucket_stays_until_its_events_are_delivered() {
    let mut bucket = Bucket::new();
    add_target(&mut bucket.machine, &["alice"], 1);
    notify(&mut bucket.machine, "pics", everything()).unwrap();
    bucket.put("a", 1);
    bucket.delete("a", None).unwrap();

    let Bucket { mut machine, id } = bucket;
    let remove = |machine: &mut Machine| {
        let waits = query(crate::removal_awaits_events(&machine.access(), id)).unwrap();
        (waits, machine.once(RemoveBucket { bucket: id, keeps_files: false }))
    };
    assert_eq!(remove(&mut machine), (true, Err(NotificationRefusal::Undelivered.into())));
    assert_eq!(deliver(&mut machine).unwrap().len(), 2);
    assert_eq!(remove(&mut machine), (false, Ok(())));
}

#[test]
fn a_user_has_a_bounded_number_of_notifying_directories() {
    let mut machine = with_notification();
    for number in 0..=USER_NOTIFYING_DIRECTORIES_MAX {
        let directory = format!("in/{number}");
        machine.upload(&format!("{directory}/file"), 1);
        let outcome = machine.as_user("alice", |machine| notify(machine, &directory, everything()));
        assert_eq!(outcome.is_ok(), number < USER_NOTIFYING_DIRECTORIES_MAX, "{outcome:?}");
    }
}

#[test]
fn versions_and_delete_markers_have_their_own_events() {
    let mut bucket = Bucket::versioned();
    add_target(&mut bucket.machine, &["alice"], 1);
    notify(&mut bucket.machine, "pics", everything()).unwrap();

    let version = bucket.put("a", 1);
    bucket.delete("a", None).unwrap();
    bucket.delete("a", version).unwrap();

    let (directory, cursor) = only_cursor(&bucket.machine);
    let page = query(next_delivery(&bucket.machine.state, "hook", &directory, &cursor));
    let [created, marker, deleted] = &page.unwrap().unwrap().notices[..] else { panic!() };
    assert_eq!(
        [created, marker, deleted].map(|notice| (notice.event, Some(notice.version) == version)),
        [(ObjectEvent::Put, true), (ObjectEvent::Marker, false), (ObjectEvent::Delete, true)]
    );
    assert_eq!((created.content, &*created.bucket_owner), (Some((0, digests(1).etag)), "alice"));
    assert!(created.position < marker.position && marker.position < deleted.position);
}

#[test]
fn a_moved_directory_gives_the_events_of_each_file_however_late_they_are_read() {
    let mut machine = with_notification();
    machine.upload("out/a/b", 1);
    machine.once(move_of("out", "in/first")).unwrap();
    machine.once(move_of("in/first", "in/second")).unwrap();
    machine.once(move_of("in/second/a", "gone")).unwrap();

    assert_eq!(
        deliver(&mut machine).unwrap(),
        [
            "all ObjectCreated:Put in/first/a/b",
            "all ObjectRemoved:Delete in/first/a/b",
            "all ObjectCreated:Put in/second/a/b",
            "all ObjectRemoved:Delete in/second/a/b",
        ]
    );
}

#[test]
fn a_large_directory_and_a_long_backlog_arrive_in_pages_without_loss() {
    let mut machine = with_notification();
    let files = 5 * DELIVERY_PAGE_MAX;
    for number in 0..files {
        machine.upload(&format!("in/first/{number}"), 0);
    }
    machine.once(move_of("in/first", "in/second")).unwrap();

    let lines = deliver(&mut machine).unwrap();
    assert_eq!((lines.len(), BTreeSet::from_iter(&lines).len()), (3 * files, 3 * files));
    assert!(!lines.contains(&"gap".to_owned()));
}

#[test]
fn exchanged_names_both_end_as_created() {
    let mut machine = with_notification();
    let paths = ["in/a", "in/b"];
    paths.iter().for_each(|name| drop(machine.upload(name, 1)));
    deliver(&mut machine).unwrap();

    machine.once(ExchangeNames { paths: paths.map(path), expected: None }).unwrap();
    let lines = deliver(&mut machine).unwrap();
    for path in paths {
        let last = lines.iter().rfind(|line| line.ends_with(path));
        assert_eq!(last, Some(&format!("all ObjectCreated:Put {path}")));
    }
}

#[test]
fn a_file_that_a_special_file_replaces_is_removed() {
    let mut machine = with_notification();
    machine.upload("in/a", 1);
    machine.upload("in/b", 1);
    deliver(&mut machine).unwrap();

    for text in ["in/a", "pipe"] {
        let pipe = FileAttributes { file_type: FileType::Fifo, ..START.into() };
        let target = CommitTarget::Path(path(text), pipe.into());
        machine.send(Commit::whole(target, Expect::Any, 0)).unwrap();
    }
    machine.once(MoveName { replaces: true, ..move_of("pipe", "in/b") }).unwrap();
    assert_eq!(
        deliver(&mut machine).unwrap(),
        ["all ObjectRemoved:Delete in/a", "all ObjectRemoved:Delete in/b"]
    );
}

#[test]
fn what_a_killed_writer_leaves_is_announced_only_if_s3_serves_it() {
    let mut machine = Bucket::new().machine;
    machine.signer = None;
    add_target(&mut machine, &[], 1);
    machine.upload("pics/log", 1);
    machine.upload("plain/log", 1);
    let everywhere =
        ChangeNotifications { directory: None, removed: None, added: vec![everything()] };
    machine.once(everywhere).unwrap();

    let unfinished = Commit { is_unfinished: true, ..new_file("pics/new", Expect::Absent, 10) };
    for commit in [append("pics/log", 10), append("plain/log", 10), unfinished] {
        send_for(&mut machine, WriterState::Interrupted, commit);
    }
    assert_eq!(deliver(&mut machine).unwrap(), ["all ObjectCreated:Put pics/log"]);
}

#[test]
fn the_events_of_several_owners_are_in_one_order_and_wait_for_lost_rights() {
    let mut machine = with_notification();
    notify(&mut machine, "in", rule("all", "ObjectCreated")).unwrap();
    machine
        .as_user("alice", |machine| notify(machine, "in", rule("own", "ObjectRemoved")))
        .unwrap();
    machine.upload("in/a", 1);
    machine.once(move_of("in/a", "out")).unwrap();
    machine.upload("in/a", 1);

    add_target(&mut machine, &[], 1);
    assert_eq!(deliver(&mut machine), Err("alice".to_owned()));
    add_target(&mut machine, &["alice"], 1);
    let mut revoked = machine.clone();
    revoked.revoke("in", Principal::User("alice".into())).unwrap();
    assert_eq!(deliver(&mut revoked), Err("alice".to_owned()));
    revoked.once(RemoveUser { name: "alice".into() }).unwrap();
    assert_eq!(deliver(&mut revoked).unwrap(), ["all ObjectCreated:Put in/a"; 2]);

    assert_eq!(
        deliver(&mut machine).unwrap(),
        [
            "all ObjectCreated:Put in/a",
            "own ObjectRemoved:Delete in/a",
            "all ObjectCreated:Put in/a"
        ]
    );
}

#[test]
fn a_late_cursor_does_not_bring_back_the_events_of_a_removed_notification() {
    let mut machine = with_notification();
    let (directory, old_cursor) = only_cursor(&machine);
    machine.upload("in/a", 1);

    let remove = ChangeNotifications { directory: Some(name("in")), removed: None, added: vec![] };
    machine.once(remove).unwrap();
    notify(&mut machine, "in", everything()).unwrap();
    record_cursor(&mut machine, directory, old_cursor);
    assert_eq!(deliver(&mut machine), Ok(Vec::new()));
}

#[test]
fn only_the_setting_turns_the_audit_feed_on_and_it_has_commands_without_events() {
    let read = |machine: &Machine| {
        let page = crate::read_audit_feed(&machine.state, FeedStart::Time(WallTime(0)), 100);
        query(page).map(|page| Vec::from_iter(page.entries.into_iter().map(|entry| entry.event)))
    };
    let mut machine = with_notification();
    machine.once(AddWatch { directory: NameBytes::default() }).unwrap();
    assert_eq!(read(&machine), Err(FeedRefusal::NotWatched.into()));

    for setting in ["audit=1", "audit=0"] {
        machine.once(ChangeSettings { changes: vec![setting.parse().unwrap()] }).unwrap();
        notify(&mut machine, "in", rule(setting, "ObjectCreated")).unwrap();
    }
    let events = read(&machine).unwrap();
    let [FeedEvent::Gap(_), FeedEvent::Decision(..), FeedEvent::Command(command), rest @ ..] =
        &events[..]
    else {
        panic!("{events:?}")
    };
    assert_eq!(
        (&*command.name, command.path.as_deref()),
        ("change_notifications", Some(&b"in/"[..]))
    );
    assert!(matches!(rest, [FeedEvent::Decision(..), _]), "{rest:?}");
}
