//! Reads what a request names, and refuses what `dav-server` would serve wrongly or without a bound.

use crate::PREFIX;
use crate::failure::Failure;
use axum::body::{Body, to_bytes};
use axum::http::request::Parts;
use axum::http::{StatusCode, Uri};
use bytes::Bytes;
use dav_server::davpath::DavPath;
use dfs_client::{ClientError, FileName};
use std::time::Duration;
use tokio::time::timeout;

/// Maximum size of a body other than a PUT's, and of the header `If`, in bytes.
const XML_BYTES_MAX: usize = 16 * 1024;
/// Maximum number of tags and namespaces in XML. The parser copies all namespaces for each element.
const MARKUP_MAX: usize = 400;
/// How long such a body may take.
const XML_WITHIN: Duration = Duration::from_secs(20);

/// The methods that are served.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::EnumString, strum::VariantNames)]
#[strum(serialize_all = "UPPERCASE")]
pub enum Method {
    Options,
    Get,
    Head,
    PropFind,
    Put,
    MkCol,
    PropPatch,
    Delete,
    Copy,
    Move,
    Lock,
    Unlock,
}

/// The head of a request that has passed the checks.
#[derive(Debug)]
pub struct Request {
    pub head: Parts,
    pub method: Method,
    /// `None` is the root.
    pub target: Option<FileName>,
    /// Present for COPY and MOVE.
    pub destination: Option<FileName>,
}

impl Request {
    pub fn parse(head: &Parts) -> Result<Request, Failure> {
        let unknown = Failure::Invalid(StatusCode::METHOD_NOT_ALLOWED, "this method is not served");
        let method = head.method.as_str().parse().or(Err(unknown))?;
        let target = name_in(head.uri.path())?;
        let mut request = Request { head: head.clone(), method, target, destination: None };

        if method == Method::Put && request.header("content-range").is_some() {
            return Err(Failure::malformed("a PUT must have the whole file"));
        }
        if request.header("if").is_some_and(|text| text.len() > XML_BYTES_MAX) {
            return Err(Failure::malformed("the header If is too long"));
        }
        if !matches!(method, Method::Options | Method::Get | Method::Head | Method::PropFind)
            && method != Method::MkCol
        {
            request.name()?;
        }

        if matches!(method, Method::Copy | Method::Move) {
            let uri = request.header("destination").filter(|text| !text.contains(['#', '\\']));
            let uri = uri.and_then(|text| text.parse::<Uri>().ok());
            let uri = uri.ok_or(Failure::malformed("the header Destination must have a URL"))?;
            // Replacing a directory above the source would delete the source.
            let source = request.name()?;
            let overlaps = |other: &FileName| is_within(source, other) || is_within(other, source);
            let destination = name_in(uri.path())?.filter(|name| !overlaps(name));
            request.destination = Some(
                destination.ok_or(Failure::forbidden("the source and the destination overlap"))?,
            );
        }
        Ok(request)
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.head.headers.get(name)?.to_str().ok()
    }

    /// Returns the target of a change.
    pub fn name(&self) -> Result<&FileName, Failure> {
        self.target.as_ref().ok_or(Failure::forbidden("the root cannot be changed or locked"))
    }

    /// Returns true if the target and the destination have the same parent.
    pub fn is_within_one_directory(&self) -> bool {
        self.target.as_ref().map(FileName::parent)
            == self.destination.as_ref().map(FileName::parent)
    }

    /// Returns the size that a PUT announces. Finder sends its bodies in chunks.
    pub fn size(&self) -> Option<u64> {
        self.header("content-length").or(self.header("x-expected-entity-length"))?.parse().ok()
    }
}

/// Returns true if `name` is `directory`, or is below it.
pub fn is_within(name: &FileName, directory: &FileName) -> bool {
    name == directory || name.as_bytes().starts_with(&directory.prefix())
}

/// Returns the name that the path of a URL stands for.
fn name_in(path: &str) -> Result<Option<FileName>, Failure> {
    let mut path = DavPath::new(path).or(Err(Failure::malformed("the path is invalid")))?;
    let is_inside = path.set_prefix(PREFIX).is_ok() && path.as_bytes().starts_with(b"/");
    is_inside.ok_or(Failure::Invalid(StatusCode::BAD_GATEWAY, "the path is outside the drive"))?;
    name_of(&path)
}

/// Returns the name that one of the library's paths stands for.
pub fn name_of(path: &DavPath) -> Result<Option<FileName>, Failure> {
    let bytes = path.as_bytes().trim_prefix(b"/").trim_suffix(b"/");
    let name = (!bytes.is_empty()).then(|| FileName::new(bytes)).transpose();
    Ok(name.map_err(ClientError::from)?)
}

/// Returns true if parsing this XML takes little memory, in any encoding.
pub fn is_modest(xml: &[u8]) -> bool {
    let text = String::from_utf8_lossy(xml).replace('\0', "");
    let markup = text.matches('<').count() + text.matches("xmlns").count();
    xml.len() <= XML_BYTES_MAX && markup <= MARKUP_MAX && !text.contains("<!DOCTYPE")
}

/// Reads the body of a request other than PUT.
pub async fn read_xml(body: Body) -> Result<Bytes, Failure> {
    let reason = "the XML is incomplete, too large, or has a document type";
    let xml = timeout(XML_WITHIN, to_bytes(body, XML_BYTES_MAX)).await.ok().and_then(Result::ok);
    xml.filter(|xml| is_modest(xml)).ok_or(Failure::Invalid(StatusCode::PAYLOAD_TOO_LARGE, reason))
}
