//! Finds the chunks at risk, and reads only the groups that the census cannot prove safe.
//!
//! Each page makes a new [`ReadPlan`], from the census and the nodes' health at that moment. An
//! assessment ends only when it has read all sources of the latest plan. So a disk that fails
//! meanwhile is read too, and a new leader without a census reads everything.

use super::census::{CensusView, CountedStore, CountedStores};
use super::copy_count::{LiveNodes, count_blob};
use super::group_facts::group_facts;
use crate::blob::group_index::{FIRST, LAST};
use crate::cluster::query;
use crate::inode::requester::Requester;
use crate::record::GroupRecord;
use crate::repair::{FileStatus, GroupFacts};
use crate::state::{GROUPS, PLACED_ON};
use crate::table::{PageBudget, StateError, StateReader};
use dfs_core::limit::{
    ASSESSED_GROUPS_MAX, COUNTED_GROUPS_MAX, NAMES_PER_CONTENT_MAX, REPAIR_PAGE_MAX,
};
use dfs_core::model::NodeMode;
use dfs_core::placement::location::{DomainKind, Domains};
use dfs_core::placement::survival::Weakness;
use dfs_core::types::id::{GroupId, NodeId};
use dfs_core::wire::metadata::{
    AssessCopies, AssessedCopies, AssessmentCursor, ChunkTotals, CountMethod, GroupSource,
    StoredChunks,
};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of references in one reply.
const LISTED_FILES_MAX: usize = COUNTED_GROUPS_MAX * NAMES_PER_CONTENT_MAX;

/// The groups that an assessment must read.
#[derive(Default)]
struct ReadPlan {
    /// The sources in the order in which they are read, each with its number of groups.
    sources: BTreeMap<GroupSource, u64>,
    /// The parts of the index that [`GroupSource::WeakGroups`] stands for.
    weaknesses: BTreeSet<Weakness>,
}

impl ReadPlan {
    fn group_count(&self) -> u64 {
        self.sources.values().sum()
    }
}

/// The inputs for one page of an assessment.
pub struct Assessment<'a> {
    pub view: &'a dyn StateReader,
    pub requester: &'a Requester,
    pub census: &'a CensusView<'a>,
    pub live: &'a LiveNodes,
    pub request: &'a AssessCopies,
}

