use super::*;
use serde_json::{Value, json};

/// Parses policy statements for the bucket `b`, and returns the grants as text, or the error
/// code.
fn check(statements: Value, kind: BucketKind) -> String {
    let show = |grant: &PolicyGrant| {
        let directory = grant.below.as_ref().map_or("/".to_owned(), ToString::to_string);
        format!("{} {} {}", directory, grant.principal, grant.rights)
    };

    match parse(&json!({ "Statement": statements }).to_string(), "b", kind) {
        Ok(grants) => grants.iter().map(show).collect::<Vec<_>>().join("; "),
        Err(error) => error.code().as_str().to_owned(),
    }
}

/// Builds a policy statement that allows the user `bob` these actions on these resources.
fn allow(actions: &[&str], resources: &[&str]) -> Value {
    let resources: Vec<String> =
        resources.iter().map(|resource| format!("arn:aws:s3:::{resource}")).collect();
    json!({ "Effect": "Allow", "Principal": { "AWS": "bob" }, "Action": actions, "Resource": resources })
}

#[test]
fn statements_become_grants_on_directories() {
    // Each policy allows the user `bob` some actions in the bucket `b`. Each expected grant
    // reads "directory principal rights".
    for (actions, resources, expected) in [
        (&["s3:GetObject"][..], &["b/*"][..], "/ user bob read"),
        (&["s3:listbucket", "s3:GetBucketLocation"], &["b", "b/*"], "/ user bob list"),
        (&["s3:PutObject", "s3:Delete*"], &["b/in/x/*"], "in/x user bob write"),
        (&["s3:*"], &["b/*"], "/ user bob read,write"),
        (&["s3:*"], &["b", "b/in/*"], "/ user bob list; in user bob list,read,write"),
        (&["s3:*"], &["b", "b/*"], "/ user bob list,read,write,manage"),
        (&["s3:Get*", "s3:List*", "s3:Put*", "s3:Delete*"], &["*"], "/ user bob list,read,write"),
    ] {
        assert_eq!(
            check(allow(actions, resources), BucketKind::Unversioned),
            expected,
            "{actions:?} {resources:?}"
        );
    }
}

/// A policy is refused if it lists only some of the actions that a right would allow.
///
/// For example, `write` needs both PutObject and DeleteObject on the same directory.
#[test]
fn a_right_needs_all_of_its_main_actions_on_the_same_directory() {
    let put = &["s3:PutObject"];
    let delete = &["s3:DeleteObject"];

    // `allow` builds a statement for `bob`, and `check` returns the resulting grant or the
    // error code. Only the third policy allows both actions on the whole bucket `b`.
    assert_eq!(check(allow(put, &["b/*"]), BucketKind::Unversioned), "NotImplemented");
    assert_eq!(
        check(json!([allow(put, &["b/*"]), allow(delete, &["b/tmp/*"])]), BucketKind::Unversioned),
        "NotImplemented"
    );
    assert_eq!(
        check(json!([allow(put, &["b/*"]), allow(delete, &["b/*"])]), BucketKind::Unversioned),
        "/ user bob write"
    );

    // A versioned bucket also needs DeleteObjectVersion to write, and GetObjectVersion to read.
    assert_eq!(
        check(json!([allow(put, &["b/*"]), allow(delete, &["b/*"])]), BucketKind::Versioned),
        "NotImplemented"
    );
    assert_eq!(check(allow(&["s3:GetObject"], &["b/*"]), BucketKind::Versioned), "NotImplemented");

    // Reading tags is part of `read`, which also needs GetObject.
    assert_eq!(
        check(allow(&["s3:GetObjectTagging"], &["b/*"]), BucketKind::Unversioned),
        "NotImplemented"
    );
}

/// A policy is refused if it cannot be expressed as grants on directories of its bucket, `b`.
#[test]
fn what_no_grant_can_say_is_refused() {
    // Resources that are not a whole directory.
    for resource in ["b/key", "b/st*rt*", "b/*/x/*", "*/x/*", "b/${aws:username}/*", "b/../*", "b/"]
    {
        assert_eq!(
            check(allow(&["s3:GetObject"], &[resource]), BucketKind::Unversioned),
            "NotImplemented",
            "{resource}"
        );
    }

    // Resources that include no object of this bucket.
    for resource in ["other/*", "b"] {
        assert_eq!(
            check(allow(&["s3:GetObject"], &[resource]), BucketKind::Unversioned),
            "MalformedPolicy",
            "{resource}"
        );
    }

    // Unsupported elements in an otherwise valid statement.
    for (element, value) in [
        ("Effect", json!("Deny")),
        ("Condition", json!({ "Bool": { "aws:SecureTransport": "true" } })),
        ("NotResource", json!("arn:aws:s3:::b/secret/*")),
        ("Action", json!("s3:PutBucketPolicy")),
        ("Principal", json!({ "AWS": "arn:aws:iam::123456789012:user/bob" })),
        ("Principal", json!({ "Service": "bob" })),
    ] {
        let mut statement = allow(&["s3:GetObject"], &["b/*"]);
        statement[element] = value;
        assert_eq!(check(statement, BucketKind::Unversioned), "NotImplemented", "{element}");
    }
}

/// A statement with two `Effect` keys is refused. Keeping only the last would turn `Deny` into
/// `Allow`.
#[test]
fn a_repeated_element_cannot_hide_a_deny() {
    let text = r#"{"Statement": {"Effect": "Deny", "Effect": "Allow", "Principal": "*", "Action": "*", "Resource": "*"}}"#;
    let bucket = "b";
    assert_eq!(
        parse(text, bucket, BucketKind::Unversioned).unwrap_err().code().as_str(),
        "MalformedPolicy"
    );
}
