//! The entries of the revocation list.

use super::{AccessKeyId, GroupMembership, Locking, ObjectRetention, Principal, Rights};
use crate::format::FormatLevel;
use crate::types::id::{CommitNumber, History, InodeId, KeyId, NodeId, NodeName};
use crate::types::time::ClusterTime;
use derive_more::Display;
use serde::{Deserialize, Serialize};
use std::fmt;

/// An entry of the revocation list: credentials that the cluster refuses. No entry is ever removed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Revoked {
    /// All certificates of clients and admins with this name.
    User(String),
    /// All certificates with this key.
    Key(KeyId),
    /// All certificates of this metadata node, while it is not a member of the cluster.
    Member(NodeId),
    /// All certificates from issuers that were created before the given metadata recovery.
    ///
    /// These issuers cannot be revoked by key id, because a recovery may have lost the ids.
    IssuersBefore(History),
    /// The deleted access key with this id and salt.
    ///
    /// If a recovery brings the key back, this entry deletes it again.
    AccessKey(AccessKeyId, u64),
    /// Rights that were withdrawn from a grant.
    ///
    /// If a recovery brings the rights back, this entry withdraws them again.
    Rights {
        /// The directory with the grant.
        directory: InodeId,
        /// The user or group that had the rights.
        principal: Principal,
        /// The rights.
        #[serde(with = "super::withdrawal")]
        rights: Rights,
        /// When the rights were withdrawn. Grants made after this time are not affected.
        time: ClusterTime,
    },
    /// An upper bound for a privilege. Only the latest entry of each privilege counts.
    ///
    /// If a recovery brings back more than `limit`, this entry reduces the privilege again. It
    /// never grants anything.
    Privilege {
        /// The privilege.
        privilege: Privilege,
        /// The privilege's value after the change; zero if it was withdrawn.
        limit: u32,
        /// When the privilege changed.
        time: ClusterTime,
    },
    /// A retention that an existing version got. A recovery never leaves it with a weaker one.
    Retention {
        /// The version.
        version: LockedVersion,
        /// The retention.
        retention: ObjectRetention,
        /// Its minimum length in milliseconds of cluster time.
        length_ms: u64,
    },
    /// A bucket's object lock configuration. Only the latest entry of each bucket counts.
    Locking {
        /// The bucket's directory.
        bucket: InodeId,
        /// The configuration.
        locking: Locking,
        /// The longest retention that the bucket allows, if it has a limit.
        days_max: Option<u64>,
        /// When the configuration changed.
        time: ClusterTime,
    },
    /// Stands for withdrawals that did not fit in the list.
    Unlisted {
        /// What was withdrawn.
        kind: WithdrawalKind,
        /// The entry covers all such withdrawals up to this time.
        until: ClusterTime,
    },
}

/// Identifies an object version, which keeps its inode when a newer one replaces it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LockedVersion {
    /// The file.
    pub inode: InodeId,
    /// The commit that created the version.
    pub created: CommitNumber,
}

/// The kinds of withdrawals that a recovery can lose if the revocation list lacks them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Display)]
pub enum WithdrawalKind {
    /// Revoked access keys, withdrawn rights and privileges, and the lock settings of buckets.
    #[display("rights")]
    Rights,
    /// The retentions and legal holds of existing versions.
    #[display("locks")]
    Locks,
}

impl WithdrawalKind {
    /// All kinds.
    pub const ALL: [WithdrawalKind; 2] = [WithdrawalKind::Rights, WithdrawalKind::Locks];
}

impl Revoked {
    /// Returns the lowest format level whose builds can decode the entry.
    #[must_use]
    pub fn level(&self) -> FormatLevel {
        match self {
            Revoked::Retention { .. }
            | Revoked::Locking { .. }
            | Revoked::Unlisted { .. }
            | Revoked::Privilege {
                privilege: Privilege::Deletion(_) | Privilege::Local(_), ..
            } => FormatLevel::RELEASE_0_5,
            _ => FormatLevel::BASE,
        }
    }

    /// Returns true if the entry can contain a name that somebody chose.
    #[must_use]
    pub fn has_name(&self) -> bool {
        !matches!(self, Revoked::Key(_) | Revoked::Member(_) | Revoked::IssuersBefore(_))
    }
}

/// A form of access, other than a grant, that can be withdrawn and given back.
///
/// Its value is one or zero, unless the variant names a unit.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Privilege {
    /// This user is not disabled.
    Login(String),
    /// A user is in a group.
    Membership(GroupMembership),
    /// The number of buckets that this user may own.
    Buckets(String),
    /// The longest retention that this user may set, in days.
    ObjectLock(String),
    /// This user owns this bucket.
    BucketOwner(InodeId, String),
    /// The policy that this bucket had before the change applies.
    Policy(InodeId),
    /// This storage node is not removed.
    StorageNode(NodeId),
    /// The settings that the provider with this issuer had before the change apply.
    Provider(String),
    /// The binding that this user had before the change applies.
    Binding(String),
    /// This bucket is as public as it was before its public access block became stricter.
    PublicAccess(InodeId),
    /// A password that this user had.
    Password(String),
    /// The person whose issuer and subject have this hash may sign in, under any name.
    SignIn(String),
    /// This version has no legal hold.
    Deletion(LockedVersion),
    /// This user is bound to no provider, and so never pauses.
    Local(String),
}

impl fmt::Display for Privilege {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Privilege::Login(user) => write!(f, "{user}'s login"),
            Privilege::Membership(membership) => membership.fmt(f),
            Privilege::Buckets(user) => write!(f, "{user}'s buckets"),
            Privilege::ObjectLock(user) => write!(f, "days of object lock for {user}"),
            Privilege::BucketOwner(bucket, user) => write!(f, "{user} as owner of #{bucket}"),
            Privilege::Policy(bucket) => write!(f, "policy of #{bucket}"),
            Privilege::StorageNode(node) => write!(f, "node {}", NodeName::storage(*node)),
            Privilege::Provider(issuer) => write!(f, "provider {issuer}"),
            Privilege::Password(user) => write!(f, "a password of {user}"),
            Privilege::SignIn(hash) => write!(f, "sign-in of the person with the hash {hash}"),
            Privilege::Binding(user) => write!(f, "{user}'s binding to a provider"),
            Privilege::PublicAccess(bucket) => write!(f, "public access to #{bucket}"),
            Privilege::Deletion(version) => write!(f, "deletion of #{}", version.inode),
            Privilege::Local(user) => write!(f, "{user} as a local user"),
        }
    }
}

impl fmt::Display for Revoked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Revoked::User(name) => write!(f, "user {name}"),
            Revoked::Key(key) => write!(f, "key {key}"),
            Revoked::Member(node) => write!(f, "node {}", NodeName::metadata(*node)),
            Revoked::IssuersBefore(history) => {
                write!(f, "signing keys from before recovery {}", history.number())
            }
            Revoked::AccessKey(id, _) => write!(f, "access key {id}"),
            Revoked::Rights { directory, principal, rights, .. } => {
                write!(f, "rights {rights} of {principal} on #{directory}")
            }
            Revoked::Privilege { privilege, limit: 0, .. } => privilege.fmt(f),
            Revoked::Privilege { privilege, limit, .. } => write!(f, "{privilege} above {limit}"),
            Revoked::Retention { version, .. } => write!(f, "retention of #{}", version.inode),
            Revoked::Locking { bucket, .. } => write!(f, "object lock of #{bucket}"),
            Revoked::Unlisted { kind, .. } => write!(f, "{kind} that did not fit in the list"),
        }
    }
}
