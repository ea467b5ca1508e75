//! Decides how many copies a content needs if it asks for more than there are storage nodes.
//!
//! An operator can lower the copies of a file that has a name, but not those of a deleted or replaced version or of an open
//! upload. These need only one copy on each node that stays in the cluster, so that they never hold up a drain. An upload
//! still needs the write quorum for its commit.

use super::error::StateError;
use super::record::{FileRecord, FileState};
use super::view::StateReader;
use super::{all_nodes, cluster, copy_count};
use crate::id::FileId;
use crate::settings::write_quorum;

/// Limits the copies of contents during one query.
pub struct CopyLimit {
    /// The default number of copies. Drains and removals leave at least as many nodes.
    default: u8,
    /// Number of storage nodes that are neither draining nor removed. It is counted when it is first needed.
    staying: Option<u8>,
}

impl CopyLimit {
    /// Reads the settings of the cluster.
    pub fn read(view: &dyn StateReader) -> Result<CopyLimit, StateError> {
        Ok(CopyLimit { default: cluster(view)?.map_or(u8::MAX, |(_, settings)| settings.replication), staying: None })
    }

    /// Returns the number of copies that each chunk of `content` needs. `record` is that of the content.
    pub fn copies(&mut self, view: &dyn StateReader, content: FileId, record: &FileRecord) -> Result<u8, StateError> {
        if record.replication <= self.default {
            return Ok(record.replication);
        }
        let limit = self.staying(view)?.max(self.default);
        Ok(match record.state {
            _ if record.replication <= limit => record.replication,
            FileState::Open(_) => limit.max(write_quorum(record.replication)),
            _ if copy_count::names(view, content, limit + 1)?.is_empty() => limit,
            _ => record.replication,
        })
    }

    fn staying(&mut self, view: &dyn StateReader) -> Result<u8, StateError> {
        if let Some(staying) = self.staying {
            return Ok(staying);
        }
        let staying = all_nodes(view)?.iter().filter(|node| node.mode.stays()).count();
        Ok(*self.staying.insert(u8::try_from(staying).unwrap_or(u8::MAX)))
    }
}
