//! Moves directories back or recreates them, and protects their entries meanwhile.

use super::{CLOSED_MODE, RollbackRun, join, relative_to};
use crate::admin::former_access::{
    PinnedDirectories, admits_more, check_grants, check_substitute, recreate_directory,
    restore_facts,
};
use crate::files::error::{ClientError, ErrorKind};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::name::FileName;
use dfs_core::wire::metadata::{
    ACCESS_ACL, Difference, DifferenceKind, DirectoryInfo, ListEntry, MoveName,
};

impl RollbackRun {
    /// Gives renamed directories their old names, if these are free. Returns true if any moved.
    pub(super) async fn move_back(
        &mut self,
        differences: &[Difference],
        part: &[u8],
    ) -> Result<bool, ClientError> {
        let mut has_moved = false;

        // Move children before their parents, so that the remaining paths stay valid.
        for Difference { name, kind, inode } in differences.iter().rev() {
            let DifferenceKind::Renamed(old_name) = kind else { continue };
            // Skip renames that leave or enter `part`, the path being restored. Also skip files,
            // whose names have no trailing slash.
            let Some(from) = relative_to(name.without_slash(), part) else { continue };
            let Some(to) = relative_to(old_name.without_slash(), part) else { continue };
            if !name.ends_with(b"/") || from == to {
                continue;
            }

            let source = FileName::new(join(&self.live_root, from))?;
            let target = FileName::new(join(&self.live_root, to))?;
            let result = match Box::pin(self.restore_parents(to)).await {
                Ok(()) => {
                    let request = MoveName {
                        from: source.into(),
                        to: self.pins.resolve(&target).path,
                        replaces: false,
                        expected: Some(*inode),
                    };
                    self.tree.rename(request).await
                }
                Err(error) => Err(error),
            };
            match result {
                Ok(_) => has_moved = true,
                Err(error) if error.kind() == ErrorKind::Unavailable => return Err(error),
                // A directory that cannot move back is restored entry by entry instead.
                Err(_) => {}
            }
        }

        Ok(has_moved)
    }

    /// Reports the settings of `past`. They belong to its inode, so the directory at `path` lacks
    /// them.
    pub(super) fn report_settings(&mut self, path: &[u8], past: &DirectoryInfo) {
        if !past.past_settings.is_empty() {
            self.report.missing_settings.insert(path.into(), past.past_settings.to_vec());
        }
    }

    /// Recreates the missing directories between the snapshot's root and `name`.
    ///
    /// Existing ones stay as they are. Fails if one of them is not safe for the past entries.
    /// Afterwards, only these directories are pinned.
    pub(super) async fn restore_parents(&mut self, name: &[u8]) -> Result<(), ClientError> {
        if self.is_copy || self.is_exact() {
            return Ok(());
        }

        self.pins = PinnedDirectories::default();

        // Both full paths end with the path within the snapshot.
        let inner_path = join(&self.part, name);
        let past_path = join(&self.past_root, name);
        let live_path = join(&self.live_root, name);

        for slash in 0..inner_path.len() {
            if inner_path[slash] != b'/' {
                continue;
            }
            let tail_bytes = inner_path.len() - slash;
            let past_name = FileName::new(&past_path[..past_path.len() - tail_bytes])?;
            let live_name = FileName::new(&live_path[..live_path.len() - tail_bytes])?;
            let Some(ListEntry::Directory(past)) = self.tree.find(past_name.clone()).await? else {
                return Err(ClientError::NotFound { target: past_name.into() });
            };

            match self.pins.resolve(&live_name).find(&self.tree).await? {
                Some(ListEntry::Directory(live)) => {
                    check_substitute(&self.tree, &live, &past).await?;
                    self.pins.pin(&live_name, &live);
                }
                Some(ListEntry::File(_)) => {
                    return Err(ClientError::Refused(Refusal::NameConflict));
                }
                None => {
                    recreate_directory(&self.tree, &live_name, &past, &mut self.pins).await?;
                    self.report_settings(live_name.as_bytes(), &past);
                }
            }
        }
        Ok(())
    }

    /// Ensures that a directory exists, and protects its entries while they are restored.
    pub(super) async fn prepare_directory(
        &mut self,
        name: &[u8],
        past: &DirectoryInfo,
        live: Option<&ListEntry>,
    ) -> Result<(), ClientError> {
        let path = join(&self.live_root, name);
        let Some(entry @ ListEntry::Directory(live)) = live else {
            return recreate_directory(&self.tree, &FileName::new(path)?, past, &mut self.pins)
                .await
                .map(drop);
        };
        if !self.is_exact() {
            check_grants(&self.tree, live, past.inode.original()).await?;
        }

        let must_stay = past.is_kept || past.attributes.mode.is_some();
        if (must_stay || live.is_kept) && !path.is_empty() {
            self.pin_directory(FileName::new(path)?, live).await?;
        }

        // Until the end, the directory has both past and live entries, and must protect both.
        if admits_more(live, past) {
            let mut interim = past.clone();
            if admits_more(past, live) {
                interim.attributes.mode = Some(CLOSED_MODE.into());
                interim.extended.0.remove(ACCESS_ACL);
            }
            restore_facts(&self.tree, entry, &ListEntry::Directory(interim)).await?;
        }
        Ok(())
    }

    /// Pins `live`. Fails unless it has `name` in its parent, which was pinned after the lookup.
    async fn pin_directory(
        &mut self,
        name: FileName,
        live: &DirectoryInfo,
    ) -> Result<(), ClientError> {
        let target = self.pins.resolve(&name);
        let entry = if live.is_kept {
            target.find(&self.tree).await?
        } else {
            // Make an implicit directory permanent. It would otherwise vanish with its last entry,
            // and come back with its parent's permissions.
            let directory = self.tree.make_directory(target.path, live.attributes.modified).await?;
            Some(ListEntry::Directory(directory))
        };

        match entry {
            Some(ListEntry::Directory(directory)) if directory.inode == live.inode => {
                self.pins.pin(&name, &directory);
                Ok(())
            }
            _ => Err(ClientError::OtherDirectory { directory: name }),
        }
    }
}
