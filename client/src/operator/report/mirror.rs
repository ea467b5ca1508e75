//! The reports about mirrors.

use super::moment::{span, utc};
use super::rfc3339;
use crate::admin::mirror::{MirrorVerification, mirror_name};
use dfs_core::time::whole_milliseconds;
use dfs_core::unit::{ByteCount, count};
use dfs_core::wire::metadata::{MirrorRole, MirrorStatus, MirrorWork};
use schemars::JsonSchema;
use serde::Serialize;

/// A directory with a role in a mirror.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct MirrorReport {
    /// Its whole name, or `/`; null if only administrators may see it.
    pub directory: Option<String>,
    /// Its inode id, which labels its metrics.
    pub inode: u64,
    /// `source` or `target`.
    pub role: &'static str,
    /// For a source `writable` or `demoted`; for a target `waiting`, `copying`, `verifying`, `failing`, `paused` or `not running`.
    /// After a recovery of the metadata, `unconfirmed`.
    pub state: &'static str,
    /// The users of the other sites, at a source.
    pub users: Vec<String>,
    /// The id of the cluster that a target copies from.
    pub source_cluster: Option<String>,
    /// The age of the last complete snapshot of a target, or of the target itself if it has none.
    pub lag_ms: Option<u64>,
    /// When the source has taken that snapshot, in RFC 3339.
    pub snapshot_time: Option<String>,
    /// The time from the start of one round to that of the next.
    pub interval_ms: Option<u64>,
    /// The limit for the bytes that it reads from the source in a second.
    pub limit_bytes: Option<u64>,
    /// The machine that runs it.
    pub host: Option<String>,
    /// Number of files that the running round or verification has finished.
    pub done_files: Option<u64>,
    /// Number of all files, if it looks at all.
    pub total_files: Option<u64>,
    /// The bytes that it has copied or compared.
    pub done_bytes: Option<u64>,
    /// Why the last try has failed.
    pub error: Option<String>,
    /// What to do about that.
    pub advice: Option<String>,
    /// Time since the last verification.
    pub verified_ago_ms: Option<u64>,
    /// Number of differences that it has found.
    pub differences: Option<u64>,
}

/// The result of comparing a target with its source.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct MirrorVerifyReport {
    /// When the source has taken the snapshot, in RFC 3339.
    pub snapshot_time: String,
    /// Number of names of files that were compared.
    pub files: u64,
    /// The bytes that were read at both sites.
    pub compared_bytes: u64,
    /// Number of names that differ.
    pub differences: u64,
    /// Up to a thousand of them.
    pub named: Vec<DifferingName>,
}

/// A name that differs between a target and its source.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct DifferingName {
    /// The name below the directory.
    pub name: String,
    /// `missing`, `not at the source`, `other attributes`, `other hard links` or `other bytes`.
    pub difference: String,
}

impl MirrorVerifyReport {
    /// Combines the result of a verification with its figures.
    #[must_use]
    pub fn new(found: &MirrorVerification, work: MirrorWork) -> MirrorVerifyReport {
        let named =
            found.named.iter().map(|(name, how)| DifferingName { name: name.to_string(), difference: how.to_string() });
        MirrorVerifyReport {
            snapshot_time: rfc3339(found.time),
            files: work.files,
            compared_bytes: work.bytes,
            differences: found.differences,
            named: named.collect(),
        }
    }
}

