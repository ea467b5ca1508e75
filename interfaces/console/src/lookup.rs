//! Fetches the data that only one page needs, such as a directory's entries.
//!
//! A lookup sends a bounded number of requests. Each session keeps its last lookups, but shows them
//! again only while there is no leader.

use crate::listing::{FileView, Listing, Place, Reach};
use crate::observation::Observation;
use crate::page;
use crate::past::{self, PastList};
use crate::route::Route;
use crate::session::Viewer;
use crate::snapshot_list::{self, SnapshotList};
use crate::usage_map::UsageMap;
use dfs_client::{Client, ClientError, ErrorKind, NodeReport, WallTime, World};
use dfs_core::types::id::{NodeName, Role};
use dfs_core::wire::metadata::{DeletedFile, Health, ObjectSummary, RootInfo};
use maud::Html;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;

/// Maximum number of pages whose last lookup a session keeps.
const KEPT_PAGES_MAX: usize = 3;

/// The data of one page.
pub enum PageData {
    Node(Box<NodeReport>),
    Directory(Box<Listing>),
    File(Box<FileView>),
    Trash(Box<PastList<DeletedFile>>),
    Versions(Box<PastList<ObjectSummary>>),
    /// The directories that have snapshots.
    SnapshotRoots(Vec<RootInfo>),
    Snapshots(SnapshotList),
    Usage(UsageMap),
    /// The content of a page that does not depend on the time or on the cluster's state.
    Content(Html),
}

/// The data that was fetched for one page, or the error, and the time at which it arrived.
pub struct Lookup {
    pub at: WallTime,
    pub subject: Result<PageData, ClientError>,
    pub reach: Reach,
}

/// Fetches the data of pages with one user's client.
pub struct Lookups {
    world: World,
    client: Client,
    /// The last lookups, with the most recent one at the front.
    kept: Mutex<VecDeque<(Route, Arc<Lookup>)>>,
}

impl Lookups {
    pub fn new(world: World, client: Client) -> Lookups {
        Lookups { world, client, kept: Mutex::default() }
    }

    /// Fetches a page's data. During an outage, returns the last data instead.
    ///
    /// Returns `None` if the page needs no data of its own, or if there are neither data nor leader.
    pub async fn get(
        &self,
        route: &Route,
        observation: &Observation,
        viewer: &Viewer,
    ) -> Option<Arc<Lookup>> {
        let (subject, reach) = match self.locate(route, observation).await {
            Ok((place, reach)) => {
                (Box::pin(self.fetch(route, place, observation, viewer)).await, reach)
            }
            Err(error) => (Some(Err(error)), Reach::NONE),
        };
        let subject = match subject {
            Some(Ok(PageData::Directory(listing))) => {
                let listing = Box::pin(listing.with_sharing(&self.client, viewer)).await;
                Some(Ok(PageData::Directory(Box::new(listing))))
            }
            Some(Err(error)) if error.kind() == ErrorKind::Unavailable => None,
            subject => subject,
        };

        let mut kept = self.kept.lock();
        // Old data of these pages would show as running what may have died.
        if subject.is_some() || matches!(route, Route::Node(_) | Route::Clients) {
            kept.retain(|(other, _)| other != route);
        }
        if let Some(subject) = subject {
            kept.push_front((
                route.clone(),
                Arc::new(Lookup { at: self.world.wall_clock.now(), subject, reach }),
            ));
            kept.truncate(KEPT_PAGES_MAX);
        }
        kept.iter().find(|(other, _)| other == route).map(|(_, lookup)| Arc::clone(lookup))
    }

    /// Looks up the path of a page about files, once for its content and its links.
    async fn locate(
        &self,
        route: &Route,
        observation: &Observation,
    ) -> Result<(Place, Reach), ClientError> {
        let Some(path) = route.place().filter(|_| observation.has_leader) else {
            return Ok((Place::default(), Reach::ALL));
        };
        let place = Box::pin(Place::fetch(&self.client, path)).await?;
        let reach = Reach::fetch(self.client.tree(), path, place.rights).await?;
        Ok((place, reach))
    }

