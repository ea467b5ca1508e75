//! Creates the target's directories, restricts them, and sets their attributes last.

use super::Run;
use crate::Transfer;
use crate::entry::EntryAttributes;
use crate::observer::{Event, Outcome};
use crate::plan::DirectoryStep;
use crate::side::{ReadyDirectory, Side};
use dfs_client::ParentCheck;
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::local_file::{blocking, sync_directory};
use dfs_core::model::EntryKind;
use dfs_core::types::name::NameBytes;
use dfs_core::wire::metadata::FileType;
use std::io;

impl Run<'_> {
    /// Fails if a directory above `path` has failed, because that may be more open than its source.
    pub(super) fn check_ancestors(&self, path: &NameBytes) -> Result<(), Failure> {
        let failed = self.failed.borrow();
        let mut ends = (0..path.len()).filter(|end| *end == 0 || path[end - 1] == b'/');
        let failure = ends.find_map(|end| failed.get(&NameBytes::from(&path[..end])));
        failure.cloned().map_or(Ok(()), Err)
    }

    /// Closes an existing directory to the users whom its source keeps out.
    pub(super) async fn restrict(
        &self,
        path: NameBytes,
        interim: EntryAttributes,
    ) -> Result<(), Failure> {
        let Transfer { world, target, .. } = self.transfer;
        if self.changes_target()
            && let Err(failure) = target
                .set_attributes(world, &path, FileType::Regular, interim, &self.preservation)
                .await
        {
            self.failed.borrow_mut().insert(path.clone(), failure.clone());
            return self.record(&path, Err(failure));
        }
        Ok(())
    }

    /// Creates a directory in the target, and reports the result.
    pub(super) async fn make_directory(
        &self,
        path: NameBytes,
        attributes: EntryAttributes,
    ) -> Result<(), Failure> {
        let Transfer { world, target, options, .. } = self.transfer;
        // A directory without attributes exists only to hold files. A cluster creates it with them.
        let is_implicit = !options.is_mirror() && attributes == EntryAttributes::default();
        if is_implicit && matches!(target, Side::Cluster(_)) {
            self.updates.implicit_directories.insert(path);
            return Ok(());
        }

        let make = async || {
            self.check_ancestors(&path)?;
            // Make sure that the parent is writable. The root, whose path is empty, has no parent.
            if options.is_mirror() && !path.is_empty() {
                target.prepare(world, &path, options.is_mirror()).await?;
            }

            let check = match target {
                Side::Cluster(to) => {
                    self.updates.implicit_directories.check_parent(to, &path).await?
                }
                Side::Local(_) => ParentCheck::Nothing,
            };
            target.make_directory(world, &path, check, &attributes, &self.preservation).await
        };
        let mut result =
            if self.changes_target() { make().await } else { Ok(ReadyDirectory::default()) };

        // If a file is in the way and may be replaced, delete it and retry.
        if let Side::Cluster(to) = target
            && result.as_ref().is_err_and(|failure| failure.kind == FailureKind::AlreadyExists)
            && self.transfer.remove_obstacles(to, &to.name(&path)?, EntryKind::Directory).await
        {
            result = make().await;
        }

        // A mirror cannot continue without its root.
        if path.is_empty() && options.is_mirror() {
            result.clone()?;
        }

        match &result {
            Ok(ReadyDirectory { remaining, omissions }) => {
                self.changed.borrow_mut().insert(path.clone());
                self.created.borrow_mut().insert(path.clone(), remaining.clone());
                self.transfer.observer.report(Event::Omitted(*omissions));
            }
            Err(failure) => drop(self.failed.borrow_mut().insert(path.clone(), failure.clone())),
        }

        if is_implicit && !path.is_empty() {
            return Ok(());
        }
        self.record(&path, result.map(|_| Outcome::Created))
    }

    /// Makes the names in a local directory durable, unless it is gone.
    pub(super) async fn sync(&self, path: NameBytes) -> Result<(), Failure> {
        let Side::Local(local) = self.transfer.target else { return Ok(()) };

        let directory = local.path(&path);
        match blocking(self.transfer.world, move || sync_directory(&directory)).await? {
            Err(cause) if cause.kind() != io::ErrorKind::NotFound => {
                self.record(&path, Err(Failure::local_file("write", &local.path(&path), &cause)))
            }
            _ => Ok(()),
        }
    }

    /// Sets a directory's attributes after all of its entries are done.
    pub(super) async fn finish(&self, step: DirectoryStep) -> Result<(), Failure> {
        let DirectoryStep { path, attributes, differs } = step;
        let Transfer { world, target, .. } = self.transfer;
        self.updates.implicit_directories.remove(&path);
        let attributes = self.created.borrow_mut().remove(&path).unwrap_or(attributes);

        // `differs` means that the scan found other attributes. `has_changed` means that this run
        // created the directory or changed its entries, and thus its mtime.
        let has_changed = self.changed.borrow_mut().remove(&path);

        // Skip a directory that could not be created.
        if self.failed.borrow_mut().remove(&path).is_some() {
            return Ok(());
        }

        if (differs || has_changed)
            && self.changes_target()
            && let Err(failure) = target
                .set_attributes(world, &path, FileType::Regular, attributes, &self.preservation)
                .await
        {
            return self.record(&path, Err(failure));
        }

        // Report the directory only if nothing but its own attributes changed.
        if differs && !has_changed { self.record(&path, Ok(Outcome::Updated)) } else { Ok(()) }
    }
}
