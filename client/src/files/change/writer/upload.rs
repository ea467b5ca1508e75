//! Writes the bytes of a source: as a new file, at the end of a file, or over a range of a file.

use super::{FileChange, PinnedParent};
use crate::files::commit::{Preserve, Replace, StagedUpload};
use crate::files::error::ClientError;
use crate::files::source::Source;
use crate::files::source::sparse::SparseLayout;
use crate::files::transfer::upload::Stager;
use crate::files::tree::Tree;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::range::FileSpan;
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{
    AttributeChange, Commit, CommitMode, CommitTarget, EditedRange, Expect, FileAttributes,
    FileInfo, FilePath, FileTarget, NewInode, NewObject,
};

/// The name of a new file, with the commit's precondition for that name.
#[derive(Debug)]
pub(super) struct ExpectedName<'a> {
    tree: &'a Tree,
    pub(super) path: FilePath,
    pub(super) replace: Replace,
    /// For [`Replace::Unchanged`]: the revision (or absence) observed when the write began.
    precondition: Option<Expect>,
    /// The directory that must still be in place after the upload, if any.
    parent: Option<PinnedParent>,
}

impl<'a> ExpectedName<'a> {
    pub(super) fn new(tree: &'a Tree, path: FilePath, replace: Replace) -> ExpectedName<'a> {
        ExpectedName { tree, path, replace, precondition: None, parent: None }
    }

    /// Returns the commit's precondition. The first call may have to look up the name.
    pub(super) async fn expect(&mut self) -> Result<Expect, ClientError> {
        Ok(match (self.replace, self.precondition) {
            (Replace::Never, _) => Expect::Absent,
            (Replace::Any | Replace::Append, _) => Expect::Any,
            (Replace::Unchanged, Some(precondition)) => precondition,
            (Replace::Unchanged, None) => *self.precondition.insert(self.look_up().await?),
        })
    }

    /// Handles a conflict. The write continues only if the name has become free.
    pub(super) async fn rebase(&mut self, conflict: ClientError) -> Result<(), ClientError> {
        match self.precondition {
            // Only `Replace::Unchanged` has a precondition that can be updated.
            None => Err(conflict),
            // The file to replace was deleted meanwhile, so create the file instead.
            Some(Expect::Revision(_)) if self.look_up().await? == Expect::Absent => {
                self.precondition = Some(Expect::Absent);
                Ok(())
            }
            Some(_) => Err(ClientError::Replaced { name: self.path.name.clone() }),
        }
    }

    /// Returns the precondition that matches the name's current state.
    async fn look_up(&self) -> Result<Expect, ClientError> {
        match self.tree.stat(FileTarget::Path(self.path.clone())).await {
            Err(ClientError::NotFound { .. }) => Ok(Expect::Absent),
            result => Ok(Expect::Revision(result?.revision())),
        }
    }
}

/// Where the bytes of a source go.
#[derive(Debug)]
pub(crate) struct Destination<'a>(Place<'a>);

/// The kinds of [`Destination`]. Its constructors describe them.
#[derive(Debug)]
enum Place<'a> {
    Name(ExpectedName<'a>, NewInode, Preserve),
    Object(Box<NewObject>, FileAttributes, Option<(&'a Tree, PinnedParent)>),
    Range { file: &'a FileInfo, offset: u64, modified: FileTime },
}

impl<'a> Destination<'a> {
    /// A new file with the name `path`, or the end of the file with that name.
    pub(crate) fn name(
        tree: &'a Tree,
        path: FilePath,
        parent: Option<PinnedParent>,
        replace: Replace,
        new: NewInode,
        preserve: Preserve,
    ) -> Destination<'a> {
        let name = ExpectedName { parent, ..ExpectedName::new(tree, path, replace) };
        Destination(Place::Name(name, new, preserve))
    }

    /// A new object with the times, the permissions and the owner in `attributes`.
    pub(crate) fn object(
        tree: &'a Tree,
        object: NewObject,
        parent: Option<PinnedParent>,
        attributes: FileAttributes,
    ) -> Destination<'a> {
        Destination(Place::Object(
            Box::new(object),
            attributes,
            parent.map(|parent| (tree, parent)),
        ))
    }

    /// A range that starts at `offset` in this revision of an existing file.
    pub(crate) fn range(file: &'a FileInfo, offset: u64, modified: FileTime) -> Destination<'a> {
        Destination(Place::Range { file, offset, modified })
    }

    /// Returns true if the destination is a range of an existing file.
    pub(crate) fn overwrites(&self) -> bool {
        matches!(self.0, Place::Range { .. })
    }
}

/// A change that uploads a source. The source can be read only once.
pub(crate) struct SourceUpload<'a, S> {
    stager: Stager<'a, S>,
    /// The file offsets of the source's bytes, if the source skips its holes.
    layout: Option<SparseLayout>,
    destination: Place<'a>,
    /// The finished upload, which later attempts reuse.
    staged: Option<StagedUpload>,
}

impl<'a, S: Source> SourceUpload<'a, S> {
    pub(crate) fn new(
        stager: Stager<'a, S>,
        layout: Option<SparseLayout>,
        Destination(destination): Destination<'a>,
    ) -> SourceUpload<'a, S> {
        SourceUpload { stager, layout, destination, staged: None }
    }

    /// Reports the final progress, or aborts the upload if `error` rules out resuming it.
    pub(crate) async fn finish(self, error: Option<&ClientError>) {
        self.stager.finish(error).await;
    }
}

