//! Fake metadata nodes, which pass requests to one shared [`Leader`] and inject faults.

use crate::leader::{CLUSTER, Leader};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{Epoch, NodeId};
use dfs_core::types::time::{ClusterTime, WallTime};
use dfs_core::wire::metadata::*;
use dfs_core::wire::{NodeAddress, Request};
use dfs_metadata as meta;
use dfs_transport::endpoint::{Dispatch, InboundRequest};
use dfs_transport::world::World;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Entries or groups per page. This is small, so that clients must request several pages.
const PAGE_MAX: u32 = 2;
/// The cluster time that passes after a merge, so that it expires before the next commit does.
pub const TIME_AFTER_MERGE: Duration = Duration::from_secs(1);

pub struct Metadata {
    /// The metadata nodes.
    members: Vec<NodeAddress>,
    state: Mutex<State>,
}

struct State {
    leader: Leader,
    /// The metadata node that serves requests.
    leading_node: Option<NodeId>,
    /// Number of replies to lose after their requests have been carried out.
    answers_to_lose: u32,
    /// The commits that arrived since the last call of [`Metadata::take_commits`].
    commits: Vec<Once<Commit>>,
    /// The faults of the next commits, in order.
    commit_faults: VecDeque<CommitFault>,
    /// How many more pages of the trash, other than first pages, are served before one is refused.
    trash_pages_until_refusal: Option<u32>,
    /// The time that passes both before and after the next page of the trash is written.
    trash_stall: Option<Duration>,
    time_requests: u32,
    location_requests: u32,
}

enum CommitFault {
    Refused(Refusal),
    /// The client gets the refusal, but a delayed duplicate of its commit is then executed.
    RefusedAndDuplicated(Refusal),
}

impl Metadata {
    pub fn new(members: Vec<NodeAddress>, nodes: Vec<NodeAddress>) -> Metadata {
        let state = State {
            leader: Leader::new(nodes),
            leading_node: Some(members[0].node),
            answers_to_lose: 0,
            commits: Vec::new(),
            commit_faults: VecDeque::new(),
            trash_pages_until_refusal: None,
            trash_stall: None,
            time_requests: 0,
            location_requests: 0,
        };
        Metadata { members, state: Mutex::new(state) }
    }

    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.members.iter().map(|member| member.address).collect()
    }

    pub fn elect(&self, leader: Option<NodeId>) {
        self.state.lock().leading_node = leader;
    }

    /// Makes the leader execute the next `count` requests without replying.
    pub fn lose_answers(&self, count: u32) {
        self.state.lock().answers_to_lose = count;
    }

    /// Refuses the next commits.
    pub fn refuse_commits(&self, refusals: impl IntoIterator<Item = Refusal>) {
        self.state.lock().commit_faults = refusals.into_iter().map(CommitFault::Refused).collect();
    }

    /// Refuses the next commit, and then executes a duplicate of it.
    pub fn refuse_and_duplicate_commit(&self, refusal: Refusal) {
        self.state.lock().commit_faults = [CommitFault::RefusedAndDuplicated(refusal)].into();
    }

    /// Serves `count` more pages of the trash, and refuses the next. First pages do not count.
    pub fn refuse_trash_page_after(&self, count: u32) {
        self.state.lock().trash_pages_until_refusal = Some(count);
    }

    /// Lets `time` pass before the leader writes the next page of the trash, and again after it.
    pub fn stall_trash_page(&self, time: Duration) {
        self.state.lock().trash_stall = Some(time);
    }

    /// Returns the leader's date, which is decades behind the client's.
    pub fn date(&self) -> WallTime {
        self.state.lock().date()
    }

    /// Makes the leader change the locations of each group before it sends them.
    pub fn edit_locations(&self, edit: impl Fn(&mut GroupLocations) + Send + 'static) {
        self.state.lock().leader.edit_locations = Box::new(edit);
    }

    /// Advances cluster time, and removes everything that expires meanwhile.
    pub fn pass_time(&self, time: Duration) {
        self.state.lock().leader.pass_time(time);
    }

    /// Returns the commits that have arrived since the last call.
    pub fn take_commits(&self) -> Vec<Once<Commit>> {
        std::mem::take(&mut self.state.lock().commits)
    }

    /// Returns the number of requests for chunk locations since the last call.
    pub fn take_location_requests(&self) -> u32 {
        std::mem::take(&mut self.state.lock().location_requests)
    }

    pub fn time_requests(&self) -> u32 {
        self.state.lock().time_requests
    }

    /// Returns the number of log entries that changed the state. Retries do not count.
    pub fn entries(&self) -> u64 {
        self.state.lock().leader.entries()
    }

    /// Returns the number of uploads that were opened. Small blobs need none.
    pub fn uploads_opened(&self) -> u64 {
        self.state.lock().leader.uploads_opened
    }

    /// Returns the number of uploads that another run of the client took over.
    pub fn uploads_resumed(&self) -> u64 {
        self.state.lock().leader.uploads_resumed
    }

    /// Returns the highest epoch of any group. Each new placement raises a group's epoch.
    pub fn highest_epoch(&self) -> Epoch {
        self.state.lock().leader.highest_epoch()
    }

    /// Returns the request handler of one metadata node.
    pub fn member(self: &Arc<Metadata>, world: &World, node: NodeId) -> Arc<dyn Dispatch> {
        Arc::new(Member { metadata: Arc::clone(self), world: world.clone(), node })
    }

    fn who_leads(&self) -> Leadership {
        let state = self.state.lock();
        let leader = self.members.iter().find(|member| Some(member.node) == state.leading_node);
        Leadership {
            cluster: Some(CLUSTER.into()),
            leader: leader.copied(),
            members: self.members.clone(),
            term: 1,
            applied: 1,
            cluster_time: state.leader.now(),
        }
    }
}

