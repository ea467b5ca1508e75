//! Stores targets. Their addresses and signing secrets are encrypted before they enter the log, so
//! backups do not reveal them.

use super::rule;
use crate::access::Access;
use crate::cluster::{secret, unlisted};
use crate::record::{SecretRecord, TargetRecord};
use crate::state::{TARGETS, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::format::encoding;
use dfs_core::limit::{TARGET_BATCH_MAX, TARGET_BYTES_MAX, TARGET_DIRECTORIES_MAX, TARGETS_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    ClientSecret, NotificationRefusal, Principal, RemoveTarget, SetTarget, TargetAddress,
    TargetSettings, WithdrawalKind,
};
use dfs_core::wire::metadata::AddTarget;

/// A target with its decrypted secrets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenTarget {
    /// The settings.
    pub settings: TargetSettings,
    /// The address and the signing secret, unless a recovery has lost the cluster's secret.
    pub secrets: Option<(TargetAddress, ClientSecret)>,
}

impl Access<'_> {
    /// Returns true if the caller may send notifications to a target.
    pub(super) fn may_use_target(&self, target: &TargetSettings) -> bool {
        let is_given = |user: &Principal| !user.is_anonymous() && self.requester.is(user);
        self.requester.is_privileged || target.users.iter().any(is_given)
    }
}

/// Returns all targets, sorted by name.
///
/// # Errors
/// The state cannot be read.
pub fn targets(view: &dyn StateReader) -> Result<Vec<TargetRecord>, StateError> {
    Ok(TARGETS.range(..).rows(view, TARGETS_MAX)?.into_iter().map(|(_, record)| record).collect())
}

/// Returns the targets that the caller may use. Only administrators see who else may.
///
/// # Errors
/// The state cannot be read.
pub fn list_targets(access: &Access<'_>) -> Result<Vec<TargetRecord>, MetadataError> {
    let mut targets = targets(access.view)?;
    targets.retain(|target| access.may_use_target(&target.settings));
    if !access.requester.is_privileged {
        targets.iter_mut().for_each(|target| target.settings.users.clear());
    }
    Ok(targets)
}

/// Returns all targets with their secrets.
///
/// # Errors
/// The state cannot be read.
pub fn open_targets(view: &dyn StateReader) -> Result<Vec<OpenTarget>, StateError> {
    let open = |TargetRecord { settings, sealed, .. }| {
        let plain = SecretRecord::read(view)?.keys.open(&sealed);
        let secrets = plain.and_then(|plain| encoding::decode(&plain.0).ok());
        Ok(OpenTarget { settings, secrets })
    };
    targets(view)?.into_iter().map(open).collect()
}

/// Builds the command for a request. `new_secret` is used unless the target keeps its secret.
///
/// # Errors
/// The state cannot be read.
pub fn seal_target(
    view: &dyn StateReader,
    request: &AddTarget,
    new_secret: ClientSecret,
) -> Result<SetTarget, MetadataError> {
    let AddTarget { settings, address, renews_secret } = request;
    let old = open_targets(view)?.into_iter().find(|old| old.settings.name == settings.name);
    let kept = old.and_then(|old| old.secrets).filter(|_| !renews_secret);

    let plain = encoding::encode(&(address, kept.map_or(new_secret, |(_, secret)| secret)));
    let sealed = secret::cluster_secret(view)?.seal(&ClientSecret(plain));
    Ok(SetTarget { settings: settings.clone(), sealed })
}

/// Executes [`SetTarget`].
pub fn set(tx: &mut Transaction<'_>, request: &SetTarget) -> Result<bool, MetadataError> {
    let SetTarget { settings, sealed } = request.clone();
    let is_valid = Principal::is_name(&settings.name)
        && (1..=TARGET_BATCH_MAX).contains(&settings.batch)
        && encoding::size(request) <= TARGET_BYTES_MAX;
    is_valid.ok_or(Refusal::from(NotificationRefusal::InvalidTarget))?;

    let name = settings.name.clone();
    let old = tx.get(TARGETS, name.clone())?;
    let (last_gap, alerts) = old.clone().map_or_default(|old| (old.last_gap, old.alerts));
    let record = TargetRecord { settings, sealed, last_gap, alerts };
    match &old {
        Some(old) if *old == record => return Ok(false),
        // No recovery may send events to the old address unnoticed.
        Some(_) => unlisted::record(tx, WithdrawalKind::Rights)?,
        None if targets(&tx.state)?.len() >= TARGETS_MAX => {
            return Err(Refusal::from(NotificationRefusal::TooManyTargets).into());
        }
        None => {}
    }

    tx.put(TARGETS, name, &record);
    Ok(old.is_none())
}

/// Executes [`RemoveTarget`].
pub fn remove(
    tx: &mut Transaction<'_>,
    RemoveTarget { name }: &RemoveTarget,
) -> Result<Option<u64>, MetadataError> {
    if !Principal::is_name(name) || !TARGETS.contains(&tx.state, name.clone())? {
        return Ok(None);
    }

    let mut removed = 0;
    for (_, directory) in rule::cursors_of(name).keys(&tx.state, TARGET_DIRECTORIES_MAX)? {
        rule::edit(tx, &directory, |record| {
            removed += record.0.extract_if(.., |(rule, _)| rule.target() == name).count() as u64;
        })?;
    }

    tx.delete(TARGETS, name.clone());
    unlisted::record(tx, WithdrawalKind::Rights)?;
    Ok(Some(removed))
}
