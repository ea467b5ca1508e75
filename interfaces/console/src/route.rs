//! The addresses of all pages.
//!
//! All pages share one URL directory, and take their arguments from the query string. Links can
//! therefore be relative, and need not contain the random path prefix that protects the dashboard.

use axum::extract::Query;
use axum::http::Uri;
use dfs_core::types::id::{NodeName, Role};
use dfs_core::types::name::{FileName, NameBytes};
use serde::Deserialize;
use std::fmt::{self, Write};

/// A page. Its `Display` form is a relative link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Route {
    Overview,
    Nodes,
    Node(NodeName),
    /// The entries of a directory, or of the root, that follow the entry `after`.
    Directory {
        name: Option<FileName>,
        after: Option<NameBytes>,
    },
    /// A file, with its chunks starting at the byte offset `from`.
    File {
        name: FileName,
        from: u64,
    },
    /// The files that lack replicas.
    AtRisk,
    /// The usage of a directory, or of the root.
    Usage {
        name: Option<FileName>,
    },
    /// The items of the trash that follow the position `after`.
    Trash {
        after: Option<NameBytes>,
    },
    /// The directories with snapshots.
    SnapshotRoots,
    /// The snapshots of a directory, or of the root.
    Snapshots {
        name: Option<FileName>,
    },
    /// The events with numbers below `before`.
    Events {
        before: Option<u64>,
    },
}

/// The query parameters of all pages. Names are in the escaped form of [`NameBytes`].
#[derive(Deserialize)]
struct Parameters {
    name: Option<NameBytes>,
    after: Option<NameBytes>,
    from: Option<u64>,
    before: Option<u64>,
}

impl Route {
    pub const ROOT: Route = Route::Directory { name: None, after: None };
    pub const TRASH: Route = Route::Trash { after: None };
    pub const USAGE: Route = Route::Usage { name: None };
    pub const EVENTS: Route = Route::Events { before: None };

    pub fn directory(name: FileName) -> Route {
        Route::Directory { name: Some(name), after: None }
    }

    pub fn file(name: FileName) -> Route {
        Route::File { name, from: 0 }
    }

    /// Parses a page's name and the query of `uri`. Returns `None` if either is invalid.
    pub fn parse(page: &str, uri: &Uri) -> Option<Route> {
        let Query(Parameters { name, after, from, before }) = Query::try_from_uri(uri).ok()?;
        let is_node = |node: &NodeName| matches!(node.role, Role::Metadata | Role::Storage);

        Some(match page {
            "" => Route::Overview,
            "nodes" => Route::Nodes,
            "node" => Route::Node(name?.to_string().parse().ok().filter(is_node)?),
            "files" => Route::Directory { name: name.map(FileName::new).transpose().ok()?, after },
            "file" => Route::File { name: FileName::new(name?).ok()?, from: from.unwrap_or(0) },
            "at-risk" => Route::AtRisk,
            "usage" => Route::Usage { name: name.map(FileName::new).transpose().ok()? },
            "snapshots" => Route::SnapshotRoots,
            "snapshots-of" => Route::Snapshots { name: name.map(FileName::new).transpose().ok()? },
            "trash" => Route::Trash { after },
            "events" => Route::Events { before },
            _ => return None,
        })
    }
}

impl fmt::Display for Route {
    /// Writes the page's relative URL, such as `file?name=a&from=7`. Omits absent parameters.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fn text(value: Option<impl ToString>) -> Option<String> {
            value.as_ref().map(ToString::to_string)
        }

        let (page, parameters) = match self {
            Route::Overview => ("./", vec![]),
            Route::Nodes => ("nodes", vec![]),
            Route::Node(name) => ("node", vec![("name", text(Some(name)))]),
            Route::Directory { name, after } => {
                ("files", vec![("name", text(name.as_ref())), ("after", text(after.as_ref()))])
            }
            Route::File { name, from } => (
                "file",
                vec![("name", text(Some(name))), ("from", text((*from > 0).then_some(from)))],
            ),
            Route::AtRisk => ("at-risk", vec![]),
            Route::Usage { name } => ("usage", vec![("name", text(name.as_ref()))]),
            Route::SnapshotRoots => ("snapshots", vec![]),
            Route::Snapshots { name } => ("snapshots-of", vec![("name", text(name.as_ref()))]),
            Route::Trash { after } => ("trash", vec![("after", text(after.as_ref()))]),
            Route::Events { before } => ("events", vec![("before", text(*before))]),
        };

        f.write_str(page)?;
        let parameters = parameters.into_iter().filter_map(|(key, value)| Some((key, value?)));
        for (index, (key, value)) in parameters.enumerate() {
            write!(f, "{}{key}=", if index == 0 { '?' } else { '&' })?;
            write_percent_encoded(f, &value)?;
        }
        Ok(())
    }
}

/// Writes a query value with percent-encoding (RFC 3986, section 2.1).
fn write_percent_encoded(f: &mut fmt::Formatter<'_>, value: &str) -> fmt::Result {
    for byte in value.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~/".contains(&byte) {
            f.write_char(byte.into())?;
        } else {
            write!(f, "%{byte:02X}")?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(link: &str) -> Option<Route> {
        let uri: Uri = format!("/{}", link.trim_start_matches("./")).parse().unwrap();
        Route::parse(&uri.path()[1..], &uri)
    }

    #[test]
    fn every_link_leads_to_its_page() {
        let special_characters = NameBytes::from(&b"a b+c/&after=%41#?\"<\\x41\xff\n\xc3\xa9"[..]);
        let name = FileName::new(&special_characters).unwrap();

        for route in [
            Route::Overview,
            Route::Nodes,
            Route::Node("storage-2".parse().unwrap()),
            Route::ROOT,
            Route::Directory { name: Some(name.clone()), after: Some(special_characters) },
            Route::Usage { name: Some(name.clone()) },
            Route::SnapshotRoots,
            Route::Snapshots { name: Some(name.clone()) },
            Route::File { name, from: 7 },
            Route::AtRisk,
            Route::Trash { after: Some(vec![0, 1, 255].into()) },
            Route::Events { before: Some(3) },
        ] {
            assert_eq!(parse(&route.to_string()), Some(route));
        }
    }

    #[test]
    fn an_invalid_link_leads_nowhere() {
        for link in [
            "node",
            "node?name=client-1",
            "file?name=../a",
            "file?name=a&from=-1",
            "files?name=",
            "nodes/x",
        ] {
            assert_eq!(parse(link), None, "{link}");
        }
    }
}
