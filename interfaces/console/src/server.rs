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

/// The security and cache headers of every response.
///
/// The content security policy lets pages load only the dashboard's own assets, and forbids inline
/// scripts and styles.
const HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src \
         'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "no-referrer"),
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

const ASSETS: [Asset; 3] = [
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
        name: "icon.svg",
        media_type: "image/svg+xml",
        content: include_str!("assets/icon.svg"),
    },
];

/// The state that all requests share.
pub struct Site {
    pub gate: Gate,
    pub observations: watch::Receiver<Arc<Observation>>,
    pub lookups: Lookups,
    pub clock: Arc<dyn WallClock>,
}

impl Site {
    /// Returns a router with a single handler, so that no request can bypass authentication.
    pub fn router(self) -> Router {
        Router::new().fallback(respond).with_state(Arc::new(self))
    }

    /// Renders a page from the latest poll of the cluster and the page's own cached data.
    async fn page(&self, route: &Route) -> Response {
        let observation = self.observations.borrow().clone();
        let lookup = self.lookups.get(route, &observation).await;
        let context = Context { observation: &observation, now: self.clock.now() };
        html(StatusCode::OK, page::render(context, route, lookup.as_deref()))
    }
}

/// Authenticates a request, and serves or refuses it.
async fn respond(
    State(site): State<Arc<Site>>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
) -> Response {
    let not_found = || html(StatusCode::NOT_FOUND, notice::not_found());

    let response = match site.gate.admit(&method, &uri, &headers) {
        Ok(Admission::Asset(name)) => match ASSETS.into_iter().find(|asset| asset.name == name) {
            Some(asset) => ([(CONTENT_TYPE, asset.media_type)], asset.content).into_response(),
            None => not_found(),
        },
        // Forward with a page instead of an HTTP redirect. After a redirect, the browser would
        // withhold the `SameSite=Strict` cookie if the link came from another site.
        Ok(Admission::Entry { cookie, home }) => {
            ([(SET_COOKIE, cookie)], html(StatusCode::OK, notice::entry(&home))).into_response()
        }
        Ok(Admission::Page(name)) => match Route::parse(name, &uri) {
            Some(route) => site.page(&route).await,
            None => not_found(),
        },
        Err(Denial::Method) => (StatusCode::METHOD_NOT_ALLOWED, [(ALLOW, "GET")]).into_response(),
        Err(Denial::ForeignHost) => {
            (StatusCode::FORBIDDEN, "Open the dashboard at 127.0.0.1 or localhost.\n")
                .into_response()
        }
        Err(Denial::Unauthenticated) => html(StatusCode::FORBIDDEN, notice::unauthenticated()),
    };

    (HEADERS, response).into_response()
}

fn html(status: StatusCode, page: Markup) -> Response {
    (status, Html(page.into_string())).into_response()
}
