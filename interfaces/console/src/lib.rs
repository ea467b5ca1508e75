//! The dashboard: web pages that show a cluster to the person who runs it. See
//! docs/guides/dashboard.md.
//!
//! The `poller` fetches the cluster's state (an `observation`) once for all browsers. Data that
//! only one page needs, such as a directory listing, is fetched on demand and cached (a `lookup`).
//! Each `page` is rendered from these two. The `server` handles HTTP, and `access` authenticates
//! requests.
//!
//! The dashboard never changes the cluster, reads file contents, scans the metadata, or loads
//! assets from another host. It stores nothing, so the charts begin when it starts.

mod access;
mod chunk_map;
mod growth;
mod history;
mod listener;
mod lookup;
mod observation;
mod page;
mod poller;
mod route;
mod server;
mod usage_map;

use access::Gate;
use dfs_client::{Client, ClientError, World};
use dfs_transport::world::Scope;
use lookup::Lookups;
use poller::Poller;
use server::Site;
use std::convert::Infallible;
use tokio::net::TcpListener;
use tokio::sync::watch;

/// A dashboard that has polled the cluster once, and is ready to serve pages.
pub struct Dashboard {
    poller: Poller,
    site: Site,
}

impl Dashboard {
    /// Polls the cluster once. The cluster need not have a leader.
    ///
    /// # Errors
    /// No metadata node responds, or the cluster refuses the certificate.
    pub async fn connect(world: &World, client: &Client) -> Result<Dashboard, ClientError> {
        let poller = Poller::start(world.clone(), client.clone()).await?;
        let site = Site {
            gate: Gate::new(world.entropy.clone()),
            observations: poller.observations(),
            lookups: Lookups::new(world.clone(), client.clone()),
            clock: world.wall_clock.clone(),
        };
        Ok(Dashboard { poller, site })
    }

    /// Returns the token that admits the next browser. It changes each time it is used.
    pub fn tokens(&self) -> watch::Receiver<String> {
        self.site.gate.tokens()
    }

    /// Polls the cluster and serves pages until the future is dropped.
    pub async fn serve(self, scope: &Scope, listener: TcpListener) -> Infallible {
        tokio::select! {
            never = listener::serve(scope, listener, self.site.router()) => never,
            never = self.poller.run() => match never {},
        }
    }
}
