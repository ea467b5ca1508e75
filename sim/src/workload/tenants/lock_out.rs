//! Locks the guest out. It keeps trying, also with what it has prepared before.

use super::model::{Directory, Policy};
use super::probe::touch;
use super::tenant::Tenant;
use super::{GUEST, REVOKED_USERS_STAY_OUT, Tenants};
use crate::check::verdict::Verdict;
use crate::world::random::Random;
use dfs_core::wire::metadata::{
    FileTarget, GroupPage, ListEntry, Once, OpenEntry, Principal, RemoveUser, RevokeKey, Rights, SetAttributes,
};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Maximum time without faults until all storage nodes know a revocation.
const SPREAD_TIMEOUT: Duration = Duration::from_secs(30);

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How the guest is locked out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockOut {
    RemoveUser,
    RevokeKey,
}

/// What the guest has when it is locked out.
pub struct Leftovers {
    /// The locations and tokens of a file.
    tokens: GroupPage,
    /// A change of a room that its grants allow, and that nobody else makes. It shows even if its reply is lost.
    change: Once<SetAttributes>,
}

impl Tenants<'_> {
    /// Locks the guest out, unless it is.
    pub async fn lock_out(&self, how: LockOut, random: &mut Random) -> Verdict {
        if self.policy().locked_out.is_some() {
            return Ok(());
        }
        let guest = self.tenant(GUEST);
        if let Some((file, room)) = guest.settled_file(random, true) {
            self.set_grant(Directory::Room(room), Principal::User(GUEST.to_owned()), Rights::ALL).await?;
            let opened = guest.ask(&OpenEntry { target: file.target() }, &[]).await?;
            if let (Ok(opened), Ok(key)) = (opened, guest.user.new_key().await) {
                // This opens a connection to a storage node.
                guest.reads_chunk(&opened.locations).await;
                let change = key.of(touch(FileTarget::Inode(self.rooms[room])));
                self.leftovers.get_or_init(|| Leftovers { tokens: opened.locations, change });
            }
        }
        let next = Policy { locked_out: Some(GUEST), ..self.policy() };
        match how {
            LockOut::RemoveUser => self.enact(next, RemoveUser { name: GUEST.to_owned() }).await,
            LockOut::RevokeKey => self.enact(next, RevokeKey { key: guest.user.client().key_id() }).await,
        }
    }

    /// Checks that the change of the guest was never made, and waits until no storage node accepts its tokens.
    pub(super) async fn check_lock_out(&self) -> Verdict {
        let Some(Leftovers { tokens, change }) = self.leftovers.get() else { return Ok(()) };
        let room = self.admin.client().tree().find(change.request.target.clone()).await?;
        let is_changed = matches!(&room, Some(ListEntry::Directory(it)) if it.attributes.accessed.is_some());
        let (guest, began) = (self.tenant(GUEST), Instant::now());
        guest.expect(REVOKED_USERS_STAY_OUT, !is_changed, format_args!("is locked out, and has changed {room:?}"))?;
        while guest.reads_chunk(tokens).await {
            guest.expect(REVOKED_USERS_STAY_OUT, began.elapsed() < SPREAD_TIMEOUT, "still reads from storage nodes")?;
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

impl Tenant<'_> {
    /// Sends a request although the tenant is locked out. Most steps do nothing, because each request costs a handshake.
    pub async fn knock(self, random: &mut Random) -> Verdict {
        match (random.within(0..=7), self.all.leftovers.get()) {
            (0, _) => self.look_by_name(random).await,
            (1 | 2, Some(leftovers)) => Ok(self.ask(&leftovers.change, &[]).await.map(drop)?),
            _ => Ok(()),
        }
    }
}
