//! An invitation: one line of text with everything that a machine or user needs to join.
//!
//! The line is `dfs1-` and then, in base64url (RFC 4648, section 5), the encoded [`Invitation`] and
//! its CRC-32C.

use crate::files::client::Client;
use crate::files::error::ClientError;
use crate::files::settings::ClientSettings;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use dfs_core::format::encoding;
use dfs_core::types::checksum::crc32c;
use dfs_core::types::id::{ClusterId, KeyId};
use dfs_core::types::time::WallTime;
use dfs_core::wire::metadata::{CertificateChain, InvitedRole, PrivateKey};
use dfs_transport::address::HostAddress;
use dfs_transport::identity::Identity;
use dfs_transport::key::OwnPrivateKey;
use dfs_transport::world::World;
use serde::{Deserialize, Serialize};
use std::str::FromStr;

const PREFIX: &str = "dfs1-";

/// An invitation with its private key. Keep it secret: anyone who has it can join.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invitation {
    /// The id of the cluster.
    pub cluster: ClusterId,
    /// The addresses of metadata nodes.
    pub addresses: Vec<HostAddress>,
    /// The role in which the invited machine or user joins.
    pub role: InvitedRole,
    /// When the invitation was created, by the leader's clock.
    pub created: WallTime,
    /// When the invitation expires, by the leader's clock.
    pub expires: WallTime,
    /// The certificate of the cluster's root, in DER.
    pub root: Vec<u8>,
    pub(crate) certificate: CertificateChain,
    pub(crate) key: PrivateKey,
}

/// Why a text is not a valid invitation. The error never includes the secret text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidInvitation {
    /// The text lacks the prefix of an invitation.
    #[error("this is not an invitation; invitations begin with {PREFIX}")]
    Other,
    /// A later release created the invitation.
    #[error("this invitation needs a newer release")]
    TooNew,
    /// Characters are missing or wrong.
    #[error("the invitation is truncated or was modified")]
    Damaged,
}

impl Invitation {
    /// Returns the id by which the invitation is listed and revoked.
    #[must_use]
    pub fn id(&self) -> KeyId {
        OwnPrivateKey(self.key).public().id()
    }

    /// Returns the invitation as one line, with its private key.
    #[must_use]
    pub fn reveal(&self) -> String {
        let mut bytes = encoding::encode(self);
        bytes.extend(crc32c(&bytes).to_le_bytes());
        format!("{PREFIX}{}", BASE64_URL_SAFE_NO_PAD.encode(bytes))
    }

    /// Creates a client that can only [join](crate::Joining::join). It sends nothing yet.
    ///
    /// # Errors
    /// The certificate cannot be used, or the local socket cannot be opened.
    pub fn client(&self, world: &World, settings: ClientSettings) -> Result<Client, ClientError> {
        let identity =
            Identity::from_parts(&self.root, self.certificate.clone(), OwnPrivateKey(self.key))?;
        Client::new(
            world,
            identity,
            self.addresses.clone(),
            ClientSettings { cluster: Some(self.cluster), ..settings },
        )
    }
}

impl FromStr for Invitation {
    type Err = InvalidInvitation;

    /// Ignores white space, which mail programs and terminals add to long lines.
    fn from_str(text: &str) -> Result<Invitation, InvalidInvitation> {
        let text: String = text.split_whitespace().collect();
        let Some(encoded) = text.strip_prefix(PREFIX) else {
            // A prefix with another number, such as `dfs2-`, comes from a later release.
            let version = text
                .strip_prefix("dfs")
                .and_then(|rest| rest.split_once('-')?.0.parse::<u8>().ok());
            return Err(if version.is_some() {
                InvalidInvitation::TooNew
            } else {
                InvalidInvitation::Other
            });
        };

        let bytes =
            BASE64_URL_SAFE_NO_PAD.decode(encoded).map_err(|_| InvalidInvitation::Damaged)?;
        let (content, checksum) = bytes.split_last_chunk().ok_or(InvalidInvitation::Damaged)?;
        if crc32c(content).to_le_bytes() != *checksum {
            return Err(InvalidInvitation::Damaged);
        }

        encoding::decode(content).map_err(|_| InvalidInvitation::Damaged)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodings_are_as_recorded() {
        // The catalog generates sample values. It needs valid examples for addresses.
        let mut catalog = dfs_formats::Catalog::default();
        let addresses = ["10.0.0.1:7001", "example.com:7001"].map(|text| text.parse().unwrap());
        catalog.set_list::<HostAddress>("text", &addresses);

        let invitation = catalog.sample::<Invitation>().value;
        catalog.text("invitation line", invitation.reveal());
        catalog.check("invitation");
    }

    /// An invitation still parses with added white space, but not if it is cut off or has another
    /// prefix.
    #[test]
    fn an_invitation_survives_line_breaks_and_nothing_else() {
        let invitation = Invitation {
            cluster: ClusterId(7),
            addresses: vec![
                "10.0.0.1:7001".parse().unwrap(),
                "dfs.example.com:7001".parse().unwrap(),
            ],
            role: InvitedRole::User("alice".into()),
            created: WallTime(1),
            expires: WallTime(2),
            root: vec![3; 40],
            certificate: vec![vec![4; 40], vec![5; 40]],
            key: PrivateKey([6; 32]),
        };

        let line = invitation.reveal();
        assert_eq!(format!(" {}\n{}\r\n", &line[..70], &line[70..]).parse(), Ok(invitation));

        for length in PREFIX.len()..line.len() {
            assert_eq!(line[..length].parse::<Invitation>(), Err(InvalidInvitation::Damaged));
        }

        assert_eq!(
            line.replacen("dfs1", "dfs2", 1).parse::<Invitation>(),
            Err(InvalidInvitation::TooNew)
        );
        assert_eq!("/mnt/disk1".parse::<Invitation>(), Err(InvalidInvitation::Other));
    }
}
