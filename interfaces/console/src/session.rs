//! The sessions of browsers, each with its own certificate, client and cached data.

use crate::S3Address;
use crate::access::{self, fingerprint};
use crate::lookup::Lookups;
use crate::observation::{LeaderReport, Observation};
use crate::outage::OutageDetector;
use crate::poller::{self, Poller};
use axum::http::HeaderMap;
use dfs_client::s3::{Endpoint, discover};
use dfs_client::{Client, ClientError, ErrorKind, Identity, World};
use dfs_core::limit::CONSOLE_SESSIONS_PER_USER_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{ADMINISTRATORS, OBSERVERS};
use dfs_core::types::id::Role;
use dfs_core::types::task::TaskName;
use dfs_core::wire::metadata::{Password, UserInfo};
use dfs_transport::world::OwnedTask;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{OnceCell, Semaphore, watch};
use tokio::time::{Instant, sleep};

/// Maximum number of sessions. Another one replaces the one that has been idle longest.
const SESSIONS_MAX: usize = 4096;
/// Maximum number of idle sessions that keep their connections to the cluster.
const CONNECTED_SESSIONS_MAX: usize = 256;
/// After this time without a request, a session closes its connections.
const IDLE_MAX: Duration = Duration::from_secs(120);
/// How often idle sessions are looked for.
const SWEEP_PAUSE: Duration = Duration::from_secs(5);
/// Maximum number of one user's pages and forms that are worked on at once.
const PAGES_MAX: usize = 8;
/// How often a running transfer checks that its session has not ended.
const RECHECK_PAUSE: Duration = Duration::from_secs(10);

/// What all sessions of one user share. Its limits keep anybody from starving the others.
#[derive(Clone)]
pub struct UserShare {
    /// The memory for large uploads and downloads, with one permit for each MiB.
    pub memory: Arc<Semaphore>,
    /// The same for small ones.
    pub small_memory: Arc<Semaphore>,
    pub pages: Arc<Semaphore>,
    last_known: Arc<Mutex<LastKnown>>,
    outage: Arc<OutageDetector>,
}

/// What the leader last told a user. It outlasts idle connections, for the pages in an outage.
#[derive(Default)]
struct LastKnown {
    user: Option<UserInfo>,
    report: Option<Arc<LeaderReport>>,
}

impl Default for UserShare {
    fn default() -> UserShare {
        UserShare {
            memory: Arc::new(Semaphore::new(crate::transfer::USER_MEMORY_MIB)),
            small_memory: Arc::new(Semaphore::new(crate::transfer::USER_SMALL_MEMORY_MIB)),
            pages: Arc::new(Semaphore::new(PAGES_MAX)),
            last_known: Arc::default(),
            outage: Arc::default(),
        }
    }
}

/// The person who looks at a page.
#[derive(Clone, Debug, Default)]
pub struct Viewer {
    pub name: String,
    pub is_admin: bool,
    /// True if the person may see the state of the cluster.
    pub is_observer: bool,
    /// False on a dashboard, where nobody has signed in.
    pub has_signed_in: bool,
    /// The person's user, as the leader last described it. A host has none.
    pub user: Option<UserInfo>,
    /// The console's URL as the browser sees it; absent on a dashboard.
    pub origin: Option<String>,
    /// Where the console's gateway is; absent on a dashboard.
    pub s3: Option<S3Address>,
}

impl Viewer {
    /// Returns the URL at which the viewer reaches a gateway.
    pub async fn endpoint(&self, client: &Client) -> Option<Endpoint> {
        match &self.s3 {
            Some(S3Address::Url(endpoint)) => Some(endpoint.clone()),
            Some(S3Address::Port(port)) => {
                let origin = self.origin.as_deref()?;
                let with_port =
                    origin.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
                format!("{}:{port}", with_port.map_or(origin, |(host, _)| host)).parse().ok()
            }
            None => Some(discover(&client.admin().gateways().await.ok()?).await?.endpoint()),
        }
    }

    pub fn is_in(&self, group: &str) -> bool {
        self.user.iter().flat_map(|user| &user.groups).any(|other| other == group)
    }

    /// Returns true if another sign-in would make this an administrator. A session's role is fixed.
    pub fn could_administer(&self) -> bool {
        self.has_signed_in && !self.is_admin && self.is_in(ADMINISTRATORS)
    }
}

