//! The oracle of rights. It decides without the production code what a tenant may do.
//!
//! A request takes effect at an unknown moment between its call and its reply. So the model keeps every version of the policy, and
//! of the place of each file. A reply is wrong only if no version of that time allows it, and a refusal only if all do.

use super::secret::SecretName;
use dfs_core::wire::metadata::{EVERYONE, Principal, Right, Rights};
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::Instant;

pub const AREAS: usize = 2;
/// The number of rooms, and of slots.
pub const ROOMS: usize = 4;

pub fn area_of_slot(slot: usize) -> usize {
    slot % AREAS
}

/// The values that something has had. It has one change at a time.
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

    /// Records that the change was acknowledged, and has had this result.
    pub fn confirm(&mut self, value: T) {
        self.past.push((std::mem::replace(&mut self.current, value), Instant::now()));
        self.proposed = None;
    }

    /// Records that the change has not taken effect, and never will.
    pub fn withdraw(&mut self) {
        self.proposed = None;
    }

    /// Returns the values that a request may have seen between `began` and now.
    pub fn since(&self, began: Instant) -> impl Iterator<Item = &T> {
        let past = self.past.iter().rev().take_while(move |(_, replaced)| *replaced >= began);
        past.map(|(value, _)| value).chain([&self.current]).chain(&self.proposed)
    }

    /// Returns the last value that was acknowledged at a moment, and the next one, which may have been on its way.
    fn at(&self, moment: Instant) -> impl Iterator<Item = &T> {
        let past = self.past.iter().skip_while(move |(_, replaced)| *replaced < moment);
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
    /// Each group with each of its users.
    pub members: BTreeSet<(&'static str, &'static str)>,
    /// The room in each slot.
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
    pub fn area_of(&self, room: usize) -> usize {
        area_of_slot(self.slots.iter().position(|present| *present == room).expect("each room has a slot"))
    }

    /// Returns the union of the grants that a user has on these directories.
    fn granted(&self, user: &str, directories: impl IntoIterator<Item = Directory>) -> Rights {
        let directories: Vec<Directory> = directories.into_iter().collect();
        let applies = |principal: &Principal| match principal {
            Principal::User(name) => name == user,
            Principal::Group(name) => name == EVERYONE || self.members.iter().any(|it| *it == (name.as_str(), user)),
        };
        let grants = self.grants.iter().filter(|((on, principal), _)| directories.contains(on) && applies(principal));
        grants.fold(Rights::NONE, |all, (_, rights)| all | *rights)
    }

    fn at(&self, user: &str, place: &Place) -> Rights {
        let areas = place.former_areas.clone().unwrap_or_else(|| [self.area_of(place.room)].into());
        self.granted(user, areas.into_iter().map(Directory::Area).chain([Directory::Room(place.room)]))
    }
}

/// Where a file or an open upload is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    pub room: usize,
    /// For what has no name: the areas that may have had the room when it was deleted or opened. It does not follow the room.
    pub former_areas: Option<BTreeSet<usize>>,
}

impl Place {
    pub fn linked(room: usize) -> Place {
        Place { room, former_areas: None }
    }

    /// Returns the place of what has no name, while its area is unknown.
    pub fn unlinked(room: usize) -> Place {
        Place { room, former_areas: Some((0..AREAS).collect()) }
    }

    pub fn is_linked(&self) -> bool {
        self.former_areas.is_none()
    }
}

/// What a right is needed on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    /// What only administrators may use.
    Cluster,
    Area(usize),
    /// An area, or one of its rooms.
    Within(usize),
    /// The room that has this name.
    Slot(usize),
    Room(usize),
    File(usize),
}

/// A right that a request needs. `None` stands for any right.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Need(pub Subject, pub Option<Right>);

impl Subject {
    pub fn with(self, right: Right) -> Need {
        Need(self, Some(right))
    }

    pub fn with_any(self) -> Need {
        Need(self, None)
    }
}

impl Need {
    fn is_met(self, rights: Rights) -> bool {
        self.1.map_or(!rights.is_empty(), |right| rights.has(right))
    }
}

#[derive(Debug, Default)]
pub struct RightsModel {
    pub policy: Versions<Policy>,
    /// The places of all files and uploads that tenants have tried to create, by their numbers.
    pub places: Vec<Versions<Place>>,
}

impl RightsModel {
    /// Returns the number for a new file or upload.
    pub fn add_file(&mut self, place: Place) -> usize {
        self.places.push(Versions { past: Vec::new(), current: place, proposed: None });
        self.places.len() - 1
    }

    /// Returns true if the user has been locked out for the whole time since `began`.
    pub fn is_locked_out(&self, user: &str, began: Instant) -> bool {
        self.policy.since(began).all(|policy| policy.locked_out == Some(user))
    }

    /// Returns one of the needs, unless the user may have met them all at one moment since `began`.
    pub fn unmet(&self, user: &str, began: Instant, needs: &[Need]) -> Option<Need> {
        let may_meet = |policy, need: Need| self.rights(policy, user, began, need.0).iter().any(|it| need.is_met(*it));
        let unmet = |policy| needs.iter().copied().find(|need| !may_meet(policy, *need));
        self.policy.since(began).map(unmet).collect::<Option<Vec<Need>>>()?.pop()
    }

    /// Returns true if the user has met all needs for the whole time since `began`.
    pub fn are_surely_met(&self, user: &str, began: Instant, needs: &[Need]) -> bool {
        // The former area of a file without a name counts only if it had grants then.
        let is_exact = |need: &Need| !matches!(need.0, Subject::File(file) if self.may_be_unlinked(file, began));
        let meets = |policy, need: &Need| self.rights(policy, user, began, need.0).iter().all(|it| need.is_met(*it));
        self.policy.since(began).all(|policy| needs.iter().all(|need| is_exact(need) && meets(policy, need)))
    }

