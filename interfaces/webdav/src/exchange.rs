//! Runs one request through `dav-server`.
//!
//! The library takes many errors for "not found", and skips those of a listing. So an exchange
//! remembers its first failure. After it, nothing more is changed, and the response reports it.

use crate::entry::Entry;
use crate::failure::Failure;
use crate::lock::Locks;
use crate::request::{self, Method, Request};
use crate::{PREFIX, upload};
use axum::body::Body;
use axum::http::header::{self, HeaderName, HeaderValue};
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use dav_server::DavHandler;
use dav_server::fs::{FsError, FsFuture};
use dfs_client::{Client, FileName, FileTarget, InodeId, World};
use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use std::ops::Deref;
use std::sync::Arc;
use std::{fmt, io};
use strum::VariantNames;

/// A response is sent in pieces of at least this size, in bytes. A smaller one has a length.
const PIECE_BYTES_MIN: usize = 64 * 1024;
/// The headers that keep a browser from showing or running a file.
const DOWNLOAD: [(HeaderName, &str); 3] = [
    (header::CONTENT_TYPE, "application/octet-stream"),
    (header::CONTENT_DISPOSITION, "attachment"),
    (header::CONTENT_SECURITY_POLICY, "sandbox; default-src 'none'; frame-ancestors 'none'"),
];

/// One WebDAV request, and what was read for it.
#[derive(Clone)]
pub struct Exchange(Arc<ExchangeState>);

/// What the clones of an [`Exchange`] share.
pub struct ExchangeState {
    pub(crate) world: World,
    pub(crate) client: Client,
    pub(crate) request: Request,
    /// The file or directory that the request names, if it exists.
    pub(crate) target: Mutex<Option<Entry>>,
    /// The other one that was last looked up or listed.
    pub(crate) latest: Mutex<Option<Entry>>,
    /// What a COPY or a MOVE is to replace.
    pub(crate) replaced: Mutex<Option<Entry>>,
    /// The body of a PUT, until it is read.
    pub(crate) upload: Mutex<Option<Body>>,
    pub(crate) locks: Locks,
    failure: Mutex<Option<Failure>>,
}

impl Deref for Exchange {
    type Target = ExchangeState;

    fn deref(&self) -> &ExchangeState {
        &self.0
    }
}

impl fmt::Debug for Exchange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Exchange")
    }
}

/// Returns the response to OPTIONS.
#[must_use]
pub fn options() -> Response {
    let headers = [("dav", "1, 2, 3"), ("ms-author-via", "DAV")];
    (headers, [(header::ALLOW, Method::VARIANTS.join(", "))]).into_response()
}

impl Exchange {
    /// Checks a request's head, and looks up its target.
    ///
    /// # Errors
    /// The request is invalid, or the cluster refuses the lookup.
    pub async fn begin(world: &World, client: Client, head: &Parts) -> Result<Exchange, Failure> {
        let request = Request::parse(head)?;
        let name = request.target.clone().filter(|_| request.method != Method::Options);
        let target = name.map_or(FileTarget::Inode(InodeId::ROOT), FileTarget::from);
        let locks = Locks::new(client.clone());
        let target = match request.method {
            Method::Get => {
                let opened = client.tree().open(target).await?;
                opened.entry.map(|entry| Entry::new(entry, opened.locations))
            }
            // A lock belongs to its name, whatever has that name now.
            Method::Unlock => {
                locks.at_target(&request).await?;
                None
            }
            // Save a round trip: this request is certain to need the locks.
            Method::Put if request.header("if").is_some() => {
                let (entry, found) =
                    tokio::join!(client.tree().find(target), locks.at_target(&request));
                found?;
                entry?.map(Entry::from)
            }
            _ => client.tree().find(target).await?.map(Entry::from),
        };

        Ok(Exchange(Arc::new(ExchangeState {
            locks,
            world: world.clone(),
            client,
            request,
            target: Mutex::new(target),
            latest: Mutex::default(),
            replaced: Mutex::default(),
            upload: Mutex::default(),
            failure: Mutex::default(),
        })))
    }

    /// Returns how many bytes of a file the request transfers at most.
    #[must_use]
    pub fn transfer_bytes(&self) -> u64 {
        let target = self.target.lock();
        let file_size = target.as_ref().map_or(Some(0), |entry| Some(entry.file()?.size));
        match self.request.method {
            Method::Put => self.request.size().unwrap_or(u64::MAX),
            Method::Get => file_size.unwrap_or(0),
            Method::Move if self.request.is_within_one_directory() => 0,
            // A copy across the boundary of a quota or of grants passes through this process.
            Method::Copy | Method::Move => file_size.unwrap_or(u64::MAX),
            _ => 0,
        }
    }

    /// Serves the request. A long response goes on to read from the cluster as it is sent.
    pub async fn respond(self, body: Body) -> Response {
        let response = Box::pin(self.call_library(body)).await.into_response();
        let unread = self.upload.lock().take();
        if let Some(body) = unread {
            upload::drain(&self.request.head, body).await;
        }
        response
    }

