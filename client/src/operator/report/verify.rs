//! The report about a verification of replicas.

use super::ReferenceReport;
use crate::admin::verification::{AffectedFile, CopyCounts, VerificationReport};
use dfs_core::types::id::{InodeId, NodeName};
use dfs_core::types::name::FileName;
use schemars::JsonSchema;
use serde::Serialize;

/// The results of a verification, in total and for each node and file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct VerifyReport {
    /// Number of files that were verified.
    pub files: u64,
    /// Number of other references that were verified.
    ///
    /// These are older versions, parts, deleted open files, the trash, overwritten data and open uploads.
    pub other_references: u64,
    /// Number of references that were skipped, because the caller may not read them.
    pub denied_references: u64,
    /// Number of files that other clients permanently deleted during the verification.
    pub deleted_files: u64,
    /// The total size of the files whose replicas were checked.
    pub file_bytes: u64,
    /// Number of chunks in the checked files.
    pub chunks: u64,
    /// Number of chunks that can be neither read nor decoded.
    pub lost_chunks: u64,
    /// Number of lost chunks whose references were abandoned. `lost_chunks` excludes them.
    pub abandoned_chunks: u64,
    /// Number of replicas that uploads or repair still have to make.
    ///
    /// This includes replacements for the bad replicas that an earlier `verify` reported.
    pub copies_to_make: u64,
    /// The replicas on all nodes.
    #[serde(flatten)]
    pub replicas: CheckedReplicas,
    /// The replicas on each storage node.
    pub nodes: Vec<CheckedNode>,
    /// The first 1000 files with damaged or missing replicas.
    pub affected_files: Vec<AffectedFileReport>,
    /// Number of other files with damaged or missing replicas.
    pub affected_files_omitted: u64,
    /// Why the verification ended early.
    pub error: Option<String>,
}

impl VerifyReport {
    /// Describes the results so far. `error` is the reason if the verification ended early.
    #[must_use]
    pub fn new(results: &VerificationReport, error: Option<&str>) -> VerifyReport {
        let nodes = results.nodes.iter().map(|(node, counts)| CheckedNode {
            name: NodeName::storage(*node).to_string(),
            replicas: (*counts).into(),
        });

        VerifyReport {
            files: results.files,
            other_references: results.others.values().sum(),
            denied_references: results.denied,
            abandoned_chunks: results.abandoned_chunks,
            deleted_files: results.gone,
            file_bytes: results.bytes,
            chunks: results.chunks,
            lost_chunks: results.lost_chunks,
            copies_to_make: results.copies_to_make,
            replicas: results.copies().into(),
            nodes: nodes.collect(),
            affected_files: results.affected.iter().map(AffectedFileReport::from).collect(),
            affected_files_omitted: results.affected_files - results.affected.len() as u64,
            error: error.map(str::to_owned),
        }
    }
}

/// The number of replicas in each state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct CheckedReplicas {
    /// Number of replicas that were checked, including the damaged and missing ones.
    pub copies: u64,
    /// The total size of the intact replicas.
    pub intact_bytes: u64,
    /// Number of replicas that do not match their checksum, or that their disk cannot read.
    pub damaged: u64,
    /// Number of replicas that their node should have, but does not.
    pub missing: u64,
    /// Number of replicas whose node did not respond, or could not use its disk.
    pub not_checked: u64,
}

impl From<CopyCounts> for CheckedReplicas {
    fn from(counts: CopyCounts) -> CheckedReplicas {
        CheckedReplicas {
            copies: counts.checked(),
            intact_bytes: counts.intact_bytes,
            damaged: counts.damaged,
            missing: counts.missing,
            not_checked: counts.unchecked,
        }
    }
}

/// The replicas on one storage node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct CheckedNode {
    /// The name of the node.
    pub name: String,
    /// The state of the node's replicas.
    #[serde(flatten)]
    pub replicas: CheckedReplicas,
}

/// A file with damaged or missing replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct AffectedFileReport {
    /// The name of the file.
    #[schemars(with = "String")]
    pub name: FileName,
    /// The inode number; null for an open upload.
    #[schemars(with = "Option<u64>")]
    pub id: Option<InodeId>,
    /// The kind of reference.
    #[serde(flatten)]
    pub reference: ReferenceReport,
    /// Number of damaged replicas.
    pub damaged: u64,
    /// Number of replicas that their node does not have.
    pub missing: u64,
    /// Number of replicas that were not checked.
    pub not_checked: u64,
    /// Number of chunks that can be neither read nor decoded.
    pub lost_chunks: u64,
}

impl From<&AffectedFile> for AffectedFileReport {
    fn from(file: &AffectedFile) -> AffectedFileReport {
        AffectedFileReport {
            name: file.name.clone(),
            id: file.inode,
            reference: file.role.into(),
            damaged: file.problems.damaged,
            missing: file.problems.missing,
            not_checked: file.problems.unchecked,
            lost_chunks: file.problems.lost_chunks,
        }
    }
}
