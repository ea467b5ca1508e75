//! Serves share links, below `/s/TOKEN/`, to people without an account.
//!
//! A link's session is a client whose rights the leader limits to the link. All visitors of a link
//! without a password use the same session. With a password, each gets a session and a cookie.
//!
//! A visitor sees no path above the shared one, so the cluster's messages are never passed on.

use crate::form::Inputs;
use crate::listing::{self, name_of};
use crate::page::visit as page;
use crate::route::{ListView, Order};
use crate::rows::{Pager, RowKey, Rows};
use crate::server::{Site, html};
use crate::session::{Connection, Sessions};
use crate::{Console, access, archive, drop_box, transfer};
use axum::body::Body;
use axum::http::header::{ORIGIN, SET_COOKIE};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Redirect, Response};
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::{ClientError, ErrorKind, FileName, Identity, InodeId, NameBytes, Tree, World};
use dfs_core::model::refusal::Refusal;
use dfs_core::wire::metadata::{
    FileType, ListEntry, ListLevel, Password, ShareLinkInfo, ShareRefusal, ShareToken, SignInProof,
};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// How long a password waits behind other guesses, and a page for the leader.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// What all visitors share.
pub struct Visits {
    pub sessions: Sessions,
    pub arrivals: drop_box::Arrivals,
}

impl Visits {
    pub fn new(world: World) -> Visits {
        Visits { sessions: Sessions::new(world), arrivals: drop_box::Arrivals::default() }
    }
}

/// Why a visitor gets nothing, in words that reveal no name.
#[derive(Clone, Copy)]
pub struct Denial(pub StatusCode, pub &'static str);

impl Denial {
    pub const MISSING: Denial = Denial(StatusCode::NOT_FOUND, "There is no such file or folder");
    const UNKNOWN: Denial =
        Denial(StatusCode::NOT_FOUND, "This link is incomplete, or has been withdrawn");
    const LOCKED: Denial = Denial(StatusCode::FORBIDDEN, "This link needs a password");
    const BUSY: Denial =
        Denial(StatusCode::SERVICE_UNAVAILABLE, "The server cannot do this right now");
}

impl From<ClientError> for Denial {
    fn from(error: ClientError) -> Denial {
        let ClientError::Refused(Refusal::Share(refusal)) = error else {
            return Failure::from(error).into();
        };
        match refusal {
            ShareRefusal::Unknown => Denial::UNKNOWN,
            ShareRefusal::WrongPassword => Denial::LOCKED,
            ShareRefusal::Full(_) => drop_box::FULL,
            ShareRefusal::Expired => Denial(StatusCode::GONE, "This link has expired"),
            ShareRefusal::Deleted => Denial(StatusCode::GONE, "What was shared has been deleted"),
            _ => Denial(StatusCode::GONE, "This link no longer works"),
        }
    }
}

impl From<Failure> for Denial {
    fn from(failure: Failure) -> Denial {
        match failure.kind {
            FailureKind::NotFound | FailureKind::Denied | FailureKind::Refused => Denial::MISSING,
            _ => Denial::BUSY,
        }
    }
}

/// One request for a link.
struct Visit<'a> {
    site: &'a Site,
    console: &'a Console,
    head: &'a Parts,
    token: ShareToken,
}

/// Serves a request whose path is `/s/` followed by `path`.
pub async fn respond(
    site: &Site,
    console: &Console,
    path: &str,
    head: &Parts,
    body: Body,
) -> Response {
    let (token, page) = path.split_once('/').map_or((path, None), |(a, b)| (a, Some(b)));
    let result = match (ShareToken::parse(token), page) {
        (None, _) => Err(Denial::UNKNOWN),
        // The pages' links are relative, so they need the slash.
        (Some(token), None | Some("start")) => Ok(Redirect::to(&token.path()).into_response()),
        (Some(token), Some(page)) => Visit { site, console, head, token }.serve(page, body).await,
    };

    let response = result.unwrap_or_else(|Denial(status, text)| match head.method {
        Method::PUT => (status, format!("{text}.\n")).into_response(),
        _ if text == Denial::LOCKED.1 => html(status, page::password(None)),
        _ => html(status, page::denial(text, status)),
    });
    ([("x-robots-tag", "noindex")], response).into_response()
}

