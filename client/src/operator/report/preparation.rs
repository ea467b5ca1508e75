//! The report of `mirror prepare`.
//!
//! The source chose much of its text, so names are escaped, and free text is also quoted.

use super::moment::utc;
use crate::admin::mirror::Preparation;
use dfs_core::transfer::mirror::preparation::{PreparationFacts, PreparationStep, SetupAction};
use dfs_core::types::id::InodeId;
use dfs_core::wire::metadata::{
    BucketChange, LifecycleRule, Locking, ObjectExpiry, SetupItem, SetupKey, Versioning,
};
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeSet;

/// How the users, groups, grants, quotas and buckets of a target differ from its source's.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct PreparationReport {
    /// False if the mirror has recorded only a part of the source's setup.
    pub is_complete: bool,
    /// The changes, in order.
    pub changes: Vec<PreparedChange>,
    /// What cannot be changed at this site.
    pub refused: Vec<RefusedChange>,
    /// Settings that exist only at this site. They are kept.
    pub only_here: Vec<String>,
    /// This site's existing users that are treated as the source's users with the same names.
    pub matched_users: Vec<String>,
    /// The source's users that have no client file for this site.
    pub users_without_client_file: Vec<String>,
    /// The users that have access keys at the source, but none at this site.
    pub users_without_access_key: Vec<String>,
    /// Settings that neither the mirror nor this command can copy.
    pub not_copied: Vec<&'static str>,
}

/// One change of `mirror prepare`.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct PreparedChange {
    /// `add`, `change`, `restore`, `withdraw`, `disable` or `enable`.
    pub action: &'static str,
    /// `user`, `membership`, `home`, `grant`, `quota` or `bucket`.
    pub kind: &'static str,
    /// What is changed.
    pub description: String,
    /// Why the change needs special care.
    pub warning: Option<String>,
    /// True if the change was made.
    pub is_done: bool,
    /// Why the change failed.
    pub error: Option<String>,
}

/// A difference that `mirror prepare` refuses to remove.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct RefusedChange {
    /// What differs.
    pub description: String,
    /// Why it is refused.
    pub reason: String,
}

const NOT_COPIED: [&str; 5] = [
    "client files",
    "access key secrets",
    "older versions, retention periods and legal holds",
    "administrators, snapshotters and observers, and permissions for new buckets and object lock",
    "encryption at rest, redundancy, snapshot schedules, and the quotas and buckets above the tree",
];

impl From<&Preparation> for PreparationReport {
    fn from(Preparation { facts, plan, .. }: &Preparation) -> PreparationReport {
        let source_keys: BTreeSet<SetupKey> = facts.source.iter().map(SetupItem::key).collect();
        let own_keys: BTreeSet<SetupKey> = facts.target.iter().map(SetupItem::key).collect();
        let refused_keys: BTreeSet<SetupKey> =
            plan.refused.iter().map(|(item, _)| item.key()).collect();

        let mut users_without_client_file = Vec::new();
        let mut users_without_access_key = Vec::new();
        for key in &source_keys {
            match key {
                // A key for a refused name would give the source's user somebody else's rights.
                // A disabled user needs none.
                SetupKey::User(user) | SetupKey::AccessKeys(user)
                    if refused_keys.contains(&SetupKey::User(user.clone()))
                        || source_keys.contains(&SetupKey::Disabled(user.clone())) => {}
                SetupKey::User(user) if !facts.certified_names.contains(user) => {
                    users_without_client_file.push(user.clone());
                }
                SetupKey::AccessKeys(user) if !own_keys.contains(key) => {
                    users_without_access_key.push(user.clone());
                }
                _ => {}
            }
        }

        let refused = plan.refused.iter().map(|(item, conflict)| RefusedChange {
            description: describe(item, facts),
            reason: conflict.to_string(),
        });
        PreparationReport {
            is_complete: facts.is_complete,
            changes: plan.steps.iter().map(|step| PreparedChange::new(step, facts)).collect(),
            refused: refused.collect(),
            only_here: plan.only_here.iter().map(|item| describe(item, facts)).collect(),
            matched_users: plan.matched_users.iter().cloned().collect(),
            users_without_client_file,
            users_without_access_key,
            not_copied: NOT_COPIED.to_vec(),
        }
    }
}

