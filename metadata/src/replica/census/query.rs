//! Answers from the census. None of them reads more than a few pages of groups.

use super::group::CountedGroup;
use super::survey;
use super::update::{Sign, listing, spread_goal};
use crate::blob::group_index::{FIRST, LAST, groups_in_store};
use crate::cluster::query;
use crate::inode::need::BlobNeeds;
use crate::record::{CensusRecord, NodeCopies, NodeRecord, StoreCensus};
use crate::repair::FileStatus;
use crate::state::{BLOBS, CENSUS, CLUSTER, GROUPS, STORE_CENSUS, WEAK_GROUPS};
use crate::table::{StateError, StateReader};
use dfs_core::limit::{CENSUS_PAGE_GROUPS, REPAIR_PAGE_MAX};
use dfs_core::model::NodeMode;
use dfs_core::placement::location::Domains;
use dfs_core::placement::survival::{CensusReport, ChunkClass, SpreadGoal, SpreadPage, Weakness};
use dfs_core::types::id::{GroupId, NodeId};
use dfs_core::wire::metadata::CodingSurvey;
use std::collections::{BTreeMap, BTreeSet};

/// A census, together with the metadata that it describes.
pub struct CensusView<'v> {
    state: &'v dyn StateReader,
    pub(crate) record: CensusRecord,
}

/// A store (data directory) with counted replicas.
#[derive(Clone, Copy, Debug)]
pub struct CountedStore {
    /// False if the node has replaced the store, or was removed. Its replicas are then lost.
    pub is_current: bool,
    pub counts: StoreCensus,
}

/// All stores with counted replicas, by node and generation.
pub type CountedStores = BTreeMap<(NodeId, u32), CountedStore>;

impl<'v> CensusView<'v> {
    /// Opens the census.
    ///
    /// # Errors
    /// Fails if the state cannot be read.
    pub fn open(state: &'v dyn StateReader) -> Result<CensusView<'v>, StateError> {
        let record = match CENSUS.get(state, ())? {
            Some(record) => record,
            None => CensusRecord {
                uncounted: Some(FIRST),
                goal: spread_goal(state)?,
                ..CensusRecord::default()
            },
        };
        Ok(CensusView { state, record })
    }

    /// Returns false while a recount runs. The census then proves nothing.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.record.uncounted.is_none()
    }

    /// Returns the number of data chunks that are counted.
    #[must_use]
    pub fn chunk_count(&self) -> u64 {
        self.record.chunks.values().sum()
    }

    /// Returns the byte counts of erasure coding, if the census is complete.
    #[must_use]
    pub fn survey(&self) -> Option<CodingSurvey> {
        self.is_complete().then(|| survey::from_sums(&self.record.coding))
    }

    /// Returns for each class of disks the bytes on it that belong on the other class.
    ///
    /// Returns `None` during a recount, and if the cluster has never had both classes.
    ///
    /// # Errors
    /// Fails if the state cannot be read.
    pub fn wrong_class_bytes(&self) -> Result<Option<[u64; 2]>, StateError> {
        if !self.is_complete() || !self.record.counts_classes {
            return Ok(None);
        }

        let mut bytes = [0; 2];
        for node in query::all_nodes(self.state)? {
            if let Some(store) = STORE_CENSUS.get(self.state, (node.node, node.generation))? {
                bytes[node.class as usize] += store.class_bytes[node.class.other() as usize];
            }
        }
        Ok(Some(bytes))
    }

    /// Reads all stores with counted replicas.
    pub(crate) fn stores(&self) -> Result<CountedStores, StateError> {
        // Look up each row. A scan would pass over their many overwritten versions.
        let mut stores = CountedStores::new();
        for node in query::all_nodes(self.state)? {
            for generation in 0..=node.generation {
                if let Some(counts) = STORE_CENSUS.get(self.state, (node.node, generation))? {
                    let is_current = generation == node.generation;
                    stores.insert((node.node, generation), CountedStore { is_current, counts });
                }
            }
        }
        Ok(stores)
    }

    /// Returns the first `limit` groups after `after` that have one of these weaknesses.
    pub(crate) fn weak_groups(
        &self,
        weaknesses: impl IntoIterator<Item = Weakness>,
        after: Option<GroupId>,
        limit: usize,
    ) -> Result<Vec<GroupId>, StateError> {
        let mut ids = BTreeSet::new();
        for weakness in weaknesses {
            // Stop at the last row, instead of passing over the deleted keys behind it.
            let row_count = self.record.weak_groups[weakness as usize].min(limit as u64) as usize;
            if row_count > 0 {
                let range = WEAK_GROUPS.range((weakness, FIRST)..=(weakness, LAST));
                let keys = range.after_key(after.map(|id| (weakness, id)));
                ids.extend(keys.keys(self.state, row_count)?.into_iter().map(|(_, id)| id));
            }
        }
        Ok(ids.into_iter().take(limit).collect())
    }

