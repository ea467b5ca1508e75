//! The rights on history, `add` and `lock`, and the grants that an ACL or a policy leaves.

use super::*;
use dfs_core::format::FormatLevel;
use dfs_core::limit::DISPLACED_KEPT_MS;

fn bob() -> Principal {
    Principal::User("bob".to_owned())
}

impl Bucket {
    /// Changes bob's grant on the bucket, as an administrator.
    fn grant_bob(&mut self, rights: &str) {
        let request = ChangeGrant {
            directory: by_name("pics"),
            principal: bob(),
            added: rights.parse().unwrap(),
            removed: Rights::NONE,
        };
        self.machine.as_admin(|machine| machine.once(request)).unwrap();
    }

    /// Returns a copy in which bob has these rights, and signs all requests.
    fn as_bob(&self, rights: &str) -> Bucket {
        let mut bucket = Bucket { machine: self.machine.clone(), id: self.id };
        bucket.machine.signer = bucket.machine.add_signer("bob");
        bucket.grant_bob(rights);
        bucket
    }

    /// Returns a copy of the cluster in which bob has these rights, and uses his certificate.
    fn as_native_bob(&self, rights: &str) -> Machine {
        Machine { signer: None, user: "bob", ..self.as_bob(rights).machine }
    }

    fn rights_of_bob(&self) -> String {
        let machine = Machine { signer: None, user: "bob", ..self.machine.clone() };
        let found = crate::find_entry(&machine.access(), &by_name("pics"));
        found.map_or_default(|found| found.rights).to_string()
    }

    /// Stores an object, and returns its revision.
    fn put_revision(&mut self, key: &str) -> Revision {
        self.put(key, 1);
        self.open(key, None).unwrap().file.unwrap().revision()
    }
}

fn new_file(name: &str, attributes: FileAttributes, base: Option<Revision>) -> CheckedCommit {
    let target = CommitTarget::Path(path(name), attributes.into());
    Commit { base, ..Commit::whole(target, Expect::Any, 0) }
}

/// Returns what a user can do with a file that has left `pics/a`.
fn uses_of_history(machine: &Machine, revision: Revision) -> Vec<&'static str> {
    let listing = ListDeleted { prefix: "pics/".into(), whole_name: false, after: None, limit: 9 };
    let listing = crate::list_deleted(&machine.access(), timestamp(machine.now), &listing);
    let extents = ListExtents { revision, span: (0..1).into() };
    let copy = new_file("pics/copy", file_time(1).into(), Some(revision));
    let link = MakeLink { inode: revision.inode, path: path("pics/back"), replaces: false };

    let uses = [
        ("list", listing.is_ok_and(|page| !page.files.is_empty())),
        ("go on", crate::list_extents(&machine.access(), &extents).is_ok()),
        ("copy", machine.clone().once(copy).is_ok()),
        ("restore", machine.clone().once(link).is_ok()),
    ];
    uses.into_iter().filter_map(|(name, is_allowed)| is_allowed.then_some(name)).collect()
}

#[test]
fn each_use_of_the_trash_needs_its_own_right_on_history() {
    let mut bucket = Bucket::new();
    let revision = bucket.put_revision("a");
    bucket.delete("a", None).unwrap();

    let cases: [(_, &[&str]); 5] = [
        ("list-current,read-current,write-current", &["go on"]),
        ("list,write-current", &["list"]),
        ("read,add", &["go on", "copy"]),
        ("read,write-current", &["go on", "copy"]),
        ("read,write", &["go on", "copy", "restore"]),
    ];
    for (rights, expected) in cases {
        assert_eq!(uses_of_history(&bucket.as_native_bob(rights), revision), expected, "{rights}");
    }

    // A read that has begun has ended by now.
    let mut machine = bucket.as_native_bob("list-current,read-current,write-current");
    machine.wait(DISPLACED_KEPT_MS);
    assert!(uses_of_history(&machine, revision).is_empty());
}

#[test]
fn only_a_manager_restores_a_version_that_was_deleted_by_its_id() {
    let mut bucket = Bucket::versioned();
    let revision = bucket.put_revision("a");
    bucket.delete("a", Some(ObjectVersion::Id(revision.commit))).unwrap();

    assert_eq!(uses_of_history(&bucket.as_native_bob("list,read,write"), revision), ["go on"]);
    let uses = uses_of_history(&bucket.as_native_bob("all"), revision);
    assert_eq!(uses[..3], ["list", "go on", "copy"]);
}

#[test]
fn add_creates_files_with_the_default_owner_and_mode_and_replaces_nothing() {
    let mut bucket = Bucket::new();
    bucket.put("a", 1);
    let mut machine = bucket.as_native_bob("add");
    let plain = FileAttributes::from(file_time(1));
    let chosen = FileAttributes { mode: Some(0o4777.into()), ..plain };

    let file = machine.once(new_file("pics/d/new", chosen, None)).unwrap().file;
    assert_ne!(file.attributes.mode, chosen.mode);
    let request = MakeDirectory { path: path("pics/e"), attributes: chosen, is_exclusive: false };
    assert_ne!(machine.once(request).unwrap().attributes.mode, chosen.mode);

    let link = FileAttributes { file_type: FileType::Symlink, ..plain };
    let edit = Commit::whole(CommitTarget::Inode(file.inode), Expect::Any, 0);
    let refusals = [
        machine.once(new_file("pics/a", plain, None)).err(),
        machine.once(new_file("pics/d/new", plain, None)).err(),
        machine.once(new_file("pics/link", link, None)).err(),
        machine.once::<CheckedCommit, _>(edit).err(),
        machine.once(DeleteFile { path: path("pics/d/new"), expected: None }).err(),
    ];
    for refusal in refusals {
        assert!(matches!(refusal, Some(Refusal::AccessDenied { .. })), "{refusal:?}");
    }
}

