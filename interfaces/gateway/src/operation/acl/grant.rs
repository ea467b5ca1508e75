//! Converts between the grants of an ACL and the rights of users and groups.
//!
//! The command line can grant rights and use groups that S3 cannot express. They get custom
//! permission names and URIs here, so that an ACL survives being read and written back.

use dfs_core::wire::metadata::{ANONYMOUS, BucketAcl, EVERYONE, Principal, Right, Rights};
use s3s::dto::{self, BucketCannedACL, Permission};
use s3s::{S3Result, s3_error};

const ALL_USERS: &str = "http://acs.amazonaws.com/groups/global/AllUsers";
const AUTHENTICATED_USERS: &str = "http://acs.amazonaws.com/groups/global/AuthenticatedUsers";
/// The URI prefix for the cluster's own groups, which S3 does not define.
const GROUP: &str = "urn:dfs:group:";

/// The prefix of the custom permissions. `DFS_READ_CURRENT` stands for the right `read-current`.
const CUSTOM_PERMISSION: &str = "DFS_";

/// What an ACL is attached to. S3's permissions mean different things on the two.
#[derive(Clone, Copy, Debug)]
pub(in crate::operation) enum AclKind {
    Bucket,
    Object,
}

impl AclKind {
    /// Returns S3's permissions with their rights, the broadest first.
    fn permissions(self, grantee: &Principal) -> [(&'static str, Rights); 3] {
        let (read, write) = match self {
            // Strangers see no history unless it is named.
            AclKind::Bucket if grantee.is_anonymous() => (Right::List.into(), Right::Write.into()),
            AclKind::Bucket => (Right::List.broad(), Right::Write.into()),
            AclKind::Object => (Right::Read.into(), Rights::NONE),
        };
        [
            (Permission::FULL_CONTROL, Rights::ALL),
            (Permission::READ, read),
            (Permission::WRITE, write),
        ]
    }

    /// Returns the rights of one of S3's permissions, or of a custom one.
    fn rights_of(self, grantee: &Principal, permission: &str) -> Option<Rights> {
        match permission.strip_prefix(CUSTOM_PERMISSION) {
            Some(word) => word.to_ascii_lowercase().replace('_', "-").parse().ok(),
            None => self
                .permissions(grantee)
                .into_iter()
                .find_map(|(name, rights)| (name == permission).then_some(rights)),
        }
    }

    /// Returns the permissions that give exactly these rights. It prefers those of S3.
    fn permissions_for(self, grantee: &Principal, mut rights: Rights) -> Vec<String> {
        let mut names = Vec::new();
        for (name, included) in self.permissions(grantee) {
            if !included.is_empty() && included.without(rights).is_empty() {
                rights = rights.without(included);
                names.push(name.to_owned());
            }
        }

        for word in rights.words() {
            names.push(format!(
                "{CUSTOM_PERMISSION}{}",
                word.to_ascii_uppercase().replace('-', "_")
            ));
        }
        names
    }
}

/// The headers `x-amz-acl` and `x-amz-grant-*` of a request.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::operation) struct AclHeaders<'a> {
    pub canned: Option<&'a str>,
    pub full_control: Option<&'a str>,
    pub read: Option<&'a str>,
    pub read_acp: Option<&'a str>,
    pub write: Option<&'a str>,
    pub write_acp: Option<&'a str>,
}

/// Borrows the [`AclHeaders`] of a request. The inputs share the fields, but no trait.
macro_rules! acl_headers {
    ($input:expr) => {
        AclHeaders {
            canned: $input.acl.as_ref().map(|acl| acl.as_str()),
            full_control: $input.grant_full_control.as_deref(),
            read: $input.grant_read.as_deref(),
            read_acp: $input.grant_read_acp.as_deref(),
            write: $input.grant_write.as_deref(),
            write_acp: $input.grant_write_acp.as_deref(),
        }
    };
}
pub(in crate::operation) use acl_headers;

impl<'a> AclHeaders<'a> {
    /// Returns true if there is a grant header.
    pub(super) fn has_grants(self) -> bool {
        self.grant_headers().next().is_some()
    }

