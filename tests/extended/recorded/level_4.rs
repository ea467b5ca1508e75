//! The differences between the answers of release 0.4.0 and today's, which the changelog announces.
//!
//! They never add a right, and hold both before and after `upgrade finalize`. All other
//! answers must stay as they are, so nobody has more rights than before.

use super::question::{Answer, Question, remove_fields};
use serde_json::{Value, json};

/// A grant that shrinks in both rounds. `#` stands for the round's number.
struct NarrowedGrant {
    directory: &'static str,
    name: &'static str,
    keeps: &'static [&'static str],
}

const fn grant(
    directory: &'static str,
    name: &'static str,
    keeps: &'static [&'static str],
) -> NarrowedGrant {
    NarrowedGrant { directory, name, keeps }
}

const NARROWED_GRANTS: [NarrowedGrant; 8] = [
    // These come from policies.
    grant("acl-#/dir", "anonymous", &["read-current"]),
    grant("acl-#/dir", "nobody-#", &["write-current"]),
    grant("blocked-#/dir", "anonymous", &["read-current"]),
    grant("locked-#", "carol-#", &["write-current", "write-history"]),
    grant("policy-#", "bob-#", &["write-current", "write-history"]),
    // These come from ACLs and from a command.
    grant("blocked-#", "anonymous", &["list-current", "read-current"]),
    grant("public-#", "anonymous", &["list-current", "read-current"]),
    grant("versions-#/dir", "anonymous", &["list-current", "read-current"]),
];

/// The beginnings of the requests that are now refused, with their keys.
const REFUSED_REQUESTS: [(&str, &[&str]); 9] = [
    ("GET /acl-#/dir/object?versionId", &["anonymous"]),
    ("DELETE /acl-#/dir/absent?versionId", &["nobody-#"]),
    ("PUT /locked-#/held?legal-hold", &["carol-#"]),
    ("GET /public-#?versions", &["anonymous", "bob-#", "carol-#", "dave-#", "nobody-#"]),
    (
        "GET /public-#/dir/object?versionId",
        &["anonymous", "bob-#", "carol-#", "dave-#", "nobody-#"],
    ),
    ("GET /versions-#?versions", &["anonymous", "dave-#", "nobody-#"]),
    ("GET /versions-#/dir/object?versionId", &["anonymous", "dave-#", "nobody-#"]),
    // These have a condition on the ETag, which now needs `read`.
    ("DELETE /policy-#/top", &["bob-#"]),
    ("DELETE /locked-#/top", &["carol-#"]),
];

/// Returns a text for each round.
fn in_rounds(text: &str) -> [String; 2] {
    ["1", "2"].map(|round| text.replace('#', round))
}

/// Turns an answer of release 0.4.0 into the one that this build must give.
pub fn adjust(answer: &mut Answer) {
    match &answer.question {
        Question::Access { key, method, target, .. } => {
            let request = format!("{method} {target}");
            let is_refused = REFUSED_REQUESTS.iter().any(|(beginning, keys)| {
                in_rounds(beginning).iter().any(|beginning| request.starts_with(beginning))
                    && keys.iter().any(|name| in_rounds(name).contains(key))
            });
            if is_refused {
                assert_ne!(answer.value, 403, "{key} could never {request}");
                answer.value = json!(403);
            }
        }
        Question::Get { target, .. } if in_rounds("/acl-#?acl").contains(target) => {
            spell_out_acl(&mut answer.value["elements"]);
        }
        Question::GrowingList(line) if line == "certs list" => {
            answer.value.as_array_mut().unwrap().iter_mut().for_each(omit_narrowed_rights);
        }
        _ => add_exact_rights(&mut answer.value),
    }
}

/// Removes the rights from a credential whose grant shrinks. They change only when it is finalized.
fn omit_narrowed_rights(credential: &mut Value) {
    let owner = credential["owner"].as_str().unwrap_or_default();
    let is_narrowed = NARROWED_GRANTS.iter().any(|grant| {
        in_rounds(grant.directory).iter().any(|directory| credential["id"] == *directory)
            && in_rounds(grant.name).iter().any(|name| owner.ends_with(name))
    });
    if is_narrowed {
        remove_fields(credential, &["rights"]);
    }
}

/// Adds the custom permissions that show what `READ` and `WRITE` no longer stand for.
fn spell_out_acl(elements: &mut Value) {
    let mut repeat = |element: &str, index: usize| {
        let values = elements[element].as_array_mut().unwrap();
        values.insert(index, values[index].clone());
    };

    // The first group has one more permission, and the second user has two.
    repeat("URI", 0);
    for element in ["ID", "ID", "DisplayName", "DisplayName"] {
        repeat(element, 1);
    }

    let permissions = "READ DFS_READ FULL_CONTROL FULL_CONTROL WRITE DFS_WRITE_HISTORY DFS_LOCK";
    elements["Permission"] = permissions.split(' ').collect();
}

/// Adds `exact_rights` to the grants at any depth. Those that do not shrink keep their broad rights.
fn add_exact_rights(value: &mut Value) {
    let is = |field: &str, text| in_rounds(text).iter().any(|text| value[field] == *text);
    let is_grant = (is("kind", "user") || is("kind", "group")) && value["rights"].is_array();
    let mut grants = NARROWED_GRANTS.iter();
    let narrowed = grants.find(|grant| is("directory", grant.directory) && is("name", grant.name));

    match value {
        Value::Object(fields) if is_grant => {
            let rights = narrowed.map_or(fields["rights"].clone(), |grant| json!(grant.keeps));
            fields.insert("exact_rights".to_owned(), rights);
        }
        Value::Object(fields) => fields.values_mut().for_each(add_exact_rights),
        Value::Array(items) => items.iter_mut().for_each(add_exact_rights),
        _ => {}
    }
}

/// Checks that `upgrade status` lists exactly the grants of the plain cluster that shrink.
pub fn check_status(status: &Value) {
    let describe =
        |directory: &str, name: &str, keeps: &Value| format!("{directory} {name} {keeps}");

    let mut listed = Vec::new();
    for grant in status["narrowed_grants"].as_array().unwrap() {
        let text = |field| grant[field].as_str().unwrap();
        listed.push(describe(text("directory"), text("name"), &grant["keeps"]));
    }

    let mut expected = Vec::new();
    for NarrowedGrant { directory, name, keeps } in NARROWED_GRANTS {
        expected.extend(in_rounds(&describe(directory, name, &json!(keeps))));
    }

    listed.sort();
    expected.sort();
    assert_eq!(listed, expected);
}