impl Visit<'_> {
    async fn serve(&self, page: &str, body: Body) -> Result<Response, Denial> {
        let is_read = matches!(self.head.method, Method::GET | Method::HEAD);
        if self.head.method == Method::POST {
            return self.unlock(body).await;
        } else if !is_read && self.head.method != Method::PUT {
            return Err(Denial(StatusCode::METHOD_NOT_ALLOWED, "A link does not allow this"));
        }

        let (connection, link) =
            timeout(WAIT_MAX, self.connect()).await.or(Err(Denial::BUSY))??;
        let root = link.name.clone().ok_or(Denial::MISSING)?;
        match (link.free_bytes(), is_read) {
            (Some(free), false) => {
                drop_box::receive(self.site, connection, &root, free, page, self.head, body).await
            }
            (Some(_), true) if page.is_empty() => {
                Ok(html(StatusCode::OK, page::drop_box(&link, &root)))
            }
            (Some(_), true) => Err(Denial::MISSING),
            (None, false) => Err(Denial(StatusCode::FORBIDDEN, "This link takes no uploads")),
            (None, true) => Box::pin(self.read(connection, &link, page)).await,
        }
    }

    /// Returns the visitor's session, and the link as it is now.
    async fn connect(&self) -> Result<(Arc<Connection>, ShareLinkInfo), ClientError> {
        let (sessions, path) = (&self.site.visits.sessions, self.token.path());
        let cookies = access::cookies(&self.head.headers).chain([""]);
        let known = cookies.filter_map(|cookie| sessions.get(&format!("{path}{cookie}"))).next();
        let session = match known {
            Some(session) => session,
            None => {
                let identity = self.sign_in(None).await?;
                sessions.insert(&path, "", Some(identity), None)
            }
        };

        let connection = self.site.connect(&session)?;
        let link = connection.client.share_links().own().await?;
        Ok((connection, link))
    }

    /// Asks the leader for a session. An unknown token slows its sender, as a wrong sign-in does.
    async fn sign_in(&self, password: Option<Password>) -> Result<Identity, ClientError> {
        let attempt = async {
            let proof = SignInProof::Link(self.token, password);
            match self.console.gateway.sign_on().sign_in(proof).await {
                Err(error) if error.kind() == ErrorKind::NotFound => Err(error),
                result => Ok(result),
            }
        };
        self.site.throttle.check(self.head, attempt).await?
    }

    /// Checks a password. All visitors of a link together get one wrong guess a second.
    async fn unlock(&self, body: Body) -> Result<Response, Denial> {
        let too_large = Denial(StatusCode::BAD_REQUEST, "The form was incomplete or too large");
        let inputs = Inputs::read(self.head, body).await.ok_or(too_large)?;
        let password = Password(inputs.text("password").into());

        let (visits, path) = (&self.site.visits, self.token.path());
        let attempt = self.site.throttle.check_link(&path, async {
            match self.sign_in(Some(password)).await {
                Err(ClientError::Refused(Refusal::Share(ShareRefusal::WrongPassword))) => Err(()),
                result => Ok(result),
            }
        });
        let refuse = |status, text| Ok(html(status, page::password(Some(text))));
        let identity = match timeout(WAIT_MAX, attempt).await {
            Err(_) => {
                return refuse(
                    StatusCode::TOO_MANY_REQUESTS,
                    "Too many attempts. Try again in a minute.",
                );
            }
            Ok(Err(())) => return refuse(StatusCode::FORBIDDEN, "The password is wrong."),
            Ok(Ok(identity)) => identity?,
        };

        let cookie = access::secret(&self.site.world.entropy);
        visits.sessions.insert(&format!("{path}{cookie}"), "", Some(identity), None);
        let origin = access::only_header(&self.head.headers, ORIGIN).unwrap_or_default();
        let is_https = self.console.tls.is_some() || origin.starts_with("https:");
        let target = self.head.uri.path_and_query().map_or("", |target| target.as_str());
        // A browser that goes on to a download would keep showing the form.
        let target = if self.head.uri.path() == path { target } else { &path };
        Ok(([(SET_COOKIE, access::cookie(&cookie, &path, is_https))], Redirect::to(target))
            .into_response())
    }

    /// Serves the page or the download of what is shared, or of the `path` below it.
    async fn read(
        &self,
        connection: Arc<Connection>,
        link: &ShareLinkInfo,
        page: &str,
    ) -> Result<Response, Denial> {
        let (client, inputs) = (&connection.client, Inputs::of_query(self.head));
        let root = link.name.as_ref().ok_or(Denial::MISSING)?;
        let name = match inputs.text("path") {
            "" => root.clone(),
            path => root.join(&NameBytes::from_escaped(path)).or(Err(Denial::MISSING))?,
        };

        let turn = connection.share.pages.acquire().await;
        let entry = client.tree().find(name.clone()).await?;
        if entry.as_ref().is_some_and(is_unfinished) {
            return Err(Denial(
                StatusCode::SERVICE_UNAVAILABLE,
                "This file is still being written",
            ));
        }
        let content = match (page, entry.filter(is_offered).ok_or(Denial::MISSING)?) {
            ("", ListEntry::File(file)) => {
                page::file(link, &name, &file, listing::preview(client, &file).await.as_ref())
            }
            ("", ListEntry::Directory(_)) => {
                let [after, last_row] = ["after", "row"].map(|key| {
                    Some(NameBytes::from_escaped(inputs.text(key))).filter(|text| !text.is_empty())
                });
                let view = ListView { after, last_row, ..ListView::ALL };
                page::folder(link, &name, &list(client.tree(), &name, &view).await?)
            }
            ("download", entry) => {
                drop(turn);
                let connection = Arc::clone(&connection);
                return Ok(match entry {
                    ListEntry::File(file) => {
                        transfer::send_file(self.site, connection, self.head, &name, file).await?
                    }
                    ListEntry::Directory(_) => {
                        archive::download(self.site, connection, vec![name]).await?
                    }
                });
            }
            _ => return Err(Denial::MISSING),
        };
        Ok(html(StatusCode::OK, content))
    }
}

