//! Stores the properties that clients set (RFC 4918, section 4) in one extended attribute.
//!
//! It has one XML document for each property, and a NUL between them.

use crate::entry::Entry;
use crate::failure::Failure;
use crate::request::is_modest;
use axum::http::StatusCode;
use dav_server::fs::DavProp;
use dfs_client::Tree;
use dfs_core::model::WEBDAV_ATTRIBUTE;
use dfs_core::wire::metadata::ExtendedChange;
use xmltree::Element;

/// Returns an entry's properties. A mount can write anything there, which is then skipped.
pub fn read(entry: &Entry) -> Vec<DavProp> {
    let value = entry.info.extended().0.get(WEBDAV_ATTRIBUTE).filter(|value| is_modest(value));
    let parse = |xml: &[u8]| {
        let Element { name, prefix, namespace, .. } = Element::parse(xml).ok()?;
        Some(DavProp { name, prefix, namespace, xml: Some(xml.to_vec()) })
    };
    value.into_iter().flat_map(|value| value.split(|byte| *byte == 0)).filter_map(parse).collect()
}

/// Sets the properties that are marked with true, and removes the others, in one change.
pub async fn patch(
    tree: &Tree,
    entry: &Entry,
    patch: Vec<(bool, DavProp)>,
) -> Result<Vec<(StatusCode, DavProp)>, Failure> {
    let mut properties = read(entry);
    for (is_set, new) in &patch {
        properties.retain(|old| (&old.name, &old.namespace) != (&new.name, &new.namespace));
        properties.extend(is_set.then(|| new.clone()));
    }

    let value = Vec::from_iter(properties.into_iter().filter_map(|property| property.xml)).join(&0);
    let too_large = Failure::Invalid(StatusCode::INSUFFICIENT_STORAGE, "too many properties");
    is_modest(&value).ok_or(too_large)?;

    let value = (!value.is_empty()).then_some(value);
    let change = ExtendedChange { name: WEBDAV_ATTRIBUTE.to_owned(), value };
    tree.set_attributes(entry.path().clone(), Default::default(), Some(change)).await?;
    Ok(patch.into_iter().map(|(_, new)| (StatusCode::OK, DavProp { xml: None, ..new })).collect())
}
