//! Errors in settings. Each message is one line with the key, the origin of its value, and the fix.

use super::Setting;
use dfs_client::advice;
use dfs_core::types::id::{NodeId, Role};
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;

/// Where the value of a setting was given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// In the settings file with this path.
    File(PathBuf),
    /// In the environment variable with this name.
    Variable(String),
    /// In the command-line flag with this name.
    Flag(String),
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::File(path) => write!(f, "in {}", path.display()),
            Origin::Variable(name) => write!(f, "in the environment ({name})"),
            Origin::Flag(flag) => write!(f, "on the command line ({flag})"),
        }
    }
}

/// Why the settings of a node are invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingsError {
    /// The settings file is not valid TOML.
    #[error("{} is not valid TOML: {reason}", path.display())]
    Syntax {
        /// The path of the settings file.
        path: PathBuf,
        /// The message of the TOML parser, on one line.
        reason: String,
    },
    /// The settings contain a key that does not exist.
    #[error("unknown setting {key:?} {origin}; {}", unknown_fix(*.near))]
    Unknown {
        /// The unknown key.
        key: String,
        /// Where the unknown key was given.
        origin: Origin,
        /// A valid key with a similar spelling, if there is one.
        near: Option<&'static str>,
    },
    /// The setting exists only for nodes of another role.
    #[error("{key:?} {origin} does not apply to {role} nodes; remove it")]
    OtherRole {
        /// The key of the setting, such as `snapshot_entries`.
        key: &'static str,
        /// Where the setting was given.
        origin: Origin,
        /// The role of this node.
        role: Role,
    },
    /// The value of a setting is invalid.
    #[error("{key} = {value:?} {origin} is not valid; expected {}", Setting::get(key).bounds)]
    Invalid {
        /// The key of the setting, such as `log_level`.
        key: &'static str,
        /// The invalid value, as text.
        value: String,
        /// Where the invalid value was given.
        origin: Origin,
    },
    /// A setting that has no default is not given.
    #[error(
        "{key:?} is not set; use {}, {} or `{key} = …` in the settings file",
        Setting::get(key).flag(),
        Setting::get(key).variable()
    )]
    Missing {
        /// The key of the missing setting.
        key: &'static str,
    },
    /// Node settings were requested for a client.
    #[error("a node must be a metadata node, a storage node or a gateway, not a client")]
    NotANode,
    /// The setting `listen` is a wildcard address such as `0.0.0.0`, and `advertise` is not set.
    #[error(
        "listen = {listen} is a wildcard address; set \"advertise\" to the address that others \
         use for this node"
    )]
    AdvertiseNeeded {
        /// The value of the setting `listen`.
        listen: SocketAddr,
    },
    /// The setting `advertise` is a wildcard address or has port 0, so peers cannot connect to it.
    #[error("advertise = {advertise} cannot be reached; set it to a real IP address and port")]
    AdvertiseUnreachable {
        /// The value of the setting `advertise`.
        advertise: SocketAddr,
    },
    /// The setting `metadata` contains the address of this storage node instead of a metadata node.
    #[error(
        "metadata = {seed} is this node's own listen address; set it to the addresses of metadata \
         nodes"
    )]
    SeedIsSelf {
        /// The address of this storage node.
        seed: SocketAddr,
    },
    /// A gateway would serve plain HTTP to other machines, but `allow_http` is not set.
    #[error(
        "listen = {listen} is not a loopback address; set \"tls_certificate\" and \"tls_key\", or \
         allow_http = true to serve without encryption"
    )]
    HttpNotAllowed {
        /// The value of the setting `listen`.
        listen: SocketAddr,
    },
    /// The certificate belongs to another node.
    #[error(
        "{} is the certificate of {found_role} {found_name}, but this is {role} {node}; \
         set \"certificate\" and \"key\" to this node's, or \"node\" to the certificate's number",
        certificate.display()
    )]
    OtherIdentity {
        /// The path of the certificate.
        certificate: PathBuf,
        /// The role in the certificate.
        found_role: Role,
        /// The name in the certificate.
        found_name: String,
        /// The role of this node.
        role: Role,
        /// The number of this node.
        node: NodeId,
    },
}

/// Returns the advice for an unknown key. `near` is a valid key with a similar spelling.
fn unknown_fix(near: Option<&'static str>) -> String {
    match near {
        Some(key) => format!("did you mean {key:?}?"),
        None => advice!("remove it, or see {} for all settings", "node --help").to_string(),
    }
}