impl<S: Source> FileChange for SourceUpload<'_, S> {
    type Error = ClientError;

    fn error(error: ClientError) -> ClientError {
        error
    }

    /// Plans the commit as if the source were empty. `stage` adds the size once it is known.
    async fn plan(&mut self) -> Result<Commit<()>, ClientError> {
        Ok(match &mut self.destination {
            Place::Name(name, new, preserve) => {
                let whole = Commit::whole(
                    CommitTarget::Path(name.path.clone(), *new),
                    name.expect().await?,
                    0,
                );
                match name.replace {
                    Replace::Append => Commit { mode: CommitMode::Append, ..whole },
                    Replace::Never | Replace::Unchanged | Replace::Any => {
                        Commit { attributes: preserve.change(new.attributes), ..whole }
                    }
                }
            }
            Place::Object(object, FileAttributes { modified, accessed, mode, owner, .. }, _) => {
                Commit {
                    attributes: AttributeChange {
                        modified: Some(*modified),
                        accessed: *accessed,
                        mode: *mode,
                        owner: *owner,
                        clears_set_id: false,
                    },
                    ..Commit::whole(CommitTarget::Object(object.clone()), Expect::Any, 0)
                }
            }
            Place::Range { file, .. } => {
                let whole = Commit::whole(
                    CommitTarget::Inode(file.inode),
                    Expect::Revision(file.revision()),
                    0,
                );
                Commit { mode: CommitMode::InPlace, size: file.size, ..whole }
            }
        })
    }

    /// Uploads the source unless an earlier attempt did, and adds its ranges and size to `commit`.
    async fn stage(&mut self, commit: &mut Commit<()>) -> Result<StagedUpload, ClientError> {
        let staged = match self.staged.clone() {
            Some(staged) => staged,
            None => {
                let staged = self.staged.insert(self.stager.stage().await?).clone();
                if let Place::Name(ExpectedName { tree, parent: Some(parent), .. }, ..)
                | Place::Object(_, _, Some((tree, parent))) = &self.destination
                {
                    Box::pin(parent.check(tree)).await?;
                }
                staged
            }
        };

        // Complete the commit with the ranges and the size of the upload.
        let (offset, modified) = match self.destination {
            Place::Name(_, new, _) => (0, new.attributes.modified),
            Place::Object(_, attributes, _) => (0, attributes.modified),
            Place::Range { offset, modified, .. } => (offset, modified),
        };
        if let Some(layout) = &self.layout {
            layout.describe(self.stager.client, &staged, commit).await?;
        } else if staged.size() > 0 {
            let end = offset
                .checked_add(staged.size())
                .ok_or(ClientError::Refused(Refusal::FileTooLarge))?;
            commit.ranges = vec![EditedRange::uploaded(FileSpan::from(offset..end))];
            commit.size = commit.size.max(end);
            commit.attributes.modified = Some(modified);
        }

        // Clear the set-ID bits of an edited file, as an unprivileged write does.
        commit.attributes.clears_set_id = commit.mode != CommitMode::Replace && staged.size() > 0;

        Ok(staged)
    }

    /// Forgets the unusable upload. Fails with `cause` unless the source is still in memory.
    fn discard_upload(&mut self, cause: ClientError) -> Result<(), ClientError> {
        self.staged = None;
        self.stager.can_stage_again().ok_or(cause)
    }

    /// Handles a conflicting write. Only a write to a name that has become free can continue.
    async fn rebase(&mut self, conflict: ClientError) -> Result<(), ClientError> {
        match &mut self.destination {
            Place::Name(name, ..) => name.rebase(conflict).await,
            Place::Object(..) => Err(conflict),
            Place::Range { file, .. } => Err(ClientError::Replaced { name: file.name.clone() }),
        }
    }
}
