//! Tests listings of objects and of their versions.

use dfs_tests::s3::{Response, S3};
use std::collections::BTreeSet;

/// Returns the keys and the common prefixes of a page, in order.
fn items(page: &Response) -> Vec<String> {
    let text = page.text();
    let prefixes =
        text.split("<CommonPrefixes><Prefix>").skip(1).filter_map(|rest| rest.split('<').next());
    let mut items: Vec<String> = prefixes.map(str::to_owned).chain(page.values("Key")).collect();
    items.sort();
    items
}

#[test]
fn pages_of_any_size_join_to_the_sorted_keys_for_any_prefix_and_delimiter() {
    let s3 = S3::shared();
    let bucket = &s3.bucket("in-pages");
    // `-` and `.` sort before the slash, and `0` after it. So this is not the order of a walk
    // through the directories.
    let keys = ["a-b", "a.b/c", "a/", "a/b-c", "a/b/c", "a/b/d", "a/c", "a0", "b/a/a", "ü"];
    for key in keys {
        s3.put(&format!("/{bucket}/{key}")).send().succeeds();
    }

    for (prefix, delimiter) in [
        ("", ""),
        ("", "/"),
        ("a", "/"),
        ("a/", "/"),
        ("a/b", "/"),
        ("", "b"),
        ("a", "b/"),
        ("/", ""),
    ] {
        // A key with the delimiter after the prefix is listed as its common prefix.
        let shorten = |rest: &str| match rest.find(delimiter) {
            Some(position) if !delimiter.is_empty() => {
                format!("{prefix}{}{delimiter}", &rest[..position])
            }
            _ => format!("{prefix}{rest}"),
        };
        let expected: BTreeSet<String> =
            keys.iter().filter_map(|key| key.strip_prefix(prefix)).map(shorten).collect();

        // Page through ListObjects, ListObjectsV2 and ListObjectVersions.
        for (version, parameter, element, page_size) in [
            ("", "marker", "NextMarker", 1),
            ("list-type=2&", "continuation-token", "NextContinuationToken", 2),
            ("versions&", "key-marker", "NextKeyMarker", 3),
        ] {
            let query =
                format!("{version}prefix={prefix}&delimiter={delimiter}&max-keys={page_size}");
            let mut all_items = Vec::new();
            let mut next_marker = Some(String::new());
            while let Some(marker) = next_marker {
                let page =
                    s3.get(&format!("/{bucket}?{query}&{parameter}={marker}")).send().succeeds();
                next_marker = page.values(element).pop();
                assert_eq!(page.value("IsTruncated"), next_marker.is_some().to_string(), "{query}");
                assert!(items(&page).len() == page_size || next_marker.is_none(), "{query}");
                all_items.extend(items(&page));
                assert!(all_items.len() <= expected.len(), "{query}: {all_items:?}");
            }

            assert_eq!(all_items, expected.iter().cloned().collect::<Vec<_>>(), "{query}");
        }
    }

    assert_eq!(items(&s3.get(&format!("/{bucket}?list-type=2&start-after=a/c")).send()), keys[7..]);
    assert_eq!(s3.get(&format!("/{bucket}?max-keys=0")).send().value("IsTruncated"), "false");
    for invalid in ["max-keys=-1", "encoding-type=hex", "list-type=2&continuation-token=!"] {
        s3.get(&format!("/{bucket}?{invalid}")).send().fails(400, "InvalidArgument");
    }
}

#[test]
fn a_key_that_xml_cannot_have_is_listed_only_with_an_encoding() {
    let s3 = S3::shared();
    let bucket = &s3.bucket("odd-keys");
    for key in ["a b+c/<&>\r", "bell\x07"] {
        s3.cluster.put(&format!("{bucket}/{key}"), b"x");
    }

    let list = |query: &str| s3.get(&format!("/{bucket}?list-type=2&{query}")).send();
    assert_eq!(
        list("encoding-type=url").succeeds().values("Key"),
        ["a%20b%2Bc/%3C%26%3E%0D", "bell%07"]
    );
    assert!(list("prefix=a").succeeds().text().contains("<Key>a b+c/&lt;&amp;&gt;&#13;</Key>"));
    // XML cannot represent the control character 0x07, not even in the error message.
    assert!(!list("prefix=b").fails(400, "InvalidArgument").body.contains(&7));
}

#[test]
fn a_page_of_versions_can_end_between_two_versions_of_a_key() {
    let s3 = S3::shared();
    let bucket = &s3.bucket("version-pages");
    let a = &format!("/{bucket}/a");
    let b = &format!("/{bucket}/b");
    s3.put(a).send().succeeds();
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    s3.put(&format!("/{bucket}?versioning")).body(versioning).send().succeeds();

    let id =
        |response: Response| response.succeeds().header("x-amz-version-id").unwrap().to_owned();
    let second = id(s3.put(a).send());
    let marker = id(s3.delete(a).send());
    let other = id(s3.put(b).send());

    // Read one version per page. The version from before versioning was enabled has the id `null`.
    let mut query = String::new();
    for (version, is_latest) in
        [(&*marker, true), (&second, false), ("null", false), (&other, true)]
    {
        let page = s3.get(&format!("/{bucket}?versions&max-keys=1{query}")).send().succeeds();
        assert_eq!(
            ["VersionId", "IsLatest"].map(|name| page.value(name)),
            [version, &is_latest.to_string()]
        );
        assert_eq!(page.text().contains("<DeleteMarker>"), version == marker);

        let key = page.values("NextKeyMarker").concat();
        let id = page.values("NextVersionIdMarker").concat();
        assert_eq!(key.is_empty(), version == other);
        query = format!("&key-marker={key}&version-id-marker={id}");
    }
    assert_eq!(s3.get(&format!("/{bucket}")).send().succeeds().values("Key"), ["b"]);
}
