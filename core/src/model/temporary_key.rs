//! Temporary access keys. They have no row: a session token carries all details. See
//! docs/internals/identity.md.
//!
//! The token's MAC and the key's secret are HMAC-SHA-256 values (RFC 2104) of these details, under
//! the cluster's token secret. Only metadata nodes have that secret, and a recovery replaces it.

use super::token::{self, TokenSecret};
use super::{AccessKeyId, AccessSecret, KeyScope};
use crate::format::encoding;
use crate::types::time::WallTime;
use hmac::Mac;
use serde::{Deserialize, Serialize};
use std::fmt;

const MAC_LABEL: &str = "the MAC of a session token";
const SECRET_LABEL: &str = "the secret of a temporary key";

/// The details of a temporary key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TemporaryKey {
    /// The key's public id.
    pub id: AccessKeyId,
    /// The credential from which the key was derived. Each request checks that it is still valid.
    pub parent: KeyParent,
    /// When the key expires. Never later than its parent.
    pub expires: WallTime,
    /// The session policy, which applies on top of the parent's scope.
    pub scope: Option<KeyScope>,
}

/// The credential from which a [`TemporaryKey`] was derived.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum KeyParent {
    /// The access key with this id and salt.
    Key(AccessKeyId, u64),
    /// A user's binding to an identity provider.
    Binding {
        /// The user.
        user: String,
        /// The generation of the binding.
        binding: u64,
        /// The generation of the provider's settings.
        provider: u64,
    },
}

/// A temporary key, with the leader's proof that it has issued the key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SessionToken {
    /// The key.
    pub key: TemporaryKey,
    mac: [u8; 32],
}

impl SessionToken {
    /// Issues the token of a key.
    #[must_use]
    pub fn issue(secret: &TokenSecret, key: TemporaryKey) -> SessionToken {
        let mac = token::hmac(&secret.0, &(MAC_LABEL, &key)).finalize().into_bytes().into();
        SessionToken { key, mac }
    }

    /// Returns true if the token was issued with this secret. Compares in constant time.
    #[must_use]
    pub fn is_authentic(&self, secret: &TokenSecret) -> bool {
        let mac = token::hmac(&secret.0, &(MAC_LABEL, &self.key));
        *secret != TokenSecret::HIDDEN && mac.verify_slice(&self.mac).is_ok()
    }

    /// Removes the MAC from a checked token, so that no log entry or backup contains it.
    pub fn hide_mac(&mut self) {
        self.mac = [0; 32];
    }

    /// Derives the secret with which the key signs requests.
    #[must_use]
    pub fn access_secret(&self, secret: &TokenSecret) -> AccessSecret {
        let bytes = token::hmac(&secret.0, &(SECRET_LABEL, &self.key)).finalize().into_bytes();
        AccessSecret::from_random(bytes.into_iter())
    }

    /// Encodes the token for its holder.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        encoding::encode(self)
    }

    /// Decodes what a client presents as a token. Returns `None` if it is malformed or too large.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<SessionToken> {
        let token: SessionToken = encoding::decode(bytes).ok()?;
        let is_bounded = token.key.scope.as_ref().is_none_or(|scope| scope.check().is_ok());
        // Accept only one encoding, so that a changed token never works.
        (is_bounded && token.to_bytes() == bytes).then_some(token)
    }
}

impl fmt::Debug for SessionToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SessionToken").field("key", &self.key).finish_non_exhaustive()
    }
}
