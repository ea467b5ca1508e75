//! A tenant gets something that the cluster has given to the owner, and uses it at once.

use super::model::{Place, ROOMS, Subject};
use super::probe::{PAGE, touch};
use super::secret::SecretName;
use super::tenant::Tenant;
use super::{OWNER, STOLEN_IDS_ARE_USELESS};
use crate::check::verdict::Verdict;
use crate::world::random::Random;
use dfs_core::id::{ChunkId, GroupIndex, Role, UploadNonce};
use dfs_core::name::NameBytes;
use dfs_core::time::FileTime;
use dfs_core::unit::ChunkSize;
use dfs_core::wire::chunk::{ReadAnswer, ReadChunk};
use dfs_core::wire::metadata::Right::{Manage, Read, Write};
use dfs_core::wire::metadata::{
    AbortUpload, Commit, CreateBlob, DeleteFiles, EndSession, Expect, FinishedUpload, FoundUpload, GroupPage,
    ListClaims, ListDeleted, ListFiles, ListUploads, LocateUpload, OpenEntry, OpenSession, RenewSession, RequestKey,
    ResumeSession, ResumeUpload, SetClaim, UploadTarget, UploadedBytes,
};
use dfs_transport::peers::Destination;
use std::time::Duration;
use tokio::time::Instant;

/// No session expires sooner after it was opened.
const SESSION_LASTS: Duration = Duration::from_secs(2);

