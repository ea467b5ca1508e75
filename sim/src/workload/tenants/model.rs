//! The access control oracle: decides what a tenant may do, independently of production code.
//!
//! A request takes effect at an unknown moment between its call and its reply, so the model keeps
//! every version of the policy and of each file's location. A success is wrong only if no version
//! in that interval allows the request. A refusal is wrong only if all of them allow it.

use super::secret::SecretName;
use dfs_core::wire::metadata::{EVERYONE, Principal, Right, Rights};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// How long a read or a write that has begun may continue after its file is deleted.
pub const BEGUN_USE_LASTS: Duration = Duration::from_mins(15);
/// How far the cluster's time may fall behind. It stops while there is no leader.
const CLUSTER_TIME_LAG_MAX: Duration = Duration::from_mins(15);

/// The number of top-level directories.
pub const AREAS: usize = 2;
/// The number of test subdirectories (rooms), and of the paths (slots) among which they are
/// swapped.
pub const ROOMS: usize = 4;

/// Returns the index of the top-level directory (area) that contains this subdirectory path (slot).
pub fn area_of_slot(slot: usize) -> usize {
    slot % AREAS
}

/// The history of a value. At most one change is in flight at a time.
#[derive(Debug, Default)]
pub struct Versions<T> {
    /// Earlier values, each with the time at which its successor was acknowledged.
    past: Vec<(T, Instant)>,
    current: T,
    /// The value of a change that may have taken effect, or still may.
    proposed: Option<T>,
}

impl<T> Versions<T> {
    /// Returns the value, unless a change is running or its outcome is unknown.
    pub fn settled(&self) -> Option<&T> {
        self.proposed.is_none().then_some(&self.current)
    }

    /// Returns the last acknowledged value.
    pub fn current(&self) -> &T {
        &self.current
    }

    /// Records that a change is about to be sent.
    pub fn propose(&mut self, value: T) {
        assert!(self.proposed.replace(value).is_none(), "there is one change at a time");
    }

    /// Records that the change was acknowledged, and resulted in `value`.
    pub fn confirm(&mut self, value: T) {
        self.past.push((std::mem::replace(&mut self.current, value), Instant::now()));
        self.proposed = None;
    }

    /// Records that the change has not taken effect, and never will.
    pub fn withdraw(&mut self) {
        self.proposed = None;
    }

    /// Returns the values that a request may have seen between `start` and now.
    pub fn since(&self, start: Instant) -> impl Iterator<Item = &T> {
        let past = self.past.iter().rev().take_while(move |(_, replaced_at)| *replaced_at >= start);
        past.map(|(value, _)| value).chain([&self.current]).chain(&self.proposed)
    }

    /// Returns the value that was current at `moment` and its successor, which may have been in
    /// flight.
    fn at(&self, moment: Instant) -> impl Iterator<Item = &T> {
        let past = self.past.iter().skip_while(move |(_, replaced_at)| *replaced_at < moment);
        past.map(|(value, _)| value).chain([&self.current]).chain(&self.proposed).take(2)
    }
}

/// A directory that can have grants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Directory {
    Area(usize),
    Room(usize),
}

/// Everything that the administrator decides about rights.
#[derive(Clone, Debug)]
pub struct Policy {
    pub grants: BTreeMap<(Directory, Principal), Rights>,
    /// Group memberships, as pairs of group and user.
    pub members: BTreeSet<(&'static str, &'static str)>,
    /// The subdirectory (room) that is currently at each path (slot).
    pub slots: [usize; ROOMS],
    /// The user who was removed, or whose key was revoked.
    pub locked_out: Option<&'static str>,
}

impl Default for Policy {
    fn default() -> Policy {
        let slots = std::array::from_fn(|slot| slot);
        Policy { grants: BTreeMap::new(), members: BTreeSet::new(), slots, locked_out: None }
    }
}

