//! Lets objects, older versions and unfinished multipart uploads expire.
//!
//! The leader goes through all uploads, and through the buckets that have rules. A log entry lists what it has found, and checks
//! each item again. Ages are cluster time, without what recoveries have skipped.

use crate::id::{CommitNumber, InodeId};
use crate::limit::{COMMAND_BYTES_MAX, LIFECYCLE_PAGE_MAX, MULTIPART_IDLE_DAYS};
use crate::meta::commit::multipart;
use crate::meta::inode::trash::RemovalGrace;
use crate::meta::inode::{bucket, fence, mark, retention};
use crate::meta::object::deletion;
use crate::meta::object::listing::VersionWalk;
use crate::meta::record::MultipartRecord;
use crate::meta::state::{BUCKET_SETTINGS, BUCKETS, MULTIPARTS, QuotaAllowance, Transaction};
use crate::meta::table::{MetadataError, StateError, StateReader};
use crate::meta::tree::object::{self, FoundObject};
use crate::meta::tree::{path, versioning};
use crate::model::{
    LifecycleRule, Multipart, MultipartId, ObjectExpiry, ObjectFilter, ObjectKey, ObjectVersion, TAG_ATTRIBUTE,
};
use crate::name::NameBytes;
use crate::refusal::Refusal;
use crate::time::{ClusterTime, DAY_MS, WallTime, whole_milliseconds};
use serde::{Deserialize, Serialize};

/// A step ends when its keys have this many bytes, so that its command fits into a log entry.
const KEY_BYTES_MAX: usize = COMMAND_BYTES_MAX / 2;

/// Deletes those of these versions and uploads of one bucket that have expired when the entry is applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpireObjects {
    /// The time by the clock of the leader.
    pub now: WallTime,
    /// The directory of the bucket.
    pub bucket: InodeId,
    /// The versions and delete markers.
    pub versions: Vec<(ObjectKey, ObjectVersion)>,
    /// The multipart uploads.
    pub uploads: Vec<Multipart>,
}

impl ExpireObjects {
    /// Returns true if the command lists nothing, and need not be written.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.versions.is_empty() && self.uploads.is_empty()
    }
}

/// The position of one pass through all buckets.
#[derive(Debug, Default)]
pub struct LifecyclePass {
    /// The last bucket that is done.
    done: Option<InodeId>,
    /// The last upload that was checked, in any bucket.
    upload: Option<(InodeId, NameBytes, MultipartId)>,
    /// The last version that was checked: its bucket, its key, and the commit that created it.
    version: Option<(InodeId, NameBytes, CommitNumber)>,
}

impl LifecyclePass {
    /// Checks the next uploads or versions, and returns those that have expired. Returns `None` at the end of a pass; the next
    /// call begins another one.
    ///
    /// # Errors
    /// Fails if the state cannot be read.
    pub fn advance(
        &mut self,
        view: &dyn StateReader,
        now: ClusterTime,
        wall: WallTime,
    ) -> Result<Option<ExpireObjects>, MetadataError> {
        let Some(bucket) = BUCKETS.range(..).after_key(self.done).keys(view, 1)?.pop() else {
            *self = LifecyclePass::default();
            return Ok(None);
        };
        let mut tx = Transaction::open(view)?;
        tx.advance(now);
        let mut command = ExpireObjects { now: wall, bucket, versions: Vec::new(), uploads: Vec::new() };
        let rules = Rules::read(&mut tx, &command)?;
        if !self.check_uploads(view, &rules, &mut command)?
            && (rules.enabled.is_empty() || !self.check_versions(&tx, &rules, &mut command)?)
        {
            self.done = Some(bucket);
        }
        Ok(Some(command))
    }

    /// Returns false if the bucket has no further uploads.
    fn check_uploads(
        &mut self,
        view: &dyn StateReader,
        rules: &Rules,
        command: &mut ExpireObjects,
    ) -> Result<bool, StateError> {
        let first = |bucket| (InodeId(bucket), NameBytes::default(), MultipartId(0));
        let range =
            MULTIPARTS.range(first(command.bucket.0)..first(command.bucket.0 + 1)).after_key(self.upload.clone());
        let (rows, mut bytes) = (range.rows(view, LIFECYCLE_PAGE_MAX as usize)?, 0);
        for (row @ (bucket, name, id), record) in &rows {
            if rules.ends_upload(name, record) {
                command.uploads.extend(key_of(*bucket, name).map(|key| Multipart { key, id: *id }));
                bytes += name.len();
            }
            self.upload = Some(row.clone());
            if bytes > KEY_BYTES_MAX {
                break;
            }
        }
        Ok(!rows.is_empty())
    }

    /// Returns false if the bucket has no further versions.
    fn check_versions(
        &mut self,
        tx: &Transaction<'_>,
        rules: &Rules,
        command: &mut ExpireObjects,
    ) -> Result<bool, MetadataError> {
        let last = self.version.take().filter(|(bucket, ..)| *bucket == command.bucket);
        let (_, after, number) = last.unwrap_or((command.bucket, NameBytes::default(), CommitNumber(0)));
        let (mut walk, mut bytes) = (VersionWalk::start(&tx.state, command.bucket, b"", (&after, Some(number)))?, 0);
        for _ in 0..LIFECYCLE_PAGE_MAX {
            let Some((name, found)) = walk.next()? else { return Ok(false) };
            if let (Some(key), Some(found)) = (key_of(command.bucket, &name), &found)
                && rules.ends_version(tx, &key, found)?
            {
                command.versions.push((key, found.version()));
                bytes += name.len();
            }
            let number = found.and_then(|found| found.row).map_or(CommitNumber(u64::MAX), |(number, _)| number);
            self.version = Some((command.bucket, name, number));
            if bytes > KEY_BYTES_MAX {
                break;
            }
        }
        Ok(true)
    }
}

