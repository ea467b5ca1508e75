//! Steps of a holder that sends raw requests: it asks for any directory, and returns none.

use super::{HOLDER_USER, full_name, return_time};
use crate::check::verdict::{AnyError, Verdict};
use crate::cluster::User;
use crate::scenario::stage::delegation::rival::{store_directory, store_text};
use crate::scenario::stage::{Stage, require};
use dfs_client::{FileName, InodeId, Principal, Right};
use dfs_core::format::encoding::decode_at;
use dfs_core::types::id::{ClusterId, MountId};
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{
    BatchResult, BatchedChange, Change, ChangeBatch, DelegationMode, DelegationRequest,
    DelegationStep, ForwardRequest, HolderHeader, MakeDirectory, MirrorChange, MirrorPace,
    MirrorSource, NewTarget, Recalls, RenewLeases, ServeHolder, StartLeases,
};
use std::future::pending;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const MOUNT: MountId = MountId(1);
/// A mount that keeps this many delegations until their revocation must get no further one.
const REVOCATIONS_MAX: usize = 3;
/// By how much the wait for a revocation may differ from its nominal time.
const TOLERANCE: Duration = Duration::from_secs(1);
const RENEWAL_PAUSE: Duration = Duration::from_millis(50);

/// Requires that a live holder that returns nothing is revoked in time, and soon barred.
pub async fn hoard_delegations(stage: &Stage<'_>, mode: DelegationMode) {
    let user = stage.users[HOLDER_USER - 1].user;
    let check = async {
        let mut hoarder = Hoarder::start(user, mode).await?;

        for round in 0..=REVOCATIONS_MAX {
            let directory = format!("/d-hoarded-{round}");
            let inode = store_directory(stage, &directory).await;
            if !hoarder.ask_for(vec![inode]).await?.contains(&inode) {
                return require(round > 0, || "the first request was declined".to_owned());
            }

            let start = Instant::now();
            let path = format!("{directory}/f");
            tokio::select! {
                biased;
                () = store_text(stage, &path, "rival") => {}
                result = hoarder.keep_renewing() => result?,
            }

            let time = start.elapsed();
            require(time.abs_diff(return_time(mode)) <= TOLERANCE, || {
                format!("the writer waited for {time:?} in round {round}")
            })?;
        }
        require(false, || format!("it got another after {REVOCATIONS_MAX} revocations"))
    };

    stage.step("a holder renews, and never returns its delegations", check).await;
}

/// Requires that neither a read-only directory nor a mirror's target is delegated.
pub async fn ask_for_forbidden_delegations(stage: &Stage<'_>, mode: DelegationMode) {
    let writable = store_directory(stage, "/d-writable").await;
    let mirrored = store_directory(stage, "/d-mirrored").await;

    let check = async {
        let admin = stage.observer();
        let name = FileName::new("read-only")?;
        let read_only = admin.tree().make_directory(name.clone(), FileTime(1)).await?.inode;
        let holder = Principal::User(stage.holder_name());
        admin.grants().grant(name, holder, Right::List.broad() | Right::Read.broad()).await?;

        // The holder is the mirror's own user, who may write in the target.
        let target = NewTarget {
            source: MirrorSource { cluster: ClusterId(1), root: InodeId::ROOT },
            user: stage.holder_name(),
            pace: MirrorPace { interval: Duration::from_secs(3600), bytes_per_second_max: None },
            needs_schedule: false,
            common: None,
            keep: None,
        };
        admin.mirrors(Some(full_name("/d-mirrored"))).change(MirrorChange::Add(target)).await?;

        let hoarder = Hoarder::start(stage.users[HOLDER_USER - 1].user, mode).await?;
        let directories = hoarder.ask_for(vec![read_only, mirrored, writable]).await?;
        require(directories == [writable], || {
            format!("got {directories:?} of {read_only:?}, {mirrored:?} and {writable:?}")
        })
    };

    stage.step("ask for a read-only, a mirrored and a writable directory", check).await;
}

/// A holder without a cache or a queue.
struct Hoarder<'w> {
    user: &'w User,
    mode: DelegationMode,
    header: HolderHeader,
}

impl<'w> Hoarder<'w> {
    async fn start(user: &'w User, mode: DelegationMode) -> Result<Hoarder<'w>, AnyError> {
        let reply = user.ask(&StartLeases { mount: MOUNT }).await;
        let id = reply.map_err(|rejection| rejection.error)?.ok_or("the holder is not admitted")?;
        Ok(Hoarder {
            user,
            mode,
            header: HolderHeader { id, acknowledged: 0, expired: 0, abandoned: 0 },
        })
    }

    /// Asks for directories along with an unrelated change, and returns those that it got.
    async fn ask_for(&self, directories: Vec<InodeId>) -> Result<Vec<InodeId>, AnyError> {
        let key = self.user.new_request_key().await?;
        let request = MakeDirectory {
            path: full_name(&format!("/d-{}", key.id.0)).into(),
            attributes: FileTime(1).into(),
            is_exclusive: true,
        };
        let change = Change::MakeDirectory { request, id: None };
        let request = DelegationRequest { holder: self.header.id, mode: self.mode, directories };
        let batch: ChangeBatch = ChangeBatch {
            changes: vec![BatchedChange { key, fence: None, change }],
            delegation: DelegationStep::Extend(request),
        };

        let envelope = ServeHolder {
            mount: MOUNT,
            holder: Some(self.header),
            intent: None,
            request: ForwardRequest::new(&batch),
        };
        let reply = self.user.ask(&envelope).await.map_err(|rejection| rejection.error)?;
        let result: BatchResult = decode_at(reply.level, &reply.reply)?;
        require(result.refusal.is_none(), || format!("{result:?}"))?;

        let directories = result.grant.into_iter().flat_map(|grant| grant.directories);
        Ok(directories.map(|directory| directory.inode).collect())
    }

    /// Renews the leases and acknowledges all recalls. Returns only if a request fails.
    async fn keep_renewing(&mut self) -> Verdict {
        loop {
            let reply = self.user.ask(&RenewLeases { holder: self.header }).await;
            match reply.map_err(|rejection| rejection.error)?.recalls {
                Recalls::Listed { last, .. } | Recalls::All { last } => {
                    self.header.acknowledged = last
                }
                Recalls::Ended => return pending().await,
            }
            sleep(RENEWAL_PAUSE).await;
        }
    }
}