    async fn call_library(&self, body: Body) -> Result<Response, Failure> {
        let mut head = self.request.head.clone();
        let is_directory = self.target.lock().as_ref().is_some_and(|entry| entry.file().is_none());
        let xml = match self.request.method {
            Method::Options => return Ok(options()),
            // Office asks this way whether a folder exists.
            Method::Head if is_directory => return Ok(Response::default()),
            // The file system reads the body, so that only a whole one is committed.
            Method::Put => {
                *self.upload.lock() = Some(body);
                head.headers.insert(header::CONTENT_LENGTH, 0.into());
                Bytes::new()
            }
            _ => request::read_xml(body).await?,
        };

        if self.request.method == Method::PropFind {
            // Windows can add ",noroot".
            let depth = match self.request.header("depth").and_then(|text| text.split(',').next()) {
                Some("1") => 1,
                Some("0") => 0,
                _ if is_directory => return Err(Failure::InfiniteDepth),
                _ => 0,
            };
            head.headers.insert("depth", depth.into());
        }
        // A server may answer several ranges with the whole file (RFC 9110, section 14.2).
        let has_several = self.request.header("range").is_some_and(|ranges| ranges.contains(','));
        // A date does not prove that a file is unchanged, so only an ETag can resume a download.
        let is_by_date = self.request.header("if-range").is_some_and(|tag| !tag.contains('"'));
        if has_several || is_by_date {
            head.headers.remove(header::RANGE);
        }

        let handler = DavHandler::builder()
            .strip_prefix(PREFIX)
            .filesystem(Box::new(self.clone()))
            .locksystem(Box::new(self.clone()))
            .autoindex(false)
            // A download then learns the length of its range.
            .read_buf_size(usize::MAX)
            .build_handler();
        let request = axum::http::Request::from_parts(head, Body::from(xml));
        let (mut head, mut body) = handler.handle(request).await.into_parts();

        let beginning = self.next_piece(&mut body).await?;
        if head.status.is_success() {
            self.locks.handle_change(&self.request).await;
        }
        if matches!(self.request.method, Method::Get | Method::Head) {
            for (name, value) in DOWNLOAD {
                head.headers.insert(name, HeaderValue::from_static(value));
            }
        }
        if beginning.len() < PIECE_BYTES_MIN {
            return Ok(Response::from_parts(head, beginning.into()));
        }

        let rest = stream::try_unfold((self.clone(), body), async |(exchange, mut body)| {
            let piece = exchange.next_piece(&mut body).await.map_err(io::Error::other)?;
            io::Result::Ok((!piece.is_empty()).then_some((piece, (exchange, body))))
        });
        Ok(Response::from_parts(head, Body::from_stream(stream::iter([Ok(beginning)]).chain(rest))))
    }

    /// Returns the next bytes of the library's response, unless something has failed.
    ///
    /// They are a copy, so that a stalled connection does not keep a whole chunk in memory.
    async fn next_piece(&self, body: &mut dav_server::body::Body) -> Result<Bytes, Failure> {
        let mut piece = Vec::new();
        let mut result = Ok(());
        while piece.len() < PIECE_BYTES_MIN
            && result.is_ok()
            && let Some(next) = body.next().await
        {
            result = next.map(|bytes| piece.extend_from_slice(&bytes));
        }

        self.failure.lock().take().map_or(Ok(()), Err)?;
        result.or(Err(Failure::malformed("the response cannot be written as XML")))?;
        Ok(piece.into())
    }

    /// Returns the client through which every change must go. See [`Locks::holder`].
    pub(crate) fn writer(&self) -> Client {
        self.locks.holder(&self.request)
    }

    /// Remembers a failure, unless there is an earlier one.
    pub(crate) fn fail(&self, failure: Failure) {
        self.failure.lock().get_or_insert(failure);
    }

    /// Runs `work` for the library, unless something has failed. `None` means "not found".
    pub(crate) fn attempt<'a, T>(
        &'a self,
        work: impl Future<Output = Result<Option<T>, Failure>> + Send + 'a,
    ) -> FsFuture<'a, T> {
        Box::pin(async move {
            self.failure.lock().is_none().ok_or(FsError::GeneralFailure)?;
            let outcome = work.await.map_err(|failure| self.fail(failure));
            outcome.or(Err(FsError::GeneralFailure))?.ok_or(FsError::NotFound)
        })
    }

    /// Returns the file or directory with this name. `None` is the root.
    pub(crate) async fn find(&self, name: Option<FileName>) -> Result<Option<Entry>, Failure> {
        if name == self.request.target {
            return Ok(self.target.lock().clone());
        }
        let latest = self.latest.lock().clone();
        if latest.as_ref().is_some_and(|entry| Some(entry.path()) == name.as_ref()) {
            return Ok(latest);
        }

        let target = name.map_or(FileTarget::Inode(InodeId::ROOT), FileTarget::from);
        let entry = self.client.tree().find(target).await?.map(Entry::from);
        self.latest.lock().clone_from(&entry);
        Ok(entry)
    }
}
