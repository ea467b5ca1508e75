//! Locks the guest out. It keeps trying, even with tokens and requests that it prepared earlier.

use super::model::{Directory, Policy};
use super::probe::touch;
use super::tenant::Tenant;
use super::{GUEST, REVOKED_USERS_STAY_OUT, Tenants};
use crate::check::verdict::Verdict;
use crate::workload::tenants::file::Pick;
use crate::world::random::Random;
use dfs_core::wire::metadata::{
    FileTarget, GroupPage, ListEntry, Once, OpenEntry, Principal, RemoveUser, RevokeKey, Rights,
    SetAttributes,
};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Maximum time for a revocation to reach all storage nodes when no fault is active.
const REVOCATION_TIMEOUT: Duration = Duration::from_secs(30);

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How the guest is locked out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockOut {
    RemoveUser,
    RevokeKey,
}

/// The tokens and the unsent request that the guest holds when it is locked out.
pub struct Leftovers {
    /// The locations and tokens of a file.
    tokens: GroupPage,
    /// A request that sets a directory's access time, which the guest's grants allow.
    ///
    /// No other request sets that time, so the change is detectable even if its reply is lost.
    change: Once<SetAttributes>,
}

impl Tenants<'_> {
    /// Removes the guest user or revokes its key, unless that has already happened.
    pub async fn lock_out(&self, method: LockOut, random: &mut Random) -> Verdict {
        if self.policy().locked_out.is_some() {
            return Ok(());
        }

        // First let the guest collect tokens and prepare a request, to try them after the lock-out.
        let guest = self.tenant(GUEST);
        if let Some((file, room)) = guest.pick_located_file(random, Pick::Live) {
            self.set_grant(Directory::Room(room), Principal::User(GUEST.to_owned()), Rights::ALL)
                .await?;
            let opened = guest.ask(&OpenEntry { target: file.target() }, &[]).await?;
            if let (Ok(opened), Ok(key)) = (opened, guest.user.new_request_key().await) {
                // Read a chunk, so that the guest already has a connection to a storage node.
                guest.reads_chunk(&opened.locations).await;
                // Prepare a request that sets the directory's access time, but do not send it yet.
                let change = key.of(touch(FileTarget::Inode(self.rooms[room])));
                self.leftovers.get_or_init(|| Leftovers { tokens: opened.locations, change });
            }
        }

        let policy = Policy { locked_out: Some(GUEST), ..self.policy() };
        match method {
            LockOut::RemoveUser => {
                self.change_policy(policy, RemoveUser { name: GUEST.to_owned() }).await
            }
            LockOut::RevokeKey => {
                self.change_policy(policy, RevokeKey { key: guest.user.client().key_id() }).await
            }
        }
    }

    /// Checks that the locked-out guest could not set a directory's access time, and that storage
    /// nodes soon reject its old tokens.
    pub(super) async fn check_lock_out(&self) -> Verdict {
        // There is nothing to check unless the guest kept tokens and a request before its lock-out.
        let Some(Leftovers { tokens, change }) = self.leftovers.get() else { return Ok(()) };

        let room = self.admin.client().tree().find(change.request.target.clone()).await?;
        let is_changed = matches!(&room, Some(ListEntry::Directory(directory)) if directory.attributes.accessed.is_some());
        let guest = self.tenant(GUEST);
        let start = Instant::now();
        guest.expect(
            REVOKED_USERS_STAY_OUT,
            !is_changed,
            format_args!("is locked out, and has changed {room:?}"),
        )?;

        while guest.reads_chunk(tokens).await {
            guest.expect(
                REVOKED_USERS_STAY_OUT,
                start.elapsed() < REVOCATION_TIMEOUT,
                "still reads from storage nodes",
            )?;
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

impl Tenant<'_> {
    /// Runs one step of a locked-out tenant, which occasionally sends a request anyway.
    ///
    /// Most steps do nothing, because each request costs a handshake.
    pub async fn try_while_locked_out(self, random: &mut Random) -> Verdict {
        match (random.within(0..=7), self.all.leftovers.get()) {
            (0, _) => self.look_by_name(random).await,
            // Send the request that was prepared before the lock-out. `ask` fails the run if it is
            // served.
            (1 | 2, Some(leftovers)) => Ok(self.ask(&leftovers.change, &[]).await.map(drop)?),
            _ => Ok(()),
        }
    }
}
