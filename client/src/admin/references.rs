//! Lists the [references](ReferenceKind) other than named files, and changes the number of copies of all references.

use crate::files::error::{ClientError, Subject};
use crate::files::tree::Tree;
use dfs_core::id::{BlobNumber, GroupIndex};
use dfs_core::limit::CHANGES_IN_FLIGHT_MAX;
use dfs_core::name::FileName;
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{
    BucketRefusal, GroupPage, KeptBlob, ListKeptBlobs, ListReferences, ListedReference, LocateOpenBlob,
    ReferenceCursor, ReferenceId, ReferenceKind, ReferenceNames, SetReferenceCopies,
};
use dfs_transport::lock::Mutex;
use futures_util::{TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Lists references, one kind after the other. It is not a snapshot: a reference whose kind changes meanwhile may be missing.
#[derive(Debug)]
pub struct ReferenceListing {
    tree: Tree,
    names: ReferenceNames,
    /// The kinds that remain to be listed.
    kinds: VecDeque<ReferenceKind>,
    after: Option<ReferenceCursor>,
    page: VecDeque<ListedReference>,
    /// The references of displaced bytes listed so far; one can appear on several pages. They exist only for changes of the last minutes.
    displaced: BTreeSet<ReferenceId>,
    is_unsupported: bool,
}

impl ReferenceListing {
    /// Leaves out the kinds for which `is_wanted` returns false.
    #[must_use]
    pub fn only(mut self, is_wanted: impl Fn(ReferenceKind) -> bool) -> ReferenceListing {
        self.kinds.retain(|kind| is_wanted(*kind));
        self
    }

    /// Returns the next reference, or `None` after the last one. A caller who may not list the names gets none.
    ///
    /// # Errors
    /// The cluster does not respond.
    pub async fn next(&mut self) -> Result<Option<ListedReference>, ClientError> {
        while self.page.is_empty()
            && let Some(&kind) = self.kinds.front()
        {
            let request = ListReferences { kind, names: self.names.clone(), after: self.after.clone() };
            let mut page = match self.tree.client.leader.ask(&request, Subject::Cluster).await {
                Err(ClientError::Refused(refusal @ (Refusal::UnknownMethod | Refusal::AccessDenied { .. }))) => {
                    self.is_unsupported = refusal == Refusal::UnknownMethod;
                    self.kinds.clear();
                    break;
                }
                page => page?,
            };
            if page.next.is_none() {
                self.kinds.pop_front();
            } else if page.next == self.after {
                return Err(ClientError::InvalidReply("a page of keepers does not follow the previous one"));
            }
            page.references
                .retain(|listed| kind != ReferenceKind::Displaced || self.displaced.insert(listed.reference.id));
            (self.after, self.page) = (page.next, page.references.into());
        }
        Ok(self.page.pop_front())
    }

    /// Returns true if the listing has ended because the leader runs release 0.1.0, which cannot list references.
    #[must_use]
    pub fn is_unsupported(&self) -> bool {
        self.is_unsupported
    }
}

/// Why a reference's number of copies was not changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeptCopies {
    /// It is a locked version, which never gets fewer.
    Locked,
    /// The cluster is at format level 1.
    LevelTooLow,
    /// The caller lacks the right `manage` where it was.
    Denied,
    /// It is an open upload or a held file.
    InUse,
    /// It is in a snapshot, and the caller is no administrator.
    InSnapshot,
}

/// The result of [`Tree::inherit_replication`] and [`Tree::apply_replication`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AppliedReplication {
    /// Number of references of each kind that have the number of copies now.
    pub changed: BTreeMap<ReferenceKind, u64>,
    /// Number of references that still have a different number of copies, by kind and reason.
    pub unchanged: BTreeMap<(ReferenceKind, KeptCopies), u64>,
    /// True if only files with a name were reached. See [`ReferenceListing::is_unsupported`].
    pub is_partial: bool,
}

impl AppliedReplication {
    /// Counts the result of one change. `differs` is false if the reference is known to have the right number already.
    fn add(&mut self, kind: ReferenceKind, differs: bool, result: Result<(), ClientError>) -> Result<(), ClientError> {
        let reason = match result {
            Ok(()) => None,
            Err(ClientError::NotFound { .. } | ClientError::Refused(Refusal::NotFound)) => return Ok(()),
            Err(ClientError::Refused(Refusal::Bucket(BucketRefusal::Locked))) => Some(KeptCopies::Locked),
            Err(ClientError::Refused(Refusal::LevelTooLow { .. })) => differs.then_some(KeptCopies::LevelTooLow),
            Err(ClientError::Refused(Refusal::AccessDenied { .. })) if kind != ReferenceKind::File => {
                differs.then_some(KeptCopies::Denied)
            }
            Err(ClientError::Refused(Refusal::NotPermitted)) if kind == ReferenceKind::Snapshot => {
                differs.then_some(KeptCopies::InSnapshot)
            }
            Err(error) => return Err(error),
        };
        match reason {
            None => *self.changed.entry(kind).or_default() += 1,
            Some(reason) => *self.unchanged.entry((kind, reason)).or_default() += 1,
        }
        Ok(())
    }
}

