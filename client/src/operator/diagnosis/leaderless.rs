//! Explains why a cluster has no metadata leader.

use super::Problem;
use dfs_core::health;
use dfs_core::id::NodeName;
use dfs_core::wire::metadata::{Leadership, NodeDescription};

pub(super) fn explain(leadership: &Leadership, members: &[&NodeDescription]) -> Problem {
    let problem = |message: String, advice: &str| Problem {
        cause: health::Problem::NoLeader,
        message,
        advice: advice.to_owned(),
        command: None,
    };
    let (responding, all) = (members.len(), leadership.members.len());
    // In a new cluster no node has a vote yet.
    let voting = members.iter().filter(|member| member.votes != Some(false) && member.fault.is_none()).count();
    if 2 * voting > all {
        return problem(
            format!("{responding} of {all} metadata nodes respond and should soon elect a leader"),
            "try again",
        );
    }
    let too_few_votes = format!("{voting} of {all} metadata nodes can vote, and a majority is needed");
    if let Some((node, fault)) = members.iter().find_map(|member| Some((member.node, member.fault?))) {
        return problem(too_few_votes, &format!("{} {fault}", NodeName::metadata(node)));
    }
    let lost = if leadership.cluster.is_some() { responding - voting } else { 0 };
    if lost == 0 {
        let message = format!("{responding} of {all} metadata nodes respond, and a majority is needed");
        return problem(message, "start the others");
    }
    if 2 * all.saturating_sub(lost) > all {
        return problem(too_few_votes, "start the others");
    }
    let message =
        format!("{lost} of {all} metadata nodes have lost their metadata, so the others cannot elect a leader");
    let command = Some("dfs-cli meta recover --help".to_owned());
    Problem { command, ..problem(message, "start them with their old disks, or recover the metadata") }
}
