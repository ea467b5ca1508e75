//! Access keys, with which users sign their requests to an S3 gateway.

use super::KeySecret;
use super::{KeyScope, SessionToken};
use crate::limit::{ACCESS_KEY_ID_BYTES, ACCESS_SECRET_BYTES};
use crate::types::name::NameBytes;
use crate::types::time::{FileTime, WallTime};
use data_encoding::HEXLOWER;
use derive_more::Display;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// The beginning of the id of a temporary key.
const TEMPORARY_PREFIX: &str = "TMP";
/// The beginning of the id of a share link's key.
const LINK_PREFIX: &str = "LINK-";
/// The beginning of the id of a device's key.
const DEVICE_PREFIX: &str = "DAV-";
/// The random bytes in a generated secret. In hex it has 40 characters, like an AWS secret.
const GENERATED_SECRET_BYTES: usize = 20;

/// The public name of an access key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display)]
#[serde(try_from = "String")]
pub struct AccessKeyId(String);

/// The secret of an access key. It is never logged, or stored in plain text.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct AccessSecret(String);

/// The error for a string that is not a valid access key id or secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidAccessKey {
    /// The id is invalid.
    #[error(
        "an access key id must consist of 3 to 128 letters, digits, dots, hyphens and underscores"
    )]
    Id,
    /// The secret is invalid.
    #[error("a secret key must consist of 8 to 128 printable ASCII characters, without spaces")]
    Secret,
}

impl AccessKeyId {
    /// Builds an AWS-style id of 20 characters from 85 bits of `random`.
    #[must_use]
    pub fn from_random(random: u128) -> AccessKeyId {
        AccessKeyId::with_prefix("DFS", random)
    }

    /// Builds the id of a temporary key in the same way.
    #[must_use]
    pub fn temporary(random: u128) -> AccessKeyId {
        AccessKeyId::with_prefix(TEMPORARY_PREFIX, random)
    }

    /// Returns true if the id has the form of a temporary key's. An imported key can have it too.
    #[must_use]
    pub fn looks_temporary(&self) -> bool {
        self.0.starts_with(TEMPORARY_PREFIX)
    }

    /// Builds the id of a share link's key, which can read one object for some days.
    #[must_use]
    pub fn link(random: u128) -> AccessKeyId {
        AccessKeyId::with_prefix(LINK_PREFIX, random)
    }

    /// Returns true if this is the key of a share link. Such keys have a limit of their own.
    #[must_use]
    pub fn is_link(&self) -> bool {
        self.0.starts_with(LINK_PREFIX)
    }

    /// Builds the id of the key behind a device's password. `label` follows the random part.
    ///
    /// # Errors
    /// The label is too long, or has characters that no id may have.
    pub fn device(random: u128, label: &str) -> Result<AccessKeyId, InvalidAccessKey> {
        format!("{}.{label}", AccessKeyId::with_prefix(DEVICE_PREFIX, random)).try_into()
    }

    /// Returns the label, if this is the key behind a device's password.
    #[must_use]
    pub fn device_label(&self) -> Option<&str> {
        Some(self.0.strip_prefix(DEVICE_PREFIX)?.split_once('.')?.1)
    }

    /// Returns the name of the key's device, if any. Its label has `_` and hex for other characters
    /// than letters and digits.
    #[must_use]
    pub fn device_name(&self) -> Option<NameBytes> {
        Some(NameBytes::from_escaped(&self.device_label()?.replace('_', "\\x")))
    }

    fn with_prefix(prefix: &str, random: u128) -> AccessKeyId {
        const BASE32_ALPHABET: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
        const BITS_PER_DIGIT: u32 = 5;
        const DIGITS: u32 = 17;

        // Each character after the prefix encodes the next five bits of `random`.
        let digit = |place: u32| {
            char::from(BASE32_ALPHABET[(random >> (BITS_PER_DIGIT * place)) as usize % 32])
        };
        AccessKeyId(prefix.chars().chain((0..DIGITS).map(digit)).collect())
    }