/// One user's client of the cluster, and what was read with it.
pub struct Connection {
    world: World,
    pub client: Client,
    pub lookups: Lookups,
    pub share: UserShare,
    /// Only observers poll the cluster's state.
    polling: OnceCell<(watch::Receiver<Arc<Observation>>, OwnedTask<()>)>,
}

impl Connection {
    pub fn new(world: World, client: Client, share: UserShare) -> Connection {
        Connection {
            lookups: Lookups::new(world.clone(), client.clone()),
            share,
            polling: OnceCell::new(),
            world,
            client,
        }
    }

    /// Starts to poll the cluster's state, unless that has begun. Fails if no node responds.
    pub async fn start_polling(&self) -> Result<(), ClientError> {
        let start = async || {
            let poller = Poller::start(self.world.clone(), self.client.clone()).await?;
            let observations = poller.observations();
            Ok((
                observations,
                self.world.scope.spawn_permanent(TaskName::ConsolePoll, poller.run()),
            ))
        };
        self.polling.get_or_try_init(start).await.map(drop)
    }

    /// Runs a transfer, unless the leader refuses the session meanwhile.
    pub async fn while_open<T>(
        &self,
        transfer: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        let refusal = async {
            loop {
                sleep(RECHECK_PAUSE).await;
                match self.client.users().who_am_i().await {
                    Err(error)
                        if matches!(error.kind(), ErrorKind::Denied | ErrorKind::NotFound)
                            && self.client.identity().is_session =>
                    {
                        break error;
                    }
                    _ => {}
                }
            }
        };
        tokio::select! {
            result = transfer => result,
            error = refusal => Err(error),
        }
    }

    /// Asks the leader who this is, and returns that with the cluster's state as they may see it.
    ///
    /// Fails if the leader refuses the session.
    pub async fn identify(&self) -> Result<(Viewer, Arc<Observation>), ClientError> {
        let peer = self.client.identity();
        let has_leader = match self.share.outage.ask(self.client.users().who_am_i()).await {
            Ok(caller) => {
                self.share.last_known.lock().user = Some(caller.user);
                true
            }
            Err(error) if error.kind() == ErrorKind::Unavailable => false,
            Err(error) if peer.is_session => return Err(error),
            Err(_) => true,
        };

        let user = self.share.last_known.lock().user.clone();
        let is_admin = peer.role == Role::Admin;
        let is_member = user.iter().flat_map(|user| &user.groups).any(|group| group == OBSERVERS);
        let is_observer = is_member || peer.role != Role::Client;
        let viewer = Viewer {
            name: peer.name.clone(),
            is_admin,
            is_observer,
            has_signed_in: peer.is_session,
            user,
            ..Viewer::default()
        };

        Ok((viewer, Box::pin(self.observe(is_observer, has_leader)).await))
    }

    async fn observe(&self, is_observer: bool, has_leader: bool) -> Arc<Observation> {
        let blank = || Observation::blank(self.world.wall_clock.now(), is_observer);
        if !is_observer {
            return Arc::new(Observation { has_leader, ..blank() });
        }

        if has_leader {
            // After a failure, the next page tries again.
            let _ = self.start_polling().await;
        }
        let polled = self.polling.get().map(|(observations, _)| observations.borrow().clone());
        let observation = polled.unwrap_or_else(|| Arc::new(blank()));
        let report = {
            let last_report = &mut self.share.last_known.lock().report;
            *last_report = observation.report.clone().or(last_report.take());
            last_report.clone()
        };
        if has_leader {
            return observation;
        }

        // Ask the nodes now. The poller waits long for a leader, and an idle session has none.
        let last = Observation { report, ..Arc::unwrap_or_clone(observation) };
        let error = ClientError::Refused(Refusal::Unavailable);
        Arc::new(poller::without_leader(&self.world, &self.client, &error, last).await)
    }
}

/// The session of one browser.
pub struct Session {
    cookie: [u8; 32],
    /// The certificate from the sign-in. A dashboard has none, and shares one connection.
    pub identity: Option<Identity>,
    pub connection: Mutex<Option<Arc<Connection>>>,
    pub share: UserShare,
    /// The result of the last change, for the next page to show.
    pub notice: Mutex<Option<String>>,
    /// The password that replaced a one-time one. The start page shows it until the user moves on.
    pub new_password: Mutex<Option<Password>>,
    /// The origin at which the browser has signed in.
    pub origin: OnceLock<String>,
    used_at: Mutex<Instant>,
}

