//! What single pages need in addition to the observation, such as the entries of a directory.
//!
//! Browsers that show the same page share one lookup, so the load on the cluster does not grow with their number. A lookup
//! sends a bounded number of requests. Without a leader, a page keeps its last lookup.

use super::chunk_map::ChunkMap;
use super::observation::Observation;
use super::route::Route;
use super::usage_map::UsageMap;
use dfs_client::{Client, ClientError, ErrorKind, FileInfo, FileName, InodeId, NodeReport, WallTime, World};
use dfs_core::id::{NodeName, Role};
use dfs_core::wire::metadata::{DeletedPage, EntryPage, Health, ListDeleted, ListLevel, RootInfo, SnapshotInfo};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// For how long a lookup is used again.
const FRESH: Duration = Duration::from_secs(3);
/// Maximum number of pages whose last lookup is kept.
const KEPT_MAX: usize = 64;
/// Maximum number of rows in a page of a directory or of the trash.
const ROWS_MAX: u32 = 200;

/// The data of one page.
pub enum Subject {
    Node(Box<NodeReport>),
    Directory(EntryPage),
    File(Box<ChunkMap>),
    /// A file whose chunks the user may not see.
    FileDetails(Box<FileInfo>),
    Trash(DeletedPage),
    Roots(Vec<RootInfo>),
    /// The oldest is first.
    Snapshots(Vec<SnapshotInfo>),
    Usage(UsageMap),
}

/// The result of a lookup, and when it ended.
pub struct Lookup {
    pub at: WallTime,
    pub subject: Result<Subject, ClientError>,
}

/// The last lookup of a page. It is locked during the next one, for which other browsers wait.
type Slot = Arc<tokio::sync::Mutex<Option<(Instant, Arc<Lookup>)>>>;

/// The last lookups of the pages that were requested last.
pub struct Lookups {
    world: World,
    client: Client,
    /// The page that was requested last is at the back.
    slots: Mutex<VecDeque<(Route, Slot)>>,
}

impl Lookups {
    pub fn new(world: World, client: Client) -> Lookups {
        Lookups { world, client, slots: Mutex::default() }
    }

    /// Returns the lookup for a page. Returns `None` if the page needs none, or if there is no leader and no earlier lookup.
    pub async fn get(&self, route: &Route, observation: &Observation) -> Option<Arc<Lookup>> {
        let slot = self.slot(route);
        let mut last = slot.lock().await;
        let is_fresh = last.as_ref().is_some_and(|(ended, _)| ended.elapsed() < FRESH);
        if !is_fresh && let Some(subject) = self.fetch(route, observation).await {
            let is_outage = matches!(subject, Err(ClientError::Unavailable { .. }));
            let lookup = match last.take() {
                Some((_, earlier)) if is_outage => earlier,
                _ => Arc::new(Lookup { at: self.world.wall_clock.now(), subject }),
            };
            *last = Some((Instant::now(), lookup));
        }
        last.as_ref().map(|(_, lookup)| lookup.clone())
    }

    fn slot(&self, route: &Route) -> Slot {
        let mut slots = self.slots.lock();
        let known = slots.iter().position(|(other, _)| other == route).and_then(|place| slots.remove(place));
        let slot = known.map(|(_, slot)| slot).unwrap_or_default();
        if slots.len() == KEPT_MAX {
            slots.pop_front();
        }
        slots.push_back((route.clone(), slot.clone()));
        slot
    }

    /// Returns what a node says about itself, or `None` if the node is not known. A page does not wait for a dead node.
    async fn describe(&self, name: NodeName, observation: &Observation) -> Option<NodeReport> {
        if name.role == Role::Metadata {
            return observation.members.iter().find(|member| member.name == name).cloned();
        }
        let node = observation.storage_node(name.id)?;
        let address = node.address.address;
        if observation.has_leader && node.health == Health::Dead {
            return Some(NodeReport { name, address, description: Err("it sends no heartbeats".to_owned()) });
        }
        Some(self.client.admin().node_report(name, address).await)
    }

    /// Returns `None` if there is nothing to request, or no leader to ask.
    async fn fetch(&self, route: &Route, observation: &Observation) -> Option<Result<Subject, ClientError>> {
        let (client, tree) = (&self.client, self.client.tree());
        Some(match route.clone() {
            Route::Overview | Route::Nodes | Route::AtRisk | Route::Events { .. } => return None,
            Route::Node(name) => Ok(Subject::Node(Box::new(self.describe(name, observation).await?))),
            _ if !observation.has_leader => return None,
            Route::Directory { name, after } => {
                let prefix = name.as_ref().map(FileName::prefix).unwrap_or_default();
                let request = ListLevel { start: InodeId::ROOT, prefix, after, limit: ROWS_MAX };
                tree.list_level_page(&request).await.map(Subject::Directory)
            }
            Route::File { name, from } => file(client, name, from).await,
            Route::Usage { name } => UsageMap::fetch(tree, name).await.map(Subject::Usage),
            Route::Roots => tree.snapshot_roots().await.map(Subject::Roots),
            Route::Snapshots { name } => client.snapshots(name).list().await.map(Subject::Snapshots),
            Route::Trash { after } => {
                let after = after.map(|position| position.to_vec());
                let request = ListDeleted { prefix: Default::default(), whole_name: false, after, limit: ROWS_MAX };
                tree.list_deleted_page(&request).await.map(Subject::Trash)
            }
        })
    }
}

/// The chunks of a file are shown to observers who may read it.
async fn file(client: &Client, name: FileName, from: u64) -> Result<Subject, ClientError> {
    let file = client.tree().stat(name).await?;
    match ChunkMap::fetch(client, file.clone(), from).await {
        Err(error) if error.kind() == ErrorKind::Denied => Ok(Subject::FileDetails(Box::new(file))),
        map => Ok(Subject::File(Box::new(map?))),
    }
}
