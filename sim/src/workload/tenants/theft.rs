//! Theft: a tenant tries to use an id, token or request key that belongs to the owner.

use super::model::{Place, ROOMS, Subject};
use super::probe::{PAGE, touch};
use super::secret::SecretName;
use super::tenant::Tenant;
use super::{OWNER, STOLEN_IDS_ARE_USELESS};
use crate::check::verdict::Verdict;
use crate::world::random::Random;
use dfs_core::types::id::{ChunkId, GroupIndex, Role, UploadNonce};
use dfs_core::types::name::NameBytes;
use dfs_core::types::time::FileTime;
use dfs_core::types::unit::ChunkSize;
use dfs_core::wire::chunk::{ChunkRead, ReadAnswer, ReadChunks};
use dfs_core::wire::metadata::Right::{Add, Manage, Read, Write};
use dfs_core::wire::metadata::{
    AbortUpload, Commit, CreateBlob, DeleteFiles, EndSession, Expect, FinishedUpload, FoundUpload,
    GroupPage, ListClaims, ListDeleted, ListFiles, ListUploads, LocateUpload, OpenEntry,
    OpenSession, RenewSession, RequestKey, ResumeSession, ResumeUpload, SetClaim, UploadTarget,
    UploadedBytes,
};
use dfs_transport::peers::Destination;
use std::time::Duration;
use tokio::time::Instant;

/// Minimum time between the opening of a session and its expiry.
const SESSION_LIFETIME_MIN: Duration = Duration::from_secs(2);

