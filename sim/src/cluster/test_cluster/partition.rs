//! Faults that cut the network between machines.

use super::TestCluster;
use crate::check::verdict::Verdict;
use crate::cluster::fault::{Fault, FaultKind};
use std::net::IpAddr;

impl TestCluster {
    /// Restores all network links, except those that the present faults affect.
    pub(super) fn reconnect(&self) -> Verdict {
        self.network.reconnect();
        self.faults.iter().try_for_each(|fault| self.disconnect(fault))
    }

    /// Cuts the network links that a network fault affects. Does nothing for other faults.
    pub(super) fn disconnect(&self, fault: &Fault) -> Verdict {
        let address = self.address_and_process(fault.node)?.0;
        let others = |of_its_role: bool| -> Vec<IpAddr> {
            let members = self.cluster.members().filter(|member| {
                member.name() != fault.node && (!of_its_role || member.name().role == fault.node.role)
            });
            members.map(|member| member.machine().address()).collect()
        };
        match fault.kind {
            FaultKind::Isolate => self.network.partition(&[address], &others(false)),
            FaultKind::CutOff => self.network.partition(&[address], &others(true)),
            FaultKind::Unplug => self.network.unplug(address),
            FaultKind::Mute => self.network.cut(address, self.machine(fault.other)?.address()),
            FaultKind::LostReplies => self.users.iter().for_each(|user| self.network.cut(address, *user)),
            _ => {}
        }
        Ok(())
    }
}