impl Policy {
    /// Returns the top-level directory (area) that currently contains a subdirectory (room).
    pub fn area_of(&self, room: usize) -> usize {
        area_of_slot(
            self.slots.iter().position(|occupant| *occupant == room).expect("each room has a slot"),
        )
    }

    /// Returns the union of the grants that a user has on these directories.
    fn granted(&self, user: &str, directories: impl IntoIterator<Item = Directory>) -> Rights {
        let directories: Vec<Directory> = directories.into_iter().collect();
        let applies = |principal: &Principal| match principal {
            Principal::User(name) => name == user,
            Principal::Group(name) => {
                name == EVERYONE
                    || self.members.iter().any(|membership| *membership == (name.as_str(), user))
            }
        };

        let grants = self.grants.iter().filter(|((directory, principal), _)| {
            directories.contains(directory) && applies(principal)
        });
        grants.fold(Rights::NONE, |union, (_, rights)| union | *rights)
    }

    /// Returns a user's rights on a file, from the grants on its directory (room) and that one's
    /// parent (area).
    ///
    /// For a deleted file or an open upload, the former parents count instead of the current one.
    fn at(&self, user: &str, place: &Place) -> Rights {
        let areas = place.former_areas.clone().unwrap_or_else(|| [self.area_of(place.room)].into());
        self.granted(
            user,
            areas.into_iter().map(Directory::Area).chain([Directory::Room(place.room)]),
        )
    }
}

/// The location of a file or an open upload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    pub room: usize,
    /// The parents (areas) that the directory may have had when the file was deleted or the upload
    /// opened.
    ///
    /// Their grants still apply after the directory moves. `None` for a live file.
    pub former_areas: Option<BTreeSet<usize>>,
    pub age: Age,
}

/// Whether a file needs rights on history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Age {
    /// A live file, or an open upload.
    Current,
    /// A deleted file. The time is that of the reply to the deletion, if there was one.
    Deleted(Option<Instant>),
}

impl Age {
    /// Returns what grants allow a request that starts to use the file.
    fn for_new_use(self, granted: Rights) -> Rights {
        if self == Age::Current {
            return granted;
        }

        let counterparts = [
            (Right::ListHistory, Right::List),
            (Right::ReadHistory, Right::Read),
            (Right::WriteHistory, Right::Write),
            (Right::Manage, Right::Manage),
        ];
        let held = counterparts.into_iter().filter(|(needed, _)| granted.has(*needed));
        held.map(|(_, right)| Rights::from(right)).collect()
    }

    /// Returns the most that grants allow a request at `start` that may continue a read or a write.
    fn for_begun_use(self, granted: Rights, start: Instant) -> Rights {
        let limit = BEGUN_USE_LASTS + CLUSTER_TIME_LAG_MAX;
        let is_over = matches!(self, Age::Deleted(Some(time)) if start > time + limit);
        let begun = if is_over { Rights::NONE } else { granted & (Right::Read | Right::Write) };
        self.for_new_use(granted) | begun
    }
}

impl Place {
    /// Returns the location of a live file in the subdirectory `room`.
    pub fn linked(room: usize) -> Place {
        Place { room, former_areas: None, age: Age::Current }
    }

    /// Returns the location of an open upload in the subdirectory `room`, under any top-level
    /// directory.
    pub fn unlinked(room: usize) -> Place {
        Place { room, former_areas: Some((0..AREAS).collect()), age: Age::Current }
    }

    /// Like [`Place::unlinked`], for a file that is being deleted.
    pub fn deleted(room: usize) -> Place {
        Place { age: Age::Deleted(None), ..Place::unlinked(room) }
    }

    pub fn is_linked(&self) -> bool {
        self.former_areas.is_none()
    }
}

