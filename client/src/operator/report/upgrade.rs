//! The report about the builds in a cluster.

use crate::admin::cluster::UpgradeStatus;
use dfs_core::format::build::Build;
use dfs_core::model::{NarrowedGrant, Principal};
use dfs_core::types::id::NodeName;
use dfs_core::types::name::NameBytes;
use schemars::JsonSchema;
use serde::Serialize;

/// The format level of a cluster, and the builds of its nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct UpgradeReport {
    /// The format level of the cluster.
    pub level: u16,
    /// The level that `upgrade finalize` would set. Null if no node supports a higher one.
    pub next_level: Option<u16>,
    /// The names of the nodes that are not known to support `next_level`.
    pub lacking: Vec<String>,
    /// All nodes that are not removed.
    pub nodes: Vec<NodeBuildReport>,
    /// The grants that lose rights in the upgrade from format level 4. Null if the leader runs
    /// release 0.4.0, or if the caller is no administrator.
    pub narrowed_grants: Option<Vec<NarrowedGrantReport>>,
}

/// A grant that loses rights in the upgrade.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct NarrowedGrantReport {
    /// The name of the directory, or `/` for the root.
    #[schemars(with = "String")]
    pub directory: NameBytes,
    /// True if a bucket policy names the directory, but it does not exist now.
    pub missing: bool,
    /// `user` or `group`.
    pub kind: &'static str,
    /// The name of the user or group.
    pub name: String,
    /// The rights that the grant keeps.
    pub keeps: Vec<&'static str>,
    /// The rights that the grant loses.
    pub loses: Vec<&'static str>,
}

impl From<NarrowedGrant> for NarrowedGrantReport {
    fn from(grant: NarrowedGrant) -> NarrowedGrantReport {
        let (kind, name) = match grant.principal {
            Principal::User(name) => ("user", name),
            Principal::Group(name) => ("group", name),
        };
        NarrowedGrantReport {
            directory: if grant.name.is_empty() { "/".into() } else { grant.name },
            missing: grant.is_missing,
            kind,
            name,
            keeps: grant.after.words(),
            loses: grant.before.without(grant.after).words(),
        }
    }
}

/// The build of a node. All fields but the name are null for a metadata node that does not respond.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct NodeBuildReport {
    /// The name of the node.
    pub name: String,
    /// The version of the node's program.
    pub version: Option<String>,
    /// The git commit of the node's program.
    pub commit: Option<String>,
    /// The lowest format level that the node supports.
    pub oldest_level: Option<u16>,
    /// The highest format level that the node supports.
    pub newest_level: Option<u16>,
}

impl UpgradeReport {
    /// Describes the state of an upgrade, and the grants that it narrows if these are known.
    #[must_use]
    pub fn new(
        status: &UpgradeStatus,
        narrowed_grants: Option<Vec<NarrowedGrantReport>>,
    ) -> UpgradeReport {
        let report = |(node, build): &(NodeName, Option<Build>)| NodeBuildReport {
            name: node.to_string(),
            version: build.map(|build| build.version.to_string()),
            commit: build.and_then(|build| build.commit).map(|commit| commit.to_string()),
            oldest_level: build.map(|build| build.levels.oldest.0),
            newest_level: build.map(|build| build.levels.newest.0),
        };

        UpgradeReport {
            narrowed_grants,
            level: status.level.0,
            next_level: status.next_level().map(|level| level.0),
            lacking: status.lacking().iter().map(NodeName::to_string).collect(),
            nodes: status.nodes.iter().map(report).collect(),
        }
    }
}
