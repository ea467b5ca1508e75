//! The leader's running summary of where all chunks are.
//!
//! The census divides the blob numbers into equal *sections*, and keeps a [`Tally`] of each. It
//! reads all groups once, and then follows their changes. A changed group lowers its section's
//! tally at once, so the census never claims too much. Only reading the section again raises it.
//!
//! Memory is bounded: when there are too many sections, their size doubles.

use super::{CountedGroup, DataSurvival, DiskLayout, Exposure, Survival, Tally, Tolerance};
use crate::health::Problem;
use crate::id::{BlobNumber, GroupIndex};
use crate::limit::{CENSUS_SECTIONS_MAX, SWEEP_PAUSE_MS};
use crate::location::DomainKind;
use crate::repair::GroupId;
use crate::wire::metadata::CodingSurvey;
use std::collections::BTreeMap;
use std::time::Duration;

/// The number of blob numbers in a section of a new census.
const SECTION_BLOBS_MIN: u64 = 256;

/// The groups that the census reads next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PageRequest {
    /// The page starts with this group, or with the next that exists.
    pub first: GroupId,
    /// The page has no later blob than this.
    pub last_blob: BlobNumber,
}

/// The result of a [`PageRequest`].
#[derive(Clone, Debug, Default)]
pub struct CensusPage {
    /// The groups of data chunks.
    pub groups: Vec<CountedGroup>,
    /// The first group after the page, even if it is beyond the request's last blob.
    pub next: Option<GroupId>,
}

/// What the census knows. The default is that of a census that has not begun.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CensusReport {
    /// What the chunks survive if all their recorded replicas can be read.
    pub recorded: DataSurvival,
    /// The chunks found so far that depend on one of several failure domains.
    pub exposures: Vec<Exposure>,
    /// True if `exposures` is complete.
    pub is_spread_checked: bool,
    /// The byte counts of erasure coding; absent until all groups are read. They can lag.
    pub survey: Option<CodingSurvey>,
}

impl CensusReport {
    /// Returns the problems with the spread of chunks.
    ///
    /// `confined_chunks` have all their *live* replicas on one host, according to repair.
    #[must_use]
    pub fn problems(&self, mut confined_chunks: u64) -> Vec<Problem> {
        let mut problems = Vec::new();
        for exposure in &self.exposures {
            if exposure.kind == DomainKind::Host && !exposure.is_coded {
                confined_chunks = confined_chunks.max(exposure.chunks);
            } else {
                problems.push(Problem::ChunksNeedOneDomain(*exposure));
            }
        }

        if confined_chunks > 0 {
            problems.insert(0, Problem::ChunksOnOneHost(confined_chunks));
        }
        if !self.is_spread_checked {
            problems.push(Problem::CopiesUnchecked);
        }
        problems
    }
}

/// What is known about the groups in one range of blob numbers.
#[derive(Clone, Debug, Default)]
struct Section {
    tally: Tally,
    /// When the last reading of the section began.
    read_at: Duration,
    /// True if a group has changed since then, so that the tally may be too low.
    has_changed: bool,
}

/// A section that is being read. It replaces the old one when it is complete.
#[derive(Clone, Debug)]
struct SectionScan {
    index: u64,
    next: GroupId,
    section: Section,
}

/// Knows what all chunks survive. It is valid while no disk with replicas moves or is replaced.
#[derive(Clone, Debug)]
pub struct Census {
    /// The number of blob numbers in each section, a power of two.
    section_blobs: u64,
    /// The sections that have groups, by index.
    sections: BTreeMap<u64, Section>,
    /// The index of the first section that was never read; absent after the first pass.
    first_unread: Option<u64>,
    scan: Option<SectionScan>,
    /// Alternates between reading the weakest section and the one that has waited longest.
    prefers_weakest: bool,
}

impl Default for Census {
    fn default() -> Census {
        Census {
            section_blobs: SECTION_BLOBS_MIN,
            sections: BTreeMap::new(),
            first_unread: Some(0),
            scan: None,
            prefers_weakest: false,
        }
    }
}

