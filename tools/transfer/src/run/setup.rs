//! Prepares a transfer: looks up the roots, derives the rules, and surveys the source.

use crate::Transfer;
use crate::entry::{EntryAttributes, Node};
use crate::exclusion::Exclusions;
use crate::observer::TreeSize;
use crate::preservation::{Direction, Fidelity, Preservation};
use crate::scan::{Role, Scan};
use crate::side::Side;
use dfs_client::failure::{Failure, FailureKind};
use dfs_transport::world::World;

/// The attributes of the two root directories of a transfer.
pub(super) struct Roots {
    /// The attributes that the target's root should get from the source.
    pub source: EntryAttributes,
    /// The current attributes of the target's root. Absent if it is missing or not scanned.
    pub target: Option<EntryAttributes>,
    /// True if a private root is copied into a cluster's top directory, which is open to all.
    pub is_opened: bool,
}

impl Transfer<'_> {
    /// Counts the files of the source. Returns `None` if they cannot be listed.
    pub async fn measure(self) -> Option<TreeSize> {
        let mut scan = self.scan_source(EntryAttributes::default(), &self.exclusions().ok()?);
        let mut size = TreeSize::default();

        loop {
            let entries = scan.next_entries(self.world).await.ok()?;
            if entries.is_empty() {
                return Some(size);
            }
            for entry in entries {
                if let Node::File(file) = entry.node {
                    size.add_file(file.size);
                }
            }
        }
    }

    /// Returns the rules for attributes. Both roots must have been looked up.
    pub(crate) fn preservation(&self) -> Preservation {
        let direction = match (self.source, self.target) {
            (Side::Local(_), _) => Direction::Upload,
            (_, Side::Local(_)) => Direction::Download(self.options.saving),
            (source, target) if source.shares_cluster_with(target) => Direction::WithinCluster,
            _ => Direction::BetweenClusters,
        };

        let fidelity = if self.options.archive { Fidelity::Archive } else { Fidelity::Plain };
        let preservation = Preservation::new(direction, fidelity);
        if self.options.is_mirror() { preservation.for_mirror() } else { preservation }
    }

    pub(super) fn exclusions(&self) -> Result<Exclusions, Failure> {
        Exclusions::new(&self.options.exclude).map_err(Failure::usage)
    }

    /// Starts a scan of the source tree. `root` holds the attributes to report for its root.
    pub(super) fn scan_source(&self, root: EntryAttributes, exclusions: &Exclusions) -> Scan {
        let role = Role::Source { prefix: self.target.prefix(), links: self.options.links };
        Scan::new(self.source, role, Some(root), exclusions)
    }

    /// Looks up the root directories. Fails if the source does not exist.
    pub(super) async fn find_roots(&self) -> Result<Roots, Failure> {
        let Transfer { source, target, options, .. } = *self;
        // Only a mirror compares with the target's tree, so only it needs the target's root.
        let find_target =
            async { if options.is_mirror() { target.find_root().await } else { Ok(None) } };
        let (source_root, target_root) = tokio::try_join!(source.find_root(), find_target)?;
        let Some(source_root) = source_root else {
            let kind = if let Side::Local(_) = source {
                FailureKind::LocalFile
            } else {
                FailureKind::NotFound
            };
            return Err(Failure::new(kind, format_args!("no such directory: {source}")));
        };

        // Copy no attributes to a cluster's top directory, which has none.
        let is_top = matches!(target, Side::Cluster(cluster) if cluster.prefix.is_empty());
        let top = EntryAttributes { is_directory: true, ..EntryAttributes::default() };
        Ok(Roots {
            is_opened: is_top && top.is_more_open_than(&source_root),
            source: if is_top { EntryAttributes::default() } else { source_root },
            target: target_root,
        })
    }
}

/// True if a tree has a file that is not excluded.
pub(super) async fn has_file(world: &World, mut scan: Scan) -> Result<bool, Failure> {
    loop {
        let entries = scan.next_entries(world).await?;
        if entries.is_empty() {
            return Ok(false);
        }
        if entries.iter().any(|entry| matches!(entry.node, Node::File(_))) {
            return Ok(true);
        }
    }
}
