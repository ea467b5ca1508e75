//! Steps that count the disk flushes and the written bytes of all nodes.

use super::{Stage, require};
use crate::world::meter;
use bytes::Bytes;
use dfs_client::{FileName, UploadRequest};
use dfs_core::types::task::TaskName;
use dfs_core::types::time::FileTime;

/// Uploads a file in chunks of the default size. The oracle does not track it.
pub async fn upload_default_chunks(stage: &Stage<'_>, name: &str, bytes: u64) {
    let content = Bytes::from(vec![7; bytes as usize]);
    let upload = async {
        let request = UploadRequest::new(FileName::new(name)?, FileTime(0));
        Ok(Box::pin(stage.observer().upload(content, request)).await?)
    };
    stage.step(format_args!("upload {name}"), upload).await;
}

/// Runs `work`, and requires that all disks together flush at most `flushes_max` times.
pub async fn expect_flushes(stage: &Stage<'_>, flushes_max: u64, work: impl Future<Output = ()>) {
    let work_by_task = meter::measure(work).await;

    let mut flushes = 0;
    for (task, work) in work_by_task.iter().filter(|(_, work)| work.flushes > 0) {
        let name = task.map_or("requests", TaskName::as_str);
        stage.user.shared.trace.record("cost", format_args!("{name}: {} flushes", work.flushes));
        flushes += work.flushes;
    }

    let check = async { require(flushes <= flushes_max, || format!("{flushes} flushes")) };
    stage.step(format_args!("the disks flush at most {flushes_max} times"), check).await;
}

/// Runs `work`, and requires that it writes at most `bytes_max` to the segments of all disks.
pub async fn expect_segment_writes(
    stage: &Stage<'_>,
    bytes_max: u64,
    work: impl Future<Output = ()>,
) {
    let work_by_task = meter::measure(work).await;
    let bytes: u64 = [TaskName::ChunkWrites, TaskName::ChunkFlushes]
        .into_iter()
        .filter_map(|task| work_by_task.get(&Some(task)))
        .map(|work| work.bytes_written)
        .sum();
    stage.user.shared.trace.record("cost", format_args!("segments: {bytes} bytes"));

    let check = async { require(bytes <= bytes_max, || format!("{bytes} bytes")) };
    stage.step(format_args!("the segments get at most {bytes_max} bytes"), check).await;
}