/// The object on which a request needs a right.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    /// Anything that only administrators may access.
    Cluster,
    Area(usize),
    /// A top-level directory, or any of its subdirectories.
    Within(usize),
    /// Whichever subdirectory is currently at the path with this index.
    Slot(usize),
    Room(usize),
    /// A file or an upload. A deleted file needs the counterpart of each right on history.
    File(usize),
    /// A file that the request may have begun to use before its deletion.
    OpenFile(usize),
    /// A file that is in the trash until the request takes it out.
    Trashed(usize),
}

/// A right that a request needs. `None` stands for any right.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Need(pub Subject, pub Option<Right>);

impl Subject {
    /// Returns the requirement to have `right` on this subject.
    pub fn with(self, right: Right) -> Need {
        Need(self, Some(right))
    }

    /// Returns the requirement to have at least one right on this subject.
    pub fn with_any(self) -> Need {
        Need(self, None)
    }
}

impl Need {
    fn is_met(self, rights: Rights) -> bool {
        match self.1 {
            Some(right) => rights.has(right),
            None => !rights.is_empty(),
        }
    }
}

/// The history of the policy and of every file's location.
#[derive(Debug, Default)]
pub struct RightsModel {
    pub policy: Versions<Policy>,
    /// The location of every file and upload that a tenant has tried to create, indexed by number.
    pub places: Vec<Versions<Place>>,
}

impl RightsModel {
    /// Adds a file or upload, and returns its number.
    pub fn add_file(&mut self, place: Place) -> usize {
        self.places.push(Versions { past: Vec::new(), current: place, proposed: None });
        self.places.len() - 1
    }

    /// Returns true if the user has been locked out for the whole time since `start`.
    pub fn is_locked_out(&self, user: &str, start: Instant) -> bool {
        self.policy.since(start).all(|policy| policy.locked_out == Some(user))
    }

    /// Returns one of the required rights in `needs` that the user lacked.
    ///
    /// Returns `None` if the user may have had all of them at some moment since `start`.
    pub fn unmet(&self, user: &str, start: Instant, needs: &[Need]) -> Option<Need> {
        let may_meet = |policy, need: Need| {
            self.rights(policy, user, start, need.0).iter().any(|rights| need.is_met(*rights))
        };

        // Look for one version of the policy that meets all needs at once.
        let mut unmet_need = None;
        for policy in self.policy.since(start) {
            unmet_need = needs.iter().copied().find(|need| !may_meet(policy, *need));
            if unmet_need.is_none() {
                break;
            }
        }
        unmet_need
    }

    /// Returns true if the user has had all the rights in `needs` for the whole time since `start`.
    pub fn are_surely_met(&self, user: &str, start: Instant, needs: &[Need]) -> bool {
        // Rights on a deleted file are never certain: its former top-level directory counts only if
        // it had grants at the time of the deletion.
        let is_certain = |need: &Need| match need.0 {
            Subject::File(file) | Subject::OpenFile(file) | Subject::Trashed(file) => {
                !self.may_be_unlinked(file, start)
            }
            _ => true,
        };
        let meets = |policy, need: &Need| {
            self.rights(policy, user, start, need.0).iter().all(|rights| need.is_met(*rights))
        };

        self.policy
            .since(start)
            .all(|policy| needs.iter().all(|need| is_certain(need) && meets(policy, need)))
    }

    /// Returns a name in a reply that the user was not allowed to learn, if there is one.
    ///
    /// `snapshots` holds the creation times of the snapshots that the reply may show.
    pub fn leaked(
        &self,
        user: &str,
        start: Instant,
        snapshots: &[Instant],
        reply_names: &BTreeSet<SecretName>,
        request_names: &BTreeSet<SecretName>,
    ) -> Option<SecretName> {
        // A file in the trash or in a snapshot is shown with its full former path, so such a reply
        // may reveal directory names.
        let is_in_snapshot =
            |file| snapshots.iter().any(|time| self.may_list_as_of(user, start, file, *time));
        let is_old = |file| self.may_be_unlinked(file, start) || is_in_snapshot(file);
        let has_old_names =
            reply_names.iter().any(|name| matches!(name, SecretName::File(file) if is_old(*file)));

        // Names from the request are not secret. A file's name needs the list right, and a
        // directory's name needs any right.
        reply_names.difference(request_names).copied().find(|name| {
            let need = match *name {
                SecretName::File(file) if is_in_snapshot(file) => return false,
                SecretName::File(file) => Subject::File(file).with(Right::List),
                _ if has_old_names => return false,
                SecretName::Slot(slot) => Subject::Slot(slot).with_any(),
                SecretName::Area(area) => Subject::Within(area).with_any(),
            };
            self.unmet(user, start, &[need]).is_some()
        })
    }