fn key_of(bucket: InodeId, name: &[u8]) -> Option<ObjectKey> {
    ObjectKey::new(bucket, str::from_utf8(name).ok()?).ok()
}

pub fn expire(tx: &mut Transaction<'_>, command: &ExpireObjects) -> Result<(), MetadataError> {
    let (bucket, rules) = (bucket::existing(&tx.state, command.bucket)?, Rules::read(tx, command)?);
    let mut keys = command.versions.iter().map(|(key, _)| key).chain(command.uploads.iter().map(|upload| &upload.key));
    if keys.any(|key| key.bucket != command.bucket) {
        return Err(Refusal::Malformed.into());
    }
    tx.usage.allowance = QuotaAllowance::Unlimited;
    for Multipart { key, id } in &command.uploads {
        let row = (key.bucket, key.text(), *id);
        if let Some(record) = tx.get(MULTIPARTS, row.clone())?.filter(|record| rules.ends_upload(&row.1, record)) {
            multipart::end(tx, row, &record)?;
        }
    }
    // The oldest come first, so that those of a key still have all their newer ones.
    for (key, version) in command.versions.iter().rev() {
        let Some(found) = object::find(&tx.state, &bucket, key, Some(*version))? else { continue };
        match found.row {
            _ if !rules.ends_version(tx, key, &found)? => None,
            None => deletion::delete_latest(tx, &bucket, key, true)?,
            Some(_) => deletion::delete_version(tx, &bucket, key, found, false)?,
        };
    }
    Ok(())
}

/// The enabled rules of a bucket, and the time.
struct Rules {
    enabled: Vec<LifecycleRule>,
    clock: RemovalGrace,
    now: WallTime,
}

impl Rules {
    /// Also gives the transaction the time of the leader, which judges retentions and dates delete markers.
    fn read(tx: &mut Transaction<'_>, command: &ExpireObjects) -> Result<Rules, StateError> {
        tx.request.time = command.now.into();
        let mut enabled = BUCKET_SETTINGS.get(&tx.state, command.bucket)?.unwrap_or_default().settings.lifecycle;
        enabled.retain(|rule| rule.is_enabled);
        Ok(Rules { enabled, clock: RemovalGrace::read(&tx.state, tx.counters.time)?, now: command.now })
    }

    fn is_older(&self, since: ClusterTime, days: u32) -> bool {
        whole_milliseconds(self.clock.age(since)) >= u64::from(days) * DAY_MS
    }

    fn has_expired(&self, rule: &LifecycleRule, since: ClusterTime) -> bool {
        rule.expiry.is_some_and(|expiry| match expiry {
            ObjectExpiry::Days(days) => self.is_older(since, days),
            ObjectExpiry::Date(date) => self.now >= date,
        })
    }

    fn ends_upload(&self, key: &[u8], upload: &MultipartRecord) -> bool {
        let rules = self.enabled.iter().filter(|rule| key.starts_with(rule.filter.prefix.as_bytes()));
        self.is_older(upload.progress, MULTIPART_IDLE_DAYS)
            || rules.filter_map(|rule| rule.multipart_days).any(|days| self.is_older(upload.started_at, days))
    }

    /// Returns true if a current file is to be deleted, or an older version or a delete marker is to be removed.
    fn ends_version(&self, tx: &Transaction<'_>, key: &ObjectKey, found: &FoundObject) -> Result<bool, MetadataError> {
        if *tx.counters.mirrors > 0
            && fence::has_read_only(&tx.state, &mark::above(&tx.state, path::last_directory(&tx.state, &key.path())?)?)?
        {
            return Ok(false);
        }
        let mut rules = self.enabled.iter().filter(|rule| selects(&rule.filter, key, found));
        let Some((number, row)) = &found.row else {
            return Ok(found.since().is_some_and(|since| rules.any(|rule| self.has_expired(rule, since))));
        };
        if found.is_latest {
            let is_due = rules.any(|rule| rule.removes_lone_markers || self.has_expired(rule, row.since));
            return Ok(is_due && versioning::latest(&tx.state, key, 2)?.len() == 1);
        }
        let due = rules.filter(|rule| rule.older_version_days.is_some_and(|days| self.is_older(row.since, days)));
        let Some(kept) = due.map(|rule| usize::from(rule.older_versions_kept.unwrap_or(0))).min() else {
            return Ok(false);
        };
        if kept > 0 {
            // Without a current version, the first row is the latest one.
            let newest = kept + usize::from(object::current(&tx.state, key)?.is_none());
            if versioning::latest(&tx.state, key, newest)?.iter().any(|(newer, _)| newer == number) {
                return Ok(false);
            }
        }
        match found.inode.as_ref().map_or(Ok(()), |(_, file)| retention::check_unlocked(tx, file, false)) {
            Err(MetadataError::Refused(_)) => Ok(false),
            unlocked => unlocked.map(|()| true),
        }
    }
}

fn selects(filter: &ObjectFilter, key: &ObjectKey, found: &FoundObject) -> bool {
    let tag = |name: &str| found.inode.as_ref()?.1.extended.0.get(&format!("{TAG_ATTRIBUTE}{name}"));
    key.name.as_bytes().starts_with(filter.prefix.as_bytes())
        && filter.larger_than.is_none_or(|size| found.size() > size)
        && filter.smaller_than.is_none_or(|size| found.size() < size)
        && filter.tags.iter().all(|(name, value)| tag(name).is_some_and(|present| present == value.as_bytes()))
}
