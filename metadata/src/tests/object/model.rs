//! Applies random changes to a bucket, and compares its listings with a simple model.

use super::*;
use proptest::prelude::*;

const KEYS: [&str; 8] = ["a", "a!", "a0/b", "a0/c/d", "a0/c/e", "a0-b", "b/x-y", "b/x-z"];

/// The versions of each key, latest first. A delete marker has no content.
type Model = BTreeMap<&'static str, Vec<(ObjectVersion, Option<u8>)>>;

/// An item of a listing, reduced to the fields that the model predicts.
#[derive(Debug, PartialEq)]
enum Item {
    /// A version of an object. A delete marker has no content.
    Version {
        key: String,
        version: ObjectVersion,
        content: Option<u8>,
        is_latest: bool,
    },
    CommonPrefix(String),
}

/// Returns the common prefix under which a listing groups `key`, if there is one.
fn common_prefix<'k>(key: &'k str, keys: &KeySelection) -> Option<&'k str> {
    if keys.delimiter.is_empty() {
        return None;
    }

    let delimiter_offset = keys.prefix.len() + key[keys.prefix.len()..].find(&keys.delimiter)?;
    Some(&key[..delimiter_offset + keys.delimiter.len()])
}

/// Returns the listing that the model predicts.
fn expected_items(model: &Model, keys: &KeySelection, has_versions: bool) -> Vec<Item> {
    let mut items = Vec::new();
    for (key, versions) in model.iter().filter(|(key, _)| key.starts_with(&keys.prefix)) {
        for (position, &(version, content)) in versions.iter().enumerate() {
            let is_latest = position == 0;
            let is_current_object = is_latest && content.is_some();
            if has_versions || is_current_object {
                items.push(match common_prefix(key, keys) {
                    Some(prefix) => Item::CommonPrefix(prefix.to_owned()),
                    None => Item::Version { key: key.to_string(), version, content, is_latest },
                });
            }
        }
    }

    // A listing shows each common prefix once.
    items.dedup();
    items
}

/// Reads all pages of a listing of objects, or of their versions if `has_versions` is set.
fn list_items(bucket: &Bucket, mut keys: KeySelection, has_versions: bool) -> Vec<Item> {
    let access = bucket.machine.access();
    let mut items = Vec::<Item>::new();
    let mut after_version = None;

    loop {
        let page = if has_versions {
            crate::list_versions(
                &access,
                &ListVersions { keys: keys.clone(), after: after_version },
            )
            .unwrap()
        } else {
            crate::list_objects(&access, &ListObjects { keys: keys.clone() }).unwrap()
        };
        items.extend(page.items.into_iter().map(|item| match item {
            KeyItem::One(object) => Item::Version {
                key: object.key,
                version: object.version,
                content: object.digests.map(|digests| digests.etag.digest[0]),
                is_latest: object.is_latest,
            },
            KeyItem::Prefix(prefix) => Item::CommonPrefix(prefix),
        }));
        if !page.more {
            return items;
        }

        // The next page starts after the last item.
        match items.last() {
            Some(Item::Version { key, version, .. }) => {
                keys.after = key.clone();
                after_version = Some(*version);
            }
            Some(Item::CommonPrefix(prefix)) => {
                keys.after = prefix.clone();
                after_version = None;
            }
            None => return items,
        }
        assert!(items.len() < 1000, "the listing does not end");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(6))]

    #[test]
    fn versions_and_listings_agree_with_a_model(steps in prop::collection::vec((0..10_u8, 0..KEYS.len(), 0..4_usize), 1..50)) {
        let mut bucket = Bucket::new();
        let mut model = Model::new();
        let mut versioning = Versioning::Off;

        for ((kind, key, choice), content) in steps.into_iter().zip(1..) {
            let key = KEYS[key];
            let versions = model.entry(key).or_default();
            // `kind` selects the operation: change the versioning, put, delete, or delete a
            // version.
            let (new_version, new_content) = match kind {
                0 => {
                    versioning = if choice == 0 { Versioning::Suspended } else { Versioning::Enabled };
                    bucket.change(BucketChange::Versioning(versioning)).unwrap();
                    continue;
                }
                1..=5 => (bucket.put(key, content), Some(content)),
                6 | 7 => (bucket.delete(key, None).unwrap(), None),
                _ => {
                    // Delete one specific version.
                    let (version, content) = if choice < versions.len() { versions.remove(choice) } else { continue };
                    prop_assert_eq!(bucket.delete(key, Some(version)), Ok(content.is_none().then_some(version)));
                    prop_assert_eq!(bucket.open(key, Some(version)), refused(BucketRefusal::NoSuchVersion));
                    continue;
                }
            };

            // Add the new version or delete marker to the model. A null version replaces the
            // previous one.
            prop_assert_eq!(new_version.is_some(), versioning != Versioning::Off);
            prop_assert_eq!(matches!(new_version, Some(ObjectVersion::Id(_))), versioning == Versioning::Enabled);
            let version = new_version.unwrap_or(ObjectVersion::Null);
            versions.retain(|(other, _)| *other != version);
            if new_version.is_some() || new_content.is_some() {
                versions.insert(0, (version, new_content));
            }
        }

        // Every version can be opened, and a key without a version opens the latest one.
        for (key, versions) in &model {
            for (position, (version, content)) in versions.iter().enumerate() {
                let summary = bucket.open(key, Some(*version)).unwrap().summary;
                prop_assert_eq!((summary.digests, summary.is_latest), (content.map(digests), position == 0));
            }
            let latest_version = bucket.open(key, None).ok().map(|object| object.summary.version);
            prop_assert_eq!(latest_version, versions.first().map(|(version, _)| *version));
        }

        for prefix in ["", "a", "a0/", "a0/c", "b/x-"] {
            for (delimiter, limit) in [("", 1), ("", 1000), ("/", 1), ("/", 3), ("-", 2), ("0/c", 1)] {
                for has_versions in [false, true] {
                    let keys = bucket.keys(prefix, delimiter, limit);
                    let items = list_items(&bucket, keys.clone(), has_versions);
                    prop_assert_eq!(items, expected_items(&model, &keys, has_versions), "{:?}", keys);
                }
            }
        }
        check_last_entries(&bucket.machine, 3);
    }
}

