//! The metadata nodes of a new cluster, written as `1=10.0.0.1:7001,2=10.0.0.2:7001`.

use crate::settings::NodeSettings;
use dfs_client::failure::Failure;
use dfs_core::types::id::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::str::FromStr;

/// The ids and addresses of the metadata nodes of a new cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Members(pub BTreeMap<NodeId, SocketAddr>);

/// Why a list of members cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidMembers {
    /// This item of the list is not a valid id and address.
    #[error("{0:?} is not a member; expected ID=ADDRESS, such as 1=10.0.0.1:7001")]
    Member(String),
    /// This item has the id or the address of another item.
    #[error("{0:?} repeats an id or an address")]
    Duplicate(String),
}

impl FromStr for Members {
    type Err = InvalidMembers;

    fn from_str(text: &str) -> Result<Self, InvalidMembers> {
        let mut members = BTreeMap::new();
        let mut addresses = BTreeSet::new();

        for part in text.split(',').map(str::trim) {
            let (node, address) =
                parse_member(part).ok_or_else(|| InvalidMembers::Member(part.to_owned()))?;
            if members.insert(node, address).is_some() || !addresses.insert(address) {
                return Err(InvalidMembers::Duplicate(part.to_owned()));
            }
        }

        Ok(Members(members))
    }
}

/// Parses `ID=ADDRESS`. The id must be positive, and peers must be able to reach the address.
fn parse_member(text: &str) -> Option<(NodeId, SocketAddr)> {
    let (node, address) = text.split_once('=')?;
    let node: NodeId = node.parse().ok()?;
    let address: SocketAddr = address.parse().ok()?;

    if node.0 > 0 && super::is_reachable(&address) { Some((node, address)) } else { None }
}

impl Members {
    /// Fails unless the list of members contains this node with its own address.
    pub fn check(&self, settings: &NodeSettings) -> Result<(), Failure> {
        let own_address = settings.advertise.unwrap_or(settings.listen);
        match self.0.get(&settings.node) {
            // With port 0, the node's real address is not known yet, so accept any.
            Some(address) if *address == own_address || own_address.port() == 0 => Ok(()),
            _ => Err(Failure::usage(
                "--members does not include this node, or lists a different address for it",
            )
            .hint(format_args!("add {}={own_address} to --members", settings.node))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses `ID=ADDRESS` lists, and rejects malformed, unreachable and duplicate members.
    #[test]
    fn members_are_read_as_they_are_typed() {
        let members: Members = "2=10.0.0.2:7001, 1=[::1]:7001".parse().unwrap();
        assert_eq!(members.0.len(), 2);
        assert_eq!(members.0[&NodeId(1)], "[::1]:7001".parse().unwrap());

        for text in [
            "",
            "1",
            "1=",
            "1=10.0.0.1",
            "0=10.0.0.1:7001",
            "1=10.0.0.1:0",
            "1=0.0.0.0:7001",
            "1=a:1,",
        ] {
            assert!(matches!(text.parse::<Members>(), Err(InvalidMembers::Member(_))), "{text}");
        }

        for text in ["1=10.0.0.1:1,1=10.0.0.2:1", "1=10.0.0.1:1,2=10.0.0.1:1"] {
            assert!(matches!(text.parse::<Members>(), Err(InvalidMembers::Duplicate(_))), "{text}");
        }
    }
}
