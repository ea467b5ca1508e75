//! The messages for the result of a restoration.

use crate::admin::trash::{Restoration, TrashGap};
use crate::operator::failure::{Failure, check_complete};
use crate::operator::report::moment::span;
use dfs_core::advice;
use dfs_core::types::advice::Advice;
use dfs_core::types::name::NameBytes;
use dfs_core::types::unit::{ByteCount, count};

/// Maximum number of earlier operations that are listed.
const EARLIER_SHOWN_MAX: usize = 10;

impl Restoration {
    /// Lists the older delete operations that this restore did not undo, if there are any.
    #[must_use]
    pub fn earlier_operations(&self) -> Option<String> {
        let earlier = &self.earlier;
        if earlier.is_empty() {
            return None;
        }

        let mut text =
            "earlier operations were not undone; --since TIME undoes them too:".to_owned();
        for operation in earlier.iter().take(EARLIER_SHOWN_MAX) {
            text += &format!(
                "\n  {} ago: {} removed",
                span(operation.age),
                count(operation.items, "name", "names")
            );
        }
        if earlier.len() > EARLIER_SHOWN_MAX {
            text += &advice!("\n  and more: see {}", "list --deleted").to_string();
        }

        Some(text)
    }

    /// Names the files that could not be returned to the requested time, and says what to do.
    #[must_use]
    pub fn skipped_files(&self) -> Option<String> {
        if self.newer.is_empty() && self.changed.is_empty() {
            return None;
        }

        let mut text = String::new();
        for name in &self.newer {
            text += &format!("not restored: {name}: the trash only holds a later version\n");
        }
        for name in &self.changed {
            text += &format!("not restored: {name}: changed in place or new since that time\n");
        }

        text += &advice!(
            "only a snapshot or a backup can undo changes made in place: see {}, then run {}",
            "snapshot list",
            "snapshot restore DIRECTORY NAME PATH"
        )
        .to_string();
        Some(text)
    }

    /// Warns if the trash may have lost a part of the deletions that were undone.
    #[must_use]
    pub fn freed_early_warning(&self) -> Option<Advice> {
        Some(match self.gap? {
            TrashGap::Partial => advice!(
                "warning: some files may be missing, because they have expired, were purged, or \
                 were freed early for a quota or for full disks; see {} for older copies",
                "snapshot list"
            ),
            TrashGap::Later => advice!(
                "warning: files that were deleted there at the same time or later may be missing, \
                 because they have left the trash; see {} for older copies",
                "snapshot list"
            ),
            TrashGap::Unknown => advice!(
                "warning: the cluster cannot report files that have left the trash until an \
                 administrator runs {}",
                "upgrade finalize"
            ),
        })
    }

    /// Describes the result in one line.
    ///
    /// # Errors
    /// The restoration is incomplete, or restored nothing.
    pub fn summary(self, prefix: &NameBytes) -> Result<String, Failure> {
        let Restoration {
            files,
            directories,
            bytes,
            blocked,
            newer,
            changed,
            gap: _,
            failed,
            first_error,
            stopped,
            earlier,
        } = self;
        let newer = newer.len() as u64;
        let changed = changed.len() as u64;

        let mut text = format!("restored {} ({})", count(files, "file", "files"), ByteCount(bytes));
        if directories > 0 {
            text += &format!(" and {}", count(directories, "directory", "directories"));
        }
        if blocked > 0 {
            text += &format!("; skipped {} (name in use)", count(blocked, "file", "files"));
        }
        if newer > 0 {
            text +=
                &format!("; skipped {} (written after that time)", count(newer, "file", "files"));
        }
        if changed > 0 {
            let files = count(changed, "file", "files");
            text += &format!("; skipped {files} (changed in place or new)");
        }

        check_complete(&text, "restored", failed, first_error, stopped)?;
        if files + directories > 0 {
            return Ok(text);
        }

        // Nothing was restored, so explain why.
        if blocked > 0 {
            return Err(Failure::already_exists(text)
                .hint(advice!("restore individual files under other names with {:#}", "--to")));
        }
        if newer + changed > 0 {
            return Err(Failure::not_found(text)
                .hint(advice!("{} shows what can be restored", "list --deleted")));
        }

        let subject = if earlier.is_empty() {
            "no deleted file"
        } else {
            "no file that was deleted in this period"
        };
        Err(Failure::not_found(format_args!("{subject} has a name that begins with {prefix:?}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::trash::EarlierOperation;
    use crate::failure::FailureKind;
    use crate::files::error::ClientError;
    use std::time::Duration;

    #[test]
    fn earlier_operations_are_listed_with_their_age() {
        // An operation that removed `items` names 250 seconds ago.
        let operation = |items| EarlierOperation { age: Duration::from_secs(250), items };
        assert_eq!(Restoration::default().earlier_operations(), None);

        // A long list is truncated, and has two extra lines: the heading and "and more".
        let many: Vec<EarlierOperation> = (1..50).map(operation).collect();
        let text = Restoration { earlier: many.clone(), ..Restoration::default() }
            .earlier_operations()
            .unwrap();
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(
            (lines[2], lines.len()),
            ("  4 min 10 s ago: 2 names removed", EARLIER_SHOWN_MAX + 2)
        );

        // If nothing was restored but older deletions exist, the error points to the time range.
        let too_recent = Restoration { earlier: many, ..Restoration::default() }
            .summary(&"a/".into())
            .unwrap_err();
        assert!(
            too_recent.kind == FailureKind::NotFound
                && too_recent.message.contains("in this period"),
            "{too_recent}"
        );
    }

    #[test]
    fn the_exit_code_says_whether_all_is_restored() {
        let two_restored = || Restoration { files: 2, bytes: 2048, ..Restoration::default() };
        assert_eq!(two_restored().summary(&"a/".into()).unwrap(), "restored 2 files (2 KiB)");

        let only_directory =
            Restoration { directories: 1, ..Restoration::default() }.summary(&"a/".into()).unwrap();
        assert_eq!(only_directory, "restored 0 files (0 B) and 1 directory");

        // Files whose names are in use (`blocked`) are an error only if nothing else was restored.
        let some_blocked =
            Restoration { blocked: 3, ..two_restored() }.summary(&"a/".into()).unwrap();
        assert_eq!(some_blocked, "restored 2 files (2 KiB); skipped 3 files (name in use)");
        let all_blocked =
            Restoration { blocked: 1, ..Restoration::default() }.summary(&"a/".into()).unwrap_err();
        assert_eq!(all_blocked.kind, FailureKind::AlreadyExists);

        // A restore also fails if a file failed, nothing matched, or an error stopped it early.
        assert_eq!(
            Restoration { failed: 1, ..two_restored() }.summary(&"a/".into()).unwrap_err().kind,
            FailureKind::Other
        );
        assert_eq!(
            Restoration::default().summary(&"a/".into()).unwrap_err().kind,
            FailureKind::NotFound
        );

        let failure = Restoration { stopped: Some(ClientError::NoSeeds), ..two_restored() }
            .summary(&"a/".into())
            .unwrap_err();
        assert!(
            failure.message.starts_with("restored 2 files (2 KiB), then stopped: "),
            "{failure}"
        );
    }
}
