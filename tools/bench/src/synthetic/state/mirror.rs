//! Makes two generated clusters the sites of a mirror whose first round is complete.

use super::{SyntheticState, request_key, valid_name};
use crate::synthetic::{MIRRORED_DIRECTORY, USER};
use dfs_core::model::{
    AddUser, AdvanceMirror, ChangeGrant, ChangeMirror, ChangeSnapshot, EndSession, FileTarget,
    MirrorChange, MirrorGoal, MirrorPace, MirrorSource, NewTarget, OpenSession, Principal,
    RequestKey, Right, Rights, RoundStep, SnapshotAction, TakeMirrorSnapshot, UserSettings,
};
use dfs_core::types::id::RequestId;
use dfs_metadata::MetadataError;

/// The snapshot that `Add` demands of a directory with files.
const KEPT_SNAPSHOT: &str = "generated";

impl SyntheticState {
    /// Makes [`MIRRORED_DIRECTORY`] a source for [`USER`], and takes that mirror's first snapshot.
    ///
    /// # Errors
    /// The cluster has no files, or is a site already.
    pub fn become_source(&mut self) -> Result<(), MetadataError> {
        self.set_up_site(
            Right::List.broad() | Right::Read.broad(),
            MirrorChange::Allow(USER.to_owned()),
        )?;
        self.apply(request_key().of(TakeMirrorSnapshot { directory: directory() })).map(drop)
    }

    /// Makes [`MIRRORED_DIRECTORY`] a target whose present files count as the copy of `goal`.
    ///
    /// # Errors
    /// The cluster has no files, or is a site already.
    pub fn become_target(
        &mut self,
        source: MirrorSource,
        goal: MirrorGoal,
    ) -> Result<(), MetadataError> {
        let target = NewTarget {
            source,
            user: USER.to_owned(),
            pace: MirrorPace::default(),
            needs_schedule: false,
            common: None,
            keep: Some(KEPT_SNAPSHOT.to_owned()),
        };
        self.set_up_site(
            Right::List.broad() | Right::Read.broad() | Right::Write.broad(),
            MirrorChange::Add(target),
        )?;
        for action in [SnapshotAction::Release, SnapshotAction::Delete] {
            let name = KEPT_SNAPSHOT.to_owned();
            self.apply(request_key().of(ChangeSnapshot { directory: directory(), name, action }))?;
        }

        let session = self.apply(request_key().of(OpenSession { label: String::new() }))?;
        for (id, step) in [(1, RoundStep::Begin { from: None, goal }), (2, RoundStep::Complete)] {
            let key = RequestKey { id: RequestId(id), session: Some(session), ..request_key() };
            self.apply(key.of(AdvanceMirror { directory: directory(), step }))?;
        }
        self.apply(EndSession { session }).map(drop)
    }

    fn set_up_site(&mut self, rights: Rights, change: MirrorChange) -> Result<(), MetadataError> {
        let settings = UserSettings { is_mirror: true, ..UserSettings::default() };
        self.apply(request_key().of(AddUser { name: USER.to_owned(), home: None, settings }))?;

        self.apply(request_key().of(ChangeGrant {
            directory: directory(),
            principal: Principal::User(USER.to_owned()),
            added: rights,
            removed: Rights::NONE,
        }))?;
        self.apply(request_key().of(ChangeMirror { directory: directory(), change }))
    }
}

fn directory() -> FileTarget {
    valid_name(MIRRORED_DIRECTORY.to_owned()).into()
}
