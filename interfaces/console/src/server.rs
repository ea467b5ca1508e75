//! Checks HTTP requests, and passes each to a page, a form or a transfer.

use crate::access::{self, OneTimeToken};
use crate::action::{Action, Call};
use crate::form::{Form, Inputs, Outcome, SELECTION_BYTES_MAX};
use crate::outage::OutageDetector;
use crate::page::{self, Context, notice};
use crate::route::Route;
use crate::session::{Connection, Session, Sessions, Viewer};
use crate::throttle::Throttle;
use crate::visit::{self, Visits};
use crate::{Console, drive, listener, sign_in, transfer};
use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::{ALLOW, CONTENT_TYPE, HOST, SET_COOKIE};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse, Redirect, Response};
use dfs_client::{Client, ClientError, World};
use maud::Html;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;

/// The security and cache headers of every response.
///
/// The content security policy lets pages load only the console's own assets, and forbids inline
/// scripts and styles. A download has a stricter one. With `no-referrer`, forms would have no origin.
const HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src \
         'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
];

/// A static file that is compiled into the program.
struct Asset {
    name: &'static str,
    media_type: &'static str,
    content: &'static str,
}

const ASSETS: &[Asset] = &[
    Asset {
        name: "drop-box.js",
        media_type: "text/javascript; charset=utf-8",
        content: include_str!("assets/drop-box.js"),
    },
    Asset {
        name: "style.css",
        media_type: "text/css; charset=utf-8",
        content: include_str!("assets/style.css"),
    },
    Asset {
        name: "live.js",
        media_type: "text/javascript; charset=utf-8",
        content: include_str!("assets/live.js"),
    },
    Asset {
        name: "files.js",
        media_type: "text/javascript; charset=utf-8",
        content: include_str!("assets/files.js"),
    },
    Asset {
        name: "list.js",
        media_type: "text/javascript; charset=utf-8",
        content: include_str!("assets/list.js"),
    },
    Asset {
        name: "sign-in.js",
        media_type: "text/javascript; charset=utf-8",
        content: include_str!("assets/sign-in.js"),
    },
    Asset {
        name: "icon.svg",
        media_type: "image/svg+xml",
        content: include_str!("assets/icon.svg"),
    },
];

/// How a browser gets a session.
pub enum Entrance {
    /// With a link that works once. All sessions share the connection.
    Link(OneTimeToken, Arc<Connection>),
    /// By signing in.
    SignIn(Box<Console>),
}

/// The state that all requests share.
pub struct Site {
    pub world: World,
    pub entrance: Entrance,
    pub sessions: Sessions,
    pub throttle: Throttle,
    /// For sign-ins. Each user's sessions have another.
    pub outage: OutageDetector,
    /// The sessions of WebDAV clients.
    pub devices: Sessions,
    pub visits: Visits,
    /// The memory for uploads and downloads, with one permit for each MiB.
    pub memory: Arc<Semaphore>,
}

impl Site {
    pub fn new(world: World, entrance: Entrance) -> Arc<Site> {
        let memory = Arc::new(Semaphore::new(transfer::MEMORY_MIB));
        let devices = Sessions::new(world.clone());
        Arc::new(Site {
            sessions: Sessions::new(world.clone()),
            devices,
            visits: Visits::new(world.clone()),
            throttle: Throttle::default(),
            outage: OutageDetector::default(),
            world,
            entrance,
            memory,
        })
    }

    /// Serves browsers until the future is dropped.
    pub async fn serve(self: Arc<Self>, listener: &TcpListener) -> ! {
        // There is a single handler, so that no request can bypass the checks.
        let routes = Router::new().fallback(respond).with_state(Arc::clone(&self));
        let tls = self.console().and_then(|console| console.tls.clone());
        tokio::select! {
            never = listener::serve(&self.world.scope, listener, tls, routes) => never,
            never = self.sessions.sweep() => never,
            never = self.devices.sweep() => never,
            never = self.visits.sessions.sweep() => never,
        }
    }

    pub fn console(&self) -> Option<&Console> {
        match &self.entrance {
            Entrance::SignIn(console) => Some(console),
            Entrance::Link(..) => None,
        }
    }