impl Tenant<'_> {
    /// Tries to use one of the owner's uploads, sessions, request keys, tokens or listing cursors.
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

    /// Requests the first chunk in `page` with the page's tokens. Returns true if any node accepts.
    pub async fn reads_chunk(self, page: &GroupPage) -> bool {
        let Some(group) = page.groups.first() else { return false };
        let chunk = ChunkId { blob: group.blob, index: group.group.chunk(0) };
        let epoch = group.chunks[0].epoch;

        for (node, &token) in page.addresses.iter().zip(&page.tokens) {
            let destination =
                Destination { address: node.address, role: Role::Storage, node: Some(node.node) };
            let read = ChunkRead { chunk, epoch, offset: 0, length: 1, token, needs_digests: true };
            let read = ReadChunks::from(read);
            if self.user.first_answer::<_, ReadAnswer>(&destination, &read).await.is_ok() {
                return true;
            }
        }
        false
    }

    /// Lets the owner open an upload, and then tries to locate, resume, commit and abort it.
    async fn steal_upload(self, owner: Tenant<'_>, random: &mut Random) -> Verdict {
        let room = random.index(ROOMS);
        let nonce = UploadNonce(random.number().into());
        let number = self.all.model.borrow_mut().add_file(Place::unlinked(room));
        let target = UploadTarget::Create(self.path(room, number));
        let needs_add = [Subject::Room(room).with(Add)];

        let chunk_size = ChunkSize::default();
        let source_time = FileTime(1);
        let replication = None;
        // Use an empty upload, which can be committed without writing any chunk.
        let size_hint = Some(0);
        let size = 0;
        let create = CreateBlob {
            nonce,
            target,
            chunk_size,
            replication,
            size_hint,
            source_time: Some(source_time),
        };
        let Ok(reply) = owner.ask(&create, &needs_add).await? else { return Ok(()) };
        let blob = reply.blob;
        let target = create.target;

        // The listing must not leak the upload's name, and the stolen nonce must be refused.
        drop(
            self.ask(&ListUploads { prefix: NameBytes::default(), after: None, limit: PAGE }, &[])
                .await?,
        );
        self.misuse(&LocateUpload { blob, nonce, first: GroupIndex(0), limit: 1 }).await?;

        // A resume with the same name, size and time must not find the owner's upload.
        let own_nonce = UploadNonce(random.number().into());
        let resume = ResumeUpload {
            nonce: own_nonce,
            target,
            size,
            source_time,
            compared: true,
            chunk_size,
            replication,
        };
        let answer = self.ask(&resume, &needs_add).await?;
        let is_hidden = matches!(answer, Ok(FoundUpload::Nothing) | Err(_));
        self.expect(
            STOLEN_IDS_ARE_USELESS,
            is_hidden,
            format_args!("has got {answer:?} for {resume:?}"),
        )?;

        // Committing the owner's upload as a new file must fail too.
        if let Ok(key) = self.user.new_request_key().await {
            let upload = Some(UploadedBytes::Open(FinishedUpload {
                blob,
                nonce,
                size,
                reports: Vec::new(),
            }));
            let (_, target) = self.new_file(random.index(ROOMS));
            self.misuse(&key.of(Commit { upload, ..Commit::whole(target, Expect::Absent, size) }))
                .await?;
        }

        // Aborting another user's upload needs the right `manage`. The owner then cleans up.
        let abort = AbortUpload { blob, nonce: Some(nonce) };
        drop(self.ask(&abort, &[Subject::File(number).with(Manage)]).await?);
        drop(owner.ask(&abort, &[]).await?);
        Ok(())
    }

    /// Lets the owner open a session, and then tries to use and to end it.
    async fn steal_session(self, owner: Tenant<'_>, random: &mut Random) -> Verdict {
        let Some(file) = self.any_file(random) else { return Ok(()) };
        let start = Instant::now();
        let Ok(session) = owner.change(OpenSession { label: OWNER.to_owned() }, &[]).await? else {
            return Ok(());
        };
        let claim =
            SetClaim { session, inode: file.info.inode, number: 1, locks: Some(Vec::new()) };
        drop(owner.ask(&claim, &[]).await?);

        // The list of claims must not leak names. `misuse` requires that its request fails.
        drop(self.ask(&ListClaims { session, after: None }, &[]).await?);
        self.misuse(&RenewSession { session }).await?;
        self.misuse(&ResumeSession { session }).await?;
        self.misuse(&SetClaim { number: 2, locks: None, ..claim }).await?;
        if let Ok(key) = self.user.new_request_key().await {
            self.misuse(
                &RequestKey { session: Some(session), ..key }.of(DeleteFiles { files: Vec::new() }),
            )
            .await?;
        }

        // Any user may end an expired session, so a success is a violation only before the session
        // can have expired.
        let ended_live_session = self.ask(&EndSession { session }, &[]).await?.is_ok()
            && start.elapsed() < SESSION_LIFETIME_MIN;
        self.expect(
            STOLEN_IDS_ARE_USELESS,
            !ended_live_session,
            format_args!("has ended session {session}"),
        )?;

        drop(owner.ask(&EndSession { session }, &[]).await?);
        Ok(())
    }

    /// Replays one of the owner's requests, to get the result that the cluster has cached for it.
    async fn steal_result(self, owner: Tenant<'_>, random: &mut Random) -> Verdict {
        let file = self.any_file(random);
        let Ok(key) = owner.user.new_request_key().await else { return Ok(()) };
        let Some(file) = file else { return Ok(()) };

        // The owner sets the file's access time. The same request, with the same key, must fail for
        // this tenant.
        let request = key.of(touch(file.target()));
        if owner.ask(&request, &[file.subject().with(Write)]).await?.is_ok() {
            self.misuse(&request).await?;
        }
        Ok(())
    }

    /// Tries to read a chunk with the owner's tokens.
    async fn steal_tokens(self, owner: Tenant<'_>, random: &mut Random) -> Verdict {
        let Some(file) = self.any_file(random) else { return Ok(()) };
        let request = OpenEntry { target: file.target() };
        let Ok(opened) = owner.ask(&request, &[file.subject().with(Read)]).await? else {
            return Ok(());
        };

        let has_read = self.reads_chunk(&opened.locations).await;
        Ok(self.expect(
            STOLEN_IDS_ARE_USELESS,
            !has_read,
            format_args!("has read {file:?} with tokens of {OWNER}"),
        )?)
    }

    /// Continues the owner's listings with the owner's cursors, which must not leak any name.
    async fn steal_pages(self, owner: Tenant<'_>, random: &mut Random) -> Verdict {
        let prefix = SecretName::of_slot(random.index(ROOMS)).prefix();
        let limit = 2;

        // `ask` checks each reply for leaked names. These listings need no particular right.
        let list_deleted =
            ListDeleted { prefix: prefix.clone(), whole_name: false, after: None, limit };
        if let Ok(page) = owner.ask(&list_deleted, &[]).await? {
            drop(
                self.ask(
                    &ListDeleted { prefix: NameBytes::default(), after: page.next, ..list_deleted },
                    &[],
                )
                .await?,
            );
        }

        if let Ok(page) = owner.ask(&ListFiles { prefix, after: None, limit }, &[]).await? {
            let after = page.entries.last().map(|entry| entry.text());
            drop(self.ask(&ListFiles { prefix: NameBytes::default(), after, limit }, &[]).await?);
        }
        Ok(())
    }
}
