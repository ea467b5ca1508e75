//! Asks the leader for the holes of a stored file, and describes those of a new file to it.

use super::download::list_page;
use crate::files::commit::StagedUpload;
use crate::files::connection::ClientContext;
use crate::files::error::{ClientError, Subject};
use crate::files::source::sparse::{LargestHoles, SparseLayout, gaps};
use dfs_core::limit::COMMIT_RANGES_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::range::FileSpan;
use dfs_core::wire::metadata::{Commit, EditedRange, FileInfo, MapUpload, UploadedBytes};

impl SparseLayout {
    /// Finds the `holes_max` largest holes in a range of a stored file.
    ///
    /// The offsets of the result count from the beginning of that range.
    pub(crate) async fn of_revision(
        client: &ClientContext,
        file: &FileInfo,
        span: FileSpan,
        holes_max: usize,
    ) -> Result<SparseLayout, ClientError> {
        let mut holes = LargestHoles::new(holes_max);
        if file.data_bytes == file.size {
            return Ok(holes.into_layout(span.length));
        }

        let mut data_end = 0;
        let mut position = span.offset;
        while position < span.end() {
            let page = list_page(client, file.revision(), (position..span.end()).into()).await?;
            for data in page.extents.iter().filter_map(|extent| extent.span().overlap(span)) {
                holes.add((data_end..data.offset - span.offset).into());
                data_end = data.end() - span.offset;
            }
            position = page.end;
        }

        holes.add((data_end..span.length).into());
        Ok(holes.into_layout(span.length))
    }

    /// Gives `commit` the size and the ranges of this layout, whose data is in `upload`.
    ///
    /// Sends the ranges ahead if the layout [needs a map](SparseLayout::needs_map). The upload must
    /// then be an open one.
    pub(crate) async fn describe(
        &self,
        client: &ClientContext,
        upload: &StagedUpload,
        commit: &mut Commit<()>,
    ) -> Result<(), ClientError> {
        commit.size = self.size;

        if !self.needs_map() {
            commit.ranges = self.data.iter().copied().map(EditedRange::uploaded).collect();
            // List the holes too if a base would otherwise be read to fill them.
            if commit.base.is_some() {
                commit.ranges.extend(gaps(&self.data, self.size).map(EditedRange::hole));
                commit.ranges.sort_by_key(|range| range.span.offset);
            }
            return Ok(());
        }

        let Some(UploadedBytes::Open(upload)) = upload.clone().into_bytes() else {
            return Err(ClientError::Refused(Refusal::InconsistentCommit));
        };
        let mut mapped_bytes = 0;
        for spans in self.data.chunks(COMMIT_RANGES_MAX) {
            let page = MapUpload { nonce: upload.nonce, mapped_bytes, spans: spans.to_vec() };
            Box::pin(client.ask_once(&page, Subject::Cluster)).await?;
            mapped_bytes += spans.iter().map(|span| span.length).sum::<u64>();
        }

        commit.ranges = vec![EditedRange::mapped(self.size)];
        Ok(())
    }
}