impl State {
    fn time(&mut self) -> ClusterTime {
        self.time_requests += 1;
        self.leader.now()
    }

    fn date(&self) -> WallTime {
        WallTime(self.leader.now().running_ms())
    }

    /// Executes a commit, unless the test has queued a fault for it.
    fn commit(&mut self, request: Once<Commit>) -> Result<Committed, Refusal> {
        self.commits.push(request.clone());
        let mode = request.request.mode;

        let committed = match self.commit_faults.pop_front() {
            None => self.leader.commit(request)?,
            Some(CommitFault::Refused(refusal)) => return Err(refusal),
            Some(CommitFault::RefusedAndDuplicated(refusal)) => {
                self.leader.commit(request).unwrap();
                return Err(refusal);
            }
        };

        if mode == CommitMode::Merge {
            self.leader.pass_time(TIME_AFTER_MERGE);
        }
        Ok(committed)
    }

    /// Returns one page of the trash, unless the test has asked to refuse it.
    fn list_deleted(&mut self, request: &ListDeleted) -> Result<DeletedPage, Refusal> {
        if request.after.is_some() {
            match self.trash_pages_until_refusal.take() {
                Some(0) => return Err(Refusal::Malformed),
                pages => self.trash_pages_until_refusal = pages.map(|pages| pages - 1),
            }
        }

        let stall = self.trash_stall.take();
        if let Some(time) = stall {
            self.leader.pass_time(time);
        }

        let now = dfs_core::types::time::Timestamp {
            cluster: self.leader.now(),
            wall: Default::default(),
        };
        let page = self.leader.read(|access| meta::list_deleted(access, now, request));

        if let Some(time) = stall {
            self.leader.pass_time(time);
        }
        page
    }
}

/// The request handler of one fake metadata node.
struct Member {
    metadata: Arc<Metadata>,
    world: World,
    node: NodeId,
}

