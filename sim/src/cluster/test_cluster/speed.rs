//! Faults that slow down a node or a user: a narrow link, a tenth of a CPU, or a suspension.

use super::{HALF_PPM, TestCluster};
use crate::check::verdict::{AnyError, Verdict};
use crate::cluster::NodeName;
use crate::cluster::fault::{Fault, FaultKind};
use crate::world::network::Link;
use crate::world::process::Process;
use dfs_core::types::id::Role;
use std::net::IpAddr;
use std::time::Duration;

impl TestCluster {
    /// Limits a node's or a user's bandwidth to `kilobits` kbit/s.
    ///
    /// # Errors
    /// The node or user does not exist.
    pub fn narrow_link(&self, node: NodeName, kilobits: u64) -> Verdict {
        self.set_link(node, Link::narrow(kilobits))
    }

    /// Sets the properties of all network links of a node or a user.
    ///
    /// # Errors
    /// The node or user does not exist.
    pub fn set_link(&self, node: NodeName, link: Link) -> Verdict {
        let (address, _) = self.address_and_process(node)?;
        self.network.set_links_of(address, Some(link));
        Ok(())
    }

    /// Lets a node or a user run for only a tenth of each `period`, until its process exits.
    ///
    /// # Errors
    /// The node or user does not exist.
    pub fn starve(&self, node: NodeName, period: Duration) -> Verdict {
        if let (_, Some(process)) = self.address_and_process(node)? {
            process.starve(&self.scope, period);
        }
        Ok(())
    }

    /// Slows down a node or a user by narrowing its link, starving it of CPU, or suspending it.
    pub(super) fn slow_down(&mut self, Fault { kind, node, .. }: Fault) -> Verdict {
        match kind {
            FaultKind::NarrowLink => {
                let kilobits = if self.random.chance(HALF_PPM) {
                    1_000
                } else {
                    self.random.within(1_000..=10_000)
                };
                self.narrow_link(node, kilobits)?;
            }
            FaultKind::Starved => {
                let period = Duration::from_millis(self.random.within(100..=500));
                self.starve(node, period)?;
            }
            // The only other slowdown is `FaultKind::Pause`.
            _ => {
                if let (_, Some(process)) = self.address_and_process(node)? {
                    process.set_suspended(true);
                }
            }
        }
        Ok(())
    }

    /// Restores the normal speed of a node or a user after a narrow link, starvation or a pause.
    pub(super) fn speed_up(&self, Fault { kind, node, .. }: Fault) -> Verdict {
        let (address, process) = self.address_and_process(node)?;

        match (kind, process) {
            (FaultKind::NarrowLink, _) => self.network.set_links_of(address, None),
            (FaultKind::Starved, Some(process)) => process.end_starvation(),
            (_, Some(process)) => process.set_suspended(false),
            // The process has exited, so there is nothing to resume.
            (_, None) => {}
        }
        Ok(())
    }

    /// Resumes every suspended or starved process of a node or a user.
    pub(super) fn run_all_processes(&self) {
        let nodes = self.cluster.members().filter_map(|member| member.machine().process());
        for process in nodes.chain(&self.user_processes) {
            process.end_starvation();
            process.set_suspended(false);
        }
    }

    /// Returns a node's or a user's address, and its process if it is running.
    pub(super) fn address_and_process(
        &self,
        node: NodeName,
    ) -> Result<(IpAddr, Option<&Process>), AnyError> {
        if node.role != Role::Client {
            return self.machine(node).map(|machine| (machine.address(), machine.process()));
        }

        // Users are numbered from 1.
        let mut users = self.users.iter().zip(&self.user_processes).zip(1..);
        let ((address, process), _) =
            users.find(|(_, number)| *number == node.id.0).ok_or("there is no such user")?;
        Ok((*address, Some(process)))
    }
}
