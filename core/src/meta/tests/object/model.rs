//! Random changes and listings, compared with a list of versions for each key.

use super::*;
use proptest::prelude::*;

const KEYS: [&str; 8] = ["a", "a!", "a0/b", "a0/c/d", "a0/c/e", "a0-b", "b/x-y", "b/x-z"];

/// The versions of each key, latest first. A delete marker has no content.
type Model = BTreeMap<&'static str, Vec<(ObjectVersion, Option<u8>)>>;

/// The text, the version, the content and whether it is the latest one; a common prefix has only the text.
type Item = (String, Option<(ObjectVersion, Option<u8>, bool)>);

fn expected(model: &Model, keys: &KeySelection, has_versions: bool) -> Vec<Item> {
    let mut items = Vec::new();
    for (key, versions) in model.iter().filter(|(key, _)| key.starts_with(&keys.prefix)) {
        let at = key[keys.prefix.len()..].find(&keys.delimiter).filter(|_| !keys.delimiter.is_empty());
        for (place, &(version, content)) in versions.iter().enumerate() {
            if has_versions || place == 0 && content.is_some() {
                items.push(match at {
                    Some(at) => (key[..keys.prefix.len() + at + keys.delimiter.len()].to_owned(), None),
                    None => (key.to_string(), Some((version, content, place == 0))),
                });
            }
        }
    }
    items.dedup();
    items
}

fn listed(bucket: &Bucket, mut keys: KeySelection, has_versions: bool) -> Vec<Item> {
    let (mut items, mut after, access) = (Vec::<Item>::new(), None, bucket.machine.access());
    loop {
        let page = match has_versions {
            true => access.list_versions(&ListVersions { keys: keys.clone(), after }).unwrap(),
            false => access.list_objects(&ListObjects { keys: keys.clone() }).unwrap(),
        };
        items.extend(page.items.into_iter().map(|item| match item {
            KeyItem::One(it) => (it.key, Some((it.version, it.digests.map(|it| it.etag.digest[0]), it.is_latest))),
            KeyItem::Prefix(prefix) => (prefix, None),
        }));
        let Some((key, last)) = items.last().filter(|_| page.more) else { return items };
        (keys.after, after) = (key.clone(), last.map(|(version, ..)| version));
        assert!(items.len() < 1000, "the listing does not end");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn versions_and_listings_agree_with_a_model(steps in prop::collection::vec((0..10_u8, 0..KEYS.len(), 0..4_usize), 1..50)) {
        let (mut bucket, mut model, mut versioning) = (Bucket::new(), Model::new(), Versioning::Off);
        for ((kind, key, choice), content) in steps.into_iter().zip(1..) {
            let (key, versions) = (KEYS[key], model.entry(KEYS[key]).or_default());
            let added = match kind {
                0 => {
                    versioning = if choice == 0 { Versioning::Suspended } else { Versioning::Enabled };
                    bucket.change(BucketChange::Versioning(versioning)).unwrap();
                    continue;
                }
                1..=5 => (bucket.put(key, content), Some(content)),
                6 | 7 => (bucket.delete(key, None).unwrap(), None),
                _ => {
                    let (version, content) = if choice < versions.len() { versions.remove(choice) } else { continue };
                    prop_assert_eq!(bucket.delete(key, Some(version)), Ok(content.is_none().then_some(version)));
                    prop_assert_eq!(bucket.open(key, Some(version)), refused(BucketRefusal::NoSuchVersion));
                    continue;
                }
            };
            prop_assert_eq!(added.0.is_some(), versioning != Versioning::Off);
            prop_assert_eq!(matches!(added.0, Some(ObjectVersion::Id(_))), versioning == Versioning::Enabled);
            let version = added.0.unwrap_or(ObjectVersion::Null);
            versions.retain(|(other, _)| *other != version);
            if added != (None, None) {
                versions.insert(0, (version, added.1));
            }
        }
        for (key, versions) in &model {
            for (place, (version, content)) in versions.iter().enumerate() {
                let found = bucket.open(key, Some(*version)).unwrap().summary;
                prop_assert_eq!((found.digests, found.is_latest), (content.map(digests), place == 0));
            }
            prop_assert_eq!(bucket.open(key, None).ok().map(|it| it.summary.version), versions.first().map(|it| it.0));
        }
        for prefix in ["", "a", "a0/", "a0/c", "b/x-"] {
            for (delimiter, limit) in [("", 1), ("", 1000), ("/", 1), ("/", 3), ("-", 2), ("0/c", 1)] {
                for has_versions in [false, true] {
                    let keys = bucket.keys(prefix, delimiter, limit);
                    prop_assert_eq!(listed(&bucket, keys.clone(), has_versions), expected(&model, &keys, has_versions), "{:?}", keys);
                }
            }
        }
    }
}

#[test]
fn only_regular_files_and_kept_directories_are_objects() {
    let mut bucket = Bucket::new();
    let (key, (condition, extended)) = (bucket.key("d/e/"), Default::default());
    bucket.machine.once(PutDirectory { key, condition, extended }).unwrap();
    bucket.machine.signer = None;
    let link = NewInode::from(FileAttributes { file_type: FileType::Symlink, ..START.into() });
    bucket.machine.send(Commit::whole(CommitTarget::Path(path("pics/link"), link), Expect::Any, 1)).unwrap();
    bucket.machine.send(whole_at(FileName::new(&b"pics/caf\xe9"[..]).unwrap().into(), Expect::Any, 1)).unwrap();
    assert_eq!(bucket.versions(), ["d/e/=212"]);
    assert_eq!(["link", "d/", "d/e", "d/e/"].map(|key| bucket.open(key, None).is_ok()), [false, false, false, true]);
    assert_eq!([bucket.delete("link", None), bucket.delete("d/e/", None)], [Ok(None), Ok(None)]);
    assert!(bucket.versions().is_empty() && bucket.machine.stat("pics/link").is_ok());
}

#[test]
fn a_common_prefix_costs_the_same_however_many_keys_it_has() {
    let cost = |keys: usize| {
        let mut bucket = Bucket::new();
        bucket.machine.is_checked = false;
        (0..keys).for_each(|number| assert_eq!(bucket.put(&format!("a-{number}"), 1), None));
        bucket.machine.state.touched.set(0);
        assert_eq!(listed(&bucket, bucket.keys("", "-", 10), false).len(), 1);
        bucket.machine.state.touched.get()
    };
    assert_eq!(cost(20), cost(200));
}