impl Tree {
    /// Lists all references with these names, except the files that [`Tree::list`] lists.
    #[must_use]
    pub fn references(&self, names: ReferenceNames) -> ReferenceListing {
        ReferenceListing {
            tree: self.clone(),
            names,
            kinds: ReferenceKind::ALL.into_iter().filter(|kind| *kind != ReferenceKind::File).collect(),
            after: None,
            page: VecDeque::new(),
            displaced: BTreeSet::new(),
            is_unsupported: false,
        }
    }

    /// Returns all blobs of a reference, or `None` if it is gone.
    pub async fn kept_blobs(&self, listed: &ListedReference) -> Result<Option<Vec<KeptBlob>>, ClientError> {
        if let Some(blob) = listed.blob {
            return Ok(Some(vec![blob]));
        }
        let (mut request, mut blobs) = (ListKeptBlobs { reference: listed.reference.id, after: None }, Vec::new());
        loop {
            let page = match self.client.leader.ask(&request, Subject::Cluster).await {
                Err(ClientError::Refused(Refusal::NotFound)) => return Ok(None),
                page => page?,
            };
            blobs.extend(page.blobs);
            match page.next {
                None => return Ok(Some(blobs)),
                next if next > request.after => request.after = next,
                _ => return Err(ClientError::InvalidReply("a page of blobs does not follow the previous one")),
            }
        }
    }

    /// Like [`Tree::locate_page`] for an open upload.
    pub(crate) async fn locate_open(&self, blob: BlobNumber, first: GroupIndex) -> Result<GroupPage, ClientError> {
        self.client.leader.ask(&LocateOpenBlob { blob, first }, Subject::Cluster).await
    }

    /// Gives everything below a directory the number of copies that it inherits: files, older versions, parts and the trash.
    /// `expected` is the number of the directory. Calls `done` for each file. Can be repeated after an error.
    pub async fn inherit_replication(
        &self,
        directory: &FileName,
        expected: u8,
        done: impl Fn(),
    ) -> Result<AppliedReplication, ClientError> {
        let files = stream::try_unfold(self.list(directory.prefix()), async |mut listing| {
            Ok(listing.next().await?.map(|file| (file.name, listing)))
        });
        let applied = Mutex::new(AppliedReplication::default());
        let inherit = async |name: FileName| {
            let result = self.set_replication(name, None).await.map(|_| done());
            applied.lock().add(ReferenceKind::File, true, result)
        };
        files.try_for_each_concurrent(CHANGES_IN_FLIGHT_MAX, inherit).await?;
        // Files come first, because one that is replaced meanwhile becomes another kind of reference.
        let names = ReferenceNames { prefix: directory.prefix(), is_whole: false };
        self.set_reference_copies(names, None, Some(expected), &applied).await
    }

    /// Changes the number of copies of the older versions, the parts and the trash of one name. With `None` it is inherited.
    /// `expected` is the resulting number, if it is known.
    pub async fn apply_replication(
        &self,
        name: &FileName,
        copies: Option<u8>,
        expected: Option<u8>,
    ) -> Result<AppliedReplication, ClientError> {
        let names = ReferenceNames { prefix: name.into(), is_whole: true };
        self.set_reference_copies(names, copies, expected, &Mutex::default()).await
    }

    async fn set_reference_copies(
        &self,
        names: ReferenceNames,
        copies: Option<u8>,
        expected: Option<u8>,
        applied: &Mutex<AppliedReplication>,
    ) -> Result<AppliedReplication, ClientError> {
        // Displaced bytes have the copies of their file.
        let mut listing = self.references(names).only(|kind| kind != ReferenceKind::Displaced);
        let references = stream::try_unfold(&mut listing, async |listing| Ok(listing.next().await?.zip(Some(listing))));
        let set = async |listed: ListedReference| {
            let (kind, differs) = (listed.reference.role.kind(), expected != Some(listed.copies));
            if kind.follows_replication() {
                let result = self
                    .ask_once(SetReferenceCopies { reference: listed.reference.id, copies }, Subject::Cluster)
                    .await;
                return applied.lock().add(kind, differs, result.map(drop));
            }
            if differs {
                *applied.lock().unchanged.entry((kind, KeptCopies::InUse)).or_default() += 1;
            }
            Ok(())
        };
        references.try_for_each_concurrent(CHANGES_IN_FLIGHT_MAX, set).await?;
        Ok(AppliedReplication { is_partial: listing.is_unsupported(), ..applied.lock().clone() })
    }
}