    /// Sums up what the chunks survive.
    ///
    /// # Errors
    /// Fails if the state cannot be read.
    pub fn report(&self) -> Result<CensusReport, StateError> {
        let nodes = query::all_nodes(self.state)?;
        let members = nodes.iter().filter(|node| node.mode != NodeMode::Removed);
        let goal = &self.expected_spread(&nodes)?;

        if !self.is_complete() {
            let disks: Vec<Domains> = members.clone().map(|node| node.location.domains()).collect();
            let mut report = CensusReport::new(&self.record.chunks, goal);
            report.recorded = Default::default();
            report.is_spread_checked = !goal.can_expose(&disks);
            for node in members {
                if !groups_in_store(self.state, node.node, node.generation, None, 1)?.is_empty() {
                    report.holders.insert(node.node);
                }
            }
            return Ok(report);
        }

        // A few lost chunks can remain for good. Read them, so that those which an operator has
        // given up do not lower the claim.
        let stores = self.stores()?;
        let mut damaged_groups =
            BTreeSet::from_iter(self.weak_groups([Weakness::Lost], None, REPAIR_PAGE_MAX)?);
        let mut lost_stores = Vec::new();
        for (&(node, generation), store) in stores.iter().filter(|(_, store)| !store.is_current) {
            if damaged_groups.len() as u64 + store.counts.groups < REPAIR_PAGE_MAX as u64 {
                let ids = groups_in_store(self.state, node, generation, None, REPAIR_PAGE_MAX)?;
                if ids.len() < REPAIR_PAGE_MAX {
                    damaged_groups.extend(ids.iter().map(|(blob, index)| (*blob, index.data())));
                    continue;
                }
            }
            lost_stores.push(store.counts.domains);
        }

        let chunks = self.reclassify(&damaged_groups, &stores)?;
        let current_stores = stores.iter().filter(|(_, store)| store.is_current);
        let holders = current_stores.map(|((node, _), _)| *node).collect();
        Ok(CensusReport { holders, lost_stores, ..CensusReport::new(&chunks, goal) })
    }

    /// Returns the spread by which the chunks are judged.
    ///
    /// Removing a node makes no chunk safer, so the failure domains of removed nodes still count.
    fn expected_spread(&self, nodes: &[NodeRecord]) -> Result<SpreadGoal, StateError> {
        let mut goal = self.record.goal.clone();
        if nodes.iter().any(|node| node.mode == NodeMode::Removed)
            && let Some(cluster) = CLUSTER.get(self.state, ())?
            && cluster.settings.expects_removed_domains(cluster.level)
        {
            let disks = nodes.iter().filter(|node| node.mode != NodeMode::Draining);
            goal.expect_domains_of(&Vec::from_iter(disks.map(|node| node.location.domains())));
        }
        Ok(goal)
    }

    /// Returns the chunks by class, with these groups judged by their current stores and users.
    fn reclassify(
        &self,
        ids: &BTreeSet<GroupId>,
        stores: &CountedStores,
    ) -> Result<BTreeMap<ChunkClass, u64>, StateError> {
        let store_of = |holder: &NodeCopies| stores.get(&(holder.node, holder.generation));
        let mut needs = BlobNeeds::read(self.state)?;
        let mut chunks = self.record.chunks.clone();

        for &id in ids {
            let Some(blob) = BLOBS.get(self.state, id.0)? else { continue };
            let Some(group) = CountedGroup::read(self.state, id, Some(&blob))? else { continue };

            let counted_classes = group.classes(|holder| Some(store_of(holder)?.counts.domains));
            let listed_as = listing(self.state, id, &counted_classes)?;
            for class in counted_classes {
                Sign::Subtract.apply_in(&mut chunks, ChunkClass { listed_as, ..class }, 1);
            }

            // A lost chunk counts only while it raises an alarm.
            let status = needs.of(self.state, id.0, &blob)?.status;
            let classes = group.classes(|holder| {
                store_of(holder).filter(|store| store.is_current).map(|store| store.counts.domains)
            });
            for class in classes {
                let is_kept = class.tolerance.is_some() && status != FileStatus::Gone;
                if is_kept || status == FileStatus::Visible {
                    Sign::Add.apply_in(&mut chunks, class, 1);
                }
            }
        }
        Ok(chunks)
    }

    /// Searches the page of groups after `after` for those that repair should spread.
    ///
    /// Reads nothing if there are none. The index lacks the groups that were spread as well as
    /// possible until a host or zone joined, so while such groups remain, all groups are searched.
    ///
    /// # Errors
    /// Fails if the state cannot be read.
    pub fn badly_spread(&self, after: Option<GroupId>) -> Result<SpreadPage, StateError> {
        let needs_spreading = |class: &ChunkClass| class.needs_spreading(&self.record.goal);
        let classes = self.record.chunks.keys().copied().filter(needs_spreading);
        let weaknesses: Option<BTreeSet<Weakness>> = classes.map(|class| class.listed_as).collect();
        let ids = match weaknesses {
            Some(weaknesses) => self.weak_groups(weaknesses, after, CENSUS_PAGE_GROUPS)?,
            None => GROUPS.range(..).after_key(after).keys(self.state, CENSUS_PAGE_GROUPS)?,
        };
        if ids.is_empty() {
            return Ok(SpreadPage::default());
        }

        let stores = self.stores()?;
        let domains_of = |holder: &NodeCopies| {
            stores.get(&(holder.node, holder.generation)).map(|store| store.counts.domains)
        };
        let mut groups = Vec::new();
        for &id in ids.iter().filter(|(_, index)| !index.is_parity()) {
            let blob = BLOBS.get(self.state, id.0)?;
            let group = CountedGroup::read(self.state, id, blob.as_ref())?;
            if group.is_some_and(|group| group.classes(domains_of).iter().any(needs_spreading)) {
                groups.push(id);
            }
        }

        Ok(SpreadPage {
            rows: ids.len() as u64,
            groups,
            next: ids.get(CENSUS_PAGE_GROUPS - 1).copied(),
        })
    }
}
