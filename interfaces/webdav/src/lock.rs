//! Obeys, takes and releases the cluster's name locks.
//!
//! Against RFC 4918, a MOVE does not end the locks on its two names, because that is how programs
//! save. The lock on the vacated name lasts for [`VACATED_TERM`], and never blocks its own user.

use crate::exchange::Exchange;
use crate::failure::Failure;
use crate::request::{Method, Request, is_modest, is_within, name_of};
use dav_server::davpath::DavPath;
use dav_server::ls::{DavLock, DavLockSystem, LsFuture};
use dfs_client::{Client, FileName};
use dfs_core::limit::NAME_LOCK_TERM_MAX;
use dfs_core::types::id::SessionId;
use dfs_core::wire::metadata::{
    FindNameLocks, HeldName, LockMode, LockName, NameChange, NameLock, NameLocks,
};
use std::time::Duration;
use tokio::sync::OnceCell;
use xmltree::{Element, Namespace};

/// How long a name stays locked after its holder has moved the file away.
const VACATED_TERM: Duration = Duration::from_secs(60);
/// A smaller PUT without a token does not ask for the locks first, in bytes.
const UNCHECKED_BYTES_MAX: u64 = 1 << 20;

/// The locks around a request's names, which are read at their first use.
pub struct Locks {
    client: Client,
    at_target: OnceCell<NameLocks>,
    at_destination: OnceCell<NameLocks>,
    /// The lock that the request has taken.
    taken: OnceCell<SessionId>,
}

/// Returns a lock's token, in the form of a UUID.
fn token_of(held: &HeldName) -> String {
    let digits = format!("{:032x}", held.lock.token);
    let groups = [0..8, 8..12, 12..16, 16..20, 20..32].map(|range| &digits[range]);
    format!("opaquelocktoken:{}", groups.join("-"))
}

fn is_submitted(request: &Request, held: &HeldName) -> bool {
    // Office sets the times of a file that it has locked without the token.
    let is_office =
        request.header("user-agent").is_some_and(|agent| agent.starts_with("Microsoft"));
    (is_office && request.method == Method::PropPatch)
        || request.header("if").is_some_and(|text| text.contains(&format!("<{}>", token_of(held))))
}

impl Locks {
    pub fn new(client: Client) -> Locks {
        Locks {
            client,
            at_target: OnceCell::new(),
            at_destination: OnceCell::new(),
            taken: OnceCell::new(),
        }
    }

    fn user(&self) -> &str {
        &self.client.identity().name
    }

    async fn read(
        &self,
        path: Option<FileName>,
        is_for_change: bool,
    ) -> Result<NameLocks, Failure> {
        Ok(self.client.sessions().name_locks(&FindNameLocks { path, is_for_change }).await?)
    }

    /// Returns the locks around the request's target.
    pub async fn at_target(&self, request: &Request) -> Result<&NameLocks, Failure> {
        let is_change = matches!(
            request.method,
            Method::Put | Method::PropPatch | Method::Delete | Method::Move
        );
        self.at_target.get_or_try_init(|| self.read(request.target.clone(), is_change)).await
    }

    async fn at_destination(&self, request: &Request) -> Result<Option<&NameLocks>, Failure> {
        let Some(name) = &request.destination else { return Ok(None) };
        self.at_destination.get_or_try_init(|| self.read(Some(name.clone()), true)).await.map(Some)
    }

    /// Returns the user's locks among those that were read.
    fn of_user(&self) -> impl Iterator<Item = &HeldName> {
        let found = self.at_target.get().into_iter().chain(self.at_destination.get());
        found.flat_map(|found| &found.locks).filter(|held| held.user == self.user())
    }

    /// Returns the client for the request's changes, which the cluster lets past its own locks.
    pub fn holder(&self, request: &Request) -> Client {
        let submitted = self.of_user().filter(|held| is_submitted(request, held));
        let sessions = submitted.map(|held| held.session).chain(self.taken.get().copied());
        self.client.in_session(sessions.max())
    }

