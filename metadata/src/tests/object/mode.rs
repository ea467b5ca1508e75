//! The mode of a bucket's directory keeps out the other local users of a shared mount.

use super::policy::anonymous;
use super::*;
use crate::open_buckets;
use dfs_core::format::FormatLevel;
use dfs_core::model::RaiseLevel;

fn mode_of(machine: &Machine, text: &str) -> Option<u32> {
    machine.find(&by_name(text)).unwrap().unwrap().attributes().mode.map(u32::from)
}

fn open_names(machine: &Machine) -> Vec<String> {
    open_buckets(&machine.state).unwrap().names.iter().map(ToString::to_string).collect()
}

#[test]
fn a_new_bucket_is_private_and_its_objects_keep_their_usual_modes() {
    let mut bucket = Bucket::new();
    bucket.put("a", 1);
    bucket.put("sub/b", 1);
    let modes =
        ["pics", "pics/a", "pics/sub", "pics/sub/b"].map(|text| mode_of(&bucket.machine, text));
    assert_eq!(modes, [Some(0o700), Some(0o644), None, Some(0o644)]);

    // Any other mode is inherited.
    bucket.machine.once(SetBucketMode { bucket: bucket.id, mode: 0o750.into() }).unwrap();
    bucket.put("c", 1);
    assert_eq!(mode_of(&bucket.machine, "pics/c"), Some(0o640));
}

#[test]
fn an_adopted_private_directory_still_passes_on_its_mode() {
    let mut machine = Machine::checked();
    machine.make_directory(900, "pics").unwrap();
    machine
        .set_attributes("pics", AttributeChange { mode: Some(0o700.into()), ..Default::default() });
    let id = machine.once(CreateBucket { adopts: true, ..new_bucket("pics") }).unwrap().directory;

    let mut bucket = Bucket { machine, id };
    bucket.put("a", 1);
    assert_eq!(mode_of(&bucket.machine, "pics/a"), Some(0o600));
}

#[test]
fn a_private_bucket_moves_to_the_unix_account_of_its_new_owner() {
    let Bucket { mut machine, id } = Bucket::new();
    machine.signer = None;
    let account = FileOwner { user: 1002, group: 500 };
    let settings = UserSettings { owner: Some(account), ..Default::default() };
    machine.once(AddUser { name: "bob".to_owned(), settings, home: None }).unwrap();

    // Alice has no account, so root takes over.
    for (owner, expected) in [("bob", account), ("alice", FileOwner { user: 0, group: 0 })] {
        machine.once(SetBucketOwner { bucket: id, owner: owner.to_owned() }).unwrap();
        assert_eq!(machine.directory("pics").attributes.owner, Some(expected));
    }
}

#[test]
fn older_buckets_are_reported_until_they_are_public_or_have_a_chosen_mode() {
    let mut machine = Machine::at_level(FormatLevel::BASE, 3);
    let names = ["closed", "kept-open", "published"];
    let [closed, kept_open, _] =
        names.map(|name| machine.once(new_bucket(name)).unwrap().directory);
    assert_eq!(mode_of(&machine, "closed"), None, "level 4 applies what release 0.4.0 did");

    machine.once(RaiseLevel { level: FormatLevel::RELEASE_0_5 }).unwrap();
    machine.once(new_bucket("new")).unwrap();
    assert_eq!(open_names(&machine), names);

    machine.once(SetBucketMode { bucket: closed, mode: 0o700.into() }).unwrap();
    machine.once(SetBucketMode { bucket: kept_open, mode: 0o755.into() }).unwrap();
    machine.grant("published", anonymous(), "read").unwrap();
    assert!(open_names(&machine).is_empty());
}
