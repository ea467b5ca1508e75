//! The reports about mirrors.

use super::moment::{span, utc};
use super::rfc3339;
use crate::admin::mirror::{MirrorVerification, mirror_command, mirror_name};
use dfs_core::advice;
use dfs_core::types::name::NameBytes;
use dfs_core::types::time::whole_milliseconds;
use dfs_core::types::unit::{ByteCount, count};
use dfs_core::wire::metadata::{MirrorCopy, MirrorCopyState, MirrorRole, MirrorStatus, MirrorWork};
use schemars::JsonSchema;
use serde::Serialize;

/// A directory that is the source or the target of a mirror.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct MirrorReport {
    /// The directory's full path, or `/`; null if only administrators may see it.
    #[schemars(with = "Option<String>")]
    pub directory: Option<NameBytes>,
    /// The directory's inode id, which labels the mirror's metrics.
    pub inode: u64,
    /// `source` or `target`.
    pub role: &'static str,
    /// For a source, `writable` or `demoted`; for a target, `waiting`, `copying`, `verifying`,
    /// `failing`, `paused` or `not running`. After a metadata recovery, `unconfirmed`.
    pub state: &'static str,
    /// For a source: the users that the other sites connect as.
    pub users: Vec<String>,
    /// For a source: the copy at each of these sites.
    pub targets: Vec<MirrorTargetReport>,
    /// The id of the cluster that a target copies from.
    pub source_cluster: Option<String>,
    /// The age of the target's last complete snapshot, or the target's own age if it has none.
    /// For a source, the longest lag of its targets.
    pub lag_ms: Option<u64>,
    /// When the source took the last completely copied snapshot, in RFC 3339 format.
    pub snapshot_time: Option<String>,
    /// The time between the starts of two rounds.
    pub interval_ms: Option<u64>,
    /// The bandwidth limit for reading from the source, in bytes per second.
    pub limit_bytes: Option<u64>,
    /// The machine that runs the mirror.
    pub host: Option<String>,
    /// Number of files that the running round or verification has finished.
    pub done_files: Option<u64>,
    /// The total number of files to process; known only if the whole snapshot is compared.
    pub total_files: Option<u64>,
    /// Number of bytes that the running round or verification has copied or compared.
    pub done_bytes: Option<u64>,
    /// Why the last attempt failed.
    pub error: Option<String>,
    /// How to fix the error.
    pub advice: Option<String>,
    /// Number of changes that `mirror prepare --keep-own` would make or refuse. Only
    /// `mirror status` reports it, and only to administrators.
    pub setup_differences: Option<u64>,
    /// For a target: `encrypted`; `none` if neither site is encrypted at rest; `dropped` if only
    /// the source is; or `unknown` if the source could not be asked. Only `mirror status` reports
    /// it.
    pub encryption: Option<&'static str>,
    /// Time since the last verification.
    pub verified_ago_ms: Option<u64>,
    /// Number of differences that the last verification found.
    pub differences: Option<u64>,
    /// For a target: true if some names are hard links at one site, and separate files at the
    /// other.
    pub has_split_links: Option<bool>,
}

/// A target, as its source sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct MirrorTargetReport {
    /// The user that the target connects as.
    pub user: String,
    /// `complete`; `missing` before the first complete round; or `assumed` without reports.
    pub state: &'static str,
    /// The age of the target's copy, or how long the source has waited for one.
    pub lag_ms: u64,
    /// The time between the starts of two rounds, if the target has reported it.
    pub interval_ms: Option<u64>,
    /// True if the lag is a problem.
    pub is_late: bool,
}

/// The result of comparing a target with its source.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct MirrorVerifyReport {
    /// When the source took the compared snapshot, in RFC 3339 format.
    pub snapshot_time: String,
    /// Number of files that were compared. Each hard link counts separately.
    pub files: u64,
    /// The bytes that were read at both sites.
    pub compared_bytes: u64,
    /// Number of names that differ.
    pub differences: u64,
    /// Up to 1,000 of the names that differ.
    pub named: Vec<DifferingName>,
    /// Number of names that are hard links at one site, and separate files at the other. They are
    /// not in `differences`.
    pub split_links: u64,
    /// Up to 1,000 of these names.
    pub split_names: Vec<String>,
}

