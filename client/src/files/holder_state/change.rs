//! Describes the requests that change names and inodes, for their sender's cache and queue.
//!
//! A change without a description is only slower: the leader recalls its author's leases like
//! anybody else's. But it must not depend on a deferred change.

use dfs_core::wire::Request;
use dfs_core::wire::metadata::{
    Change, ChangeResult, Commit, CommitTarget, DeleteFile, ExchangeNames, FilePath, FileTarget,
    MakeDirectory, MakeLink, MoveName, Once, RemoveDirectory, RequestKey, SetAttributes,
    SetReplication, TouchFiles, UploadedBytes,
};

/// A request that changes names or inodes.
pub(crate) trait TreeChange: Request {
    fn describe(&self) -> ChangeDescription;

    /// Converts the result that this request gets in a batch.
    fn reply_from(_result: ChangeResult) -> Option<Self::Reply> {
        None
    }
}

/// What a [`TreeChange`] affects, whatever its type.
#[derive(Debug)]
pub(crate) struct ChangeDescription {
    pub key: RequestKey,
    pub targets: Vec<FileTarget>,
    /// The number of leading targets that get another name.
    pub moved_count: usize,
    /// The request as part of a batch, if it can be.
    pub change: Option<Change<UploadedBytes>>,
}

impl ChangeDescription {
    fn new(
        key: RequestKey,
        targets: Vec<FileTarget>,
        change: Option<Change<UploadedBytes>>,
    ) -> ChangeDescription {
        ChangeDescription { key, targets, moved_count: 0, change }
    }
}

fn name(path: &FilePath) -> FileTarget {
    FileTarget::Path(path.clone())
}

impl TreeChange for Once<Commit> {
    fn describe(&self) -> ChangeDescription {
        let targets = match &self.request.target {
            CommitTarget::Path(path, _) => vec![name(path)],
            CommitTarget::Inode(inode) => vec![FileTarget::Inode(*inode)],
            CommitTarget::Nameless(..) | CommitTarget::Object(_) | CommitTarget::Part(_) => {
                Vec::new()
            }
        };
        let change = Change::Commit(Box::new(self.request.clone()));
        ChangeDescription::new(self.key, targets, Some(change))
    }

    fn reply_from(result: ChangeResult) -> Option<Self::Reply> {
        if let ChangeResult::Commit(reply) = result { Some(reply) } else { None }
    }
}

impl TreeChange for Once<MakeDirectory> {
    fn describe(&self) -> ChangeDescription {
        let targets = vec![name(&self.request.path)];
        let change = Change::MakeDirectory { request: self.request.clone(), id: None };
        ChangeDescription::new(self.key, targets, Some(change))
    }

    fn reply_from(result: ChangeResult) -> Option<Self::Reply> {
        if let ChangeResult::MakeDirectory(reply) = result { Some(reply) } else { None }
    }
}

impl TreeChange for Once<DeleteFile> {
    fn describe(&self) -> ChangeDescription {
        let targets = vec![name(&self.request.path)];
        let change = Change::DeleteFile(self.request.clone());
        ChangeDescription::new(self.key, targets, Some(change))
    }

    fn reply_from(result: ChangeResult) -> Option<Self::Reply> {
        if let ChangeResult::DeleteFile(reply) = result { Some(reply) } else { None }
    }
}

impl TreeChange for Once<RemoveDirectory> {
    fn describe(&self) -> ChangeDescription {
        let targets = vec![name(&self.request.path)];
        let change = Change::RemoveDirectory(self.request.clone());
        ChangeDescription::new(self.key, targets, Some(change))
    }

    fn reply_from(result: ChangeResult) -> Option<Self::Reply> {
        (result == ChangeResult::RemoveDirectory).then_some(())
    }
}

impl TreeChange for Once<MoveName> {
    fn describe(&self) -> ChangeDescription {
        let targets = vec![name(&self.request.from), name(&self.request.to)];
        let change = Change::MoveName(self.request.clone());
        ChangeDescription {
            moved_count: 1,
            ..ChangeDescription::new(self.key, targets, Some(change))
        }
    }

    fn reply_from(result: ChangeResult) -> Option<Self::Reply> {
        if let ChangeResult::MoveName(reply) = result { Some(reply) } else { None }
    }
}

impl TreeChange for Once<SetAttributes> {
    fn describe(&self) -> ChangeDescription {
        let targets = vec![self.request.target.clone()];
        let change = Change::SetAttributes(self.request.clone());
        ChangeDescription::new(self.key, targets, Some(change))
    }

    fn reply_from(result: ChangeResult) -> Option<Self::Reply> {
        if let ChangeResult::SetAttributes(reply) = result { Some(reply) } else { None }
    }
}

impl TreeChange for Once<TouchFiles> {
    fn describe(&self) -> ChangeDescription {
        let targets = self.request.files.iter().map(|file| FileTarget::Inode(file.inode)).collect();
        ChangeDescription::new(self.key, targets, None)
    }
}

impl TreeChange for Once<SetReplication> {
    fn describe(&self) -> ChangeDescription {
        let targets = vec![self.request.target.clone()];
        ChangeDescription::new(self.key, targets, None)
    }
}

impl TreeChange for Once<MakeLink> {
    fn describe(&self) -> ChangeDescription {
        let targets = vec![FileTarget::Inode(self.request.inode), name(&self.request.path)];
        ChangeDescription::new(self.key, targets, None)
    }
}

impl TreeChange for Once<ExchangeNames> {
    fn describe(&self) -> ChangeDescription {
        let targets = self.request.paths.iter().map(name).collect();
        ChangeDescription { moved_count: 2, ..ChangeDescription::new(self.key, targets, None) }
    }
}