    /// Returns the grants that the headers describe. They need not include the owner.
    ///
    /// Only a bucket's ACL may be a canned one.
    pub(in crate::operation) fn parse(self, target: AclKind) -> S3Result<BucketAcl> {
        if let Some(canned) = self.canned {
            if self.has_grants() {
                return Err(s3_error!(
                    InvalidRequest,
                    "a canned ACL cannot be combined with grant headers"
                ));
            }
            return parse_canned(canned);
        }

        // Each header is a list such as `id="ann", uri="…"`.
        let mut grants = Vec::new();
        for (permission, grantees) in self.grant_headers() {
            for grantee in grantees.split(',') {
                let (kind, value) = grantee.split_once('=').unwrap_or_default();
                grants.push((
                    parse_grantee(kind.trim(), value.trim().trim_matches('"'))?,
                    permission,
                ));
            }
        }
        combine(&grants, target)
    }

    /// Returns the permission and the value of each grant header that is present.
    fn grant_headers(self) -> impl Iterator<Item = (&'static str, &'a str)> {
        let headers = [
            (Permission::FULL_CONTROL, self.full_control),
            (Permission::READ, self.read),
            (Permission::READ_ACP, self.read_acp),
            (Permission::WRITE, self.write),
            (Permission::WRITE_ACP, self.write_acp),
        ];
        headers.into_iter().filter_map(|(permission, grantees)| Some((permission, grantees?)))
    }
}

/// Returns the grants of a canned bucket ACL, without the owner's.
///
/// The group `ANONYMOUS` stands for unsigned requests, and `EVERYONE` for all authenticated users.
fn parse_canned(canned: &str) -> S3Result<BucketAcl> {
    let group = |name: &str, rights| BucketAcl::from([(Principal::Group(name.to_owned()), rights)]);

    match canned {
        BucketCannedACL::PRIVATE | "bucket-owner-read" | "bucket-owner-full-control" => {
            Ok(BucketAcl::new())
        }
        BucketCannedACL::PUBLIC_READ => Ok(group(ANONYMOUS, Right::List.into())),
        BucketCannedACL::PUBLIC_READ_WRITE => Ok(group(ANONYMOUS, Right::List | Right::Write)),
        BucketCannedACL::AUTHENTICATED_READ => Ok(group(EVERYONE, Right::List.broad())),
        other => Err(s3_error!(InvalidArgument, "a bucket cannot have the canned ACL {other:?}")),
    }
}

/// Returns the grants of an XML ACL. Fails if it names an owner other than `owner`.
pub(super) fn parse_document(
    document: &dto::AccessControlPolicy,
    owner: &str,
    target: AclKind,
) -> S3Result<BucketAcl> {
    let new_owner = document.owner.as_ref().and_then(|owner| owner.id.as_deref());
    if new_owner.is_some_and(|new_owner| new_owner != owner) {
        return Err(s3_error!(AccessDenied, "an ACL cannot change the owner"));
    }

    let mut grants = Vec::new();
    for grant in document.grants.iter().flatten() {
        let (Some(grantee), Some(permission)) = (&grant.grantee, &grant.permission) else {
            return Err(s3_error!(MalformedACLError, "a grant needs a grantee and a permission"));
        };
        let (kind, value) = match grantee.type_.as_str() {
            dto::Type::CANONICAL_USER => ("id", &grantee.id),
            dto::Type::GROUP => ("uri", &grantee.uri),
            dto::Type::AMAZON_CUSTOMER_BY_EMAIL => ("emailAddress", &grantee.email_address),
            other => {
                return Err(s3_error!(MalformedACLError, "unknown grantee type {other:?}"));
            }
        };
        grants.push((
            parse_grantee(kind, value.as_deref().unwrap_or_default())?,
            permission.as_str(),
        ));
    }

    combine(&grants, target)
}

/// Converts an S3 grantee into a user or group. `kind` is `id`, `uri` or `emailAddress`.
fn parse_grantee(kind: &str, value: &str) -> S3Result<Principal> {
    let principal = match (kind.to_ascii_lowercase().as_str(), value) {
        ("id", user) => Some(Principal::User(user.to_owned())),
        ("uri", ALL_USERS) => Some(Principal::Group(ANONYMOUS.to_owned())),
        ("uri", AUTHENTICATED_USERS) => Some(Principal::Group(EVERYONE.to_owned())),
        ("uri", uri) => uri.strip_prefix(GROUP).map(|group| Principal::Group(group.to_owned())),
        ("emailaddress", _) => {
            return Err(s3_error!(
                UnresolvableGrantByEmailAddress,
                "users do not have email addresses; use the user name as the id"
            ));
        }
        _ => None,
    };

    let principal = principal.filter(|principal| Principal::is_name(principal.name()));
    principal.ok_or_else(|| {
        s3_error!(InvalidArgument, "the grantee {value:?} is neither a user nor a group")
    })
}

