//! Shows a cluster that has no metadata leader, using each metadata node's own report.
//!
//! Files and storage nodes are not shown, because only a leader knows their state.

use crate::view::table::{Table, labelled};
use dfs_client::failure::Failure;
use dfs_client::report::words;
use dfs_client::{Client, ClientError, Leaderless};
use dfs_core::types::id::NodeName;

/// Converts the error of a request to the leader into a failure with advice.
///
/// If the metadata nodes respond but have no leader, first calls `show` to print their reports.
pub async fn explain(
    client: &Client,
    error: ClientError,
    show: impl FnOnce(&Leaderless) -> Result<(), Failure>,
) -> Failure {
    if !matches!(error, ClientError::Unavailable { .. }) {
        return error.into();
    }

    let failure = Failure::from(error);
    let Some(leaderless) = client.admin().leaderless().await else { return failure };

    // Ignore a print error, because the command fails anyway.
    let _ = show(&leaderless);
    failure.hint(leaderless.hint())
}

/// Formats the figures of `dfs-cli status` for a cluster without a leader.
pub fn screen(leaderless: &Leaderless) -> String {
    let leadership = &leaderless.leadership;
    let last_leader = leadership
        .leader
        .map(|leader| format!(" (last known: {})", NodeName::metadata(leader.node)));
    let leader = match leadership.confirmed_leader(&leaderless.descriptions()) {
        Some(node) => {
            format!("{} in term {}, timed out", NodeName::metadata(node), leadership.term)
        }
        None => format!("none in term {}{}", leadership.term, last_leader.unwrap_or_default()),
    };

    let mut metadata =
        format!("{} of {} responding", leaderless.descriptions().len(), leaderless.members.len());
    for member in &leaderless.members {
        metadata +=
            &format!("\n{} at {}: {}", member.name, member.address, words::member_state(member));
    }

    let unknown = || "unknown without a leader".to_owned();
    labelled([
        (
            "cluster",
            leadership.cluster.map_or("unknown".to_owned(), |cluster| cluster.id.to_string()),
        ),
        ("leader", leader),
        ("log index", leadership.applied.to_string()),
        ("metadata", metadata),
        ("storage", unknown()),
        ("files", unknown()),
        ("repair", unknown()),
    ])
}

/// Formats the output of `dfs-cli nodes` for a cluster without a leader.
pub fn table(leaderless: &Leaderless) -> String {
    let mut table = Table::new(["METADATA", "ADDRESS", "STATE"]);
    for member in &leaderless.members {
        table.row([&member.name, &member.address, &words::member_state(member)]);
    }
    format!("{table}\nThe state of storage nodes is unknown without a leader.\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample::{no_report, report};
    use crate::view::json::tests::value;
    use dfs_core::types::id::{ClusterId, NodeId};
    use dfs_core::types::time::ClusterTime;
    use dfs_core::wire::NodeAddress;
    use dfs_core::wire::metadata::Leadership;

    /// Returns a cluster of three metadata nodes, of which the first `responding` respond.
    fn leaderless(responding: u64) -> Leaderless {
        let member = |node: u64| {
            let name = format!("metadata-{node}");
            if node <= responding { report(&name) } else { no_report(&name) }
        };
        let address = "127.0.0.1:7001".parse().unwrap();
        let leadership = Leadership {
            cluster: Some(ClusterId(7).into()),
            leader: None,
            members: (1..=3).map(|node| NodeAddress { node: NodeId(node), address }).collect(),
            term: 3,
            applied: 42,
            cluster_time: ClusterTime(61_000),
        };
        Leaderless { leadership, members: (1..=3).map(member).collect() }
    }

    /// With one of three metadata nodes responding, Raft's state is shown and the rest is
    /// "unknown".
    #[test]
    fn what_is_known_is_shown_and_what_is_not_is_said_to_be_so() {
        let screen = super::screen(&leaderless(1));
        assert!(
            screen.contains(
                "leader     none in term 3\nlog index  42\nmetadata   1 of 3 responding\n"
            ),
            "{screen}"
        );
        assert!(screen.contains("metadata-1 at 127.0.0.1:7001: up for 5.0 s\n"), "{screen}");
        assert!(screen.contains("metadata-3 at 127.0.0.1:7001: no response\n"), "{screen}");
        assert!(screen.contains("storage    unknown without a leader\n"), "{screen}");

        let table = super::table(&leaderless(1));
        assert!(table.contains("metadata-2  127.0.0.1:7001  no response\n"), "{table}");

        let json = value(&leaderless(1).report());
        assert!(json["leader"].is_null() && json["storage"].is_null(), "{json}");
    }

    /// With one of three nodes responding, the hint is to start the others. With two, it is to
    /// retry.
    #[test]
    fn the_advice_is_to_start_nodes_only_where_too_few_respond() {
        let hint = leaderless(1).hint();
        assert_eq!(
            hint,
            "1 of 3 metadata nodes is responding, but a majority is needed: start the others"
        );
        assert!(leaderless(2).hint().ends_with("try again"));
    }

    #[test]
    fn a_leader_that_only_timed_out_is_not_reported_as_missing() {
        let mut slow = leaderless(2);
        for member in &mut slow.members[..2] {
            let description = member.description.as_mut().unwrap();
            description.node = member.name.id;
            description.ready = true;
        }

        slow.leadership.leader = Some(slow.leadership.members[0]);
        assert!(slow.hint().starts_with("metadata-1 is the leader, but did not respond in time"));
        assert!(!value(&slow.report()).to_string().contains("no_leader"));
        assert!(super::screen(&slow).contains("leader     metadata-1"));

        // The others still name a leader that has just failed.
        slow.leadership.leader = Some(slow.leadership.members[2]);
        assert!(value(&slow.report()).to_string().contains("no_leader"));
    }

    #[test]
    fn nodes_that_lost_their_metadata_are_not_expected_to_elect_a_leader() {
        // All three nodes respond, but two have lost their disks, and so may not vote.
        let mut wiped = leaderless(3);
        for member in &mut wiped.members[1..] {
            member.description.as_mut().unwrap().votes = Some(false);
        }
        assert!(wiped.hint().starts_with("2 of 3 metadata nodes have lost their metadata"));
        assert!(
            super::screen(&wiped)
                .contains("metadata-3 at 127.0.0.1:7001: up for 5.0 s, has no vote\n")
        );

        // A node without a Raft log does not know the members, so the hint must not suggest a
        // recovery.
        let mut unknown = Leaderless { members: Vec::new(), ..leaderless(3) };
        unknown.leadership.members.clear();
        assert!(!unknown.hint().contains("recover"), "{}", unknown.hint());

        // Now node 1 is down, node 2 is intact and node 3 is wiped. Node 1 may still have its
        // metadata, so the hint is to start it.
        wiped.members[0] = no_report("metadata-1");
        wiped.members[1] = report("metadata-2");
        assert!(wiped.hint().ends_with("start the others"), "{}", wiped.hint());
    }
}