    /// Returns a node's report about itself, or `None` if the node is unknown.
    async fn describe(&self, name: NodeName, observation: &Observation) -> Option<NodeReport> {
        // The poller has already fetched the reports of the metadata nodes (`members`).
        if name.role == Role::Metadata {
            return observation.members.iter().find(|member| member.name == name).cloned();
        }

        let node = observation.storage_node(name.id)?;
        let address = node.address.address;

        // Do not ask a dead node, because the page would have to wait for the timeout.
        if observation.has_leader && node.health == Health::Dead {
            return Some(NodeReport {
                name,
                address,
                description: Err("it is not sending heartbeats".to_owned()),
            });
        }
        Some(self.client.admin().node_report(name, address).await)
    }

    /// Fetches a page's data. Returns `None` if it needs none, or if there is no leader to ask.
    async fn fetch(
        &self,
        route: &Route,
        place: Place,
        observation: &Observation,
        viewer: &Viewer,
    ) -> Option<Result<PageData, ClientError>> {
        let client = &self.client;
        let tree = self.client.tree();

        Some(match route.clone() {
            Route::Overview | Route::Nodes | Route::AtRisk | Route::Events { .. } => return None,
            Route::Node(name) => {
                Ok(PageData::Node(Box::new(self.describe(name, observation).await?)))
            }
            // The remaining pages need a request to the leader.
            _ if !observation.has_leader => return None,
            Route::Directory { name, view } => {
                match (Listing::fetch(client, name.as_ref(), place.clone(), &view).await, name) {
                    (Err(ClientError::NotFound { .. }), Some(name)) => {
                        FileView::fetch(client, viewer, name, place, None)
                            .await
                            .map(Box::new)
                            .map(PageData::File)
                    }
                    (listing, _) => listing.map(Box::new).map(PageData::Directory),
                }
            }
            Route::Search { name, view } => Listing::search(client, name.as_ref(), place, &view)
                .await
                .map(Box::new)
                .map(PageData::Directory),
            Route::File { name, from } => {
                FileView::fetch(client, viewer, name, place, viewer.is_observer.then_some(from))
                    .await
                    .map(Box::new)
                    .map(PageData::File)
            }
            Route::Usage { name } => {
                UsageMap::with_people(client, viewer, name).await.map(PageData::Usage)
            }
            Route::SnapshotRoots => {
                snapshot_list::roots(tree, viewer).await.map(PageData::SnapshotRoots)
            }
            Route::Snapshots { name } => SnapshotList::fetch(client, viewer, name.as_ref(), &place)
                .await
                .map(PageData::Snapshots),
            Route::Trash { name, view } => past::trash(client, name.as_ref(), place, &view)
                .await
                .map(Box::new)
                .map(PageData::Trash),
            Route::Activity { name, minutes } => {
                let now = self.world.wall_clock.now();
                page::activity::page(client, name, &place, minutes, now)
                    .await
                    .map(PageData::Content)
            }
            Route::Settings { name } => page::settings::page(client, viewer, name.as_ref(), &place)
                .await
                .map(PageData::Content),
            Route::Versions { name, view } => past::versions(client, &name, place, &view)
                .await
                .map(Box::new)
                .map(PageData::Versions),
            Route::Buckets => page::buckets::list(client, viewer).await.map(PageData::Content),
            Route::Bucket(name) => {
                page::buckets::one(client, viewer, &name).await.map(PageData::Content)
            }
            Route::Keys => page::account::keys(client, viewer, self.world.wall_clock.now())
                .await
                .map(PageData::Content),
            Route::Account => page::account::page(client, viewer).await.map(PageData::Content),
            Route::Clients => {
                page::clients::page(client, viewer, observation).await.map(PageData::Content)
            }
            Route::Users(filter) => page::users::list(client, &filter).await.map(PageData::Content),
            Route::User(name) => {
                page::users::one(client, viewer, &name, self.world.wall_clock.now())
                    .await
                    .map(PageData::Content)
            }
        })
    }
}