    async fn dispatch(&self, head: &Parts, body: Body) -> Response {
        let host = access::only_header(&head.headers, HOST).unwrap_or_default();
        if self.console().is_none() && !access::is_loopback(host) {
            return (StatusCode::FORBIDDEN, "Open the dashboard at 127.0.0.1 or localhost.\n")
                .into_response();
        }

        // A link's token is all that it needs, so its requests can come from anywhere.
        if let (Some(console), Some(path)) = (self.console(), head.uri.path().strip_prefix("/s/")) {
            return Box::pin(visit::respond(self, console, path, head, body)).await;
        }
        if self.console().is_some() && drive::is_for_drive(head) {
            return Box::pin(drive::respond(self, head, body)).await;
        }

        let uses_tls = self.console().is_some_and(|console| console.tls.is_some());
        let origin = match head.method {
            Method::GET | Method::HEAD => None,
            Method::POST | Method::PUT => match access::own_origin(&head.headers, uses_tls) {
                None => {
                    return (StatusCode::FORBIDDEN, "The request came from another origin.\n")
                        .into_response();
                }
                origin => origin,
            },
            _ => {
                return (StatusCode::METHOD_NOT_ALLOWED, [(ALLOW, "GET, HEAD, POST, PUT")])
                    .into_response();
            }
        };

        let path = head.uri.path().trim_start_matches('/');
        let (first, page) = path.split_once('/').unwrap_or((path, ""));
        // Assets are public, because the pages before a sign-in need them too.
        if first == "assets" {
            return match ASSETS.iter().find(|asset| asset.name == page) {
                Some(asset) => ([(CONTENT_TYPE, asset.media_type)], asset.content).into_response(),
                None => not_found(),
            };
        }

        let is_own_request = !access::is_from_other_origin(&head.headers);
        if is_own_request && let Some(session) = self.sessions.find(first, &head.headers) {
            return match Box::pin(self.serve_session(&session, page, head, body, origin)).await {
                Ok(response) if page == "sign-out" && origin.is_some() => {
                    self.sessions.forget(first);
                    response
                }
                Ok(response) => response,
                Err(error) => {
                    self.sessions.forget(first);
                    html(StatusCode::FORBIDDEN, notice::ended(&error.to_string()))
                }
            };
        }

        match &self.entrance {
            Entrance::Link(token, _) => self.enter(token, head),
            Entrance::SignIn(console) if matches!(first, "" | "sign-in") => {
                let Some(inputs) = Inputs::read(head, body).await else { return broken_form() };
                Box::pin(sign_in::respond(self, console, page, head, &inputs, origin)).await
            }
            Entrance::SignIn(_) => html(StatusCode::FORBIDDEN, notice::ended("")),
        }
    }

    /// Exchanges a dashboard's one-time token for a session.
    fn enter(&self, token: &OneTimeToken, head: &Parts) -> Response {
        // A browser may prefetch a link while it is being typed, which must not use up the token.
        let is_visit = head.method != Method::HEAD
            && head.uri.path() == "/"
            && !head.headers.contains_key("sec-purpose");
        let candidate = head.uri.query().and_then(|query| query.strip_prefix("token="));
        if !is_visit || !candidate.is_some_and(|candidate| token.redeem(candidate)) {
            return html(StatusCode::FORBIDDEN, notice::unauthenticated());
        }

        // Forward with a page instead of an HTTP redirect. After a redirect, the browser would
        // withhold the `SameSite=Strict` cookie if the link came from another site.
        let (home, cookie) = self.sessions.open(None, None, None);
        ([(SET_COOKIE, cookie)], html(StatusCode::OK, notice::entry(&format!("{home}start"))))
            .into_response()
    }

    /// Returns a session's connection, and opens one if the session has been idle.
    pub fn connect(&self, session: &Session) -> Result<Arc<Connection>, ClientError> {
        let (console, identity) = match (&self.entrance, &session.identity) {
            (Entrance::Link(_, connection), _) => return Ok(Arc::clone(connection)),
            (Entrance::SignIn(console), identity) => {
                (console, identity.clone().expect("it has signed in"))
            }
        };

        let mut slot = session.connection.lock();
        if let Some(connection) = &*slot {
            return Ok(Arc::clone(connection));
        }
        let client =
            Client::new(&self.world, identity, console.metadata.clone(), console.settings.clone())?;
        Ok(Arc::clone(slot.insert(Arc::new(Connection::new(
            self.world.clone(),
            client,
            session.share.clone(),
        )))))
    }