/// A name that differs between a target and its source.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct DifferingName {
    /// The path relative to the mirrored directory.
    pub name: String,
    /// `missing`, `not at the source`, `other attributes`, `other hard links` or `other bytes`.
    pub difference: String,
}

impl MirrorVerifyReport {
    /// Combines the result of a verification with its file and byte counts.
    #[must_use]
    pub fn new(verification: &MirrorVerification, work: MirrorWork) -> MirrorVerifyReport {
        let names = verification.named.iter().map(|(name, difference)| DifferingName {
            name: name.to_string(),
            difference: difference.to_string(),
        });
        MirrorVerifyReport {
            snapshot_time: rfc3339(verification.time),
            files: work.files,
            compared_bytes: work.bytes,
            differences: verification.differences,
            named: names.collect(),
            split_links: verification.split_links,
            split_names: verification.split_names.iter().map(ToString::to_string).collect(),
        }
    }
}

impl From<&MirrorStatus> for MirrorReport {
    fn from(status: &MirrorStatus) -> MirrorReport {
        // `target` is `None` for a source. `activity` is `None` while no machine runs the mirror,
        // and `work` is the progress of a running copy or verification.
        let target = status.target();
        let activity = status.activity.as_ref();
        let work = activity.and_then(|activity| activity.work);
        let failure = activity.and_then(|activity| activity.failure.as_ref());
        let (users, is_demoted) = match status.mirror.as_ref().map(|mirror| &mirror.role) {
            Some(MirrorRole::Source(source)) => {
                (source.users.iter().cloned().collect(), source.is_demoted)
            }
            _ => (Vec::new(), false),
        };

        // Several states can apply at once, so the arms are in order of priority.
        let state = match (target, work) {
            _ if status.mirror.as_ref().is_some_and(|mirror| mirror.is_unconfirmed) => {
                "unconfirmed"
            }
            (None, _) if is_demoted => "demoted",
            (None, _) => "writable",
            (Some(target), _) if target.is_paused => "paused",
            _ if activity.is_none() => "not running",
            _ if failure.is_some() => "failing",
            (_, None) => "waiting",
            (_, Some(work)) if work.is_verification => "verifying",
            (_, Some(_)) => "copying",
        };

        let targets = status.copies.iter().map(|(user, copy)| MirrorTargetReport {
            user: user.clone(),
            state: copy.state.into(),
            lag_ms: whole_milliseconds(status.age(copy.since)),
            interval_ms: copy.interval.map(whole_milliseconds),
            is_late: status.is_late(copy),
        });

        let last_verification = target.and_then(|target| target.verified);
        MirrorReport {
            directory: status.directory.as_ref().map(NameBytes::or_root),
            inode: status.place.root.0,
            role: if target.is_some() { "target" } else { "source" },
            state,
            users,
            targets: targets.collect(),
            source_cluster: target.map(|target| target.source.cluster.to_string()),
            lag_ms: status.lag().map(whole_milliseconds),
            snapshot_time: target
                .and_then(|target| target.checkpoint)
                .map(|checkpoint| rfc3339(checkpoint.goal.time)),
            interval_ms: target.map(|target| whole_milliseconds(target.pace.interval)),
            limit_bytes: target.and_then(|target| target.pace.bytes_per_second_max).map(Into::into),
            host: activity.map(|activity| activity.host.clone()),
            done_files: work.map(|work| work.files),
            total_files: work.and_then(|work| work.total_files),
            done_bytes: work.map(|work| work.bytes),
            error: failure.map(|failure| failure.message.clone()),
            advice: failure.map(|failure| failure.advice.clone()),
            setup_differences: None,
            encryption: None,
            verified_ago_ms: last_verification
                .map(|verdict| whole_milliseconds(status.now.since(verdict.time))),
            differences: last_verification.map(|verdict| verdict.differences),
            has_split_links: target.map(|target| *target.has_split_links),
        }
    }
}