impl Census {
    /// Returns true once all groups have been read.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.first_unread.is_none()
    }

    /// Records the new tally of a changed group of `blob`. That of a deleted group is empty.
    pub fn handle_change(&mut self, blob: BlobNumber, tally: &Tally) {
        let index = blob.0 / self.section_blobs;
        let lower = |section: &mut Section| {
            section.tally.lower_to(tally);
            section.has_changed = true;
        };

        // A running scan may have passed the group already.
        if let Some(scan) = self.scan.as_mut().filter(|scan| scan.index == index) {
            lower(&mut scan.section);
        }
        if self.first_unread.is_none_or(|first_unread| index < first_unread) {
            lower(self.sections.entry(index).or_default());
            self.limit_sections();
        }
    }

    /// Returns the page to read next, if any. The next call must be [`Census::handle_page`].
    pub fn next_page(&mut self, layout: &DiskLayout, now: Duration) -> Option<PageRequest> {
        if self.scan.is_none() {
            let index = self.first_unread.or_else(|| self.choose_section(layout, now))?;
            self.prefers_weakest = !self.prefers_weakest;
            self.scan = Some(SectionScan {
                index,
                next: (BlobNumber(index * self.section_blobs), GroupIndex(0)),
                section: Section { read_at: now, ..Section::default() },
            });
        }

        let scan = self.scan.as_ref()?;
        let last_blob = BlobNumber(scan.index * self.section_blobs + (self.section_blobs - 1));
        Some(PageRequest { first: scan.next, last_blob })
    }

    /// Chooses a section to read again.
    fn choose_section(&self, layout: &DiskLayout, now: Duration) -> Option<u64> {
        // The weakest section decides what the cluster claims, so it must not wait for all others.
        let changed_sections = self.sections.iter().filter(|(_, section)| section.has_changed);
        if self.prefers_weakest
            && let Some((index, _)) =
                changed_sections.min_by_key(|(_, section)| (section.tally.all, section.read_at))
        {
            return Some(*index);
        }

        // Keep reading sections with exposed chunks, because repair's backlog may drop them.
        let is_due = |Section { tally, read_at, has_changed }: &Section| {
            let is_watched = tally.is_provisional || tally.exposures(layout).next().is_some();
            *has_changed || (is_watched && now >= *read_at + Duration::from_millis(SWEEP_PAUSE_MS))
        };
        let due_sections = self.sections.iter().filter(|(_, section)| is_due(section));
        due_sections.min_by_key(|(_, section)| section.read_at).map(|(index, _)| *index)
    }

    /// Records the page that [`Census::next_page`] asked for.
    pub fn handle_page(&mut self, page: &CensusPage) {
        let Some(mut scan) = self.scan.take() else { return };
        for group in &page.groups {
            scan.section.tally.add(&group.tally);
        }

        let next_index = page.next.map(|(blob, _)| blob.0 / self.section_blobs);
        if let Some(next) = page.next
            && next_index == Some(scan.index)
        {
            self.scan = Some(SectionScan { next, ..scan });
            return;
        }

        if scan.section.tally == Tally::default() {
            self.sections.remove(&scan.index);
        } else {
            self.sections.insert(scan.index, scan.section);
        }
        if !self.is_complete() {
            self.first_unread = next_index;
        }
        self.limit_sections();
    }

    /// Merges neighbouring sections until there are at most [`CENSUS_SECTIONS_MAX`].
    fn limit_sections(&mut self) {
        while self.sections.len() > CENSUS_SECTIONS_MAX {
            self.section_blobs *= 2;
            self.first_unread = self.first_unread.map(|index| index / 2);
            self.scan = None;

            for (index, half) in std::mem::take(&mut self.sections) {
                let section = self.sections.entry(index / 2).or_default();
                section.tally.add(&half.tally);
                section.has_changed |= half.has_changed;
            }
        }
    }

    /// Sums up all sections.
    #[must_use]
    pub fn report(&self, layout: &DiskLayout) -> CensusReport {
        let mut total = Tally::default();
        for section in self.sections.values() {
            total.add(&section.tally);
        }

        let survival = |tolerance: Option<Tolerance>| match tolerance {
            _ if !self.is_complete() => Survival::Unknown,
            Some(tolerance) => Survival::Tolerates(tolerance),
            None => Survival::NoData,
        };
        let exposures = total.exposures(layout).collect();

        CensusReport {
            recorded: DataSurvival { all: survival(total.all), coded: survival(total.coded) },
            exposures,
            is_spread_checked: self.is_complete() || !layout.can_expose(),
            survey: self.is_complete().then_some(total.survey),
        }
    }
}