impl From<&MirrorStatus> for MirrorReport {
    fn from(status: &MirrorStatus) -> MirrorReport {
        let (target, activity) = (status.target(), status.activity.as_ref());
        let (work, failure) = (activity.and_then(|it| it.work), activity.and_then(|it| it.failure.as_ref()));
        let (users, is_demoted) = match status.mirror.as_ref().map(|mirror| &mirror.role) {
            Some(MirrorRole::Source(source)) => (source.users.iter().cloned().collect(), source.is_demoted),
            _ => (Vec::new(), false),
        };
        let state = match (target, work) {
            _ if status.mirror.as_ref().is_some_and(|mirror| mirror.is_unconfirmed) => "unconfirmed",
            (None, _) if is_demoted => "demoted",
            (None, _) => "writable",
            (Some(target), _) if target.is_paused => "paused",
            _ if activity.is_none() => "not running",
            _ if failure.is_some() => "failing",
            (_, None) => "waiting",
            (_, Some(work)) if work.is_verification => "verifying",
            (_, Some(_)) => "copying",
        };
        let verified = target.and_then(|target| target.verified);
        MirrorReport {
            directory: status.directory.as_ref().map(|name| name.or_root().to_string()),
            inode: status.place.root.0,
            role: if target.is_some() { "target" } else { "source" },
            state,
            users,
            source_cluster: target.map(|target| target.source.cluster.to_string()),
            lag_ms: status.lag().map(whole_milliseconds),
            snapshot_time: target.and_then(|target| target.checkpoint).map(|checkpoint| rfc3339(checkpoint.goal.time)),
            interval_ms: target.map(|target| whole_milliseconds(target.pace.interval)),
            limit_bytes: target.and_then(|target| target.pace.bytes_per_second_max).map(Into::into),
            host: activity.map(|activity| activity.host.clone()),
            done_files: work.map(|work| work.files),
            total_files: work.and_then(|work| work.total_files),
            done_bytes: work.map(|work| work.bytes),
            error: failure.map(|failure| failure.message.clone()),
            advice: failure.map(|failure| failure.advice.clone()),
            verified_ago_ms: verified.map(|verdict| whole_milliseconds(status.now.since(verdict.time))),
            differences: verified.map(|verdict| verdict.differences),
        }
    }
}

/// Describes the progress of a round or a verification.
#[must_use]
pub fn mirror_progress(MirrorWork { is_verification, files, bytes, total_files }: MirrorWork) -> String {
    let files = total_files
        .map_or(count(files, "file", "files"), |total| format!("{files} of {}", count(total, "file", "files")));
    format!("{files}, {} {}", ByteCount(bytes), if is_verification { "compared" } else { "copied" })
}

/// Describes the role and the state of a directory in one line.
#[must_use]
pub fn mirror_line(status: &MirrorStatus) -> String {
    let MirrorReport { state, users, .. } = status.into();
    let Some(target) = status.target() else { return format!("source for {}, {state}", users.join(", ")) };
    let lag = target
        .checkpoint
        .map_or("no complete round yet".to_owned(), |_| format!("lag {}", span(target.lag(status.now))));
    let work = status.activity.as_ref().and_then(|activity| activity.work);
    format!("target, {state}, {lag}{}", work.map(|work| format!("; {}", mirror_progress(work))).unwrap_or_default())
}

/// Returns all that is known about a mirror, each value with its label.
#[must_use]
pub fn mirror_details(status: &MirrorStatus) -> Vec<(&'static str, String)> {
    let mut lines = vec![("directory", Some(mirror_name(status))), ("state", Some(mirror_line(status)))];
    if let Some(target) = status.target() {
        let MirrorReport { host, error, advice, .. } = status.into();
        let limit = target.pace.bytes_per_second_max.map(|limit| format!(", at most {}/s", ByteCount(limit.get())));
        let verified = target.verified.map(|verdict| {
            format!(
                "{} ago, {}",
                span(status.now.since(verdict.time)),
                count(verdict.differences, "difference", "differences")
            )
        });
        let nowhere = || "no machine; start the service on one that `dfs-cli mirror add` has given the keys".to_owned();
        lines.extend([
            ("source", Some(format!("the cluster {}", target.source.cluster))),
            ("snapshot", target.checkpoint.map(|checkpoint| format!("{} UTC", utc(checkpoint.goal.time)))),
            ("rounds", Some(format!("every {}{}", span(target.pace.interval), limit.unwrap_or_default()))),
            ("runs on", Some(host.unwrap_or_else(nowhere))),
            ("verified", verified),
            ("last error", error),
            ("what to do", advice),
        ]);
    }
    lines.into_iter().filter_map(|(label, text)| Some((label, text?))).collect()
}
