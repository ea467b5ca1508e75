//! Faults that cut the network between machines.

use super::TestCluster;
use crate::check::verdict::Verdict;
use crate::cluster::fault::{Fault, FaultKind};
use std::net::IpAddr;

impl TestCluster {
    /// Restores all network links that no active fault cuts.
    pub(super) fn reconnect(&self) -> Verdict {
        self.network.reconnect();
        self.faults.iter().try_for_each(|fault| self.disconnect(fault))
    }

    /// Cuts the network links that a network fault affects. Does nothing for other faults.
    pub(super) fn disconnect(&self, fault: &Fault) -> Verdict {
        let (address, _) = self.address_and_process(fault.node)?;
        let other_nodes = |same_role_only: bool| -> Vec<IpAddr> {
            let members = self.cluster.members().filter(|member| {
                member.name() != fault.node
                    && (!same_role_only || member.name().role == fault.node.role)
            });
            members.map(|member| member.machine().address()).collect()
        };

        match fault.kind {
            FaultKind::Isolate => self.network.partition(&[address], &other_nodes(false)),
            FaultKind::CutOff => self.network.partition(&[address], &other_nodes(true)),
            FaultKind::Unplug => self.network.unplug(address),
            FaultKind::Mute => self.network.cut(address, self.machine(fault.other)?.address()),
            FaultKind::LostReplies => {
                for user in &self.users {
                    self.network.cut(address, *user);
                }
            }
            _ => {}
        }
        Ok(())
    }
}