impl Tenant<'_> {
    pub async fn steal(self, random: &mut Random) -> Verdict {
        let owner = self.all.tenant(OWNER);
        match random.within(0..=4) {
            0 => self.steal_upload(owner, random).await,
            1 => self.steal_session(owner, random).await,
            2 => self.steal_result(owner, random).await,
            3 => self.steal_tokens(owner, random).await,
            _ => self.steal_pages(owner, random).await,
        }
    }

    /// Asks the storage nodes on a page for its first chunk. Returns true if one accepts the request.
    pub async fn reads_chunk(self, page: &GroupPage) -> bool {
        let Some(group) = page.groups.first() else { return false };
        let (chunk, epoch) = (ChunkId { blob: group.blob, index: group.group.chunk(0) }, group.chunks[0].epoch);
        for (node, &token) in page.addresses.iter().zip(&page.tokens) {
            let to = Destination { address: node.address, role: Role::Storage, node: Some(node.node) };
            let read = ReadChunk { chunk, epoch, offset: 0, length: 1, token };
            if self.user.first_answer::<_, ReadAnswer>(&to, &read).await.is_ok() {
                return true;
            }
        }
        false
    }

    async fn steal_upload(self, owner: Tenant<'_>, random: &mut Random) -> Verdict {
        let (room, nonce) = (random.index(ROOMS), UploadNonce(random.number().into()));
        let number = self.all.model.borrow_mut().add_file(Place::unlinked(room));
        let (target, writes) = (UploadTarget::Create(self.path(room, number)), [Subject::Room(room).with(Write)]);
        let (chunk_size, source_time, replication) = (ChunkSize::default(), FileTime(1), None);
        // An empty upload can be committed as it is.
        let (size_hint, size) = (Some(0), 0);
        let create = CreateBlob { nonce, target, chunk_size, replication, size_hint, source_time: Some(source_time) };
        let Ok(created) = owner.ask(&create, &writes).await? else { return Ok(()) };
        let (blob, target) = (created.blob, create.target);

        drop(self.ask(&ListUploads { prefix: NameBytes::default(), after: None, limit: PAGE }, &[]).await?);
        self.misuse(&LocateUpload { blob, nonce, first: GroupIndex(0), limit: 1 }).await?;
        let own = UploadNonce(random.number().into());
        let resume = ResumeUpload { nonce: own, target, size, source_time, compared: true, chunk_size, replication };
        let found = self.ask(&resume, &writes).await?;
        let is_hidden = matches!(found, Ok(FoundUpload::Nothing) | Err(_));
        self.expect(STOLEN_IDS_ARE_USELESS, is_hidden, format_args!("has got {found:?} for {resume:?}"))?;
        if let Ok(key) = self.user.new_key().await {
            let upload = Some(UploadedBytes::Open(FinishedUpload { blob, nonce, size, reports: Vec::new() }));
            let (_, target) = self.new_file(random.index(ROOMS));
            self.misuse(&key.of(Commit { upload, ..Commit::whole(target, Expect::Absent, size) })).await?;
        }
        let abort = AbortUpload { blob, nonce: Some(nonce) };
        drop(self.ask(&abort, &[Subject::File(number).with(Manage)]).await?);
        drop(owner.ask(&abort, &[]).await?);
        Ok(())
    }

    async fn steal_session(self, owner: Tenant<'_>, random: &mut Random) -> Verdict {
        let Some(file) = self.any_file(random) else { return Ok(()) };
        let began = Instant::now();
        let Ok(session) = owner.change(OpenSession { label: OWNER.to_owned() }, &[]).await? else { return Ok(()) };
        let claim = SetClaim { session, inode: file.info.inode, number: 1, locks: Some(Vec::new()) };
        drop(owner.ask(&claim, &[]).await?);

        drop(self.ask(&ListClaims { session, after: None }, &[]).await?);
        self.misuse(&RenewSession { session }).await?;
        self.misuse(&ResumeSession { session }).await?;
        self.misuse(&SetClaim { number: 2, locks: None, ..claim }).await?;
        if let Ok(key) = self.user.new_key().await {
            self.misuse(&RequestKey { session: Some(session), ..key }.of(DeleteFiles { files: Vec::new() })).await?;
        }
        // Anybody can end a session that has expired.
        let has_ended = self.ask(&EndSession { session }, &[]).await?.is_ok() && began.elapsed() < SESSION_LASTS;
        self.expect(STOLEN_IDS_ARE_USELESS, !has_ended, format_args!("has ended session {session}"))?;
        drop(owner.ask(&EndSession { session }, &[]).await?);
        Ok(())
    }

    /// Repeats a request of the owner, whose result the cluster keeps.
    async fn steal_result(self, owner: Tenant<'_>, random: &mut Random) -> Verdict {
        let (Some(file), Ok(key)) = (self.any_file(random), owner.user.new_key().await) else { return Ok(()) };
        let request = key.of(touch(file.target()));
        if owner.ask(&request, &[file.subject().with(Write)]).await?.is_ok() {
            self.misuse(&request).await?;
        }
        Ok(())
    }

    async fn steal_tokens(self, owner: Tenant<'_>, random: &mut Random) -> Verdict {
        let Some(file) = self.any_file(random) else { return Ok(()) };
        let request = OpenEntry { target: file.target() };
        let Ok(opened) = owner.ask(&request, &[file.subject().with(Read)]).await? else { return Ok(()) };
        let has_read = self.reads_chunk(&opened.locations).await;
        Ok(self.expect(STOLEN_IDS_ARE_USELESS, !has_read, format_args!("has read {file:?} with tokens of {OWNER}"))?)
    }

    /// Continues listings of the owner after their first entries.
    async fn steal_pages(self, owner: Tenant<'_>, random: &mut Random) -> Verdict {
        let (prefix, limit) = (SecretName::of_slot(random.index(ROOMS)).prefix(), 2);
        let deleted = ListDeleted { prefix: prefix.clone(), whole_name: false, after: None, limit };
        if let Ok(page) = owner.ask(&deleted, &[]).await? {
            drop(self.ask(&ListDeleted { prefix: NameBytes::default(), after: page.next, ..deleted }, &[]).await?);
        }
        if let Ok(page) = owner.ask(&ListFiles { prefix, after: None, limit }, &[]).await? {
            let after = page.entries.last().map(|entry| entry.text());
            drop(self.ask(&ListFiles { prefix: NameBytes::default(), after, limit }, &[]).await?);
        }
        Ok(())
    }
}