impl Dispatch for Member {
    /// Routes a request to the shared state. All but `WhoLeads` require this node to lead.
    fn dispatch(&self, inbound: InboundRequest) {
        let metadata = Arc::clone(&self.metadata);
        let node = self.node;

        self.world.scope.spawn_request(async move {
            /// Chooses the arm for the type of the request.
            macro_rules! route {
                (|$state:ident, $request:ident| $($type:ty => $reply:expr,)+) => {
                    #[allow(unused_variables, reason = "some requests have no fields")]
                    match inbound.method {
                        WhoLeads::METHOD => {
                            let _ = inbound.into_exchange().reply(&metadata.who_leads()).await;
                        }
                        $(<$type>::METHOD => {
                            let work = |$state: &mut State, $request: $type| $reply;
                            Box::pin(answer(inbound, &metadata, node, work)).await
                        })+
                        _ => drop(inbound.into_exchange().refuse(Refusal::UnknownMethod).await),
                    }
                };
            }

            route! { |state, request|
                ShowTime => Ok(ShownTime { time: state.time(), level: Default::default() }),
                ShowSettings => Ok(Default::default()),
                ListEvents => Ok(Vec::new()),
                ProbePorts => Ok(ProbedPorts {
                    responded: Vec::new(),
                    time: state.date(),
                    level: Default::default(),
                }),

                CreateBlob => state.leader.create(request),
                AllocateGroup => state.leader.allocate(request),
                // Prepare no spare blobs, so that each upload reaches this server.
                PrepareBlob => state.leader.prepare(&request).map(|blob| vec![blob]),
                ResumeUpload => state.leader.resume(request),
                LocateUpload => {
                    let request = LocateUpload { limit: request.limit.min(PAGE_MAX), ..request };
                    state.leader.locate_upload(&request)
                },
                AbortUpload => state.leader.write(request),
                Once<Commit> => state.commit(request),

                OpenEntry => state.leader.open(&request.target),
                LocateBlobs => {
                    state.location_requests += 1;
                    state.leader.locate_blobs(&request)
                },
                LocateGroups => {
                    state.location_requests += 1;
                    let request = LocateGroups { limit: request.limit.min(PAGE_MAX), ..request };
                    state.leader.locate(&request)
                },
                StatFile => state.leader.read(|access| meta::stat(access, &request.target)),
                FindEntry => state.leader.read(|access| meta::find_entry(access, &request.target)),
                ShowGrants => state.leader.read(|access| meta::show_grants(access, &request)),
                ListExtents => state.leader.read(|access| meta::list_extents(access, &request)),
                ListFiles => {
                    let request = ListFiles { limit: request.limit.min(PAGE_MAX), ..request };
                    state.leader.read(|access| meta::list(access, &request))
                },
                ListDeleted => {
                    let request = ListDeleted { limit: request.limit.min(PAGE_MAX), ..request };
                    state.list_deleted(&request)
                },

                Once<DeleteFile> => state.leader.write(request),
                Once<DeleteFiles> => state.leader.write(request),
                Once<MakeDirectory> => state.leader.write(request),
                Once<RemoveDirectory> => state.leader.write(request),
                Once<MakeLink> => state.leader.write(request),
                Once<SetAttributes> => state.leader.write(request),
                Once<Purge> => state.leader.write(request),
            }
        });
    }
}

/// Executes one request if `node` is the leader. Replies unless the test asked to lose the reply.
async fn answer<R: Request>(
    inbound: InboundRequest,
    metadata: &Metadata,
    node: NodeId,
    work: impl FnOnce(&mut State, R) -> Result<R::Reply, Refusal>,
) {
    let leader = metadata.who_leads().leader;
    let outcome = if leader.is_some_and(|leader| leader.node == node) {
        let mut state = metadata.state.lock();
        let outcome = inbound.decode::<R>().and_then(|request| work(&mut state, request));
        if state.answers_to_lose > 0 {
            state.answers_to_lose -= 1;
            return drop(inbound.into_exchange());
        }
        outcome
    } else {
        Err(Refusal::NotLeader { leader })
    };

    let exchange = inbound.into_exchange();
    let _ = match outcome {
        Ok(reply) => exchange.reply(&reply).await,
        Err(refusal) => exchange.refuse(refusal).await,
    };
}
