//! Tests targets that are buckets, or that have older versions and nested snapshots.

use super::*;

impl Machine {
    /// Makes `r` the bucket `pics`, and returns a selection of all its keys.
    fn serve_target(&mut self) -> KeySelection {
        self.once(SetBucketLimit { user: SITE.to_owned(), buckets: 1 }).unwrap();
        self.rename(20, "r", "pics").unwrap();
        let request = CreateBucket {
            name: "pics".parse().unwrap(),
            owner: Some(SITE.to_owned()),
            adopts: true,
            has_locking: false,
            acl: BucketAcl::new(),
        };

        let bucket = self.once(request).unwrap().directory;
        KeySelection {
            bucket,
            prefix: String::new(),
            delimiter: String::new(),
            after: String::new(),
            limit: 100,
        }
    }
}

/// Returns the keys and sizes of a listing's files. A delete marker has the size 0.
fn files_of(page: KeyPage<ObjectSummary>) -> Vec<String> {
    let describe = |item: KeyItem<ObjectSummary>| match item {
        KeyItem::One(object) if !object.key.ends_with('/') => {
            Some(format!("{} {}", object.key, object.size))
        }
        _ => None,
    };
    page.items.into_iter().filter_map(describe).collect()
}

/// Returns a former source that has become a target. Its directory `r/d` has the snapshot `monday`.
fn with_nested_root() -> Machine {
    let mut machine = with_source();
    machine.grant("/", user(SITE), "list,read,write").unwrap();
    machine.take_snapshot("r/d", "monday").unwrap();
    let common = machine.take_for_mirror().unwrap().id;
    machine.change_role(add(Some(common), None)).unwrap();
    machine
}

#[test]
fn s3_shows_the_checkpoint_until_the_round_is_complete() {
    let mut machine = with_target();
    let session = machine.begin(goal(2)).unwrap();
    let keys = machine.serve_target();
    let key = ObjectKey::new(keys.bucket, "d/a").unwrap();
    let open = OpenObject { key, version: None, parts: PartRange::default(), locates: true };
    let list = ListObjects { keys };

    machine.in_session(session, |machine| machine.rename(21, "pics/d", "pics/e")).unwrap();
    assert_eq!(machine.access().open_object(&open).unwrap().0.summary.size, 30);
    assert_eq!(files_of(machine.access().list_objects(&list).unwrap()), ["d/a 30"]);

    let complete = AdvanceMirror { directory: by_name("pics"), step: RoundStep::Complete };
    machine.in_session(session, |machine| machine.once(complete)).unwrap();
    assert_eq!(files_of(machine.access().list_objects(&list).unwrap()), ["e/a 30"]);
}

#[test]
fn a_round_adds_versions_but_none_for_its_work_files() {
    let mut machine = with_target();
    let session = machine.begin(goal(2)).unwrap();
    let keys = machine.serve_target();
    let change = BucketChange::Versioning(Versioning::Enabled);
    machine.once(ChangeBucket { bucket: keys.bucket, change }).unwrap();
    let list = ListVersions { keys, after: None };
    let work_path = format!("pics/{}/new", goal(2).work_directory());

    machine.in_session(session, |machine| {
        let work_file = machine.send(new_file(&work_path, Expect::Absent, 9)).unwrap();
        machine.send(write(&work_file, 0..1)).unwrap();

        let version = machine.send(new_file("pics/d/a", Expect::Any, 5)).unwrap();
        assert_eq!(machine.send(write(&version, 0..1)), Err(BucketRefusal::Sealed.into()));
    });
    assert_eq!(files_of(machine.access().list_versions(&list).unwrap()), ["d/a 5", "d/a 30"]);

    machine.in_session(session, |machine| {
        machine.remove(&work_path);
        machine.remove("pics/d/a");
    });
    assert_eq!(
        files_of(machine.access().list_versions(&list).unwrap()),
        ["d/a 0", "d/a 5", "d/a 30"]
    );
}

#[test]
fn a_round_moves_no_directory_across_a_nested_root() {
    let mut machine = with_nested_root();
    let session = machine.begin(goal(2)).unwrap();

    let result = machine.in_session(session, |machine| machine.rename(21, "r/empty", "r/d/empty"));
    assert_eq!(result.err(), Some(Refusal::CrossesMark));
}

#[test]
fn a_nested_root_gets_no_snapshot_of_half_a_round_and_no_mirror() {
    let mut machine = with_nested_root();
    let allow = ChangeMirror { directory: by_name("r/d"), change: Allow(SITE.to_owned()) };
    assert_eq!(machine.once(allow), refused(NestedRoot));

    let session = machine.begin(goal(2)).unwrap();
    assert_eq!(machine.take_snapshot("r/d", "half"), refused(RoundOpen));
    machine.step(session, RoundStep::Complete).unwrap();
    machine.take_snapshot("r/d", "whole").unwrap();
}
