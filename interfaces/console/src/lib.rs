//! The web console: pages for files, buckets, keys, users and the state of the cluster. See
//! docs/using/console.md and docs/internals/gateway.md.
//!
//! A gateway serves a [`Console`], to which people sign in. A [`Dashboard`] serves the same pages
//! on loopback, with the certificate of whoever runs it. Neither has rights of its own.
//!
//! | Module | Purpose |
//! |---|---|
//! | `listener`, `server`, `access` | HTTP, and the checks of each request |
//! | `sign_in`, `throttle`, `session` | The ways in, and each browser's own client of the cluster |
//! | `poller`, `outage`, `lookup` | The cluster's state, and the data of one page |
//! | `page` | HTML |
//! | `form`, `action`, `transfer`, `archive` | Changes, uploads and downloads |
//! | `drive` | WebDAV requests, and the sessions of their devices |
//! | `visit`, `drop_box` | Share links, for people without an account |
//!
//! Nothing is stored, and nothing is loaded from another host.

// Proving that the request handler's future is `Send` exceeds the default depth.
#![recursion_limit = "256"]

mod access;
mod action;
mod archive;
mod chunk_map;
mod drive;
mod drop_box;
mod form;
mod growth;
mod history;
mod listener;
mod listing;
mod lookup;
mod observation;
mod outage;
mod page;
mod past;
mod poller;
mod route;
mod rows;
#[cfg(test)]
#[path = "../../../client/tests/sample/replies.rs"]
mod sample;
mod search;
mod server;
mod session;
mod sign_in;
mod snapshot_list;
mod space;
mod throttle;
mod transfer;
mod usage_map;
mod visit;

use access::OneTimeToken;
use dfs_client::s3::Endpoint;
use dfs_client::{Client, ClientError, ClientSettings, World};
use dfs_transport::address::HostAddress;
use server::{Entrance, Site};
use session::Connection;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;

/// The console of a gateway, to which people sign in.
pub struct Console {
    /// A client with the gateway's certificate, which only passes sign-ins to the leader.
    pub gateway: Client,
    /// The addresses of the metadata nodes, for the clients of the sessions.
    pub metadata: Vec<HostAddress>,
    /// The settings of those clients.
    pub settings: ClientSettings,
    /// Without it, the console serves plain HTTP.
    pub tls: Option<TlsAcceptor>,
    /// Where S3 clients reach the gateway, for public files and new keys.
    pub s3: S3Address,
}

/// Where S3 clients reach a gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum S3Address {
    /// At this URL.
    Url(Endpoint),
    /// At this port, with the scheme and the host name that the browser uses for the console.
    Port(u16),
}

impl Console {
    /// Serves browsers until the future is dropped, which forgets their sessions.
    pub async fn serve(self, world: World, listener: Arc<TcpListener>) -> ! {
        Site::new(world, Entrance::SignIn(Box::new(self))).serve(&listener).await
    }
}

/// The console for one person, on loopback. A link that works once lets a browser in.
pub struct Dashboard {
    site: Arc<Site>,
    tokens: watch::Receiver<String>,
}

impl Dashboard {
    /// Polls the cluster once. The cluster need not have a leader.
    ///
    /// # Errors
    /// No metadata node responds, or the cluster refuses the certificate.
    pub async fn connect(world: &World, client: &Client) -> Result<Dashboard, ClientError> {
        let connection =
            Arc::new(Connection::new(world.clone(), client.clone(), Default::default()));
        connection.start_polling().await?;

        let token = OneTimeToken::new(world.entropy.clone());
        let tokens = token.subscribe();
        Ok(Dashboard { site: Site::new(world.clone(), Entrance::Link(token, connection)), tokens })
    }

    /// Returns the token that admits the next browser. It changes each time it is used.
    pub fn tokens(&self) -> watch::Receiver<String> {
        self.tokens.clone()
    }

    /// Serves browsers until the future is dropped.
    pub async fn serve(self, listener: TcpListener) -> ! {
        self.site.serve(&listener).await
    }
}
