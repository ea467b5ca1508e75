//! Puts the leader's answer to "who can reach this?" into words.

use dfs_core::wire::metadata::{EffectiveGrant, GrantSource, Openness, PublicRights, Rights};
use strum::IntoStaticStr;

const ANYBODY: &str = "anybody on the network";
const ALL_USERS: &str = "all users";

/// The widest circle of people who have a right anywhere in a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum Audience {
    /// The owner.
    Private,
    /// Named users or groups.
    Shared,
    /// All users of the cluster.
    AllUsers,
    /// Anybody who can connect to a gateway.
    Anybody,
}

impl Audience {
    /// Returns the audience of a place.
    #[must_use]
    pub fn of(exposure: Openness) -> Audience {
        let PublicRights { all_users, anybody } = exposure.anywhere();
        if !anybody.is_empty() {
            Audience::Anybody
        } else if !all_users.is_empty() {
            Audience::AllUsers
        } else if exposure.is_shared || exposure.has_shared_parts {
            Audience::Shared
        } else {
            Audience::Private
        }
    }
}

/// Says who can reach a place, such as `all users: list,read`.
#[must_use]
pub fn describe(exposure: Option<Openness>) -> String {
    let Some(exposure @ Openness { whole, parts, .. }) = exposure else {
        return "unknown".to_owned();
    };

    match Audience::of(exposure) {
        Audience::Private => "private".to_owned(),
        Audience::Shared => "shared with named users or groups".to_owned(),
        Audience::AllUsers | Audience::Anybody => {
            let clauses = [
                clause(ANYBODY, whole.anybody, parts.anybody),
                clause(ALL_USERS, whole.all_users, parts.all_users),
            ];
            Vec::from_iter(clauses.into_iter().flatten()).join("; ")
        }
    }
}

/// Describes the rights of one public group, unless it has none.
fn clause(group: &str, whole: Rights, parts: Rights) -> Option<String> {
    let further = parts.without(whole);
    match (whole.is_empty(), further.is_empty()) {
        (true, true) => None,
        (false, true) => Some(format!("{group}: {whole}")),
        (true, false) => Some(format!("{group}: {parts} in some directories")),
        (false, false) => {
            Some(format!("{group}: {whole}, and {} in some directories", whole | parts))
        }
    }
}

/// Describes a grant to `anonymous` or `everyone`, such as `all users have list on photos`.
#[must_use]
pub fn describe_public_grant(effective: &EffectiveGrant, rights: Rights) -> String {
    let is_anonymous = effective.grant.principal.is_anonymous();
    let (group, verb) = if is_anonymous { (ANYBODY, "has") } else { (ALL_USERS, "have") };
    format!("{group} {verb} {rights} on {}", effective.grant.name.or_root())
}

/// Formats a grant's rights, and adds whether they come from an ACL or a policy, or are cancelled.
#[must_use]
pub fn annotated_rights(effective: &EffectiveGrant) -> String {
    let rights = effective.grant.rights;
    let part = |part: Rights| if part == rights { String::new() } else { format!("{part} ") };

    let mut notes = Vec::new();
    for (source, given) in &effective.sources {
        match source {
            GrantSource::Acl => notes.push(format!("{}from the ACL", part(*given))),
            GrantSource::Policy => notes.push(format!("{}from the policy", part(*given))),
            GrantSource::Owner | GrantSource::Grant => {}
        }
    }
    if !effective.cancelled().is_empty() {
        notes.push(format!("{}cancelled by the public access block", part(effective.cancelled())));
    }

    if notes.is_empty() { rights.to_string() } else { format!("{rights} ({})", notes.join("; ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_known_place_without_other_grants_is_called_private() {
        let private = Openness::default();
        assert_eq!(describe(Some(private)), "private");
        assert_eq!(describe(None), "unknown");
        assert!(
            describe(Some(Openness { has_shared_parts: true, ..private })).starts_with("shared")
        );

        let whole = PublicRights { all_users: "list".parse().unwrap(), anybody: Rights::NONE };
        let parts = PublicRights { anybody: "read-current".parse().unwrap(), ..whole };
        assert_eq!(
            describe(Some(Openness { whole, parts, ..private })),
            "anybody on the network: read-current in some directories; all users: list"
        );
    }
}
