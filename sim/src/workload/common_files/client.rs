//! Uses the common files with the plain client, as the command line does.

use super::{CommonUser, Edit, FILE_COUNT, Turn};
use crate::check::verdict::Verdict;
use crate::cluster::User;
use dfs_client::{DownloadRequest, Replace, UploadRequest};
use dfs_core::types::range::ByteRange;
use dfs_core::types::time::FileTime;
use dfs_core::types::unit::ChunkSize;

/// Reads, edits, copies and replaces files.
pub struct ClientUser<'w> {
    user: &'w User,
}

impl CommonUser for ClientUser<'_> {
    async fn step(&mut self, turn: &mut Turn<'_>) -> Verdict {
        // Replace files rarely, so that most live long enough to be erasure coded.
        match turn.random.index(20) {
            0 => self.upload(turn).await,
            1 | 2 => self.copy(turn).await,
            3..=7 => self.edit(turn).await,
            _ => self.read(turn).await,
        }
    }
}

impl<'w> ClientUser<'w> {
    pub fn new(user: &'w User) -> ClientUser<'w> {
        ClientUser { user }
    }

    /// Creates or replaces the file.
    pub(super) async fn upload(&self, turn: &mut Turn<'_>) -> Verdict {
        let content = turn.draw_content();
        // By default, the client makes a file of this size a single stripe while coding is on.
        let chunk_kib = [None, Some(64_u32), Some(128), Some(256)][turn.random.index(4)];
        let request = UploadRequest {
            replace: Replace::Any,
            chunk_size: chunk_kib.map(|kib| ChunkSize::try_from(kib * 1024)).transpose()?,
            ..UploadRequest::new(turn.file.name(), FileTime(1))
        };

        let upload = self.user.client().upload(content.clone(), request);
        let result = self.user.process().run(Box::pin(upload)).await;
        if let Some(info) = turn.record_write("common-upload", content, result)? {
            turn.record_blob("upload", &info);
        }
        Ok(())
    }

    /// Replaces the file with a copy of another one, so that both share their blobs.
    ///
    /// A mirror then has to read old data, which may be erasure coded.
    async fn copy(&self, turn: &mut Turn<'_>) -> Verdict {
        let source = turn.files.files[turn.random.index(FILE_COUNT)].try_lock();
        let Some(source) = source.ok().filter(|source| source.exists()) else { return Ok(()) };

        let copy = self.user.client().tree().copy(source.name(), turn.file.name(), Replace::Any);
        let result = self.user.process().run(Box::pin(copy)).await;
        turn.file.blob = source.blob;
        turn.record_write("common-copy", source.content.clone(), result).map(drop)
    }

    async fn edit(&self, turn: &mut Turn<'_>) -> Verdict {
        let client = self.user.client();
        let Edit { offset, bytes, new_content } = turn.draw_edit();

        let edit = async {
            let info = client.tree().stat(turn.file.name()).await?;
            client.overwrite(&info, offset, &bytes[..]).await
        };
        let result = self.user.process().run(Box::pin(edit)).await;
        turn.record_write("common-edit", new_content, result).map(drop)
    }

    async fn read(&self, turn: &mut Turn<'_>) -> Verdict {
        let range = turn.draw_range();
        let request = DownloadRequest {
            range: Some(ByteRange::From { first: range.start, last: Some(range.end - 1) }),
            ..DownloadRequest::default()
        };

        let read =
            async { self.user.client().open(turn.file.name(), &request).await?.read_all().await };
        let result = self.user.process().run(Box::pin(read)).await;
        turn.record_read("common-read", range, result)
    }
}
