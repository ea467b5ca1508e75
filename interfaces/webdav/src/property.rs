//! Reads and changes the properties that clients set.

use crate::entry::Entry;
use crate::failure::Failure;
use crate::request::is_modest;
use axum::http::StatusCode;
use dav_server::fs::DavProp;
use dfs_client::Tree;
use dfs_core::model::{WEBDAV_ATTRIBUTE, WebdavProperties};
use dfs_core::wire::metadata::ExtendedChange;
use xmltree::Element;

/// Returns an entry's properties. A mount can write anything there, which is then skipped.
pub fn read(entry: &Entry) -> Vec<DavProp> {
    let parse = |xml: Vec<u8>| {
        let Element { name, prefix, namespace, .. } = Element::parse(&xml[..]).ok()?;
        Some(DavProp { name, prefix, namespace, xml: Some(xml) })
    };
    let documents = WebdavProperties::of(entry.info.extended()).0.into_values();
    documents.filter(|xml| is_modest(xml)).filter_map(parse).collect()
}

/// Sets the properties that are marked with true, and removes the others, in one change.
pub async fn patch(
    tree: &Tree,
    entry: &Entry,
    patch: Vec<(bool, DavProp)>,
) -> Result<Vec<(StatusCode, DavProp)>, Failure> {
    let mut changes = WebdavProperties::default();
    for (is_set, DavProp { name, namespace, xml, .. }) in &patch {
        let name = format!("{{{}}}{name}", namespace.as_deref().unwrap_or_default());
        changes.0.insert(name.into_bytes(), xml.clone().filter(|_| *is_set).unwrap_or_default());
    }

    if let Some(value) = changes.encode() {
        let expected = WebdavProperties::of(entry.info.extended()).patched(changes);
        let too_large = Failure::Invalid(StatusCode::INSUFFICIENT_STORAGE, "too many properties");
        is_modest(&expected.encode().unwrap_or_default()).ok_or(too_large)?;

        // The cluster applies the changes to the properties that the entry has by then.
        let change = ExtendedChange { name: WEBDAV_ATTRIBUTE.to_owned(), value: Some(value) };
        tree.set_attributes(entry.path().clone(), Default::default(), Some(change)).await?;
    }
    Ok(patch.into_iter().map(|(_, new)| (StatusCode::OK, DavProp { xml: None, ..new })).collect())
}
