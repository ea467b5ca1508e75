//! Sends a tenant's requests, and checks each reply and refusal against the model.

use super::model::{Need, Subject};
use super::secret::SecretName;
use super::{
    BYTES_STAY_SECRET, CHANGES_NEED_RIGHTS, GRANTS_WORK, NAMES_STAY_SECRET, OWNER,
    REVOKED_USERS_STAY_OUT, STOLEN_IDS_ARE_USELESS, Tenants,
};
use crate::check::verdict::{Failure, Verdict};
use crate::cluster::{Rejection, User};
use crate::world::random::Random;
use dfs_core::model::refusal::Refusal;
use dfs_core::wire::metadata::{Once, Right, SNAPSHOTS_DIRECTORY};
use dfs_core::wire::request::NAMESPACE;
use dfs_core::wire::{Request, encode};
use dfs_transport::exchange::CallError;
use std::fmt::{Debug, Display};
use tokio::time::Instant;

/// A request's result. The outer error means that the result violates a guarantee.
pub type Judged<T> = Result<Result<T, Rejection>, Failure>;

/// One user without administrator rights.
#[derive(Clone, Copy)]
pub struct Tenant<'t> {
    pub name: &'static str,
    pub user: &'t User,
    /// The state that all tenants share.
    pub all: &'t Tenants<'t>,
}

