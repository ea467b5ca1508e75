//! Tells clients which storage nodes hold a file's chunks.

use super::FileServer;
use crate::metadata::repair_scheduler::RepairMessage;
use crate::metadata::token_issuer::TokenIssuer;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::token::Permission;
use dfs_core::types::id::NodeId;
use dfs_core::wire::metadata::{
    FindLostFiles, FoundEntry, GroupLocations, GroupPage, LocateBlobs, LocateGroups, LocatedBlob,
    LostFiles, OpenedEntry,
};
use dfs_metadata::{self as meta, Access, Caller, MetadataError};
use std::collections::BTreeSet;
use tokio::time::Instant;

impl FileServer<'_> {
    /// Returns the locations of a blob's chunks, with read tokens for `client`.
    pub(crate) async fn locate(
        &self,
        request: LocateGroups,
        client: &Caller,
    ) -> Result<GroupPage, Refusal> {
        let groups =
            self.leader.look_up(client, move |access| meta::locate(access, &request)).await?;
        self.with_tokens(groups, client)
    }

    /// Returns the locations of several blobs' first groups, with read tokens for `client`.
    pub(crate) async fn locate_blobs(
        &self,
        request: LocateBlobs,
        client: &Caller,
    ) -> Result<Vec<LocatedBlob>, Refusal> {
        let blobs =
            self.leader.read(client, move |access| meta::locate_blobs(access, &request)).await?;
        blobs
            .into_iter()
            .map(|(blob, groups)| {
                Ok(LocatedBlob { blob, locations: self.with_tokens(groups, client)? })
            })
            .collect()
    }

    /// Returns the requested files that cannot be read.
    pub(crate) async fn find_lost_files(
        &self,
        request: FindLostFiles,
        client: &Caller,
        deadline: Instant,
    ) -> Result<LostFiles, Refusal> {
        self.raft.check_leadership()?;
        let known = self.repair.slot.ask(RepairMessage::Losses, deadline).await?;
        let known = known.ok_or(Refusal::Unavailable)?;
        self.leader
            .read(client, move |access| meta::find_lost_files(access, &request, &known))
            .await
    }

    /// Looks up a file or directory. If a file has only one chunk group, also locates its chunks.
    pub(crate) async fn open(
        &self,
        client: &Caller,
        find: impl Fn(&Access<'_>) -> Result<(FoundEntry, Vec<GroupLocations>), MetadataError>
        + Clone
        + Send
        + 'static,
    ) -> Result<OpenedEntry, Refusal> {
        let (FoundEntry { entry, rights, is_sealed, is_read_only }, groups) =
            self.leader.look_up(client, find).await?;
        Ok(OpenedEntry {
            entry,
            rights,
            is_sealed,
            is_read_only,
            locations: self.with_tokens(groups, client)?,
        })
    }

    /// Builds a page from `groups`, adding each holder's address and a read token for `client`.
    pub(super) fn with_tokens(
        &self,
        groups: Vec<GroupLocations>,
        client: &Caller,
    ) -> Result<GroupPage, Refusal> {
        // All groups of a page belong to the same blob.
        let Some(blob) = groups.first().map(|group| group.blob) else {
            return Ok(GroupPage::default());
        };

        let holders: BTreeSet<NodeId> =
            groups.iter().flat_map(GroupLocations::all_holders).map(|holder| holder.node).collect();
        let client = client.name();
        let permission = if groups.iter().any(GroupLocations::is_concealed) {
            Permission::Check { client, blob }
        } else {
            Permission::Read { client, blob }
        };
        let (addresses, tokens) = TokenIssuer::new(self.raft)?.readable(holders, &permission);
        Ok(GroupPage { groups, addresses, tokens })
    }
}
