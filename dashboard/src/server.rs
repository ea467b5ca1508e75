//! Turns HTTP requests into pages.

use super::access::{Admission, Denial, Gate};
use super::lookup::Lookups;
use super::observation::Observation;
use super::page::{self, Context, notice};
use super::route::Route;
use axum::Router;
use axum::extract::State;
use axum::http::header::{ALLOW, CONTENT_TYPE, SET_COOKIE};
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{Html, IntoResponse, Response};
use dfs_transport::world::WallClock;
use maud::Markup;
use std::sync::Arc;
use tokio::sync::watch;

/// The headers of every response. Pages can load only the assets, and have no inline scripts or styles.
const HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "no-referrer"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
];

/// The name, the media type and the content of each asset.
const ASSETS: [(&str, &str, &str); 3] = [
    ("style.css", "text/css; charset=utf-8", include_str!("assets/style.css")),
    ("live.js", "text/javascript; charset=utf-8", include_str!("assets/live.js")),
    ("icon.svg", "image/svg+xml", include_str!("assets/icon.svg")),
];

/// Everything that a response needs.
pub struct Site {
    pub gate: Gate,
    pub observations: watch::Receiver<Arc<Observation>>,
    pub lookups: Lookups,
    pub clock: Arc<dyn WallClock>,
}

impl Site {
    /// Returns a router with one handler, so that no request can pass by the gate.
    pub fn router(self) -> Router {
        Router::new().fallback(respond).with_state(Arc::new(self))
    }

    async fn page(&self, route: &Route) -> Response {
        let observation = self.observations.borrow().clone();
        let lookup = self.lookups.get(route, &observation).await;
        let context = Context { observation: &observation, now: self.clock.now() };
        html(StatusCode::OK, page::render(context, route, lookup.as_deref()))
    }
}

async fn respond(State(site): State<Arc<Site>>, method: Method, uri: Uri, headers: HeaderMap) -> Response {
    let not_found = || html(StatusCode::NOT_FOUND, notice::not_found());
    let response = match site.gate.admit(&method, &uri, &headers) {
        Ok(Admission::Asset(wanted)) => match ASSETS.into_iter().find(|(name, ..)| *name == wanted) {
            Some((_, media_type, content)) => ([(CONTENT_TYPE, media_type)], content).into_response(),
            None => not_found(),
        },
        // After a redirect, a browser would not send the strict cookie if the link was on another site.
        Ok(Admission::Entry { cookie, home }) => {
            ([(SET_COOKIE, cookie)], html(StatusCode::OK, notice::entry(&home))).into_response()
        }
        Ok(Admission::Page(name)) => match Route::parse(name, &uri) {
            Some(route) => site.page(&route).await,
            None => not_found(),
        },
        Err(Denial::Method) => (StatusCode::METHOD_NOT_ALLOWED, [(ALLOW, "GET")]).into_response(),
        Err(Denial::ForeignHost) => {
            (StatusCode::FORBIDDEN, "Open the dashboard as 127.0.0.1 or localhost.\n").into_response()
        }
        Err(Denial::Stranger) => html(StatusCode::FORBIDDEN, notice::stranger()),
    };
    (HEADERS, response).into_response()
}

fn html(status: StatusCode, page: Markup) -> Response {
    (status, Html(page.into_string())).into_response()
}