/// Returns one page of a folder. Anybody can ask for it, so a part of the list is one request.
///
/// The cursors are relative to `directory`, because they appear in addresses.
async fn list(
    tree: &Tree,
    directory: &FileName,
    view: &ListView,
) -> Result<Rows<ListEntry>, ClientError> {
    let prefix = directory.prefix();
    let after = view.after.as_ref().map(|after| NameBytes::concat(&[&prefix, after]));
    let request = ListLevel { start: InodeId::ROOT, prefix, after, limit: u32::MAX };
    let page = tree.list_level_page(&request).await?;

    let mut pager = Pager::new(view, Order::Name, 1);
    for entry in page.entries.iter().filter(|entry| is_offered(entry)) {
        let name = name_of(entry).base();
        let is_first = matches!(entry, ListEntry::Directory(_));
        pager.add(&RowKey { name, is_first, size: 0, time: 0, id: name }, || entry.clone());
    }

    let last = page.entries.last().filter(|_| page.more).map(ListEntry::text);
    pager.advance(last.map(|last| NameBytes::from(&last[request.prefix.len()..])));
    Ok(pager.finish())
}

/// Returns false for symbolic links and other special files, and for unfinished ones.
pub fn is_offered(entry: &ListEntry) -> bool {
    entry.attributes().file_type == FileType::Regular && !is_unfinished(entry)
}

/// Returns true for a file that a mount has only partly written. A visitor could not tell.
fn is_unfinished(entry: &ListEntry) -> bool {
    matches!(entry, ListEntry::File(file) if *file.is_unfinished)
}