impl Session {
    /// Returns the session's user, or the maker of its link.
    fn user(&self) -> Option<&str> {
        self.identity.as_ref()?.peer().name.rsplit(':').next()
    }
}

/// All sessions, by the fingerprints of their paths.
pub struct Sessions {
    world: World,
    by_path: Mutex<BTreeMap<[u8; 32], Arc<Session>>>,
}

impl Sessions {
    pub fn new(world: World) -> Sessions {
        Sessions { world, by_path: Mutex::default() }
    }

    /// Adds a session. Returns the path below which its pages are, and its `Set-Cookie` value.
    pub fn open(
        &self,
        identity: Option<Identity>,
        new_password: Option<Password>,
        origin: Option<&str>,
    ) -> (String, String) {
        let (path, cookie) =
            (access::secret(&self.world.entropy), access::secret(&self.world.entropy));
        let session = self.insert(&path, &cookie, identity, new_password);
        let origin = origin.map(|origin| session.origin.get_or_init(|| origin.to_owned()));
        let is_https = origin.is_some_and(|origin| origin.starts_with("https:"));

        let home = format!("/{path}/");
        let cookie = access::cookie(&cookie, &home, is_https);
        (home, cookie)
    }

    /// Adds a session under the secret `path`, and makes space for it.
    pub fn insert(
        &self,
        path: &str,
        cookie: &str,
        identity: Option<Identity>,
        new_password: Option<Password>,
    ) -> Arc<Session> {
        let mut session = Session {
            cookie: fingerprint(cookie),
            identity,
            connection: Mutex::default(),
            share: UserShare::default(),
            notice: Mutex::default(),
            new_password: Mutex::new(new_password),
            origin: OnceLock::new(),
            used_at: Mutex::new(Instant::now()),
        };

        let mut all = self.by_path.lock();
        if let Some(other) = all.values().find(|other| other.user() == session.user()) {
            session.share = other.share.clone();
        }

        // A user's sign-ins replace that user's own sessions first. Allow for those that the
        // cluster has ended without the console noticing.
        let is_own = |other: &Session| other.user() == session.user();
        let has_too_many =
            all.values().filter(|other| is_own(other)).count() >= 2 * CONSOLE_SESSIONS_PER_USER_MAX;
        if has_too_many || all.len() >= SESSIONS_MAX {
            let candidates = all.iter().filter(|(_, other)| !has_too_many || is_own(other));
            if let Some((&idlest, _)) = candidates.min_by_key(|(_, other)| *other.used_at.lock()) {
                all.remove(&idlest);
            }
        }
        let session = Arc::new(session);
        all.insert(fingerprint(path), Arc::clone(&session));
        session
    }

    /// Returns the session with this path, if the request also has its cookie.
    pub fn find(&self, path: &str, headers: &HeaderMap) -> Option<Arc<Session>> {
        self.get(path).filter(|session| access::has_cookie(headers, session.cookie))
    }

    /// Returns the session with this path, unless it has expired.
    pub fn get(&self, path: &str) -> Option<Arc<Session>> {
        let session = self.by_path.lock().get(&fingerprint(path)).cloned()?;
        if self.has_expired(&session) {
            return None;
        }
        *session.used_at.lock() = Instant::now();
        Some(session)
    }

    pub fn forget(&self, path: &str) {
        self.by_path.lock().remove(&fingerprint(path));
    }

    fn has_expired(&self, session: &Session) -> bool {
        let now = self.world.wall_clock.now();
        session
            .identity
            .as_ref()
            .is_some_and(|identity| identity.expires() <= now || identity.is_superseded())
    }

    /// Forgets expired sessions and disconnects idle ones, until the future is dropped.
    pub async fn sweep(&self) -> ! {
        loop {
            sleep(SWEEP_PAUSE).await;
            self.by_path.lock().retain(|_, session| !self.has_expired(session));

            let mut sessions = Vec::from_iter(self.by_path.lock().values().cloned());
            sessions.sort_by_cached_key(|session| session.used_at.lock().elapsed());
            for (rank, session) in sessions.iter().enumerate() {
                let is_idle =
                    rank >= CONNECTED_SESSIONS_MAX || session.used_at.lock().elapsed() >= IDLE_MAX;
                // A running transfer has another reference.
                let unused = (session.connection.lock())
                    .take_if(|connection| is_idle && Arc::strong_count(connection) == 1);
                if let Some(connection) = unused {
                    self.world.scope.spawn_request(async move { connection.client.close().await });
                }
            }
        }
    }
}
