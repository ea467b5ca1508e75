//! The part of a report that identifies a reference: the file, older version or other item that
//! keeps bytes stored.

use dfs_core::types::name::NameBytes;
use dfs_core::wire::metadata::ReferenceRole;
use schemars::JsonSchema;
use serde::Serialize;

/// The kind of a reference, and the ids that distinguish it from others with the same name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct ReferenceReport {
    /// The kind of reference: `file`, `older_version`, `part`, `deleted_open`, `trash`, `overwritten`,
    /// `upload` or `snapshot`.
    pub reference: &'static str,
    /// The S3 version id of an older version.
    pub version_id: Option<String>,
    /// The S3 upload id of a part.
    pub upload_id: Option<String>,
    /// The number of a part.
    pub part: Option<u16>,
    /// For a deleted open file: the id of a session that holds it open.
    pub session: Option<u64>,
}

impl From<ReferenceRole> for ReferenceReport {
    fn from(role: ReferenceRole) -> ReferenceReport {
        // Every report names the kind. Only versions, upload parts and deleted open files also have ids.
        let report = ReferenceReport { reference: role.kind().key(), ..ReferenceReport::default() };
        match role {
            ReferenceRole::OlderVersion(version) => {
                ReferenceReport { version_id: Some(version.to_string()), ..report }
            }
            ReferenceRole::Part(upload, part) => {
                ReferenceReport { upload_id: Some(upload.to_string()), part: Some(part), ..report }
            }
            ReferenceRole::Held(session) => ReferenceReport { session: Some(session.0), ..report },
            ReferenceRole::File
            | ReferenceRole::Trash
            | ReferenceRole::Displaced
            | ReferenceRole::Upload
            | ReferenceRole::Snapshot => report,
        }
    }
}

/// One line of the output of `abandon`.
#[derive(Debug, Serialize, JsonSchema)]
pub struct AbandonReport {
    /// The reference's full path.
    #[schemars(with = "String")]
    pub name: NameBytes,
    /// The reference.
    #[serde(flatten)]
    pub reference: ReferenceReport,
    /// Number of the reference's chunks that have no live replica.
    pub unavailable_chunks: u64,
    /// The outcome: `deleted`, `discarded`, `locked`, `expires` or `not_lost`. Null with
    /// `--dry-run`.
    pub result: Option<&'static str>,
}
