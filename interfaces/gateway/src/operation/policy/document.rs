//! Translates a bucket policy into grants, and a session policy into the scope of a key.
//!
//! Both can only allow access. A grant covers a whole directory, and a scope can also name single
//! objects. The only supported condition is the prefix of a listing. A policy that needs more is
//! refused as a whole, with `NotImplemented` and the name of the element. Invalid policies get
//! `MalformedPolicy`.

use super::action::{self, Action};
use dfs_core::limit::POLICY_GRANTS_MAX;
use dfs_core::types::name::FileName;
use dfs_core::wire::metadata::{
    ANONYMOUS, BucketName, KeyScope, PolicyGrant, Principal, Rights, ScopeEntry,
};
use s3s::{S3Result, s3_error};
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum size of a policy in bytes, as in Amazon S3.
const POLICY_BYTES_MAX: usize = 20 * 1024;

/// The `Condition` of a statement: values by operator, and then by condition key.
type Condition = BTreeMap<String, BTreeMap<String, Several<serde_json::Value>>>;

// `Document` and `Statement` are structs, so that a repeated element is an error. A map would keep
// only the last one, and could drop a `Deny`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct Document {
    version: Option<String>,
    #[serde(rename = "Id")]
    _id: Option<String>,
    statement: Several<Statement>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Statement {
    #[serde(rename = "Sid")]
    _sid: Option<String>,
    effect: String,
    principal: Option<Principals>,
    action: Option<Several<String>>,
    resource: Option<Several<String>>,
    condition: Option<Condition>,
    #[serde(flatten)]
    others: BTreeMap<String, IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Principals {
    Text(String),
    ByKind(BTreeMap<String, Several<String>>),
}

/// A JSON value that is either a list or a single item.
#[derive(Deserialize)]
#[serde(untagged)]
enum Several<T> {
    List(Vec<T>),
    One(T),
}

impl<T> Several<T> {
    fn items(&self) -> &[T] {
        match self {
            Several::List(items) => items,
            Several::One(item) => std::slice::from_ref(item),
        }
    }
}

/// What a policy is attached to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Attachment<'b> {
    /// The bucket with this name. Paths are relative to it.
    Bucket(&'b str),
    /// A temporary key. Paths begin with a bucket, and statements have no principal.
    Session,
}

/// The target of an action. Paths have the form of [`ScopeEntry::path`].
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Resource {
    /// The buckets at this path.
    Bucket(String),
    /// The objects at this path.
    Objects(String),
}

/// The actions that the statements allow one principal in one directory.
#[derive(Default)]
struct Allowance {
    actions: BTreeSet<Action>,
    /// True if `s3:*` applies to the bucket.
    has_all_on_bucket: bool,
    /// True if `s3:*` applies to the objects.
    has_all_on_objects: bool,
}

/// The allowed actions by path and principal.
type Allowances = BTreeMap<(String, Option<Principal>), Allowance>;

/// Whether a bucket has or had versioning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BucketKind {
    Versioned,
    Unversioned,
}

/// Returns the grants of a policy for this bucket.
pub(super) fn parse(text: &str, bucket: &str, kind: BucketKind) -> S3Result<Vec<PolicyGrant>> {
    let allowances = parse_allowances(text, Attachment::Bucket(bucket))?;

    let mut grants = Vec::new();
    for (entry, principal) in to_rights(&allowances, kind)? {
        let below = FileName::new(entry.path.trim_end_matches('/')).ok();
        grants.extend(principal.map(|principal| PolicyGrant {
            below,
            principal,
            rights: entry.rights,
        }));
    }
    Ok(grants)
}

/// Returns the scope that a session policy allows.
pub(crate) fn parse_session_policy(text: &str) -> S3Result<KeyScope> {
    let allowances = parse_allowances(text, Attachment::Session)?;
    // A scope has separate rights for versions, so it needs no stricter rule for them.
    let entries = to_rights(&allowances, BucketKind::Unversioned)?;

    let scope = KeyScope(entries.into_iter().map(|(entry, _)| entry).collect());
    scope.check().map_err(|cause| s3_error!(MalformedPolicy, "{cause}"))?;
    Ok(scope)
}