impl PreparedChange {
    fn new(step: &PreparationStep, facts: &PreparationFacts) -> PreparedChange {
        let text = describe(&step.item, facts);
        let (action, mut description) = match (&step.action, &step.item) {
            (SetupAction::Withdraw, SetupItem::Disabled { user }) => {
                ("enable", format!("user {user}"))
            }
            (_, SetupItem::Disabled { user }) => ("disable", format!("user {user}")),
            (SetupAction::Add, _) => ("add", text),
            (SetupAction::Replace(old_item), _) => {
                ("change", format!("{text} (replaces {})", describe(old_item, facts)))
            }
            (SetupAction::Restore, _) => ("restore", text),
            (SetupAction::Withdraw, _) => ("withdraw", text),
        };
        if step.is_shared {
            description.push_str(" (also for other mirrors of this source)");
        }

        let kind = match step.item {
            SetupItem::User { .. } | SetupItem::Disabled { .. } | SetupItem::AccessKeys { .. } => {
                "user"
            }
            SetupItem::Membership { .. } => "membership",
            SetupItem::Home { .. } => "home",
            SetupItem::Grant { .. } | SetupItem::InheritedGrant { .. } => "grant",
            SetupItem::Quota { .. } | SetupItem::UserQuota { .. } => "quota",
            SetupItem::Bucket { .. } | SetupItem::BucketSetting { .. } => "bucket",
        };

        PreparedChange {
            action,
            kind,
            description,
            warning: step.warning().map(|warning| warning.to_string()),
            is_done: false,
            error: None,
        }
    }
}

/// Escapes the invisible characters that are not control characters, such as those that reverse
/// the direction of text.
fn visible(name: &impl ToString) -> String {
    name.to_string().escape_debug().to_string()
}

fn describe(item: &SetupItem, facts: &PreparationFacts) -> String {
    let path = |directory: &InodeId| match facts.paths.get(directory) {
        Some(path) => visible(&path.or_root()),
        None => format!("#{directory}"),
    };

    match item {
        SetupItem::User { user, owner: None } => format!("user {user}"),
        SetupItem::User { user, owner: Some(owner) } => {
            format!("user {user} with uid {} and gid {}", owner.user, owner.group)
        }
        SetupItem::Disabled { user } => format!("disabling of user {user}"),
        SetupItem::UserQuota { user, quota } => format!("quota of {quota} for user {user}"),
        SetupItem::AccessKeys { user } => format!("access keys of user {user}"),
        SetupItem::Membership { user, group } => format!("membership of {user} in group {group}"),
        SetupItem::Home { user, directory } => format!("home of {user} at {}", path(directory)),
        SetupItem::Grant { directory, principal, rights }
        | SetupItem::InheritedGrant { directory, principal, rights } => {
            format!("grant of {rights} to {principal} on {}", path(directory))
        }
        SetupItem::Quota { directory, quota } => format!("quota of {quota} on {}", path(directory)),
        SetupItem::Bucket { directory, owner } => {
            let owner = owner.as_deref().unwrap_or("an administrator");
            format!("bucket {}, owned by {owner} with full access", path(directory))
        }
        SetupItem::BucketSetting { directory, setting } => {
            format!(
                "{setting} of bucket {}: {}",
                path(directory),
                setting_parts(setting).join("; ")
            )
        }
    }
}

