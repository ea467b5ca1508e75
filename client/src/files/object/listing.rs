//! Lists objects, versions, multipart uploads and parts. The leader may send short pages, and this
//! module joins them.

use super::Objects;
use crate::files::error::ClientError;
use dfs_core::limit::LIST_PAGE_MAX;
use dfs_core::wire::Request;
use dfs_core::wire::metadata::{
    KeyItem, KeyPage, KeySelection, ListMultiparts, ListObjects, ListParts, ListVersions,
    Multipart, MultipartId, MultipartInfo, ObjectSummary, ObjectVersion, PartPage, PartRange,
};

impl Objects<'_> {
    /// Lists current objects.
    ///
    /// The page has `keys.limit` items unless it is the last one. Its last item is always the
    /// cursor for the next page, so [`KeyPage::passed`] is never set.
    pub async fn list(self, keys: KeySelection) -> Result<KeyPage<ObjectSummary>, ClientError> {
        // Each key has only one current object, so the key alone identifies the position.
        self.join_pages(
            keys,
            None,
            |keys, _| ListObjects { keys },
            |object| (object.key.clone(), ()),
        )
        .await
    }

    /// Lists a page of object versions and delete markers.
    ///
    /// If `after` is given, the page begins with the versions of the key `keys.after` that are
    /// older than `after`.
    pub async fn list_versions(
        self,
        keys: KeySelection,
        after: Option<ObjectVersion>,
    ) -> Result<KeyPage<ObjectSummary>, ClientError> {
        // The closures build each page's request, and return an item's position in the listing.
        self.join_pages(
            keys,
            after,
            |keys, after| ListVersions { keys, after },
            |object| (object.key.clone(), object.version),
        )
        .await
    }

    /// Lists a page of open multipart uploads.
    ///
    /// If `after` is given, the page begins with the uploads of the key `keys.after` that are newer
    /// than `after`.
    pub async fn list_multiparts(
        self,
        keys: KeySelection,
        after: Option<MultipartId>,
    ) -> Result<KeyPage<MultipartInfo>, ClientError> {
        // The closures build each page's request, and return an item's position in the listing.
        self.join_pages(
            keys,
            after,
            |keys, after| ListMultiparts { keys, after },
            |upload| (upload.key.clone(), upload.id),
        )
        .await
    }

    /// Describes a multipart upload, and lists up to `parts.limit` of its parts.
    ///
    /// The limit may exceed the leader's page size.
    ///
    /// # Errors
    /// The upload does not exist.
    pub async fn list_parts(
        self,
        upload: &Multipart,
        parts: PartRange,
    ) -> Result<PartPage, ClientError> {
        let mut all_parts = Vec::new();
        let mut rest = parts;

        loop {
            let parts = PartRange { limit: rest.limit.min(LIST_PAGE_MAX as u16), ..rest };
            let page = self.0.ask_cluster(&ListParts { upload: upload.clone(), parts }).await?;

            let count = u16::try_from(page.parts.len()).unwrap_or(u16::MAX);
            let last_number = page.parts.last().map(|part| part.number);
            all_parts.extend(page.parts);

            match last_number {
                Some(after) if page.more && count < rest.limit => {
                    rest = PartRange { after, limit: rest.limit - count }
                }
                _ => return Ok(PartPage { parts: all_parts, ..page }),
            }
        }
    }

    /// Requests pages and joins them, until there are `keys.limit` items or the listing ends.
    ///
    /// `position` returns an item's key, and the id that distinguishes it from other items with
    /// that key.
    async fn join_pages<T, I, R: Request<Reply = KeyPage<T>>>(
        self,
        mut keys: KeySelection,
        mut after: Option<I>,
        request: impl Fn(KeySelection, Option<I>) -> R,
        position: impl Fn(&T) -> (String, I),
    ) -> Result<KeyPage<T>, ClientError> {
        let limit = LIST_PAGE_MAX.min(keys.limit as usize);
        let mut items = Vec::new();
        // The first file that the leader omitted from the listing, if any.
        let mut hidden = None;

        loop {
            keys.limit = (limit - items.len()).max(1) as u32;
            let page = self.0.ask_cluster(&request(keys.clone(), after)).await?;

            // Find the key and the id after which the next page begins.
            let cursor = match (page.passed, page.items.last()) {
                (Some(skipped_key), _) => Some((skipped_key, None)),
                (None, Some(KeyItem::Prefix(prefix))) => Some((prefix.clone(), None)),
                (None, Some(KeyItem::One(item))) => {
                    let (key, id) = position(item);
                    Some((key, Some(id)))
                }
                (None, None) => None,
            };

            items.extend(page.items);
            hidden = hidden.or(page.hidden);
            if !page.more || items.len() >= limit {
                let more = page.more || items.len() > limit;
                items.truncate(limit);
                return Ok(KeyPage { owner: page.owner, items, more, passed: None, hidden });
            }

            let (last_key, last_id) =
                cursor.ok_or(ClientError::InvalidReply("a page of keys makes no progress"))?;
            keys.after = last_key;
            after = last_id;
        }
    }
}
