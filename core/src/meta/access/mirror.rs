//! Answers the queries of mirrors.

use super::Access;
use crate::meta::cluster::query;
use crate::meta::inode::past_file::PastFile;
use crate::meta::inode::past_view::{PastView, Snapshot};
use crate::meta::snapshot::root;
use crate::meta::state::{ROOTS, SNAPSHOTS};
use crate::meta::table::MetadataError;
use crate::meta::tree::object;
use crate::model::{FileTarget, MirrorSource, Right};
use crate::refusal::Refusal;
use crate::wire::metadata::{MirrorStatus, ShowMirror, TraceInode, TracedInode};

impl Access<'_> {
    /// Returns the role of a directory.
    ///
    /// # Errors
    /// The caller may not list the directory.
    pub fn show_mirror(&self, request: &ShowMirror) -> Result<MirrorStatus, MetadataError> {
        self.require(&request.directory, Right::List)?;
        let root = root::directory(self.view, &request.directory)?;
        let cluster = query::cluster(self.view)?.ok_or(Refusal::Unavailable)?.0.id;
        let mirror = ROOTS.get(self.view, root)?.and_then(|record| record.mirror);
        Ok(MirrorStatus { place: MirrorSource { cluster, root }, mirror })
    }

    /// Returns where a snapshot has an inode, or `None` if it lacks it.
    ///
    /// # Errors
    /// The snapshot does not exist, or the caller may not list and read all of it.
    pub fn trace_inode(&self, TraceInode { revision }: TraceInode) -> Result<Option<TracedInode>, MetadataError> {
        let root = SNAPSHOTS.get(self.view, revision.commit)?.ok_or(Refusal::NotFound)?.root;
        self.require(&FileTarget::Inode(root), Right::List | Right::Read)?;
        let (snapshot, id) = (Snapshot { root, number: revision.commit }, revision.inode.original());
        // The view of a snapshot also has the directories above its root.
        let is_above = id != root && PastView::new(self.view, snapshot).leads_to_root(id)?;
        let Some(file) = PastFile::read(self.view, snapshot, id)?.filter(|_| !is_above) else { return Ok(None) };
        let (name, version) = (file.name_below_root(self.view)?, file.record.version());
        let digests = version.map(|version| object::digests_of(id, version));
        Ok(Some(TracedInode { name, commit: version.map(|version| version.commit), digests }))
    }
}