#[test]
fn add_stores_a_new_version_only_while_versioning_is_enabled() {
    let mut bucket = Bucket::versioned();
    bucket.put("a", 1);
    let put = |bucket: &Bucket| bucket.as_bob("add").put_with(bucket.object("a", 2));

    assert!(put(&bucket).is_ok());
    bucket.change(BucketChange::Versioning(Versioning::Suspended)).unwrap();
    assert!(matches!(put(&bucket), Err(Refusal::AccessDenied { .. })));
}

#[test]
fn add_does_not_displace_a_hidden_null_version_or_change_a_directory() {
    let mut bucket = Bucket::new();
    bucket.put("a", 1);
    bucket.put("d/b", 1);
    bucket.change(BucketChange::Versioning(Versioning::Enabled)).unwrap();
    bucket.delete("a", None).unwrap();
    bucket.change(BucketChange::Versioning(Versioning::Suspended)).unwrap();

    let mut exclusive = bucket.object("a", 2);
    exclusive.condition.if_none_match = Some(EtagPattern::Any);
    let file = Commit { expect: Expect::Absent, ..new_file("pics/a", file_time(1).into(), None) };
    let directory = PutDirectory {
        key: bucket.key("d/"),
        condition: ObjectCondition::default(),
        extended: ExtendedAttributes::default(),
    };
    let refusals = [
        bucket.as_bob("add").put_with(bucket.object("a", 2)).err(),
        bucket.as_bob("add").put_with(exclusive).err(),
        bucket.as_native_bob("add").once(file).err(),
        bucket.as_bob("add").machine.once(directory).err(),
    ];
    for refusal in refusals {
        assert!(matches!(refusal, Some(Refusal::AccessDenied { .. })), "{refusal:?}");
    }
}

#[test]
fn level_4_issues_no_key_that_could_not_write_what_it_names() {
    let machine = Machine::at_level(FormatLevel::BASE, 0);
    let is_issued = |prefix, rights: &str| {
        let entry = ScopeEntry::of(&Selection::Prefix(prefix), rights.parse().unwrap());
        let limits = KeyLimits { lifetime: None, scope: Some(KeyScope(vec![entry])) };
        let id = AccessKeyId::from_random(1);
        let request = CreateAccessKey { id, user: None, imported: None, limits };
        crate::seal_access_key(&machine.access(), request, 1, START).is_ok()
    };

    assert!(is_issued("pics/", "write-current") && is_issued("pics/a", "read-current"));
    assert!(!is_issued("pics/", "add") && !is_issued("pics/a", "write"));
}

#[test]
fn a_guess_at_an_etag_needs_read() {
    let mut bucket = Bucket::new();
    bucket.put("a", 1);
    let mut object = bucket.object("a", 2);
    object.condition.if_match = Some(EtagPattern::OneOf(vec![digests(1).etag]));

    let refusal = bucket.as_bob("write").put_with(object.clone());
    assert!(matches!(refusal, Err(Refusal::AccessDenied { right: Right::Read, .. })));
    assert!(bucket.as_bob("read,write").put_with(object).is_ok());
}

#[test]
fn a_multipart_upload_belongs_to_whoever_began_it_and_to_managers() {
    let mut bucket = Bucket::new();
    let upload = bucket.start("a");
    let abort =
        |rights| bucket.as_bob(rights).machine.once(AbortMultipart { upload: upload.clone() });

    assert!(matches!(abort("list,read,write"), Err(Refusal::AccessDenied { .. })));
    assert_eq!(abort("all"), Ok(()));

    let mut own = bucket.as_bob("add");
    let upload = own.start("b");
    assert_eq!(own.machine.once(AbortMultipart { upload }), Ok(()));
}

#[test]
fn an_acl_and_a_policy_take_back_only_what_they_gave() {
    let mut bucket = Bucket::new();
    bucket.machine.add_signer("bob");
    let acl = |rights: &str| BucketChange::Acl([(bob(), rights.parse().unwrap())].into());
    let grant = PolicyGrant { below: None, principal: bob(), rights: "read,add".parse().unwrap() };
    let policy = BucketPolicy { text: String::new(), grants: vec![grant] };

    bucket.change(BucketChange::Policy(Some(policy))).unwrap();
    bucket.change(acl("list,write-current")).unwrap();
    bucket.grant_bob("read-current,lock");
    assert_eq!(bucket.rights_of_bob(), "list,read,write-current,lock");

    bucket.change(BucketChange::Acl(BucketAcl::new())).unwrap();
    assert_eq!(bucket.rights_of_bob(), "read,add,lock");
    bucket.change(BucketChange::Policy(None)).unwrap();
    assert_eq!(bucket.rights_of_bob(), "read-current,lock");
}
