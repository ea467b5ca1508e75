//! Access keys, with which users sign their requests to an S3 gateway.

use crate::limit::{ACCESS_KEY_ID_BYTES, ACCESS_SECRET_BYTES};
use crate::time::FileTime;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// The public name of an access key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct AccessKeyId(String);

/// The secret of an access key. It is never logged or stored as it is.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct AccessSecret(String);

/// Error: a text is not the id or the secret of an access key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidAccessKey {
    /// It is not an id.
    #[error("the id of an access key has 3 to 128 letters, digits, dots, hyphens and underscores")]
    Id,
    /// It is not a secret.
    #[error("the secret of an access key has 8 to 128 printable ASCII characters, without spaces")]
    Secret,
}

impl AccessKeyId {
    /// Returns an id of 20 characters, like those of AWS, with 85 bits of a random number.
    #[must_use]
    pub fn from_random(random: u128) -> AccessKeyId {
        let digit = |place: u32| char::from(b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567"[(random >> (5 * place)) as usize % 32]);
        AccessKeyId("DFS".chars().chain((0..17).map(digit)).collect())
    }

    /// Returns the id as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl AccessSecret {
    /// Returns the secret as text.
    #[must_use]
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for AccessKeyId {
    type Error = InvalidAccessKey;

    fn try_from(text: String) -> Result<AccessKeyId, InvalidAccessKey> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
        let is_valid = ACCESS_KEY_ID_BYTES.contains(&text.len()) && text.bytes().all(is_allowed);
        if is_valid { Ok(AccessKeyId(text)) } else { Err(InvalidAccessKey::Id) }
    }
}

impl TryFrom<String> for AccessSecret {
    type Error = InvalidAccessKey;

    fn try_from(text: String) -> Result<AccessSecret, InvalidAccessKey> {
        let is_valid = ACCESS_SECRET_BYTES.contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic());
        if is_valid { Ok(AccessSecret(text)) } else { Err(InvalidAccessKey::Secret) }
    }
}

impl FromStr for AccessKeyId {
    type Err = InvalidAccessKey;

    fn from_str(text: &str) -> Result<AccessKeyId, InvalidAccessKey> {
        text.to_owned().try_into()
    }
}

impl FromStr for AccessSecret {
    type Err = InvalidAccessKey;

    fn from_str(text: &str) -> Result<AccessSecret, InvalidAccessKey> {
        text.to_owned().try_into()
    }
}

impl fmt::Display for AccessKeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl fmt::Debug for AccessSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AccessSecret(hidden)")
    }
}

/// Who has signed a request to a gateway.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Signer {
    /// Nobody. The request has the rights of the group [`ANONYMOUS`](super::ANONYMOUS).
    Anonymous,
    /// The key with this id and this [`AccessKeyInfo::salt`]. A revoked id can be imported again, and the old secret that a
    /// gateway remembers must not work then.
    Key(AccessKeyId, u64),
}

impl fmt::Display for Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Signer::Anonymous => f.write_str(super::ANONYMOUS),
            Signer::Key(id, _) => write!(f, "access key {id}"),
        }
    }
}

/// Describes an access key, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessKeyInfo {
    /// Its id.
    pub id: AccessKeyId,
    /// The user whose grants it has. It never has the rights of an administrator.
    pub user: String,
    /// A random number of the leader, which enters its secret.
    pub salt: u64,
    /// When it was created or imported.
    pub created: FileTime,
    /// True if it comes from another system.
    pub is_imported: bool,
}

impl AccessKeyInfo {
    /// Returns what a gateway calls the sender of requests with this key.
    #[must_use]
    pub fn signer(&self) -> Signer {
        Signer::Key(self.id.clone(), self.salt)
    }
}

/// Revokes an access key at once. Its user and administrators can do that.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevokeAccessKey {
    /// The key.
    pub id: AccessKeyId,
}

/// The secret from which those of all access keys are derived. Only metadata nodes have it, and backups do not contain it.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeySecret(pub [u8; 32]);

impl fmt::Debug for KeySecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KeySecret(hidden)")
    }
}

/// Gives the cluster back the secret that it had before a recovery. Keys that were made with another one stop working.
/// Refused with [`NotFound`](crate::refusal::Refusal::NotFound) unless one of the first keys was made with it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportKeySecret {
    /// The exported secret.
    pub secret: KeySecret,
}