    /// Fails if one of the locks forbids this change of `name`. The commit checks newer ones.
    fn check(
        &self,
        found: &NameLocks,
        request: &Request,
        name: &FileName,
        change: NameChange,
    ) -> Result<(), Failure> {
        let is_own = |held: &HeldName| {
            held.user == self.user() && (held.is_vacated || is_submitted(request, held))
        };
        match change.obstacle(name, &found.locks, is_own) {
            Some(other) => Err(Failure::locked(Some(&other.user))),
            None => (!found.is_claimed).ok_or(Failure::locked(None)),
        }
    }

    /// Returns the user's lock with this token, if it covers the target.
    async fn own(&self, request: &Request, token: &str) -> Result<Option<&HeldName>, Failure> {
        let name = request.name()?;
        let mut locks = self.at_target(request).await?.locks.iter();
        match locks.find(|held| token_of(held) == token && held.lock.covers(name)) {
            Some(held) if held.user != self.user() => {
                Err(Failure::forbidden("this is another user's lock"))
            }
            held => Ok(held),
        }
    }

    /// Adapts the user's locks to a change that has succeeded. After a failure, they expire.
    pub async fn handle_change(&self, request: &Request) {
        let sessions = self.client.sessions();
        let removed = request
            .target
            .as_ref()
            .filter(|_| matches!(request.method, Method::Delete | Method::Move));
        let filled = match request.method {
            Method::Put => request.target.as_ref(),
            _ => request.destination.as_ref(),
        };

        for held in self.of_user() {
            let (path, session) = (&held.lock.path, held.session);
            let renewal = |term, is_vacated| LockName::Renew { session, term, is_vacated };
            if Some(path) == filled {
                if held.is_vacated && is_submitted(request, held) {
                    let _ = sessions.lock_name(&renewal(NAME_LOCK_TERM_MAX, false)).await;
                }
            } else if Some(path) == removed && request.method == Method::Move {
                let _ = sessions.lock_name(&renewal(VACATED_TERM, true)).await;
            } else if removed.into_iter().chain(filled).any(|name| is_within(path, name)) {
                let _ = sessions.end(session).await;
            }
        }
    }
}

/// Returns the lock that the library wants with a refusal, and never reads.
fn placeholder(path: &DavPath) -> DavLock {
    DavLock {
        token: String::new(),
        path: Box::new(path.clone()),
        principal: None,
        owner: None,
        timeout_at: None,
        timeout: None,
        shared: false,
        deep: false,
    }
}

/// Describes a lock that covers `path`, and lasts for `term`.
fn describe(held: &HeldName, path: &DavPath, term: Duration) -> DavLock {
    let mut root = path.clone();
    while name_of(&root).is_ok_and(|name| name.is_some_and(|name| name != held.lock.path)) {
        root = root.parent();
    }

    let owner = Some(&held.lock.owner[..]).filter(|xml| is_modest(xml));
    DavLock {
        token: token_of(held),
        owner: owner.and_then(|xml| Element::parse(xml).ok()).map(Box::new),
        timeout: Some(term),
        shared: held.lock.mode == LockMode::Shared,
        deep: held.lock.is_deep,
        ..placeholder(&root)
    }
}

/// Returns the element `owner` as a document. The library has given it an undeclared prefix.
fn write_owner(mut owner: Element) -> Option<Vec<u8>> {
    owner.namespaces.get_or_insert_with(Namespace::empty).put("D", "DAV:");
    let mut xml = Vec::new();
    owner.write(&mut xml).ok().map(|()| xml)
}

fn term_for(timeout: Option<Duration>) -> Duration {
    timeout.unwrap_or(NAME_LOCK_TERM_MAX).min(NAME_LOCK_TERM_MAX)
}

impl DavLockSystem for Exchange {
    fn lock(
        &self,
        path: &DavPath,
        _: Option<&str>,
        owner: Option<&Element>,
        timeout: Option<Duration>,
        shared: bool,
        is_deep: bool,
    ) -> LsFuture<'_, Result<DavLock, DavLock>> {
        let (path, term) = (path.clone(), term_for(timeout));
        let mode = if shared { LockMode::Shared } else { LockMode::Exclusive };
        let owner = owner.cloned().and_then(write_owner).unwrap_or_default();