/// Describes the value of a bucket setting, with one text for each rule, tag or grant.
fn setting_parts(setting: &BucketChange) -> Vec<String> {
    match setting {
        BucketChange::Versioning(Versioning::Off) => vec!["off".to_owned()],
        BucketChange::Versioning(Versioning::Suspended) => vec!["suspended".to_owned()],
        BucketChange::Versioning(Versioning::Enabled)
        | BucketChange::Locking(Locking { default: None }) => {
            vec!["enabled".to_owned()]
        }
        BucketChange::Locking(Locking { default: Some((mode, period)) }) => {
            vec![format!("retain new objects for {} days in {mode:?} mode", period.days())]
        }
        BucketChange::Lifecycle(rules) => rules.iter().map(describe_rule).collect(),
        BucketChange::Cors(rules) => rules
            .iter()
            .map(|rule| format!("allow {:?} from {:?}", rule.methods, rule.origins))
            .collect(),
        BucketChange::Tags(tags) => {
            tags.iter().map(|(key, value)| format!("{key:?}={value:?}")).collect()
        }
        // Show the grants, because they take effect whatever the policy's text says.
        BucketChange::Policy(Some(policy)) => policy
            .grants
            .iter()
            .map(|grant| {
                let place = grant
                    .below
                    .as_ref()
                    .map_or("the bucket".to_owned(), |name| format!("\"{}\"", visible(name)));
                format!("{} for {} on {place}", grant.rights, grant.principal)
            })
            .collect(),
        BucketChange::PublicAccess(Some(block)) => {
            let settings = [
                (block.blocks_acls, "refuse public grants"),
                (block.ignores_acls, "ignore public grants"),
                (block.blocks_policy, "refuse a public policy"),
                (block.restricts_policy, "ignore a public policy"),
            ];
            settings
                .iter()
                .filter(|(is_on, _)| *is_on)
                .map(|(_, text)| (*text).to_owned())
                .collect()
        }
        BucketChange::Policy(None)
        | BucketChange::PublicAccess(None)
        | BucketChange::Acl(_)
        | BucketChange::Encryption(_)
        | BucketChange::OwnerEnforced(_) => Vec::new(),
    }
}

fn describe_rule(rule: &LifecycleRule) -> String {
    let filter = &rule.filter;
    let parts = [
        Some(format!("prefix {:?}", filter.prefix)),
        (!filter.tags.is_empty()).then(|| format!("tags {:?}", filter.tags)),
        filter.larger_than.map(|bytes| format!("larger than {bytes} bytes")),
        filter.smaller_than.map(|bytes| format!("smaller than {bytes} bytes")),
        rule.expiry.map(|expiry| match expiry {
            ObjectExpiry::Days(days) => format!("delete objects after {days} days"),
            ObjectExpiry::Date(time) => format!("delete objects from {} UTC", utc(time)),
        }),
        rule.older_version_days.map(|days| format!("delete older versions after {days} days")),
        rule.older_versions_kept.map(|versions| format!("keep {versions} older versions")),
        rule.removes_lone_markers.then(|| "remove expired delete markers".to_owned()),
        rule.multipart_days.map(|days| format!("abort uploads after {days} days")),
        (!rule.is_enabled).then(|| "disabled".to_owned()),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_core::transfer::mirror::preparation::{PreparationOptions, plan_preparation};

    #[test]
    fn no_invitation_is_advised_for_a_refused_name() {
        let user = |name: &str| SetupItem::User { user: name.to_owned(), owner: None };
        let facts = PreparationFacts {
            source: vec![user("admin"), user("ann")],
            reserved_names: ["admin".to_owned()].into(),
            ..PreparationFacts::default()
        };
        let root = InodeId(7);
        let plan = plan_preparation(root, &facts, PreparationOptions::default());

        let report = PreparationReport::from(&Preparation { root, facts, plan });
        assert_eq!(report.users_without_client_file, ["ann"]);
    }

    #[test]
    fn the_source_cannot_control_the_terminal() {
        let text = "\x1b[2J\n\u{202e}";
        let directory = InodeId(7);
        let paths = [(directory, text.as_bytes().into())].into();
        let facts = PreparationFacts { paths, ..PreparationFacts::default() };

        let setting = BucketChange::Tags([(text.to_owned(), text.to_owned())].into());
        let line = describe(&SetupItem::BucketSetting { directory, setting }, &facts);
        assert!(line.bytes().all(|byte| (b' '..=b'~').contains(&byte)), "{line}");
    }
}