    /// Returns a name in a reply that the user was not allowed to learn. `known` are those in its request. `snapshots` are
    /// the times of the snapshots that the reply may show.
    pub fn leaked(
        &self,
        user: &str,
        (began, snapshots): (Instant, &[Instant]),
        shown: &BTreeSet<SecretName>,
        known: &BTreeSet<SecretName>,
    ) -> Option<SecretName> {
        // What has no name is shown with the whole name that it had.
        let is_in_snapshot = |file| snapshots.iter().any(|taken| self.may_list_as_of(user, began, file, *taken));
        let is_old = |file| self.may_be_unlinked(file, began) || is_in_snapshot(file);
        let has_old_names = shown.iter().any(|name| matches!(name, SecretName::File(file) if is_old(*file)));
        shown.difference(known).copied().find(|name| {
            let need = match *name {
                SecretName::File(file) if is_in_snapshot(file) => return false,
                SecretName::File(file) => Subject::File(file).with(Right::List),
                _ if has_old_names => return false,
                SecretName::Slot(slot) => Subject::Slot(slot).with_any(),
                SecretName::Area(area) => Subject::Within(area).with_any(),
            };
            self.unmet(user, began, &[need]).is_some()
        })
    }

    /// Returns true if a user may list a file in a snapshot. The current grants apply, on the file's ancestors at the time `taken`.
    fn may_list_as_of(&self, user: &str, began: Instant, file: usize, taken: Instant) -> bool {
        let rooms = self.places[file].at(taken).filter(|place| place.is_linked()).map(|place| place.room);
        let above =
            |room| self.policy.at(taken).map(move |then| [Directory::Area(then.area_of(room)), Directory::Room(room)]);
        rooms.flat_map(above).any(|above| self.policy.since(began).any(|now| now.granted(user, above).has(Right::List)))
    }

    fn may_be_unlinked(&self, file: usize, began: Instant) -> bool {
        self.places[file].since(began).any(|place| !place.is_linked())
    }

    /// Returns the rights that a user has under a policy, for each place that the subject may have had.
    fn rights(&self, policy: &Policy, user: &str, began: Instant, subject: Subject) -> Vec<Rights> {
        match subject {
            Subject::Cluster => vec![Rights::NONE],
            Subject::Area(area) => vec![policy.granted(user, [Directory::Area(area)])],
            Subject::Within(area) => {
                let rooms = (0..ROOMS).filter(|room| policy.area_of(*room) == area).map(Directory::Room);
                vec![policy.granted(user, rooms.chain([Directory::Area(area)]))]
            }
            Subject::Slot(slot) => vec![policy.at(user, &Place::linked(policy.slots[slot]))],
            Subject::Room(room) => vec![policy.at(user, &Place::linked(room))],
            Subject::File(file) => self.places[file].since(began).map(|place| policy.at(user, place)).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    async fn later() -> Instant {
        tokio::time::sleep(Duration::from_secs(1)).await;
        Instant::now()
    }

    /// Returns a policy in which `bob` may list the first area through a group.
    fn listing() -> Policy {
        let grant = ((Directory::Area(0), Principal::Group("team".to_owned())), Right::List.into());
        Policy { grants: [grant].into(), members: [("team", "bob")].into(), ..Policy::default() }
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_beside_a_change_can_have_both_results() {
        let (mut model, needs) = (RightsModel::default(), [Subject::Room(0).with(Right::List)]);
        let judge = |model: &RightsModel, began| {
            (model.unmet("bob", began, &needs).is_none(), model.are_surely_met("bob", began, &needs))
        };
        let before = later().await;
        assert_eq!(judge(&model, before), (false, false));
        model.policy.propose(listing());
        assert_eq!(judge(&model, before), (true, false));
        model.policy.confirm(listing());
        let between = later().await;
        assert_eq!([judge(&model, before), judge(&model, between)], [(true, false), (true, true)]);
        model.policy.confirm(Policy::default());
        let after = later().await;
        assert_eq!([judge(&model, between), judge(&model, after)], [(true, false), (false, false)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_deleted_file_does_not_follow_its_room() {
        let mut model = RightsModel::default();
        let linked = model.add_file(Place::linked(1));
        let deleted = model.add_file(Place { room: 1, former_areas: Some([1].into()) });
        model.policy.confirm(Policy { slots: [1, 0, 2, 3], ..listing() });
        let began = later().await;
        let leaks = |user, name| model.leaked(user, (began, &[]), &[name].into(), &BTreeSet::new()).is_some();
        assert!(!leaks("bob", SecretName::File(linked)) && !leaks("bob", SecretName::Slot(0)));
        assert!(leaks("bob", SecretName::File(deleted)) && leaks("bob", SecretName::Area(1)));
        assert!(leaks("mallory", SecretName::File(linked)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_file_in_a_snapshot_stays_in_its_room() {
        let mut model = RightsModel::default();
        let (file, taken) = (model.add_file(Place::linked(0)), later().await);
        model.places[file].confirm(Place::linked(1));
        let leaks = |model: &RightsModel, began, snapshots: &[Instant]| {
            model.leaked("bob", (began, snapshots), &[SecretName::File(file)].into(), &BTreeSet::new()).is_some()
        };
        assert!(leaks(&model, later().await, &[taken]));
        model.policy.confirm(listing());
        let began = later().await;
        assert_eq!([&[taken][..], &[began], &[]].map(|times| leaks(&model, began, times)), [false, true, true]);
    }
}