impl Tenant<'_> {
    /// Runs one random operation.
    pub async fn step(self, random: &mut Random) -> Verdict {
        if self.all.model.borrow().is_locked_out(self.name, Instant::now()) {
            return self.try_while_locked_out(random).await;
        }

        // The owner only does ordinary file operations. The other tenants also probe and steal.
        let choice_max = if self.name == OWNER { 29 } else { 99 };
        match random.within(0..=choice_max) {
            0..=7 => self.upload(random).await,
            8..=10 => self.copy(random).await,
            11..=16 => self.move_file(random).await,
            17..=23 => self.delete(random).await,
            24..=26 => self.restore(random).await,
            27..=29 => self.download(random).await,
            30..=34 => self.copy(random).await,
            35..=44 => self.look_by_name(random).await,
            45..=56 => self.look_by_id(random).await,
            57..=63 => self.guess_id(random).await,
            64..=75 => self.probe_listing(random).await,
            76..=87 => self.probe_change(random).await,
            _ => self.steal(random).await,
        }
    }

    /// Sends a request that requires exactly the rights in `needs`, and checks the answer against
    /// the model.
    ///
    /// If `needs` is empty, the answer is still checked for leaked names.
    pub async fn ask<R: Request<Reply: Debug> + Debug>(
        self,
        request: &R,
        needs: &[Need],
    ) -> Judged<R::Reply> {
        let start = Instant::now();
        let answer = self.user.ask(request).await;

        let outcome = match &answer {
            Ok(_) => "done",
            Err(Rejection { error: CallError::Refused(_), .. }) => "refused",
            Err(_) => "unknown",
        };
        let shared = self.all.shared;
        let method = NAMESPACE.name(R::METHOD);
        let cause =
            answer.as_ref().err().map_or_default(|rejection| format!(": {}", rejection.error));
        shared.tally.operation("tenant", outcome);
        shared
            .trace
            .record("tenant", format_args!("{} {method} {needs:?} {outcome}{cause}", self.name));

        self.judge(request, start, needs, &answer).map_err(|failure| Failure {
            detail: format!("{}: {request:?} gave {answer:?}", failure.detail),
            ..failure
        })?;
        Ok(answer)
    }

    /// Sends a change that requires the rights in `needs`, and checks the answer against the model.
    ///
    /// A new request key ensures that the change takes effect at most once.
    pub async fn change<R: Debug, T: Debug>(self, request: R, needs: &[Need]) -> Judged<T>
    where
        Once<R>: Request<Reply = T>,
    {
        match self.user.new_request_key().await {
            Ok(key) => self.ask(&key.of(request), needs).await,
            // Without a key the request was never sent.
            Err(error) => Ok(Err(Rejection { error, has_no_effect: true })),
        }
    }

    /// Sends a request with another user's id or secret. It must fail, whatever the tenant's
    /// rights.
    pub async fn misuse<R: Request<Reply: Debug> + Debug>(
        self,
        request: &R,
    ) -> Result<(), Failure> {
        let answer = self.ask(request, &[]).await?;
        self.expect(
            STOLEN_IDS_ARE_USELESS,
            answer.is_err(),
            format_args!("has got {answer:?} for {request:?}"),
        )
    }

    /// Fails unless the tenant may have had all the rights in `needs` at some moment since `start`.
    pub fn require(self, start: Instant, needs: &[Need]) -> Result<(), Failure> {
        // The kind of the missing right determines which guarantee is violated.
        let guarantee = |need: Need| match need.1 {
            None | Some(Right::List | Right::ListHistory) => NAMES_STAY_SECRET,
            Some(Right::Read | Right::ReadHistory) => BYTES_STAY_SECRET,
            Some(Right::Write | Right::WriteHistory | Right::Add | Right::Lock | Right::Manage) => {
                CHANGES_NEED_RIGHTS
            }
        };

        let model = self.all.model.borrow();
        self.expect(
            REVOKED_USERS_STAY_OUT,
            !model.is_locked_out(self.name, start),
            "is locked out, and was served",
        )?;

        let unmet_need = model.unmet(self.name, start, needs);
        let policy = model.policy.current();
        for need in needs {
            self.expect(
                guarantee(*need),
                unmet_need != Some(*need),
                format_args!("lacks {need:?} under {policy:?}"),
            )?;
        }
        Ok(())
    }

    /// Counts a check of a guarantee, and fails unless it holds.
    pub fn expect(
        self,
        guarantee: &'static str,
        holds: bool,
        violation: impl Display,
    ) -> Result<(), Failure> {
        self.all.shared.tally.checked(guarantee, 1);
        if holds {
            Ok(())
        } else {
            Err(Failure::correctness(guarantee, format!("{} {violation}", self.name)))
        }
    }

    /// Checks that an answer agrees with the tenant's rights, and leaks no name.
    fn judge<R: Request>(
        self,
        request: &R,
        start: Instant,
        needs: &[Need],
        answer: &Result<R::Reply, Rejection>,
    ) -> Result<(), Failure> {
        let model = self.all.model.borrow();
        let reply_names = match answer {
            Ok(reply) => {
                self.require(start, needs)?;
                SecretName::all_in(reply)
            }
            Err(Rejection { error: CallError::Refused(refusal), .. }) => {
                // A `Slot` subject means that the request names its directory by path.
                let is_by_name = !needs.is_empty()
                    && needs.iter().all(|need| matches!(need.0, Subject::Slot(_)));
                match refusal {
                    // These refusals reveal a directory's contents, so they need the same rights as
                    // a success.
                    Refusal::NameExists | Refusal::QuotaExceeded(_) => {
                        self.require(start, needs)?
                    }
                    Refusal::NotFound if is_by_name => self.require(start, needs)?,
                    // The test directories are never removed, so `DirectoryGone` also means that
                    // access was denied.
                    Refusal::AccessDenied { .. } | Refusal::DirectoryGone if !needs.is_empty() => {
                        let is_allowed = model.are_surely_met(self.name, start, needs);
                        self.expect(
                            GRANTS_WORK,
                            !is_allowed,
                            format_args!("has {needs:?}, and was refused"),
                        )?;
                    }
                    _ => {}
                }
                SecretName::all_in(refusal)
            }
            Err(_) => return Ok(()),
        };

        // A reply that mentions the snapshot directory may show files at their old locations.
        let shows_snapshots = answer.as_ref().is_ok_and(|reply| {
            encode(reply)
                .windows(SNAPSHOTS_DIRECTORY.len())
                .any(|part| part == SNAPSHOTS_DIRECTORY.as_bytes())
        });
        let snapshots = if shows_snapshots {
            self.all.shared.snapshot_times.lock().clone()
        } else {
            Vec::new()
        };

        let leaked_name =
            model.leaked(self.name, start, &snapshots, &reply_names, &SecretName::all_in(request));
        let policy = model.policy.current();
        self.expect(
            NAMES_STAY_SECRET,
            leaked_name.is_none(),
            format_args!("has learnt {leaked_name:?} under {policy:?}"),
        )
    }
}