impl Assessment<'_> {
    /// Reads the page that the request asks for.
    ///
    /// An assessment without a node starts over if a store has failed, because the earlier pages
    /// counted its replicas. It never trusts that store again, so it ends even if a node flaps.
    pub fn page(&self) -> Result<AssessedCopies, StateError> {
        if self.request.without.is_none() {
            return self.read_page();
        }

        let mut trusted_stores = self.live_stores()?;
        let mut has_restarted = false;
        if let Some(cursor) = &self.request.after {
            trusted_stores
                .retain(|node, generation| cursor.trusted_stores.get(node) == Some(&*generation));
            has_restarted = trusted_stores != cursor.trusted_stores;
        }

        let after = if has_restarted { None } else { self.request.after.clone() };
        let request = AssessCopies { after, ..*self.request };
        let mut live = self.live.clone();
        live.retain(|node, _| trusted_stores.contains_key(node));

        let mut page = Assessment { live: &live, request: &request, ..*self }.read_page()?;
        page.has_restarted = has_restarted;
        if let Some(cursor) = &mut page.next {
            cursor.trusted_stores = trusted_stores;
        }
        Ok(page)
    }

    /// Returns the generation of each live node's store.
    fn live_stores(&self) -> Result<BTreeMap<NodeId, u32>, StateError> {
        let nodes = query::all_nodes(self.view)?.into_iter();
        let live_nodes = nodes.filter(|record| self.live.contains_key(&record.node));
        Ok(live_nodes.map(|record| (record.node, record.generation)).collect())
    }

    /// Makes a plan, and reads the groups at the request's cursor.
    fn read_page(&self) -> Result<AssessedCopies, StateError> {
        let stores = self.census.stores()?;
        let whole_source = match self.request.without {
            Some(node) => {
                let generation = query::node(self.view, node)?.map_or(0, |node| node.generation);
                GroupSource::Store { node, generation }
            }
            None => GroupSource::AllGroups,
        };
        let plan = self.plan(whole_source, &stores);

        let mut page = AssessedCopies {
            expected_groups: self.census.is_complete().then(|| plan.group_count()),
            stored: self.census.is_complete().then(|| self.stored_chunks(&stores)),
            ..AssessedCopies::default()
        };
        let next_source = |finished: &BTreeSet<GroupSource>| {
            let source = plan.sources.keys().find(|source| !finished.contains(*source));
            source.copied().filter(|_| !finished.contains(&whole_source))
        };

        let mut cursor = match (&self.request.after, next_source(&BTreeSet::new())) {
            (Some(cursor), _) => cursor.clone(),
            (None, Some(source)) => AssessmentCursor {
                finished: BTreeSet::new(),
                source,
                after: None,
                trusted_stores: BTreeMap::new(),
            },
            (None, None) => return Ok(page),
        };

        let ids = self.scan(&cursor, &plan)?;
        let read_count = self.count(&ids, &cursor, &mut page)?;
        page.read_groups = read_count as u64;
        if read_count < ids.len() || ids.len() == ASSESSED_GROUPS_MAX {
            cursor.after = ids[..read_count].last().copied();
            return Ok(AssessedCopies { next: Some(cursor), ..page });
        }

        cursor.finished.insert(cursor.source);
        page.is_exhaustive = cursor.source == whole_source;
        page.next = next_source(&cursor.finished).map(|source| AssessmentCursor {
            source,
            after: None,
            ..cursor
        });
        Ok(page)
    }

    /// Chooses between reading the suspect groups, and `whole_source`, which needs no census.
    fn plan(&self, whole_source: GroupSource, stores: &CountedStores) -> ReadPlan {
        let (whole_count, suspects) = match whole_source {
            GroupSource::Store { node, generation } => match stores.get(&(node, generation)) {
                Some(store) => {
                    (store.counts.groups, self.suspects_without(node, store.counts.domains, stores))
                }
                None => (0, Some(ReadPlan::default())),
            },
            _ => (self.census.record.groups, self.suspects_of_cluster(stores)),
        };

        let is_chosen = |suspects: &ReadPlan| match self.request.method {
            _ if !self.census.is_complete() => false,
            CountMethod::Quick => whole_count > suspects.group_count() + REPAIR_PAGE_MAX as u64,
            CountMethod::Census => true,
            CountMethod::Full => false,
        };
        suspects.filter(is_chosen).unwrap_or_else(|| ReadPlan {
            sources: BTreeMap::from([(whole_source, whole_count)]),
            weaknesses: BTreeSet::new(),
        })
    }

    /// Plans to read the groups that may be under-replicated or misplaced.
    ///
    /// Returns `None` if no index has them all.
    fn suspects_of_cluster(&self, stores: &CountedStores) -> Option<ReadPlan> {
        let record = &self.census.record;
        let mut plan = ReadPlan::default();

        for (&(node, generation), store) in stores {
            if !self.live_mode(node, store).is_some_and(|mode| mode.stays()) {
                plan.sources.insert(GroupSource::Store { node, generation }, store.counts.groups);
            }
        }
        for class in record.chunks.keys().filter(|class| !class.meets(&record.goal)) {
            self.add_weakness(&mut plan, class.listed_as?);
        }
        Some(plan)
    }

    /// Plans to read the groups that may be unreadable without a node, which is in `place`.
    ///
    /// Returns `None` if no index has them all.
    fn suspects_without(
        &self,
        leaving_node: NodeId,
        place: Domains,
        stores: &CountedStores,
    ) -> Option<ReadPlan> {
        let offline_stores = stores.iter().filter(|((node, _), store)| {
            let is_leaving_store = *node == leaving_node && store.is_current;
            !is_leaving_store && self.live_mode(*node, store) != Some(NodeMode::Active)
        });
        // Prefer to leave the node's neighbours unread, and then the fullest stores.
        let mut offline_stores: Vec<_> = offline_stores.collect();
        offline_stores.sort_by_key(|(_, store)| {
            let is_elsewhere = DomainKind::Host.is_new(store.counts.domains, &[place]);
            (is_elsewhere, std::cmp::Reverse(store.counts.groups))
        });

        let classes = self.census.record.chunks.keys();
        let unlisted_survive = |disks: &[Domains]| {
            classes.clone().all(|class| class.listed_as.is_some() || class.survives(disks))
        };
        let mut unread_disks = vec![place];
        if !unlisted_survive(&unread_disks) {
            return None;
        }

        // A chunk that is on none of the stores to read loses at most the `unread_disks`.
        let mut plan = ReadPlan::default();
        for (&(node, generation), store) in offline_stores {
            unread_disks.push(store.counts.domains);
            if !unlisted_survive(&unread_disks) {
                unread_disks.pop();
                plan.sources.insert(GroupSource::Store { node, generation }, store.counts.groups);
            }
        }
        for class in classes.filter(|class| !class.survives(&unread_disks)) {
            self.add_weakness(&mut plan, class.listed_as?);
        }
        Some(plan)
    }

    fn add_weakness(&self, plan: &mut ReadPlan, weakness: Weakness) {
        if plan.weaknesses.insert(weakness) {
            *plan.sources.entry(GroupSource::WeakGroups).or_default() +=
                self.census.record.weak_groups[weakness as usize];
        }
    }

    /// Returns the mode of a store's node, if the store's replicas are live.
    fn live_mode(&self, node: NodeId, store: &CountedStore) -> Option<NodeMode> {
        self.live.get(&node).filter(|_| store.is_current).map(|(mode, _)| *mode)
    }

    /// Returns the census's totals for the cluster, or for the node in the request.
    fn stored_chunks(&self, stores: &CountedStores) -> StoredChunks {
        let mut totals = StoredChunks::default();
        if self.request.without.is_none() {
            totals.chunks = self.census.chunk_count();
        }

        for ((node, _), store) in stores.iter().filter(|(_, store)| store.is_current) {
            if self.request.without == Some(*node) {
                totals.chunks = store.counts.data_chunks + store.counts.parity_chunks;
            } else if self.request.without.is_none() && self.live.contains_key(node) {
                totals.copies += store.counts.data_chunks;
            }
        }
        totals
    }

    /// Returns the next data and parity groups of the cursor's source.
    fn scan(&self, cursor: &AssessmentCursor, plan: &ReadPlan) -> Result<Vec<GroupId>, StateError> {
        match cursor.source {
            GroupSource::Store { node, generation } => {
                let key = |group| (node, generation, group);
                let range = PLACED_ON.range(key(FIRST)..=key(LAST));
                let keys =
                    range.after_key(cursor.after.map(key)).keys(self.view, ASSESSED_GROUPS_MAX)?;
                Ok(keys.into_iter().map(|(.., group)| group).collect())
            }
            GroupSource::WeakGroups => {
                let weaknesses = plan.weaknesses.iter().copied();
                self.census.weak_groups(weaknesses, cursor.after, ASSESSED_GROUPS_MAX)
            }
            GroupSource::AllGroups => {
                GROUPS.range(..).after_key(cursor.after).keys(self.view, ASSESSED_GROUPS_MAX)
            }
        }
    }

    /// Returns the groups to count for one row of the cursor's source.
    ///
    /// A data group and its parity are counted together, at the first row that leads to either.
    fn groups_of_row(
        &self,
        (blob, index): GroupId,
        cursor: &AssessmentCursor,
    ) -> Result<Vec<GroupId>, StateError> {
        let data_id = (blob, index.data());
        let parity_id = (blob, index.data().parity());
        let Some(data) = GROUPS.get(self.view, data_id)? else { return Ok(Vec::new()) };
        let parity = if data.coding.is_some() { GROUPS.get(self.view, parity_id)? } else { None };

        let is_in_finished_store =
            |group: &GroupRecord| stores_of(group).any(|store| cursor.finished.contains(&store));
        let has_data_row = cursor.source == GroupSource::AllGroups
            || stores_of(&data).any(|store| store == cursor.source);
        let is_repeated = (index.is_parity() && has_data_row)
            || is_in_finished_store(&data)
            || parity.as_ref().is_some_and(is_in_finished_store);
        if is_repeated {
            return Ok(Vec::new());
        }

        // Parity counts only for its own node. The data chunks reflect the state of their stripes.
        let Some(node) = self.request.without else { return Ok(vec![data_id]) };
        let is_on_node = |group: &GroupRecord| group.holders().iter().any(|copy| copy.node == node);
        let ids = [
            is_on_node(&data).then_some(data_id),
            parity.as_ref().is_some_and(is_on_node).then_some(parity_id),
        ];
        Ok(ids.into_iter().flatten().collect())
    }

    /// Adds the groups of `rows` to the page. Returns how many rows fit, which is at least one.
    fn count(
        &self,
        rows: &[GroupId],
        cursor: &AssessmentCursor,
        page: &mut AssessedCopies,
    ) -> Result<usize, StateError> {
        let without = self.request.without;
        // Nearly every chunk of a node would lack a replica without it, so name only the lost ones.
        let is_listed = |totals: ChunkTotals| without.is_none() || totals.unavailable > 0;
        let mut budget = PageBudget::new(u32::MAX);
        let mut read_count = 0;

        // Read in batches, because names can fill the page early.
        for batch in rows.chunks(REPAIR_PAGE_MAX) {
            let mut ids = Vec::new();
            for row in batch {
                ids.extend(self.groups_of_row(*row, cursor)?);
            }
            let mut groups: Vec<GroupFacts> = group_facts(self.view, &ids)?;
            groups.retain(|group| group.purpose != FileStatus::Gone);

            for groups in groups.chunk_by(|a, b| a.blob == b.blob) {
                let blob =
                    count_blob(self.view, self.requester, groups, without, self.live, is_listed)?;
                let listed_count = page.files.len() + page.others.len();
                let fits = blob.name_bytes() == 0
                    || (listed_count + NAMES_PER_CONTENT_MAX <= LISTED_FILES_MAX
                        && budget.take(blob.name_bytes()));
                if !fits {
                    return Ok(read_count + batch.partition_point(|row| row.0 < groups[0].blob));
                }

                page.totals += blob.totals;
                page.files.extend(blob.files);
                page.others.extend(blob.others);
            }
            read_count += batch.len();
        }
        Ok(read_count)
    }
}

/// Returns the stores that have replicas of a group.
fn stores_of(group: &GroupRecord) -> impl Iterator<Item = GroupSource> {
    let holders = group.holders().iter();
    holders.map(|holder| GroupSource::Store { node: holder.node, generation: holder.generation })
}
