//! A step that measures how fast concurrent reads are together.

use super::{Stage, require};
use bytes::Bytes;
use dfs_client::{DownloadRequest, FileName, UploadRequest};
use dfs_core::limit::CHUNK_BYTES_DEFAULT;
use dfs_core::types::time::FileTime;
use futures_util::future::{join, try_join_all};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a small read may take while the large ones run.
const SMALL_READ_WITHIN: Duration = Duration::from_millis(200);

/// Requires that `readers` concurrent reads of a whole chunk reach a total rate, and that
/// another user's small read does not wait for them.
///
/// They all read one file: without a cache, each still needs its own position on the disk.
pub async fn expect_read_rate(stage: &Stage<'_>, name: &str, readers: u32, bytes_per_second: u32) {
    let small_name = format!("{name}.small");
    stage.upload(&small_name, 100).await;
    let content = Bytes::from(vec![7; CHUNK_BYTES_DEFAULT as usize]);
    let client = stage.user.user.client();

    let upload = async {
        let request = UploadRequest::new(FileName::new(name)?, FileTime(0));
        Ok(Box::pin(client.upload(content, request)).await?)
    };
    let file = stage.step(format_args!("upload {name}"), upload).await;

    let read = async || -> Result<(), dfs_client::ClientError> {
        let mut reader = client.download(&file, &DownloadRequest::default())?;
        while reader.next().await?.is_some() {}
        Ok(())
    };
    let large_reads = async {
        let start = Instant::now();
        try_join_all((0..readers).map(|_| read())).await?;

        let rate = f64::from(readers * CHUNK_BYTES_DEFAULT) / start.elapsed().as_secs_f64();
        stage.user.shared.trace.record("measured", format_args!("{rate:.0} bytes/s"));
        require(rate >= f64::from(bytes_per_second), || format!("only {rate:.0} bytes/s"))
    };
    let small_read = async {
        sleep(SMALL_READ_WITHIN).await;
        stage.by_user(2).read(&small_name).within(SMALL_READ_WITHIN).await;
    };
    join(stage.step(format!("{readers} reads of {name}"), large_reads), small_read).await;

    let deletion = async {
        client.tree().delete(file.name.clone(), Some(file.inode)).await?;
        Ok(())
    };
    stage.step(format_args!("delete {name}"), deletion).await;
}
