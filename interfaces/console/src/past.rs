//! Fetches the lists of what can be restored: the trash, and the versions of objects.

use crate::action::versions::{version_number, version_of};
use crate::listing::{Place, name_of, prefix, target};
use crate::route::{ListView, Order};
use crate::rows::{Pager, Pattern, REQUESTS_MAX, RowKey, Rows};
use dfs_client::{Client, ClientError, FileName, NameBytes, Rights};
use dfs_core::wire::metadata::{
    DeletedFile, KeyItem, KeySelection, ListDeleted, ListEntry, ObjectSummary, Versioning,
};
use std::collections::BTreeMap;

/// One page of the trash, or of versions.
pub struct PastList<T> {
    pub place: Place,
    /// True if the list is about one file.
    pub is_of_file: bool,
    /// The items, each with its path.
    pub rows: Rows<(FileName, T)>,
    /// The viewer's rights in the items' directories.
    pub rights: BTreeMap<Option<FileName>, Rights>,
}

impl<T> PastList<T> {
    async fn new(
        client: &Client,
        place: Place,
        is_of_file: bool,
        rows: Rows<(FileName, T)>,
    ) -> Self {
        let mut rights =
            BTreeMap::from_iter(rows.items.iter().map(|(name, _)| (name.parent(), Rights::NONE)));
        for (directory, rights) in &mut rights {
            let found = client.tree().find_with_rights(target(directory.as_ref())).await;
            *rights = found.map_or(Rights::NONE, |found| found.rights);
        }
        PastList { place, is_of_file, rows, rights }
    }

    pub fn rights_at(&self, name: &FileName) -> Rights {
        self.rights.get(&name.parent()).copied().unwrap_or_default()
    }
}

/// Returns a path relative to the listed `directory`, or else its last component.
pub fn relative<'n>(path: &'n FileName, directory: Option<&FileName>) -> &'n [u8] {
    path.as_bytes().strip_prefix(&*prefix(directory)).unwrap_or(path.base())
}

/// Lists the trash of a file or a directory. A deleted directory stands for its contents.
pub async fn trash(
    client: &Client,
    name: Option<&FileName>,
    place: Place,
    view: &ListView,
) -> Result<PastList<DeletedFile>, ClientError> {
    let whole_name = matches!(place.entry, Some(ListEntry::File(_)));
    let prefix = if whole_name { name.map_or_default(NameBytes::from) } else { prefix(name) };
    let is_filtered = !Pattern::new(&view.filter).is_empty();

    let mut pager = Pager::new(view, Order::Time, REQUESTS_MAX);
    // The deleted directories above the present item, which are listed before their contents.
    let mut directories = Vec::new();
    loop {
        let after = pager.after.as_deref().map(<[u8]>::to_vec);
        let request = ListDeleted { prefix: prefix.clone(), whole_name, after, limit: u32::MAX };
        let page = client.tree().list_deleted_page(&request).await?;

        for item in page.files {
            let text = item.entry.text();
            directories.retain(|(path, _): &(NameBytes, _)| text.starts_with(path));
            if directories.iter().any(|(_, operation)| *operation == item.operation) {
                continue;
            }
            let size = match &item.entry {
                ListEntry::File(file) => file.size,
                ListEntry::Directory(_) => {
                    directories
                        .extend((!is_filtered && text != prefix).then_some((text, item.operation)));
                    0
                }
            };

            // The number orders items like their time of removal, but does not change.
            let (path, id) = (name_of(&item.entry).clone(), item.number.to_string());
            let time = item.number.cast_signed();
            let key = RowKey {
                name: relative(&path, name),
                is_first: false,
                size,
                time,
                id: id.as_bytes(),
            };
            pager.add(&key, || (path.clone(), item));
        }
        if !pager.advance(page.next.map(NameBytes::from)) {
            return Ok(PastList::new(client, place, whole_name, pager.finish()).await);
        }
    }
}

/// Lists the versions of an object, or of those below a directory, also of deleted ones.
pub async fn versions(
    client: &Client,
    name: &FileName,
    place: Place,
    view: &ListView,
) -> Result<PastList<ObjectSummary>, ClientError> {
    let is_of_file = matches!(place.entry, Some(ListEntry::File(_)));
    let Some(bucket) = place.bucket.clone().filter(|bucket| bucket.versioning != Versioning::Off)
    else {
        return Ok(PastList::new(client, place, is_of_file, Rows::default()).await);
    };

    // A path that no longer exists may have been a file or a directory.
    let is_directory = matches!(place.entry, Some(ListEntry::Directory(_)));
    let start = if is_directory { name.prefix() } else { name.into() };
    let start =
        String::from_utf8_lossy(&start).split_once('/').map_or_default(|(_, key)| key.to_owned());
    let below = name.prefix();

    let mut pager = Pager::new(view, Order::Time, REQUESTS_MAX);
    loop {
        // The cursor is `VERSION/KEY`.
        let cursor =
            String::from_utf8_lossy(pager.after.as_deref().unwrap_or_default()).into_owned();
        let (version, after) = cursor.split_once('/').unwrap_or_default();
        let keys = KeySelection {
            bucket: bucket.directory,
            prefix: start.clone(),
            delimiter: String::new(),
            after: after.to_owned(),
            limit: dfs_core::limit::LIST_PAGE_MAX as u32,
        };
        let page =
            client.objects().list_versions(keys, version.parse().ok().map(version_of)).await?;

        let mut next = None;
        for item in page.items {
            let KeyItem::One(version) = item else { continue };
            let id = format!("{:020}/{}", version_number(version.version), version.key);
            // A file's own versions come first.
            next =
                (page.more && !(is_of_file && version.key != start)).then(|| NameBytes::from(&id));

            // A directory's key ends with a slash, and so is no valid path.
            let Ok(path) = bucket.name.directory().join(version.key.as_bytes()) else { continue };
            if path == *name || (!is_of_file && path.as_bytes().starts_with(&below)) {
                let (size, time) = (version.size, version.modified.0);
                let key = RowKey {
                    name: relative(&path, Some(name)),
                    is_first: false,
                    size,
                    time,
                    id: id.as_bytes(),
                };
                pager.add(&key, || (path.clone(), version));
            }
        }
        if !pager.advance(next) {
            return Ok(PastList::new(client, place, is_of_file, pager.finish()).await);
        }
    }
}
