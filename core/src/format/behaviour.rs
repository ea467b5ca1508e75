//! What the cluster does differently from one format level to the next.
//!
//! Members of two releases apply the same log, so `apply` must never change what it does at a released level. A change gets a
//! variant here, and the code keeps the old behaviour for lower levels. The recorded logs in `formats/` check this.

use super::FormatLevel;

/// A rule that holds from some format level on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Behaviour {
    /// `apply` writes the events of rights, keys, quotas and purges. Before, the leader wrote them in a later entry.
    EventsInApply,
    /// Each older version and each part has a row with its bucket and its key.
    IndexesReferences,
    /// A blob gets fewer copies when the version that has asked for more is removed, and references can be given up.
    FollowsReferences,
    /// Top-level names that are removed are remembered. `apply` refuses a bucket with a reserved name, and a shared home.
    ReservedNames,
    /// Each credential records its maker. Access keys end with their maker, and the keys of users with their host.
    CredentialOrigins,
    /// The cluster lists each key at its first use. After a recovery, clients wait for the revocation lists, and unknown keys for
    /// an administrator.
    KeyAdmission,
    /// The revocation list also has access keys, withdrawn rights, and the lost keys of metadata nodes.
    AllCredentialsRevoked,
    /// One set of rules gives files their owners, modes, access control lists and metadata. Extended attributes can be larger, and
    /// an inode records when it got its name.
    CommonFacts,
    /// A version that loses its name in a bucket is listed in the trash, and a link removes the delete markers above it.
    RestoresVersions,
    /// Quotas limit the data of files, and bound the unused parts of their blobs separately. Parts get credit for the object that
    /// they replace. The trash counts stored bytes.
    ChargesData,
    /// Users have settings, and need a permission to enable object lock. A bucket works without its owner.
    UserSettings,
    /// A session that expires leaves a record of its locks, from which it can be resumed.
    ResumesSessions,
}

impl Behaviour {
    /// Returns the first level that has the behaviour.
    #[must_use]
    pub const fn level(self) -> FormatLevel {
        match self {
            Behaviour::EventsInApply => FormatLevel::SECOND,
            Behaviour::IndexesReferences | Behaviour::FollowsReferences => FormatLevel::SECOND,
            Behaviour::ReservedNames | Behaviour::UserSettings | Behaviour::ResumesSessions => FormatLevel::SECOND,
            Behaviour::CommonFacts | Behaviour::RestoresVersions | Behaviour::ChargesData => FormatLevel::SECOND,
            Behaviour::CredentialOrigins | Behaviour::KeyAdmission | Behaviour::AllCredentialsRevoked => {
                FormatLevel::SECOND
            }
        }
    }
}

impl FormatLevel {
    /// Returns true if a cluster at this level has the behaviour.
    #[must_use]
    pub fn has(self, behaviour: Behaviour) -> bool {
        behaviour.level() <= self
    }
}