/// Builds an ACL from pairs of grantee and S3 permission, merging each grantee's rights.
fn combine(grants: &[(Principal, &str)], target: AclKind) -> S3Result<BucketAcl> {
    let is_about_acl =
        |permission: &str| matches!(permission, Permission::READ_ACP | Permission::WRITE_ACP);

    let mut acl = BucketAcl::new();
    for (principal, permission) in grants.iter().filter(|(_, permission)| !is_about_acl(permission))
    {
        let new_rights = target
            .rights_of(principal, permission)
            .ok_or_else(|| s3_error!(MalformedACLError, "unknown permission {permission:?}"))?;
        let rights = acl.entry(principal.clone()).or_default();
        *rights = *rights | new_rights;
    }

    acl.retain(|_, rights| !rights.is_empty());
    if !acl.values().all(|rights| rights.is_complete()) {
        return Err(s3_error!(MalformedACLError, "DFS_WRITE_HISTORY needs WRITE"));
    }

    // READ_ACP and WRITE_ACP allow reading and writing the ACL itself. The cluster cannot grant
    // them separately, so accept them only for a grantee who has the `Manage` right anyway.
    let manages = |principal| acl.get(principal).is_some_and(|rights| rights.has(Right::Manage));
    match grants
        .iter()
        .find(|(principal, permission)| is_about_acl(permission) && !manages(principal))
    {
        Some((_, permission)) => {
            Err(s3_error!(NotImplemented, "{permission} is only supported as part of FULL_CONTROL"))
        }
        None => Ok(acl),
    }
}

/// Returns the S3 owner for a user. The user's name also serves as the id.
pub(in crate::operation) fn owner(name: &str) -> dto::Owner {
    dto::Owner { id: Some(name.to_owned()), display_name: Some(name.to_owned()) }
}

/// Converts an ACL into S3 grants. Groups come first, as in Amazon S3.
pub(super) fn show(acl: &BucketAcl, target: AclKind) -> Vec<dto::Grant> {
    let (groups, users): (Vec<_>, Vec<_>) =
        acl.iter().partition(|(principal, _)| matches!(principal, Principal::Group(_)));

    let mut grants = Vec::new();
    for (principal, rights) in groups.into_iter().chain(users) {
        for name in target.permissions_for(principal, *rights) {
            let grantee = Some(show_grantee(principal));
            grants.push(dto::Grant { grantee, permission: Some(name.into()) });
        }
    }

    grants
}

/// Converts a user or group into an S3 grantee. Users get an id, and groups a URI.
fn show_grantee(principal: &Principal) -> dto::Grantee {
    let (kind, id, uri) = match principal {
        Principal::User(user) => (dto::Type::CANONICAL_USER, Some(user.clone()), None),
        Principal::Group(group) if group == ANONYMOUS => {
            (dto::Type::GROUP, None, Some(ALL_USERS.to_owned()))
        }
        Principal::Group(group) if group == EVERYONE => {
            (dto::Type::GROUP, None, Some(AUTHENTICATED_USERS.to_owned()))
        }
        Principal::Group(group) => (dto::Type::GROUP, None, Some(format!("{GROUP}{group}"))),
    };
    dto::Grantee {
        type_: dto::Type::from_static(kind),
        display_name: id.clone(),
        id,
        uri,
        email_address: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every set of rights survives the round trip to an S3 ACL and back, for users and groups.
    #[test]
    fn any_rights_of_any_principal_come_back_from_their_acl() {
        let groups = [ANONYMOUS, EVERYONE, "team"].map(|name| Principal::Group(name.to_owned()));
        for principal in groups.into_iter().chain([Principal::User("bob".to_owned())]) {
            // Each bit mask selects a non-empty subset of the rights.
            for bits in 1..1 << Right::ALL.len() {
                let subset = Right::ALL.into_iter().filter(|right| bits & (1 << *right as u8) != 0);
                let rights = subset.fold(Rights::NONE, |rights, right| rights | right.into());
                if !rights.is_complete() {
                    continue;
                }

                let acl = BucketAcl::from([
                    (Principal::User("ann".to_owned()), Rights::ALL),
                    (principal.clone(), rights),
                ]);

                let document = dto::AccessControlPolicy {
                    grants: Some(show(&acl, AclKind::Bucket)),
                    owner: Some(owner("ann")),
                };
                assert_eq!(parse_document(&document, "ann", AclKind::Bucket).unwrap(), acl);
            }
        }
    }
}
