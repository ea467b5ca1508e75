//! Writes the steps of conversions to and from erasure coding to the Raft log.

use super::planning::RoundDemand;
use super::{RepairMessage, RepairProgress, RepairState};
use dfs_core::types::id::GroupId;
use dfs_core::types::task::TaskName;
use ractor::ActorRef;

impl RepairState {
    /// Writes pending erasure coding progress to the log, unless such a write is running.
    pub(super) fn advance_coding(&mut self, me: &ActorRef<RepairMessage>) {
        let RepairProgress { observation: Some(observation), converter, advancing, .. } =
            &mut self.progress
        else {
            return;
        };
        if advancing.is_some() {
            return;
        }
        let Some(command) = converter.next_command(&observation.nodes) else { return };

        let groups = command.steps.iter().map(|(group, _)| *group).collect();
        let raft = self.arguments.raft.clone();
        let me = me.clone();
        let write = async move {
            if let Err(refusal) = raft.write(command).await {
                tracing::debug!(
                    %refusal,
                    "failed to record erasure coding steps; they will be planned again"
                );
            }
            let _ = me.send_message(RepairMessage::Advanced(groups));
        };
        *advancing =
            Some(self.arguments.scope.spawn_transient(TaskName::CodingProgress, write).owned());
    }

    /// Plans the next stage of the groups whose conversion steps were just written.
    pub(super) fn advanced(&mut self, groups: Vec<GroupId>, me: &ActorRef<RepairMessage>) {
        let now = self.now();
        for group in groups {
            self.progress.backlog.follow_up(group, now);
        }

        self.progress.advancing = None;
        self.progress.demand = RoundDemand::Counters;
        self.advance_coding(me);
        self.read(me);
    }
}