fn parse_allowances(text: &str, attachment: Attachment<'_>) -> S3Result<Allowances> {
    if text.len() > POLICY_BYTES_MAX {
        return Err(s3_error!(
            MalformedPolicy,
            "a policy must not exceed {POLICY_BYTES_MAX} bytes"
        ));
    }

    let document: Document = serde_json::from_str(text)
        .map_err(|cause| s3_error!(MalformedPolicy, "the policy is invalid: {cause}"))?;
    if !matches!(document.version.as_deref(), None | Some("2008-10-17" | "2012-10-17")) {
        return Err(s3_error!(MalformedPolicy, "a policy's Version must be 2012-10-17"));
    }
    if document.statement.items().is_empty() {
        return Err(s3_error!(MalformedPolicy, "the policy has no statement"));
    }

    let mut allowances = Allowances::new();
    for statement in document.statement.items() {
        add_statement(statement, attachment, &mut allowances)?;
    }
    Ok(allowances)
}

/// Converts the allowed actions into the rights of each principal at each path.
fn to_rights(
    allowances: &Allowances,
    kind: BucketKind,
) -> S3Result<Vec<(ScopeEntry, Option<Principal>)>> {
    let mut entries = Vec::new();
    for ((path, principal), allowance) in allowances {
        // Include the actions that the principal inherits from parent directories.
        let mut actions: BTreeSet<Action> = BTreeSet::new();
        for ((other_path, other_principal), other_allowance) in allowances {
            let is_inherited = ScopeEntry::new(other_path, Rights::NONE).covers(path.as_bytes());
            if other_principal == principal && is_inherited {
                actions.extend(&other_allowance.actions);
            }
        }

        // `s3:*` on both the bucket and its objects gives all rights, including `manage`.
        let entry = if allowance.has_all_on_bucket && allowance.has_all_on_objects {
            ScopeEntry::new(path, Rights::ALL)
        } else {
            let rights = action::rights(&actions, kind == BucketKind::Versioned)?;
            ScopeEntry {
                path: path.clone(),
                rights,
                version_rights: action::version_rights(&actions),
            }
        };
        if !entry.rights.is_empty() {
            entries.push((entry, principal.clone()));
        }
    }

    Ok(entries)
}

/// Refuses a statement unless it is an `Allow` with only supported elements.
fn check_elements(statement: &Statement) -> S3Result<()> {
    let unknown_element = statement.others.keys().next().map(String::as_str);
    match (statement.effect.as_str(), unknown_element) {
        ("Allow", None) => Ok(()),
        ("Allow", Some("NotPrincipal")) => {
            Err(s3_error!(MalformedPolicy, "Allow cannot have a NotPrincipal"))
        }
        ("Allow", Some(element @ ("NotAction" | "NotResource"))) => {
            Err(s3_error!(NotImplemented, "{element} is not supported in a policy"))
        }
        ("Allow", Some(element)) => {
            Err(s3_error!(MalformedPolicy, "unknown element {element:?} in a statement"))
        }
        ("Deny", _) => Err(s3_error!(NotImplemented, "Deny is not supported in a policy")),
        _ => Err(s3_error!(MalformedPolicy, "a statement's Effect must be Allow or Deny")),
    }
}

/// Validates a statement, and adds the actions that it allows to `allowances`.
fn add_statement(
    statement: &Statement,
    attachment: Attachment<'_>,
    allowances: &mut Allowances,
) -> S3Result<()> {
    check_elements(statement)?;
    let (Some(action_patterns), Some(resource_names)) = (&statement.action, &statement.resource)
    else {
        return Err(s3_error!(MalformedPolicy, "a statement needs an Action and a Resource"));
    };

    let principals: Vec<Option<Principal>> = match (attachment, &statement.principal) {
        (Attachment::Bucket(_), Some(principals)) => {
            parse_principals(principals)?.into_iter().map(Some).collect()
        }
        (Attachment::Session, None) => vec![None],
        (Attachment::Bucket(_), None) => {
            return Err(s3_error!(MalformedPolicy, "a statement needs a Principal"));
        }
        (Attachment::Session, Some(_)) => {
            return Err(s3_error!(MalformedPolicy, "a session policy cannot have a Principal"));
        }
    };

    let mut resources = BTreeSet::new();
    for name in resource_names.items() {
        resources.extend(parse_resource(name, attachment)?);
    }
    let actions = parse_actions(action_patterns.items(), &resources)?;

    // `s3:*` grants all rights if it covers both the bucket and its objects.
    let is_wildcard = |pattern: &String| pattern == "*" || pattern.eq_ignore_ascii_case("s3:*");
    let mut allows_all_actions = action_patterns.items().iter().any(is_wildcard);
    if let Some(condition) = &statement.condition {
        resources =
            listed_resources(condition, &resources, &actions, attachment).ok_or_else(|| {
                s3_error!(
                    NotImplemented,
                    "Condition is not supported in a policy, except for the s3:prefix of a listing"
                )
            })?;
        allows_all_actions = false;
    }

    // Give each principal the actions that apply to each resource.
    for resource in &resources {
        let (Resource::Bucket(path) | Resource::Objects(path)) = resource;
        let is_bucket = matches!(resource, Resource::Bucket(_));
        for principal in &principals {
            let allowance = allowances.entry((path.clone(), principal.clone())).or_default();
            allowance.actions.extend(actions.iter().filter(|action| applies(**action, resource)));
            allowance.has_all_on_bucket |= allows_all_actions && is_bucket;
            allowance.has_all_on_objects |= allows_all_actions && !is_bucket;
            check_count(allowances)?;
        }
    }

    Ok(())
}

