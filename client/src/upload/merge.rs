//! Makes room for more extents in a file: replaces many of its extents by one with the same bytes.

use super::{UploadRequest, upload};
use crate::client::Inner;
use crate::download::{DownloadRequest, FileReader};
use crate::error::{ClientError, Subject};
use crate::source::ReaderSource;
use dfs_core::limit::EXTENTS_MAX;
use dfs_core::name::FileName;
use dfs_core::range::FileSpan;
use dfs_core::wire::metadata::{FileInfo, FileTarget, GroupPage, ListExtents, Replace, Splice, StatFile};
use futures_util::future::BoxFuture;
use std::sync::Arc;

/// Makes sure that a file can get another extent.
pub(super) fn make_room<'a>(client: &'a Arc<Inner>, name: &'a FileName) -> BoxFuture<'a, Result<(), ClientError>> {
    Box::pin(async move {
        loop {
            let Some(file) = find(client, name).await?.filter(|file| file.extents >= EXTENTS_MAX) else {
                return Ok(());
            };
            match merge(client, &file).await {
                // Another client has merged or replaced the file.
                Ok(_) | Err(ClientError::Replaced { .. }) => {}
                // The file may have been deleted while it was read.
                Err(error) if find(client, name).await?.is_some_and(|now| now.file == file.file) => return Err(error),
                Err(_) => {}
            }
        }
    })
}

async fn find(client: &Inner, name: &FileName) -> Result<Option<FileInfo>, ClientError> {
    let request = StatFile { target: FileTarget::Name(name.clone()) };
    match client.leader.ask(&request, Subject::File(&request.target)).await {
        Err(ClientError::NotFound { .. }) => Ok(None),
        found => found.map(Some),
    }
}

/// Replaces a fifth of the extents of a file by one. Bytes that others append meanwhile are kept.
pub(crate) async fn merge(client: &Arc<Inner>, file: &FileInfo) -> Result<FileInfo, ClientError> {
    let list = client.leader.ask(&ListExtents { file: file.file }, Subject::Version(file.file)).await?;
    let lengths: Vec<u64> = list.extents.iter().map(|extent| extent.length).collect();
    let span = cheapest(&lengths);
    let reader =
        FileReader::new(Arc::clone(client), file.clone(), GroupPage::default(), span, &DownloadRequest::default());
    let request = UploadRequest {
        size_hint: Some(span.length),
        chunk_size: file.chunk_size,
        replace: Replace::Splice(Splice { version: file.file, offset: span.offset, length: span.length }),
        ..UploadRequest::new(file.name.clone(), file.attributes)
    };
    upload(client, ReaderSource(reader), request).await
}

/// Returns the part of a file with a fifth of its extents that has the smallest ones: its largest extent is the smallest,
/// and among equals, it has the fewest bytes. So appends rewrite each byte only a few times, as in a log-structured merge
/// tree (O'Neil et al., 1996). `lengths` are the lengths of all extents in bytes.
fn cheapest(lengths: &[u64]) -> FileSpan {
    let mut offset = 0;
    let spans = lengths.windows(lengths.len().div_ceil(5).max(1)).map(|window| {
        let span = FileSpan { offset, length: window.iter().sum() };
        offset += window[0];
        (window.iter().max(), span)
    });
    let cheapest = spans.min_by_key(|(largest, span)| (*largest, span.length));
    cheapest.map_or(FileSpan { offset: 0, length: 0 }, |(_, span)| span)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Appends single bytes to a file of `size` bytes with at most 300 extents. Returns how many bytes were rewritten.
    fn rewritten(size: u64, appends: u64) -> u64 {
        let (mut lengths, mut rewritten) = (vec![size], 0);
        for _ in 0..appends {
            if lengths.len() == 300 {
                let span = cheapest(&lengths);
                let mut begins = lengths.iter().scan(0, |end, length| {
                    let begin = *end;
                    *end += length;
                    Some(begin)
                });
                let first = begins.position(|begin| begin == span.offset).unwrap();
                lengths.splice(first..first + 60, [span.length]);
                rewritten += span.length;
            }
            lengths.push(1);
        }
        assert_eq!(lengths.iter().sum::<u64>(), size + appends);
        rewritten
    }

    #[test]
    fn small_appends_rewrite_each_byte_a_few_times() {
        for size in [1, 1 << 40] {
            for appends in [1_000, 10_000, 100_000] {
                let rewritten = rewritten(size, appends);
                assert!(rewritten < 4 * appends, "{size} {appends}: {rewritten}");
            }
        }
    }
}