    /// Serves a request of a session. `origin` is present for a change. Fails if the session is over.
    async fn serve_session(
        &self,
        session: &Session,
        page: &str,
        head: &Parts,
        body: Body,
        origin: Option<&str>,
    ) -> Result<Response, ClientError> {
        let connection = self.connect(session)?;
        let client = &connection.client;
        match (page, &head.method) {
            ("upload", &Method::POST) => {
                return Ok(transfer::check_upload(&connection, &Inputs::of_query(head)).await);
            }
            ("upload", &Method::PUT) => {
                return Ok(transfer::upload(self, connection, head, body).await);
            }
            ("download", &Method::GET | &Method::HEAD | &Method::POST) => {
                return Ok(transfer::download(self, connection, head, body).await);
            }
            ("sign-out", &Method::POST) => {
                // Only this process has the session's key, so forgetting it is enough without a leader.
                self.world
                    .scope
                    .spawn_request(async move { connection.client.sign_on().sign_out().await });
                return Ok(Redirect::to("/").into_response());
            }
            _ => {}
        }

        let _turn = connection.share.pages.acquire().await;
        let (viewer, observation) = connection.identify().await?;
        let s3 = self.console().map(|console| console.s3.clone());
        let viewer = Viewer { origin: session.origin.get().cloned(), s3, ..viewer };
        let context = Context {
            observation: &observation,
            viewer: &viewer,
            now: self.world.wall_clock.now(),
            notice: None,
        };
        if page == "start" {
            if head.uri.query().is_none()
                && let Some(password) = &*session.new_password.lock()
            {
                return Ok(html(StatusCode::OK, notice::new_password(&viewer.name, password)));
            }

            let route = if observation.has_leader || viewer.is_observer {
                page::account::start(client, &viewer).await
            } else {
                Route::ROOT
            };
            return Ok(Redirect::to(&route.to_string()).into_response());
        }

        if let Ok(action) = page.parse::<Action>() {
            if !observation.has_leader {
                return Ok(html(
                    StatusCode::SERVICE_UNAVAILABLE,
                    page::form::without_leader(context),
                ));
            }

            let inputs = if action.takes_selection() {
                Inputs::read_up_to(head, body, SELECTION_BYTES_MAX).await
            } else {
                Inputs::read(head, body).await
            };
            let Some(inputs) = inputs else { return Ok(broken_form()) };
            let mut form = Form::new(&inputs, origin.is_some());
            let call = Call { site: self, client, viewer: &viewer, head, inputs: &inputs, origin };
            return Ok(match action.run(call, &mut form).await {
                Ok(Outcome::Done(message)) => {
                    *session.notice.lock() = Some(message);
                    Redirect::to(&form.back.to_string()).into_response()
                }
                Ok(Outcome::ShowResult(result)) => {
                    html(StatusCode::OK, page::form::result(context, &form, result))
                }
                Ok(Outcome::Respond(response)) => response,
                Ok(Outcome::ShowForm) => {
                    html(StatusCode::OK, page::form::render(context, &form, None))
                }
                Err(error) => html(
                    StatusCode::UNPROCESSABLE_ENTITY,
                    page::form::render(context, &form, Some(&error)),
                ),
            });
        }

        let Some(route) = Route::parse(page, &head.uri).filter(|_| origin.is_none()) else {
            return Ok(not_found());
        };
        let lookup = connection.lookups.get(&route, &observation, &viewer).await;
        // What is shown once waits for a response with a body.
        let is_shown = head.method != Method::HEAD;
        let notice = session.notice.lock().take_if(|_| is_shown);
        session.new_password.lock().take_if(|_| is_shown);
        let context =
            Context { notice: notice.as_deref(), now: self.world.wall_clock.now(), ..context };
        let status = match lookup.as_ref().map(|lookup| &lookup.subject) {
            Some(Err(ClientError::NotFound { .. })) => StatusCode::NOT_FOUND,
            _ => StatusCode::OK,
        };
        Ok(html(status, page::render(context, &route, lookup.as_deref())))
    }
}

async fn respond(State(site): State<Arc<Site>>, request: Request) -> Response {
    let (head, body) = request.into_parts();
    let mut response = site.dispatch(&head, body).await;
    for (name, value) in HEADERS {
        response.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
    }
    response
}

fn broken_form() -> Response {
    (StatusCode::BAD_REQUEST, "The form was incomplete or too large. Nothing was changed.\n")
        .into_response()
}

fn not_found() -> Response {
    html(StatusCode::NOT_FOUND, notice::not_found())
}

pub fn html(status: StatusCode, page: Html) -> Response {
    (status, axum::response::Html(page.into_string())).into_response()
}
