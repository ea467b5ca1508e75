//! Grants and ends the [journals](dfs_core::journal) of mounts.

use super::FileServer;
use crate::metadata::token_issuer::TokenIssuer;
use dfs_core::format::FormatLevel;
use dfs_core::limit::{EXCLUDED_NODES_MAX, SMALL_FILE_BYTES_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{EndJournal, NodeMode, Replayed, UploadTarget};
use dfs_core::types::unit::ChunkSize;
use dfs_core::wire::journal::{JournalGrant, OpenJournal, WriteJournal};
use dfs_core::wire::metadata::{Once, PrepareBlob};
use dfs_metadata::{
    self as meta, Access, Caller, GrantJournal, JournalEnd, JournalNode, JournalPhase, LeasePath,
};
use tokio::time::Instant;

/// Grants a journal, unless other clients use its file, or the cluster is not fit for one.
pub(in crate::metadata::namespace) async fn open(
    files: &FileServer<'_>,
    Once { key, request }: Once<OpenJournal>,
    client: &Caller,
    deadline: Instant,
) -> Result<Option<JournalGrant>, Refusal> {
    let OpenJournal { file, holder, key: public_key, mut avoided } = request;
    avoided.truncate(EXCLUDED_NODES_MAX);

    // This checks the caller's rights.
    let caller = client.clone();
    let size = SMALL_FILE_BYTES_MAX;
    let fold = PrepareBlob {
        target: UploadTarget::Inode(file),
        chunk_size: ChunkSize::default(),
        replication: None,
        size,
        spares: 0,
        slow_primaries: Vec::new(),
    };
    let (need, ancestors) = files
        .leader
        .read_on_leader(move |view| {
            let need = meta::preparation_state(&Access::of(view, &caller)?, &fold)?;
            Ok((need, meta::ancestors_of(view, file)?))
        })
        .await?;

    let Some(mount) = files.raft.mount() else { return Ok(None) };
    let path = LeasePath::new(file, ancestors);
    let is_admitted = files.raft.leases()?.with_delegations(|table, leases, now| {
        table.admits_mount(mount, holder, leases, now) && table.admits_directory(&path, leases, now)
    })?;
    let is_possible = is_admitted
        && files.raft.state().level >= FormatLevel::RELEASE_0_5
        && files.raft.grants_leases()
        && files.raft.has_space()
        && files.has_ample_space(deadline).await;
    if !is_possible {
        return Ok(None);
    }

    let registry = files.raft.storage_nodes();
    avoided
        .extend(registry.iter().filter(|node| node.mode != NodeMode::Active).map(|node| node.node));
    let candidates = files.choose(need, &avoided, Some(size.into()), deadline).await?;
    let Some(nodes) = need.write_quorum.select(&candidates, |node| registry.domains(node)) else {
        return Ok(None);
    };

    let random = files.entropy.number();
    let command = GrantJournal { file, holder, key: public_key, nodes, random };
    let Some(journal) = files.raft.write_for(client, key.of(command)).await? else {
        return Ok(None);
    };
    let JournalPhase::Open(delegation) = journal.phase else { return Ok(None) };

    let issuer = TokenIssuer::new(files.raft)?.until(journal.opens_until);
    let with_token = |&JournalNode { node, boot, .. }: &JournalNode| {
        let permission = WriteJournal::permission(client.name(), journal.id, boot);
        issuer.addresses([node]).pop().zip(issuer.issue(node, &permission))
    };
    let nodes: Option<Vec<_>> = journal.nodes.iter().map(with_token).collect();
    Ok(nodes.map(|nodes| JournalGrant { journal: journal.id, delegation, nodes }))
}

/// Ends a mount's journal, and waits for its replay if the mount asks for one.
pub(in crate::metadata::namespace) async fn end(
    files: &FileServer<'_>,
    request: EndJournal,
    client: &Caller,
) -> Result<Option<Replayed>, Refusal> {
    loop {
        match files.raft.write_for(client, request).await? {
            JournalEnd::Pending(conflict) => files.raft.resolve(vec![conflict]).await?,
            JournalEnd::Ended(replayed) => return Ok(replayed.map(|replayed| *replayed)),
        }
    }
}
