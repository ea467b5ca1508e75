//! Converts between the grants of an ACL and the rights of users and groups.
//!
//! The command line can give rights and name groups that S3 has no word for. They get words of their own here, so an ACL that is
//! read and written back stays exactly as it was.

use dfs_core::wire::metadata::{ANONYMOUS, BucketAcl, EVERYONE, Principal, Right, Rights};
use s3s::dto::{self, BucketCannedACL, Permission};
use s3s::{S3Result, s3_error};

const ALL_USERS: &str = "http://acs.amazonaws.com/groups/global/AllUsers";
const AUTHENTICATED_USERS: &str = "http://acs.amazonaws.com/groups/global/AuthenticatedUsers";
/// Begins the URI of each other group of the cluster.
const GROUP: &str = "urn:dfs:group:";

/// Returns each permission with its rights. One that includes another comes before it.
fn permissions() -> [(&'static str, Rights); 6] {
    [
        (Permission::FULL_CONTROL, Rights::ALL),
        (Permission::READ, Right::List | Right::Read),
        (Permission::WRITE, Right::Write.into()),
        ("DFS_LIST", Right::List.into()),
        ("DFS_READ", Right::Read.into()),
        ("DFS_MANAGE", Right::Manage.into()),
    ]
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

impl<'a> AclHeaders<'a> {
    /// Returns true if there is a grant header.
    pub(super) fn has_grants(self) -> bool {
        self.grant_headers().next().is_some()
    }

    /// Returns the grants that the headers give on a bucket. Its owner need not be among them.
    pub(in crate::operation) fn parse(self) -> S3Result<BucketAcl> {
        let group = |name: &str, rights| BucketAcl::from([(Principal::Group(name.to_owned()), rights)]);
        let read = Right::List | Right::Read;
        match self.canned {
            None => {}
            Some(_) if self.has_grants() => {
                return Err(s3_error!(InvalidRequest, "a canned ACL excludes grant headers"));
            }
            Some(BucketCannedACL::PRIVATE | "bucket-owner-read" | "bucket-owner-full-control") => {
                return Ok(BucketAcl::new());
            }
            Some(BucketCannedACL::PUBLIC_READ) => return Ok(group(ANONYMOUS, read)),
            Some(BucketCannedACL::PUBLIC_READ_WRITE) => return Ok(group(ANONYMOUS, read | Right::Write.into())),
            Some(BucketCannedACL::AUTHENTICATED_READ) => return Ok(group(EVERYONE, read)),
            Some(other) => return Err(s3_error!(InvalidArgument, "a bucket cannot have the canned ACL {other:?}")),
        }
        let mut grants = Vec::new();
        for (permission, grantees) in self.grant_headers() {
            for grantee in grantees.split(',') {
                let (kind, value) = grantee.split_once('=').unwrap_or_default();
                grants.push((parse_grantee(kind.trim(), value.trim().trim_matches('"'))?, permission));
            }
        }
        combine(&grants)
    }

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

/// Returns the grants of an ACL in XML. It must not name another owner.
pub(super) fn parse_document(document: &dto::AccessControlPolicy, owner: &str) -> S3Result<BucketAcl> {
    if document.owner.as_ref().and_then(|named| named.id.as_deref()).is_some_and(|named| named != owner) {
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
            other => return Err(s3_error!(MalformedACLError, "there is no type of grantee {other:?}")),
        };
        grants.push((parse_grantee(kind, value.as_deref().unwrap_or_default())?, permission.as_str()));
    }
    combine(&grants)
}

fn parse_grantee(kind: &str, value: &str) -> S3Result<Principal> {
    let principal = match (kind.to_ascii_lowercase().as_str(), value) {
        ("id", user) => Some(Principal::User(user.to_owned())),
        ("uri", ALL_USERS) => Some(Principal::Group(ANONYMOUS.to_owned())),
        ("uri", AUTHENTICATED_USERS) => Some(Principal::Group(EVERYONE.to_owned())),
        ("uri", uri) => uri.strip_prefix(GROUP).map(|group| Principal::Group(group.to_owned())),
        ("emailaddress", _) => {
            return Err(s3_error!(UnresolvableGrantByEmailAddress, "users have no addresses; give the name as the id"));
        }
        _ => None,
    };
    let principal = principal.filter(|principal| Principal::is_name(principal.name()));
    principal.ok_or_else(|| s3_error!(InvalidArgument, "the grantee {value:?} is no user and no group"))
}

/// Adds up the permissions of each grantee.
fn combine(grants: &[(Principal, &str)]) -> S3Result<BucketAcl> {
    let is_about_acl = |permission: &str| matches!(permission, Permission::READ_ACP | Permission::WRITE_ACP);
    let mut acl = BucketAcl::new();
    for (principal, permission) in grants.iter().filter(|(_, permission)| !is_about_acl(permission)) {
        let known = permissions().into_iter().find(|(word, _)| word == permission);
        let (_, added) = known.ok_or_else(|| s3_error!(MalformedACLError, "there is no permission {permission:?}"))?;
        let rights = acl.entry(principal.clone()).or_default();
        *rights = *rights | added;
    }
    let manages = |principal| acl.get(principal).is_some_and(|rights| rights.has(Right::Manage));
    match grants.iter().find(|(principal, permission)| is_about_acl(permission) && !manages(principal)) {
        Some((_, permission)) => {
            Err(s3_error!(NotImplemented, "{permission} is only supported as a part of FULL_CONTROL"))
        }
        None => Ok(acl),
    }
}

/// Describes the user with this name, which is also its id.
pub(in crate::operation) fn owner(name: &str) -> dto::Owner {
    dto::Owner { id: Some(name.to_owned()), display_name: Some(name.to_owned()) }
}

/// Returns the grants of an ACL. Groups come first, as in Amazon S3.
pub(super) fn show(acl: &BucketAcl) -> Vec<dto::Grant> {
    let (groups, users): (Vec<_>, Vec<_>) = acl.iter().partition(|(it, _)| matches!(it, Principal::Group(_)));
    let mut grants = Vec::new();
    for (principal, rights) in groups.into_iter().chain(users) {
        let mut left = *rights;
        for (word, included) in permissions() {
            if included.without(left).is_empty() {
                left = left.without(included);
                let permission = Some(Permission::from_static(word));
                grants.push(dto::Grant { grantee: Some(show_grantee(principal)), permission });
            }
        }
    }
    grants
}

fn show_grantee(principal: &Principal) -> dto::Grantee {
    let (kind, id, uri) = match principal {
        Principal::User(user) => (dto::Type::CANONICAL_USER, Some(user.clone()), None),
        Principal::Group(group) if group == ANONYMOUS => (dto::Type::GROUP, None, Some(ALL_USERS.to_owned())),
        Principal::Group(group) if group == EVERYONE => (dto::Type::GROUP, None, Some(AUTHENTICATED_USERS.to_owned())),
        Principal::Group(group) => (dto::Type::GROUP, None, Some(format!("{GROUP}{group}"))),
    };
    dto::Grantee { type_: dto::Type::from_static(kind), display_name: id.clone(), id, uri, email_address: None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_rights_of_any_principal_come_back_from_their_acl() {
        let groups = [ANONYMOUS, EVERYONE, "team"].map(|name| Principal::Group(name.to_owned()));
        for principal in groups.into_iter().chain([Principal::User("bob".to_owned())]) {
            for bits in 1..16 {
                let chosen = Right::ALL.into_iter().filter(|right| bits & (1 << *right as u8) != 0);
                let rights = chosen.fold(Rights::NONE, |rights, right| rights | right.into());
                let acl =
                    BucketAcl::from([(Principal::User("ann".to_owned()), Rights::ALL), (principal.clone(), rights)]);
                let document = dto::AccessControlPolicy { grants: Some(show(&acl)), owner: Some(owner("ann")) };
                assert_eq!(parse_document(&document, "ann").unwrap(), acl);
            }
        }
    }
}