/// Applies an `s3:prefix` condition, which moves the listing actions from buckets to directories.
///
/// Returns `None` for any other condition, action or resource.
fn listed_resources(
    condition: &Condition,
    resources: &BTreeSet<Resource>,
    actions: &BTreeSet<Action>,
    attachment: Attachment<'_>,
) -> Option<BTreeSet<Resource>> {
    let directories = listed_directories(condition)?;
    if !actions.iter().all(|action| action.is_about_bucket()) {
        return None;
    }

    let mut listed = BTreeSet::new();
    for resource in resources {
        let Resource::Bucket(bucket) = resource else { return None };
        // A scope cannot name the same directory in all buckets.
        let is_any_bucket = attachment == Attachment::Session && bucket.is_empty();
        if is_any_bucket || listed.len() > POLICY_GRANTS_MAX {
            return None;
        }
        listed.extend(directories.iter().map(|path| Resource::Bucket(format!("{bucket}{path}"))));
    }
    Some(listed)
}

/// Expands action patterns. Each pattern must apply to at least one of the resources.
fn parse_actions(
    patterns: &[String],
    resources: &BTreeSet<Resource>,
) -> S3Result<BTreeSet<Action>> {
    let mut actions = BTreeSet::new();
    for pattern in patterns {
        let matches = Action::named(pattern)?;
        if !matches.iter().any(|action| resources.iter().any(|resource| applies(*action, resource)))
        {
            return Err(s3_error!(
                MalformedPolicy,
                "the action {pattern:?} does not apply to any resource in its statement"
            ));
        }
        actions.extend(matches);
    }

    Ok(actions)
}

/// Fails if a policy needs more grants than the limit allows.
fn check_count(allowances: &Allowances) -> S3Result<()> {
    if allowances.len() > POLICY_GRANTS_MAX {
        return Err(s3_error!(
            MalformedPolicy,
            "a policy can expand to at most {POLICY_GRANTS_MAX} grants"
        ));
    }
    Ok(())
}

/// Returns the directories that an `s3:prefix` condition allows to be listed.
///
/// The empty path is the whole bucket. Returns `None` for any other kind of condition.
fn listed_directories(condition: &Condition) -> Option<Vec<String>> {
    // Accept only `{"StringLike" or "StringEquals": {"s3:prefix": [prefixes]}}`.
    let (operator, keys) = condition.first_key_value()?;
    let is_single_test = condition.len() == 1 && keys.len() == 1;
    let allows_wildcard = operator == "StringLike";
    let is_supported = is_single_test && (allows_wildcard || operator == "StringEquals");
    if !is_supported {
        return None;
    }

    let mut directories = Vec::new();
    for value in keys.get("s3:prefix")?.items() {
        let directory = match value.as_str()? {
            "" => String::new(),
            "*" if allows_wildcard => String::new(),
            prefix if allows_wildcard => directory_of(prefix.trim_suffix('*'))?,
            prefix => directory_of(prefix)?,
        };
        directories.push(directory);
    }

    Some(directories)
}

/// Returns the directory that a key prefix names, with a trailing slash.
///
/// The prefix may lack that slash, because the MinIO client `mc` writes `logs` for `logs/`.
fn directory_of(prefix: &str) -> Option<String> {
    Some(format!("{}/", literal_name(prefix.trim_suffix('/'))?))
}

/// Returns `text` if it is a valid name without wildcards or variables.
fn literal_name(text: &str) -> Option<&str> {
    let is_pattern = text.contains(['*', '?']) || text.contains("${");
    (!is_pattern && FileName::new(text).is_ok()).then_some(text)
}

