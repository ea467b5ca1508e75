//! Makes room for more extents in a file: replaces runs of small extents by single ones with the same bytes.

use super::{UploadRequest, stage};
use crate::context::ClientContext;
use crate::download::{DownloadRequest, FileReader, FileSnapshot};
use crate::error::{ClientError, Subject};
use crate::source::ReaderSource;
use dfs_core::limit::{EXTENTS_MAX, PEER_BACKOFF};
use dfs_core::merge::plan_version;
use dfs_core::name::FileName;
use dfs_core::wire::metadata::{AttributeChange, Edit, EditTarget, FileInfo, FileTarget, GroupPage, StatFile};
use futures_util::future::BoxFuture;
use std::sync::Arc;
use tokio::time::sleep;

/// Makes sure that a file can get another extent.
pub(crate) fn make_room<'a>(
    client: &'a Arc<ClientContext>,
    name: &'a FileName,
) -> BoxFuture<'a, Result<(), ClientError>> {
    Box::pin(async move {
        let (mut failures, mut failing) = (0, None);
        loop {
            let Some(file) = find(client, name).await?.filter(|file| file.extents >= EXTENTS_MAX) else {
                return Ok(());
            };
            match merge(client, FileSnapshot::new(file.clone())).await {
                // Another client has merged or replaced the file.
                Ok(_) | Err(ClientError::Replaced { .. }) => {}
                Err(error) if error.needs_new_upload() => {
                    let failing = failing.get_or_insert_with(|| client.world.scope.stopwatch());
                    if failing.elapsed() > client.settings.operation_timeout {
                        return Err(error);
                    }
                    failures += 1;
                    sleep(PEER_BACKOFF.after(failures, client.world.entropy.number())).await;
                }
                // The file may have been deleted while it was read.
                Err(error) if find(client, name).await?.is_some_and(|now| now.file == file.file) => return Err(error),
                Err(_) => {}
            }
        }
    })
}

async fn find(client: &ClientContext, name: &FileName) -> Result<Option<FileInfo>, ClientError> {
    let request = StatFile { target: FileTarget::Name(name.clone()) };
    match client.leader.ask(&request, Subject::File(&request.target)).await {
        Err(ClientError::NotFound { .. }) => Ok(None),
        found => found.map(Some),
    }
}

/// Replaces a file by a version with the same bytes in fewer extents. Fails if the file changes meanwhile.
pub(crate) async fn merge(client: &Arc<ClientContext>, file: Arc<FileSnapshot>) -> Result<FileInfo, ClientError> {
    let info = &file.info;
    let ranges = plan_version(file.extents(client).await?, &[], info.size);
    let spans = ranges.iter().filter(|range| !range.is_hole).map(|range| range.span).collect();
    let reader = FileReader::new(
        Arc::clone(client),
        Arc::clone(&file),
        GroupPage::default(),
        spans,
        &DownloadRequest::default(),
    );
    let request = UploadRequest {
        size_hint: Some(reader.remaining()),
        chunk_size: info.chunk_size,
        ..UploadRequest::new(info.name.clone(), info.attributes)
    };
    let (base, attributes) = (Some(info.revision()), AttributeChange::default());
    let edit = Edit { base, ranges, size: info.size, attributes, target: EditTarget::Merge };
    stage(client, ReaderSource(reader), request).await?.commit(client, Some(edit), &()).await
}