        let take = self.attempt(async move {
            let token = self.world.entropy.wide_number();
            let lock = NameLock { path: self.request.name()?.clone(), token, mode, is_deep, owner };
            let held = self.client.sessions().lock_name(&LockName::Take(lock, term)).await?;
            let held = held.ok_or(Failure::locked(None))?;
            self.locks.taken.set(held.session).expect("a request takes one lock");
            Ok(Some(held))
        });
        Box::pin(async move {
            take.await.map(|held| describe(&held, &path, term)).map_err(|_| placeholder(&path))
        })
    }

    fn refresh(
        &self,
        path: &DavPath,
        token: &str,
        timeout: Option<Duration>,
    ) -> LsFuture<'_, Result<DavLock, ()>> {
        let (path, token, term) = (path.clone(), token.to_owned(), term_for(timeout));
        let renew = self.attempt(async move {
            let Some(held) = self.locks.own(&self.request, &token).await? else { return Ok(None) };
            let request = LockName::Renew { session: held.session, term, is_vacated: false };
            let held = self.client.sessions().lock_name(&request).await?;
            Ok(held.map(|held| describe(&held, &path, term)))
        });
        Box::pin(async { renew.await.map_err(drop) })
    }

    /// Also runs after a failure: a LOCK that cannot create its file releases its lock.
    fn unlock(&self, _: &DavPath, token: &str) -> LsFuture<'_, Result<(), ()>> {
        let token = token.to_owned();
        Box::pin(async move {
            let held = self
                .locks
                .own(&self.request, &token)
                .await
                .map_err(|failure| self.fail(failure))?;
            let ended = self.client.sessions().end(held.ok_or(())?.session).await;
            ended.map_err(|error| self.fail(error.into()))
        })
    }

    /// Checks a change, or with `is_condition` whether the one token of a condition is current.
    fn check(
        &self,
        path: &DavPath,
        _: Option<&str>,
        is_condition: bool,
        deep: bool,
        tokens: &[String],
    ) -> LsFuture<'_, Result<(), DavLock>> {
        let (name, refusal, token) = (name_of(path), placeholder(path), tokens.first().cloned());
        let check = self.attempt(async move {
            let request = &self.request;
            let exists = self.target.lock().is_some();
            let is_needless = match request.method {
                // A refresh is checked later, and a directory that exists is not made.
                Method::Lock => true,
                Method::MkCol => exists,
                // The commit checks all locks, and its refusal wastes little.
                Method::Put => {
                    request.header("if").is_none()
                        && request.size().is_some_and(|size| size < UNCHECKED_BYTES_MAX)
                }
                _ => false,
            };
            if is_needless && !is_condition {
                return Ok(Some(()));
            }

            let at_target = self.locks.at_target(request).await?;
            let at_destination = self.locks.at_destination(request).await?;
            if is_condition {
                let mut locks = at_target
                    .locks
                    .iter()
                    .chain(at_destination.iter().flat_map(|found| &found.locks));
                return Ok(locks.any(|held| Some(token_of(held)) == token).then_some(()));
            }

            let Some(name) = name? else { return Ok(Some(())) };
            let found = at_destination.filter(|_| request.target.as_ref() != Some(&name));
            let change = if deep || !exists { NameChange::Existence } else { NameChange::Contents };
            self.locks.check(found.unwrap_or(at_target), request, &name, change).map(Some)
        });
        Box::pin(async { check.await.map_err(|_| refusal) })
    }

    fn discover(&self, path: &DavPath) -> LsFuture<'_, Vec<DavLock>> {
        let path = path.clone();
        let find = self.attempt(async move {
            let Some(name) = name_of(&path)? else { return Ok(None) };
            let now = self.world.wall_clock.now();
            let locks = self.locks.at_target(&self.request).await?.locks.iter();
            let locks = locks.filter(|held| held.lock.covers(&name));
            Ok(Some(locks.map(|held| describe(held, &path, held.expires.since(now))).collect()))
        });
        Box::pin(async { find.await.unwrap_or_default() })
    }

    /// Does nothing. See [`Locks::handle_change`].
    fn delete(&self, _: &DavPath) -> LsFuture<'_, Result<(), ()>> {
        Box::pin(async { Ok(()) })
    }
}