/// Returns true for a bucket action on a bucket, or an object action on objects.
fn applies(action: Action, resource: &Resource) -> bool {
    action.is_about_bucket() == matches!(resource, Resource::Bucket(_))
}

/// Parses a policy's `Principal` element: `"*"`, or a map such as `{"AWS": [names]}`.
fn parse_principals(principals: &Principals) -> S3Result<BTreeSet<Principal>> {
    match principals {
        Principals::Text(text) if text == "*" => Ok([parse_principal("AWS", text)?].into()),
        Principals::ByKind(kinds) if !kinds.is_empty() => kinds
            .iter()
            .flat_map(|(kind, names)| names.items().iter().map(|name| parse_principal(kind, name)))
            .collect(),
        _ => Err(s3_error!(
            MalformedPolicy,
            "a Principal must be \"*\", or an object with the element AWS"
        )),
    }
}

/// Parses one principal of a policy: `*`, a user name, or the ARN of a user or group.
///
/// `kind` is the key under which the policy lists it, such as `AWS`.
fn parse_principal(kind: &str, text: &str) -> S3Result<Principal> {
    let arn_parts = text.strip_prefix("arn:aws:iam:::").and_then(|rest| rest.split_once('/'));
    let principal = match (kind, arn_parts) {
        ("AWS", None) if text == "*" => Some(Principal::Group(ANONYMOUS.to_owned())),
        ("AWS", Some(("user", user))) => Some(Principal::User(user.to_owned())),
        ("AWS", Some(("group", group))) => Some(Principal::Group(group.to_owned())),
        ("AWS" | "CanonicalUser", None) => Some(Principal::User(text.to_owned())),
        _ => None,
    };

    principal.filter(|principal| Principal::is_name(principal.name())).ok_or_else(|| {
        s3_error!(
            NotImplemented,
            "the principal {text:?} is not supported; use *, arn:aws:iam:::user/NAME or \
             arn:aws:iam:::group/NAME"
        )
    })
}

/// Parses a resource ARN, which must cover whole buckets or directories, or in a session one object.
fn parse_resource(text: &str, attachment: Attachment<'_>) -> S3Result<Vec<Resource>> {
    let path =
        if text == "*" { text } else { text.strip_prefix("arn:aws:s3:::").unwrap_or_default() };
    let (bucket, keys) = match path.split_once('/') {
        Some((bucket, keys)) => (bucket, Some(keys)),
        None => (path, None),
    };

    let unsupported = || {
        s3_error!(
            NotImplemented,
            "the resource {text:?} is not supported; it must be a whole directory, such as logs/*"
        )
    };
    let top = match attachment {
        _ if bucket == "*" => String::new(),
        Attachment::Bucket(own_bucket) if own_bucket == bucket => String::new(),
        Attachment::Bucket(_) => {
            return Err(s3_error!(MalformedPolicy, "the resource {text:?} is not in this bucket"));
        }
        Attachment::Session => {
            format!("{}/", bucket.parse::<BucketName>().map_err(|_| unsupported())?)
        }
    };

    let below = match keys {
        // A lone `*` covers the buckets and all their objects.
        None if bucket == "*" => {
            return Ok(vec![Resource::Bucket(top.clone()), Resource::Objects(top)]);
        }
        None => return Ok(vec![Resource::Bucket(top)]),
        Some("*") => Some(String::new()),
        // A `*` also matches slashes, so `*/logs/*` would mean `logs` at any depth.
        Some(_) if bucket == "*" => None,
        Some(keys) => match keys.strip_suffix('*') {
            Some(prefix) => directory_of(prefix),
            None => {
                literal_name(keys).filter(|_| attachment == Attachment::Session).map(str::to_owned)
            }
        },
    };
    Ok(vec![Resource::Objects(top + &below.ok_or_else(unsupported)?)])
}

#[cfg(test)]
mod tests {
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
            (
                &["s3:Get*", "s3:List*", "s3:Put*", "s3:Delete*"],
                &["*"],
                "/ user bob list,read,write",
            ),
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
            check(
                json!([allow(put, &["b/*"]), allow(delete, &["b/tmp/*"])]),
                BucketKind::Unversioned
            ),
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
        assert_eq!(
            check(allow(&["s3:GetObject"], &["b/*"]), BucketKind::Versioned),
            "NotImplemented"
        );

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
        for resource in
            ["b/key", "b/st*rt*", "b/*/x/*", "*/x/*", "b/${aws:username}/*", "b/../*", "b/"]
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
}
