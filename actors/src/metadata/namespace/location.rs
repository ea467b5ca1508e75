//! Serves requests for the storage nodes that hold the chunks of a file.

use super::NamespaceArguments;
use crate::metadata::token_issuer::TokenIssuer;
use dfs_core::id::{GroupIndex, NodeId};
use dfs_core::limit::CHUNKS_PER_GROUP;
use dfs_core::meta::{self, MetadataError, StateReader};
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{GroupLocations, GroupPage, LocateGroups, OpenFile, OpenedFile};
use std::collections::BTreeSet;

impl NamespaceArguments {
    /// Returns the storage nodes with the chunks of a blob, and tokens with which `client` can read them.
    pub(super) async fn locate(&self, request: LocateGroups, client: &str) -> Result<GroupPage, Refusal> {
        let groups = self.raft.look_up(move |view| meta::locate(view, &request)).await?;
        self.with_tokens(groups, client)
    }

    /// Looks up a file, and also locates its chunks if they are a single group.
    pub(super) async fn open(&self, request: OpenFile, client: &str) -> Result<OpenedFile, Refusal> {
        let read = move |view: &dyn StateReader| {
            let info = meta::stat(view, &request.target)?;
            let is_one_group = info.chunk_size.chunk_count(info.size) <= CHUNKS_PER_GROUP.into();
            let groups = match info.blob.filter(|_| is_one_group) {
                Some(blob) => {
                    meta::locate(view, &LocateGroups { inode: info.inode, blob, first: GroupIndex(0), limit: 1 })?
                }
                None => Vec::new(),
            };
            Ok::<_, MetadataError>((info, groups))
        };
        let (file, groups) = self.raft.look_up(read).await?;
        Ok(OpenedFile { file, locations: self.with_tokens(groups, client)? })
    }

    fn with_tokens(&self, groups: Vec<GroupLocations>, client: &str) -> Result<GroupPage, Refusal> {
        // All groups of a page belong to the same blob.
        let Some(blob) = groups.first().map(|group| group.blob) else { return Ok(GroupPage::default()) };
        let holders: BTreeSet<NodeId> =
            groups.iter().flat_map(|group| &group.holders).map(|holder| holder.node).collect();
        let (addresses, tokens) = TokenIssuer::new(&self.raft)?.readable(blob, holders, client);
        Ok(GroupPage { groups, addresses, tokens })
    }
}
