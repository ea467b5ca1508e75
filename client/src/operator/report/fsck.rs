//! The report about files that lack replicas, according to the metadata.

use super::{ReferenceReport, SurvivedFailures};
use crate::admin::cluster::MetadataCheck;
use dfs_core::types::name::FileName;
use dfs_core::wire::metadata::{ChunkTotals, FileAtRisk};
use schemars::JsonSchema;
use serde::Serialize;

/// The chunks of the cluster, and the files whose chunks are at risk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct FsckReport {
    /// The chunks at risk in the whole cluster.
    #[serde(flatten)]
    pub at_risk: ChunksAtRisk,
    /// The total number of chunks.
    pub chunks: u64,
    /// Number of replicas on storage nodes that are alive. Each is confirmed by its node, and not
    /// known to be damaged or missing.
    pub copies: u64,
    /// The failures that all data survives; null if that is unknown, or if there is no data.
    pub survives: Option<SurvivedFailures>,
    /// True if every record was read. Otherwise `chunks` and `copies` can include uploads and the
    /// trash.
    pub full: bool,
    /// True if `files` has reached its limit of a million files.
    pub truncated: bool,
    /// The storage nodes that have not compared their chunks with the metadata since they started.
    /// Some of their replicas may be missing.
    pub unchecked_nodes: Vec<String>,
    /// The ids of up to 1,000 directories whose recorded usage does not match their entries.
    ///
    /// Null unless an administrator runs the command, with `--full` or on a small cluster.
    pub wrong_usage: Option<Vec<u64>>,
    /// The files, older versions, parts and deleted open files with chunks at risk, ordered by name.
    ///
    /// At most eight copies of the same file are listed.
    pub files: Vec<FileAtRiskReport>,
    /// The references with chunks at risk that raise no alarm and are not in the totals.
    ///
    /// These are the trash, overwritten data, open uploads and abandoned references.
    pub others: Vec<FileAtRiskReport>,
}

impl FsckReport {
    /// Combines the cluster's chunk totals with the lists of files that lack replicas.
    #[must_use]
    pub fn new(check: &MetadataCheck) -> FsckReport {
        let MetadataCheck { totals, survival, files, others, unchecked_nodes, wrong_usage, .. } =
            check;
        FsckReport {
            at_risk: (*totals).into(),
            chunks: totals.chunks,
            copies: totals.copies,
            survives: SurvivedFailures::of(*survival),
            full: check.is_full,
            truncated: check.is_cut(),
            unchecked_nodes: unchecked_nodes.clone(),
            wrong_usage: wrong_usage
                .as_ref()
                .map(|directories| directories.iter().map(|directory| directory.0).collect()),
            files: files.values().map(FileAtRiskReport::from).collect(),
            others: others.values().map(FileAtRiskReport::from).collect(),
        }
    }
}

/// A file with chunks at risk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct FileAtRiskReport {
    /// The name of the file.
    #[schemars(with = "String")]
    pub name: FileName,
    /// The kind of reference.
    #[serde(flatten)]
    pub reference: ReferenceReport,
    /// True if an administrator abandoned the file with `abandon`.
    pub abandoned: bool,
    /// The file's chunks at risk.
    #[serde(flatten)]
    pub at_risk: ChunksAtRisk,
}

impl From<&FileAtRisk> for FileAtRiskReport {
    fn from(file: &FileAtRisk) -> FileAtRiskReport {
        FileAtRiskReport {
            name: file.reference.name.clone(),
            reference: file.reference.role.into(),
            abandoned: file.is_abandoned,
            at_risk: file.totals.into(),
        }
    }
}

/// Numbers of chunks whose replicas are too few or badly placed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct ChunksAtRisk {
    /// Chunks with too few replicas on storage nodes that are alive, including the unavailable
    /// ones.
    pub under_replicated_chunks: u64,
    /// Chunks without a live replica.
    pub unavailable_chunks: u64,
    /// Chunks whose replicas share a failure domain unnecessarily.
    pub misplaced_chunks: u64,
}

impl From<ChunkTotals> for ChunksAtRisk {
    fn from(totals: ChunkTotals) -> ChunksAtRisk {
        ChunksAtRisk {
            under_replicated_chunks: totals.under_replicated,
            unavailable_chunks: totals.unavailable,
            misplaced_chunks: totals.misplaced,
        }
    }
}