    /// Returns true if a user may list a file in a snapshot.
    ///
    /// The current grants apply, on the directories that were the file's ancestors at
    /// `snapshot_time`.
    fn may_list_as_of(
        &self,
        user: &str,
        start: Instant,
        file: usize,
        snapshot_time: Instant,
    ) -> bool {
        let rooms = self.places[file]
            .at(snapshot_time)
            .filter(|place| place.is_linked())
            .map(|place| place.room);
        for room in rooms {
            for old_policy in self.policy.at(snapshot_time) {
                let ancestors = [Directory::Area(old_policy.area_of(room)), Directory::Room(room)];
                if self
                    .policy
                    .since(start)
                    .any(|policy| policy.granted(user, ancestors).has(Right::ListHistory))
                {
                    return true;
                }
            }
        }
        false
    }

    fn may_be_unlinked(&self, file: usize, start: Instant) -> bool {
        self.places[file].since(start).any(|place| !place.is_linked())
    }

    /// Returns a user's rights under `policy`, one entry per possible location of the subject.
    ///
    /// An area is a top-level directory, a room is a subdirectory, and a slot is a room's path.
    fn rights(&self, policy: &Policy, user: &str, start: Instant, subject: Subject) -> Vec<Rights> {
        let places = |file: usize| self.places[file].since(start);
        let for_new_use = |place: &Place| place.age.for_new_use(policy.at(user, place));

        match subject {
            Subject::Cluster => vec![Rights::NONE],
            Subject::Area(area) => vec![policy.granted(user, [Directory::Area(area)])],
            Subject::Within(area) => {
                let rooms =
                    (0..ROOMS).filter(|room| policy.area_of(*room) == area).map(Directory::Room);
                vec![policy.granted(user, rooms.chain([Directory::Area(area)]))]
            }
            Subject::Slot(slot) => vec![policy.at(user, &Place::linked(policy.slots[slot]))],
            Subject::Room(room) => vec![policy.at(user, &Place::linked(room))],
            Subject::File(file) => places(file).map(for_new_use).collect(),
            Subject::OpenFile(file) => places(file)
                .map(|place| place.age.for_begun_use(policy.at(user, place), start))
                .collect(),
            Subject::Trashed(file) => {
                places(file).filter(|place| !place.is_linked()).map(for_new_use).collect()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Advances the clock by a second, and returns the new time.
    async fn later() -> Instant {
        tokio::time::sleep(Duration::from_secs(1)).await;
        Instant::now()
    }

    /// Returns a policy in which `bob` may list the first top-level directory through a group.
    fn listing() -> Policy {
        let grant =
            ((Directory::Area(0), Principal::Group("team".to_owned())), Right::List.broad());
        Policy { grants: [grant].into(), members: [("team", "bob")].into(), ..Policy::default() }
    }

    /// A request that overlaps a change of the grants may either succeed or be refused.
    #[tokio::test(start_paused = true)]
    async fn a_request_beside_a_change_can_have_both_results() {
        let mut model = RightsModel::default();
        let needs = [Subject::Room(0).with(Right::List)];
        // Returns whether a request that started at `began` may succeed, and whether it must.
        let judge = |model: &RightsModel, began| {
            (
                model.unmet("bob", began, &needs).is_none(),
                model.are_surely_met("bob", began, &needs),
            )
        };

        let before = later().await;
        assert_eq!(judge(&model, before), (false, false));

        // While the grant is in flight, a request may succeed but need not.
        model.policy.propose(listing());
        assert_eq!(judge(&model, before), (true, false));

        // Once it is acknowledged, only requests that start later must succeed.
        model.policy.confirm(listing());
        let between = later().await;
        assert_eq!([judge(&model, before), judge(&model, between)], [(true, false), (true, true)]);

        // Revoke the grant. Only requests that started earlier may still succeed.
        model.policy.confirm(Policy::default());
        let after = later().await;
        assert_eq!([judge(&model, between), judge(&model, after)], [(true, false), (false, false)]);
    }

    /// A deleted file does not inherit new grants when its directory (room) moves to another
    /// parent.
    #[tokio::test(start_paused = true)]
    async fn a_deleted_file_does_not_follow_its_room() {
        let mut model = RightsModel::default();
        let linked = model.add_file(Place::linked(1));
        let deleted = model.add_file(Place { former_areas: Some([1].into()), ..Place::deleted(1) });
        // Move room 1 from top-level directory (area) 1 to area 0, which `bob` may list.
        model.policy.confirm(Policy { slots: [1, 0, 2, 3], ..listing() });

        let began = later().await;
        // `leaks` tells whether showing this name to this user would violate the grants.
        let leaks =
            |user, name| model.leaked(user, began, &[], &[name].into(), &BTreeSet::new()).is_some();
        assert!(!leaks("bob", SecretName::File(linked)) && !leaks("bob", SecretName::Slot(0)));
        assert!(leaks("bob", SecretName::File(deleted)) && leaks("bob", SecretName::Area(1)));
        assert!(leaks("mallory", SecretName::File(linked)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_deleted_file_needs_history_unless_its_read_may_have_begun() {
        let mut model = RightsModel::default();
        let age = Age::Deleted(Some(Instant::now()));
        let file = model.add_file(Place { age, ..Place::deleted(0) });

        let mut may_read = async |right: Right| {
            let grant = ((Directory::Room(0), Principal::User("bob".to_owned())), right.into());
            model.policy.confirm(Policy { grants: [grant].into(), ..Policy::default() });
            let began = later().await;
            [Subject::File(file), Subject::OpenFile(file)]
                .map(|subject| model.unmet("bob", began, &[subject.with(Right::Read)]).is_none())
        };

        assert_eq!(may_read(Right::Read).await, [false, true]);
        tokio::time::sleep(BEGUN_USE_LASTS + CLUSTER_TIME_LAG_MAX).await;
        assert_eq!(may_read(Right::Read).await, [false, false]);
        assert_eq!(may_read(Right::ReadHistory).await, [true, true]);
    }

    /// A file in a snapshot gets the current grants of the directory (room) that it was in back
    /// then.
    #[tokio::test(start_paused = true)]
    async fn a_file_in_a_snapshot_stays_in_its_room() {
        let mut model = RightsModel::default();
        // The file is in room 0 when the snapshot is taken, and then moves to room 1.
        let file = model.add_file(Place::linked(0));
        let taken = later().await;
        model.places[file].confirm(Place::linked(1));

        // `leaks` tells whether `bob` must not see the file in a reply that shows these snapshots.
        let leaks = |model: &RightsModel, began, snapshots: &[Instant]| {
            model
                .leaked("bob", began, snapshots, &[SecretName::File(file)].into(), &BTreeSet::new())
                .is_some()
        };
        assert!(leaks(&model, later().await, &[taken]));

        // Let `bob` list room 0. He may now see the file, but only in the snapshot from before its
        // move.
        model.policy.confirm(listing());
        let began = later().await;
        assert_eq!(
            [&[taken][..], &[began], &[]].map(|times| leaks(&model, began, times)),
            [false, true, true]
        );
    }
}
