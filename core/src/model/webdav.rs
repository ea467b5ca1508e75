//! The properties that WebDAV clients set (RFC 4918, section 4), as one extended attribute.

use super::ExtendedAttributes;
use std::collections::BTreeMap;

/// The extended attribute that holds the [`WebdavProperties`] of a file or directory.
pub const WEBDAV_ATTRIBUTE: &str = "user.webdav.properties";

/// The XML document of each property, by its name. In a patch, an empty one removes the property.
///
/// The attribute has the names and the documents in turn, with a NUL between them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WebdavProperties(pub BTreeMap<Vec<u8>, Vec<u8>>);

impl WebdavProperties {
    /// Returns the properties among these attributes.
    #[must_use]
    pub fn of(extended: &ExtendedAttributes) -> WebdavProperties {
        extended.0.get(WEBDAV_ATTRIBUTE).map_or_default(|value| WebdavProperties::decode(value))
    }

    /// Decodes the value of the attribute. A mount can write anything there, so this never fails.
    #[must_use]
    pub fn decode(value: &[u8]) -> WebdavProperties {
        let mut fields = value.split(|byte| *byte == 0).map(<[u8]>::to_vec);
        WebdavProperties(std::iter::from_fn(|| fields.next().zip(fields.next())).collect())
    }

    /// Returns the value of the attribute, or `None` if there are no properties.
    #[must_use]
    pub fn encode(&self) -> Option<Vec<u8>> {
        let fields = Vec::from_iter(self.0.iter().flat_map(|(name, xml)| [&name[..], &xml[..]]));
        (!fields.is_empty()).then(|| fields.join(&0))
    }

    /// Returns the properties after `patch`.
    #[must_use]
    pub fn patched(mut self, patch: WebdavProperties) -> WebdavProperties {
        self.0.extend(patch.0);
        self.0.retain(|_, xml| !xml.is_empty());
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_patch_sets_and_removes_only_the_properties_that_it_names() {
        let stored = WebdavProperties::decode(b"a\0<a/>\0b\0<b/>\0c\0<c/>");
        let patched = stored.patched(WebdavProperties::decode(b"a\0<a>2</a>\0d\0<d/>\0b\0"));
        assert_eq!(patched.encode().unwrap(), b"a\0<a>2</a>\0c\0<c/>\0d\0<d/>");
        assert_eq!(WebdavProperties::decode(b"no pair").encode(), None);
    }
}