    /// Returns the id as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl AccessSecret {
    /// Builds a secret from the first bytes of a pseudorandom stream.
    pub(super) fn from_random(bytes: impl Iterator<Item = u8>) -> AccessSecret {
        let text = HEXLOWER.encode(&Vec::from_iter(bytes.take(GENERATED_SECRET_BYTES)));
        assert_eq!(text.len(), 2 * GENERATED_SECRET_BYTES);
        AccessSecret(text)
    }

    /// Returns the secret as text.
    #[must_use]
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for AccessKeyId {
    type Error = InvalidAccessKey;

    fn try_from(text: String) -> Result<AccessKeyId, InvalidAccessKey> {
        let is_allowed =
            |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
        let is_valid = ACCESS_KEY_ID_BYTES.contains(&text.len()) && text.bytes().all(is_allowed);
        if is_valid { Ok(AccessKeyId(text)) } else { Err(InvalidAccessKey::Id) }
    }
}

impl TryFrom<String> for AccessSecret {
    type Error = InvalidAccessKey;

    fn try_from(text: String) -> Result<AccessSecret, InvalidAccessKey> {
        let is_valid = ACCESS_SECRET_BYTES.contains(&text.len())
            && text.bytes().all(|byte| byte.is_ascii_graphic());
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

impl fmt::Debug for AccessSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AccessSecret(hidden)")
    }
}

/// The identity that signed a request to a gateway.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Signer {
    /// The request is unsigned, and has the rights of the group [`ANONYMOUS`](super::ANONYMOUS).
    Anonymous,
    /// The access key with this id and [`AccessKeyInfo::salt`].
    ///
    /// The salt distinguishes keys that reuse an id. If a revoked id is imported again, a gateway
    /// that has cached the old secret cannot act as the new key.
    Key(AccessKeyId, u64),
    /// The temporary key with this token.
    Temporary(Box<SessionToken>),
}

impl Signer {
    /// Returns the id of the signer's key, or `None` for an anonymous request.
    #[must_use]
    pub fn key_id(&self) -> Option<&AccessKeyId> {
        match self {
            Signer::Anonymous => None,
            Signer::Key(id, _) => Some(id),
            Signer::Temporary(token) => Some(&token.key.id),
        }
    }
}

impl fmt::Display for Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.key_id() {
            None => f.write_str(super::ANONYMOUS),
            Some(id) => write!(f, "access key {id}"),
        }
    }
}

/// Describes an access key, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessKeyInfo {
    /// The key's public id.
    pub id: AccessKeyId,
    /// The user whose grants apply. A key never has administrator rights.
    pub user: String,
    /// A random number that the leader chose, used to derive the key's secret.
    pub salt: u64,
    /// When the key was created or imported.
    pub created: FileTime,
    /// True if the key was imported from another system.
    pub is_imported: bool,
    /// When the key stops working, if ever.
    pub expires: Option<WallTime>,
    /// The paths to which the key is limited, if any.
    pub scope: Option<KeyScope>,
}

impl AccessKeyInfo {
    /// Describes a generated key without limits. Its salt and its creation time are zero.
    #[must_use]
    pub fn new(id: AccessKeyId, user: String) -> AccessKeyInfo {
        let created = FileTime::default();
        AccessKeyInfo { id, user, salt: 0, created, is_imported: false, expires: None, scope: None }
    }

    /// Returns the identity of requests that are signed with this key.
    #[must_use]
    pub fn signer(&self) -> Signer {
        Signer::Key(self.id.clone(), self.salt)
    }
}

/// Revokes an access key immediately. Allowed for the key's user and for administrators.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevokeAccessKey {
    /// The key.
    pub id: AccessKeyId,
}

/// Restores the master secret that the cluster had before a recovery.
///
/// Keys derived from another secret stop working. As a sanity check, at least one key on the first
/// page of access keys must have been derived from this secret. Otherwise the request fails with
/// [`NotFound`](crate::model::refusal::Refusal::NotFound).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportKeySecret {
    /// The exported secret.
    pub secret: KeySecret,
}