/// S3 shows only regular files with UTF-8 names, and explicitly created directories.
#[test]
fn only_regular_files_and_kept_directories_are_objects() {
    let mut bucket = Bucket::new();
    let key = bucket.key("d/e/");
    bucket
        .machine
        .once(PutDirectory { key, condition: Default::default(), extended: Default::default() })
        .unwrap();

    // Add a symbolic link, and a file whose name is not UTF-8.
    bucket.machine.signer = None;
    let link = NewInode::from(FileAttributes { file_type: FileType::Symlink, ..START.into() });
    bucket
        .machine
        .send(Commit::whole(CommitTarget::Path(path("pics/link"), link), Expect::Any, 1))
        .unwrap();
    bucket
        .machine
        .send(new_file_at(FileName::new(&b"pics/caf\xe9"[..]).unwrap().into(), Expect::Any, 1))
        .unwrap();

    // 212 is the first byte of the MD5 of empty content.
    assert_eq!(bucket.versions(), ["d/e/=212"]);
    assert_eq!(
        ["link", "d/", "d/e", "d/e/"].map(|key| bucket.open(key, None).is_ok()),
        [false, false, false, true]
    );

    assert_eq!([bucket.delete("link", None), bucket.delete("d/e/", None)], [Ok(None), Ok(None)]);
    assert!(bucket.versions().is_empty() && bucket.machine.stat("pics/link").is_ok());
}

#[test]
fn a_common_prefix_costs_the_same_however_many_keys_it_has() {
    let cost = |keys: usize| {
        let mut bucket = Bucket::new();
        bucket.machine.is_checked = false;
        for number in 0..keys {
            assert_eq!(bucket.put(&format!("a-{number}"), 1), None);
        }

        // With the delimiter `-`, all keys collapse into `a-`. Count the rows that this listing
        // reads.
        bucket.machine.state.touched.set(0);
        assert_eq!(list_items(&bucket, bucket.keys("", "-", 10), false).len(), 1);
        bucket.machine.state.touched.get()
    };

    assert_eq!(cost(20), cost(200));
}
