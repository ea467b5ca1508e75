//! Steps that read what is left of damaged files.

use super::{Stage, require};
use crate::workload::mount::{Access, Call, Program, Reply};
use dfs_client::{DownloadRequest, FileName, IfUnreadable, LostRange};
use dfs_core::limit::BLOCK_BYTES;
use dfs_mount::Errno;
use std::sync::Arc;

/// Salvages a file one chunk at a time, and requires `content` with zeros in the `lost` ranges.
pub async fn expect_salvaged(stage: &Stage<'_>, name: &str, content: &[u8], lost: &[LostRange]) {
    let mut expected = content.to_vec();
    for range in lost {
        expected[range.span.offset as usize..range.span.end() as usize].fill(0);
    }

    let salvage = async {
        let request = DownloadRequest {
            parallel: Some(1),
            if_unreadable: IfUnreadable::Salvage(Arc::default()),
            ..DownloadRequest::default()
        };
        let mut reader = stage.user.user.client().open(FileName::new(name)?, &request).await?;
        let mut received = Vec::<u8>::new();
        while let Some(bytes) = reader.next().await? {
            received.extend_from_slice(&bytes);
        }

        require(reader.lost_ranges() == lost, || format!("{:?}", reader.lost_ranges()))?;
        require(received == expected, || "other bytes were read".to_owned())
    };

    stage.step(format_args!("salvage {name}"), salvage).await;
}

/// Reads each block of a file in order, and requires `EIO` for the blocks in `lost` only.
pub async fn read_blocks<'s>(
    stage: &Stage<'s>,
    program: &mut Program<'s>,
    name: &str,
    content: &[u8],
    lost: &[u64],
) {
    let descriptor = 1;
    stage.execute(program, [Call::Open(descriptor, name.to_owned(), Access::READ)]).await;

    for (number, block) in (0..).zip(content.chunks(BLOCK_BYTES as usize)) {
        let offset = number * u64::from(BLOCK_BYTES);
        let call = Call::Read(descriptor, offset..offset + block.len() as u64);
        let expected = if lost.contains(&number) {
            Err(Errno::IO)
        } else {
            Ok(Reply::Bytes(block.to_vec().into()))
        };

        let read = async {
            let result = program.call(call).await;
            require(result == expected, || format!("{:?}", result.as_ref().err()))
        };
        stage.step(format_args!("read block {number} of {name}"), read).await;
    }
    stage.execute(program, [Call::Close(descriptor)]).await;
}
