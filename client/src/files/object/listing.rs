//! Lists objects, versions, multipart uploads and parts. The leader may send short pages, and this module joins them.

use super::Objects;
use crate::files::error::{ClientError, Subject};
use dfs_core::limit::LIST_PAGE_MAX;
use dfs_core::wire::Request;
use dfs_core::wire::metadata::{
    KeyItem, KeyPage, KeySelection, ListMultiparts, ListObjects, ListParts, ListVersions, Multipart, MultipartId,
    MultipartInfo, ObjectSummary, ObjectVersion, PartPage, PartRange,
};

impl Objects<'_> {
    /// Lists current objects. The page has `keys.limit` items unless it is the last one, and never has [`KeyPage::passed`].
    pub async fn list(self, keys: KeySelection) -> Result<KeyPage<ObjectSummary>, ClientError> {
        self.fill(keys, None, |keys, _| ListObjects { keys }, |object| (object.key.clone(), ())).await
    }

    /// Lists versions and delete markers, like [`Objects::list`]. With `after`, it begins with the older versions of `keys.after`.
    pub async fn list_versions(
        self,
        keys: KeySelection,
        after: Option<ObjectVersion>,
    ) -> Result<KeyPage<ObjectSummary>, ClientError> {
        self.fill(keys, after, |keys, after| ListVersions { keys, after }, |it| (it.key.clone(), it.version)).await
    }

    /// Lists open multipart uploads, like [`Objects::list`]. With `after`, it begins with the newer uploads of `keys.after`.
    pub async fn list_multiparts(
        self,
        keys: KeySelection,
        after: Option<MultipartId>,
    ) -> Result<KeyPage<MultipartInfo>, ClientError> {
        self.fill(keys, after, |keys, after| ListMultiparts { keys, after }, |it| (it.key.clone(), it.id)).await
    }

    /// Describes a multipart upload, with `parts.limit` parts unless fewer follow. The limit can be any number.
    ///
    /// # Errors
    /// The upload does not exist.
    pub async fn list_parts(self, upload: &Multipart, parts: PartRange) -> Result<PartPage, ClientError> {
        let (mut listed, mut rest) = (Vec::new(), parts);
        loop {
            let parts = PartRange { limit: rest.limit.min(LIST_PAGE_MAX as u16), ..rest };
            let page = self.0.leader.ask(&ListParts { upload: upload.clone(), parts }, Subject::Cluster).await?;
            let count = u16::try_from(page.parts.len()).unwrap_or(u16::MAX);
            let last = page.parts.last().map(|part| part.number);
            listed.extend(page.parts);
            match last {
                Some(after) if page.more && count < rest.limit => rest = PartRange { after, limit: rest.limit - count },
                _ => return Ok(PartPage { parts: listed, ..page }),
            }
        }
    }

    /// Requests pages until their items reach the limit. `position` returns the key of an item, and its id among those of the key.
    async fn fill<T, I, R: Request<Reply = KeyPage<T>>>(
        self,
        mut keys: KeySelection,
        mut after: Option<I>,
        request: impl Fn(KeySelection, Option<I>) -> R,
        position: impl Fn(&T) -> (String, I),
    ) -> Result<KeyPage<T>, ClientError> {
        let (limit, mut items, mut hidden) = (LIST_PAGE_MAX.min(keys.limit as usize), Vec::new(), None);
        loop {
            keys.limit = (limit - items.len()).max(1) as u32;
            let page = self.0.leader.ask(&request(keys.clone(), after), Subject::Cluster).await?;
            let next = match (page.passed, page.items.last()) {
                (Some(passed), _) => Some((passed, None)),
                (None, Some(KeyItem::Prefix(prefix))) => Some((prefix.clone(), None)),
                (None, Some(KeyItem::One(item))) => Some(position(item)).map(|(key, id)| (key, Some(id))),
                (None, None) => None,
            };
            items.extend(page.items);
            hidden = hidden.or(page.hidden.0);
            if !page.more || items.len() >= limit {
                let more = page.more || items.len() > limit;
                items.truncate(limit);
                return Ok(KeyPage { owner: page.owner, items, more, passed: None, hidden: hidden.into() });
            }
            (keys.after, after) = next.ok_or(ClientError::InvalidReply("a page of keys makes no progress"))?;
        }
    }
}
