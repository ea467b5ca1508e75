//! Fetches and caches the data that only one page needs, such as a directory's entries.
//!
//! Browsers that show the same page share one lookup, so the load on the cluster does not grow with
//! their number. A lookup sends a bounded number of requests. Without a leader, a page keeps its
//! last lookup.

use super::chunk_map::ChunkMap;
use super::observation::Observation;
use super::route::Route;
use super::usage_map::UsageMap;
use dfs_client::{
    Client, ClientError, ErrorKind, FileInfo, FileName, InodeId, NodeReport, WallTime, World,
};
use dfs_core::types::id::{NodeName, Role};
use dfs_core::wire::metadata::{
    DeletedPage, EntryPage, Health, ListDeleted, ListLevel, RootInfo, SnapshotInfo,
};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a cached lookup is served before it is fetched again.
const CACHE_TTL: Duration = Duration::from_secs(3);
/// Maximum number of pages whose last lookup is cached.
const CACHED_PAGES_MAX: usize = 64;
/// Maximum number of rows in a page of a directory or of the trash.
const ROWS_MAX: u32 = 200;

/// The data of one page.
pub enum PageData {
    Node(Box<NodeReport>),
    Directory(EntryPage),
    File(Box<ChunkMap>),
    /// A file whose chunks the user may not see.
    FileDetails(Box<FileInfo>),
    Trash(DeletedPage),
    /// The directories that have snapshots.
    SnapshotRoots(Vec<RootInfo>),
    /// A directory's snapshots, oldest first.
    Snapshots(Vec<SnapshotInfo>),
    Usage(UsageMap),
}

/// The data that was fetched for one page, or the error, and the time at which it arrived.
pub struct Lookup {
    pub at: WallTime,
    pub subject: Result<PageData, ClientError>,
}

/// The most recently fetched data of one page.
struct CachedLookup {
    /// When the last attempt to fetch it finished, even if that attempt failed.
    checked_at: Instant,
    lookup: Arc<Lookup>,
}

/// A page's cache entry. It stays locked during a fetch, so other browsers wait for that result.
type Slot = Arc<tokio::sync::Mutex<Option<CachedLookup>>>;

/// An LRU cache of the data that single pages fetch, such as directory listings.
pub struct Lookups {
    world: World,
    client: Client,
    /// The cache entries, with the most recently requested page at the back.
    slots: Mutex<VecDeque<(Route, Slot)>>,
}

impl Lookups {
    pub fn new(world: World, client: Client) -> Lookups {
        Lookups { world, client, slots: Mutex::default() }
    }

    /// Returns a page's data from the cache, and fetches it again if it is stale.
    ///
    /// Returns `None` if the page needs no data of its own, or if nothing is cached and there is no
    /// leader.
    pub async fn get(&self, route: &Route, observation: &Observation) -> Option<Arc<Lookup>> {
        let slot = self.slot(route);
        let mut entry = slot.lock().await;

        let is_fresh = entry.as_ref().is_some_and(|entry| entry.checked_at.elapsed() < CACHE_TTL);
        if !is_fresh && let Some(subject) = self.fetch(route, observation).await {
            // During an outage, keep the previous result instead of showing the error.
            let is_outage = matches!(subject, Err(ClientError::Unavailable { .. }));
            let lookup = match entry.take() {
                Some(previous) if is_outage => previous.lookup,
                _ => Arc::new(Lookup { at: self.world.wall_clock.now(), subject }),
            };
            *entry = Some(CachedLookup { checked_at: Instant::now(), lookup });
        }

        entry.as_ref().map(|entry| entry.lookup.clone())
    }

    /// Returns a page's cache entry, creating it if necessary, and marks it as the most recent.
    fn slot(&self, route: &Route) -> Slot {
        let mut slots = self.slots.lock();
        let entry = slots
            .iter()
            .position(|(other, _)| other == route)
            .and_then(|index| slots.remove(index));
        let slot = entry.map(|(_, slot)| slot).unwrap_or_default();

        if slots.len() == CACHED_PAGES_MAX {
            slots.pop_front();
        }
        slots.push_back((route.clone(), slot.clone()));
        slot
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
        observation: &Observation,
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
            Route::Directory { name, after } => {
                let prefix = name.as_ref().map(FileName::prefix).unwrap_or_default();
                let request = ListLevel { start: InodeId::ROOT, prefix, after, limit: ROWS_MAX };
                tree.list_level_page(&request).await.map(PageData::Directory)
            }
            Route::File { name, from } => fetch_file(client, name, from).await,
            Route::Usage { name } => UsageMap::fetch(tree, name).await.map(PageData::Usage),
            Route::SnapshotRoots => tree.snapshot_roots().await.map(PageData::SnapshotRoots),
            Route::Snapshots { name } => {
                client.snapshots(name).list().await.map(PageData::Snapshots)
            }
            Route::Trash { after } => {
                let after = after.map(|position| position.to_vec());
                let request = ListDeleted {
                    prefix: Default::default(),
                    whole_name: false,
                    after,
                    limit: ROWS_MAX,
                };
                tree.list_deleted_page(&request).await.map(PageData::Trash)
            }
        })
    }
}

/// Fetches a file's attributes and, if the user may see them, the locations of its chunks.
async fn fetch_file(client: &Client, name: FileName, from: u64) -> Result<PageData, ClientError> {
    let file = client.tree().stat(name).await?;
    match ChunkMap::fetch(client, file.clone(), from).await {
        Err(error) if error.kind() == ErrorKind::Denied => {
            Ok(PageData::FileDetails(Box::new(file)))
        }
        map => Ok(PageData::File(Box::new(map?))),
    }
}