/// Describes how many files and bytes a mirror has copied or verified so far.
#[must_use]
pub fn mirror_progress(
    MirrorWork { is_verification, files, bytes, total_files }: MirrorWork,
) -> String {
    let files = match total_files {
        Some(total) => format!("{files} of {}", count(total, "file", "files")),
        None => count(files, "file", "files"),
    };
    let verb = if is_verification { "compared" } else { "copied" };
    format!("{files}, {} {verb}", ByteCount(bytes))
}

/// Describes the age of the copy that `user` has of a source.
#[must_use]
pub fn mirror_copy_text(status: &MirrorStatus, user: &str, copy: &MirrorCopy) -> String {
    let lag = span(status.age(copy.since));
    match copy.state {
        MirrorCopyState::Missing => format!("{user} has no complete copy after {lag}"),
        MirrorCopyState::Assumed => format!("{user} is probably {lag} behind"),
        MirrorCopyState::Complete => format!("{user} is {lag} behind"),
    }
}

/// Describes in one line whether a directory is a mirror's source or target, and its state.
#[must_use]
pub fn mirror_line(status: &MirrorStatus) -> String {
    let MirrorReport { state, users, .. } = status.into();
    let Some(target) = status.target() else {
        let mut parts = vec![format!("source for {}, {state}", users.join(", "))];
        parts.extend(status.copies.iter().map(|(user, copy)| mirror_copy_text(status, user, copy)));
        return parts.join("; ");
    };

    // A target gets its first checkpoint when it has copied a snapshot completely.
    let lag = if target.checkpoint.is_some() {
        format!("lag {}", span(status.lag().unwrap_or_default()))
    } else {
        "no complete round yet".to_owned()
    };
    let work = status.activity.as_ref().and_then(|activity| activity.work);
    let progress = work.map_or_default(|work| format!("; {}", mirror_progress(work)));
    let links = if *target.has_split_links { "; some hard links are separate files" } else { "" };
    format!("target, {state}, {lag}{progress}{links}")
}

/// Says that a target lacks hard links of its source, if it does.
#[must_use]
pub fn mirror_split_links(status: &MirrorStatus) -> Option<String> {
    status.target().is_some_and(|target| *target.has_split_links).then(|| {
        let advice = advice!(
            "some hard links are separate files at one site, because they are in a versioned \
             bucket or cross the boundary of a directory with snapshots; {} lists them",
            mirror_command("verify", Some(status))
        );
        advice.to_string()
    })
}

/// Returns the details of a mirror as labelled lines of text.
#[must_use]
pub fn mirror_details(status: &MirrorStatus) -> Vec<(&'static str, String)> {
    // Lines whose text is `None` are left out at the end.
    let mut lines =
        vec![("directory", Some(mirror_name(status))), ("state", Some(mirror_line(status)))];

    if let Some(target) = status.target() {
        let MirrorReport { host, error, advice, .. } = status.into();
        let limit = target
            .pace
            .bytes_per_second_max
            .map(|limit| format!(", at most {}/s", ByteCount(limit.get())));
        let last_verification = target.verified.map(|verdict| {
            format!(
                "{} ago, {}",
                span(status.now.since(verdict.time)),
                count(verdict.differences, "difference", "differences")
            )
        });

        let no_host = || {
            advice!(
                "no machine; start the service on a machine that received the keys from {}",
                "mirror add"
            )
            .to_string()
        };
        lines.extend([
            ("source", Some(format!("the cluster {}", target.source.cluster))),
            (
                "snapshot",
                target.checkpoint.map(|checkpoint| format!("{} UTC", utc(checkpoint.goal.time))),
            ),
            (
                "rounds",
                Some(format!("every {}{}", span(target.pace.interval), limit.unwrap_or_default())),
            ),
            ("runs on", Some(host.unwrap_or_else(no_host))),
            ("verified", last_verification),
            ("hard links", mirror_split_links(status)),
            ("last error", error),
            ("what to do", advice),
        ]);
    }

    // Versioning can be enabled at any time, so `mirror add` may not have said this.
    let left_out = "the mirror copies no older versions, retention periods or legal holds";
    lines.push(("versions", status.has_versions.then(|| left_out.to_owned())));

    lines.into_iter().filter_map(|(label, text)| Some((label, text?))).collect()
}
