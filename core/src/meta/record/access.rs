//! The records of users and grants.

use crate::meta::table::Key;
use crate::model::{Principal, Rights};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A user that an administrator has added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserRecord {
    /// At most [`USER_GROUPS_MAX`](crate::limit::USER_GROUPS_MAX) groups.
    pub groups: BTreeSet<String>,
}

/// The grants on one directory, at most [`DIRECTORY_GRANTS_MAX`](crate::limit::DIRECTORY_GRANTS_MAX). Each has a right. The
/// record is stored only if there are any.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectoryGrants(pub BTreeMap<Principal, Rights>);

impl Key for Principal {
    fn write(&self, key: &mut Vec<u8>) {
        (matches!(self, Principal::Group(_)), self.name().to_owned()).write(key);
    }

    fn read(key: &mut &[u8]) -> Option<Principal> {
        let (is_group, name) = <(bool, String)>::read(key)?;
        Some(if is_group { Principal::Group(name) } else { Principal::User(name) })
    }
}
