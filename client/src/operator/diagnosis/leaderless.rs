//! Explains why a cluster has no metadata leader, or none that answers.

use super::Problem;
use crate::operator::report::words::member_fault;
use dfs_core::advice;
use dfs_core::types::id::NodeName;
use dfs_core::types::shell_command::ShellCommand;
use dfs_core::wire::metadata::{Leadership, NodeDescription};
use dfs_core::wire::problem;

/// Finds the likely reason why there is no leader. `members` are the nodes that responded.
pub(super) fn explain(leadership: &Leadership, members: &[&NodeDescription]) -> Problem {
    let problem = |message: String, advice: &str| Problem {
        cause: problem::Problem::NoLeader,
        message,
        advice: advice.into(),
        command: None,
    };

    if let Some(leader) = leadership.confirmed_leader(members) {
        let message =
            format!("{} is the leader, but did not respond in time", NodeName::metadata(leader));
        let advice = "try again, or check its load, its disk and the network";
        return Problem { cause: problem::Problem::Unreachable, ..problem(message, advice) };
    }

    let responding = members.len();
    let total = leadership.members.len();
    let verb = if responding == 1 { "is" } else { "are" };
    let responses = format!("{responding} of {total} metadata nodes {verb} responding");

    // A node counts as a voter unless it reports a fault, or that it has no vote.
    let voters = members
        .iter()
        .filter(|member| member.votes != Some(false) && member.fault.is_none())
        .count();
    if 2 * voters > total {
        return problem(format!("{responses} and should soon elect a leader"), "try again");
    }

    let too_few_votes =
        format!("{voters} of {total} metadata nodes can vote, but a majority is needed");
    if let Some((node, fault)) =
        members.iter().find_map(|member| Some((member.node, member.fault?)))
    {
        let advice = advice!("{} {}", NodeName::metadata(node).to_string(), member_fault(fault));
        return Problem { advice, ..problem(too_few_votes, "") };
    }

    // A node without a vote has lost its metadata, except in a new cluster, where no node has a
    // vote yet.
    let wiped_nodes = if leadership.cluster.is_some() { responding - voters } else { 0 };
    if wiped_nodes == 0 {
        let message = format!("{responses}, but a majority is needed");
        return problem(message, "start the others");
    }

    let can_reach_majority = 2 * total.saturating_sub(wiped_nodes) > total;
    if can_reach_majority {
        return problem(too_few_votes, "start the others");
    }

    let loss = if wiped_nodes == 1 { "has lost its metadata" } else { "have lost their metadata" };
    let message = format!(
        "{wiped_nodes} of {total} metadata nodes {loss}, so the others cannot elect a leader"
    );
    let command = Some(ShellCommand::dfs("meta recover --help"));
    Problem {
        command,
        ..problem(message, "start them with their old disks, or recover the metadata")
    }
}
