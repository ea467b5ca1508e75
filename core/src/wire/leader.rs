//! Finds the leader of the metadata cluster, for clients and storage nodes.
//!
//! Every metadata node can name the leader, so one reachable address is enough. While no leader is
//! known, the nodes are asked in turn. A leader that refuses a request because it is busy stays the
//! leader. A leader that fails is avoided for a while, because the other nodes keep naming it until
//! they elect a new one. If they still name it after that, they can evidently reach it, so requests
//! are forwarded through them.
//!
//! Excluded: network calls, waits and clocks. Times are durations since any fixed moment.

use crate::limit::MEMBERS_KNOWN_MAX;
use crate::model::refusal::Refusal;
use crate::types::id::NodeId;
use crate::wire::NodeAddress;
use std::net::SocketAddr;
use std::time::Duration;

/// How long to ignore redirects to a failed leader: slightly longer than an election.
const AVOIDANCE_PERIOD: Duration = Duration::from_millis(1500);
/// Maximum number of redirects that are followed in a row. Two nodes may name each other as leader.
const REDIRECTS_MAX: u32 = 3;

/// The address of a metadata node, and its id if known.
pub type MetadataNode = (SocketAddr, Option<NodeId>);

/// A leader whose requests have failed.
#[derive(Clone, Copy, Debug)]
struct FailedLeader {
    address: SocketAddr,
    /// The time of its first failure since it last replied.
    since: Duration,
}

/// Tracks the metadata leader, and decides which node to ask while it is unknown.
#[derive(Clone, Debug, Default)]
pub struct LeaderSearch {
    /// The addresses of metadata nodes from the configuration.
    seeds: Vec<SocketAddr>,
    members: Vec<NodeAddress>,
    leader: Option<NodeAddress>,
    /// A metadata node that forwards requests while the leader is not directly reachable.
    proxy: Option<SocketAddr>,
    /// The last leader that failed.
    failed_leader: Option<FailedLeader>,
    /// The last node that failed or could not name the leader. The search continues with the node
    /// after it.
    last_asked: Option<SocketAddr>,
    /// Number of consecutive redirects without a reply from the leader.
    redirects: u32,
}

impl LeaderSearch {
    /// Replaces the addresses from the configuration. An empty list is ignored.
    pub fn set_seeds(&mut self, seeds: Vec<SocketAddr>) {
        if !seeds.is_empty() {
            self.seeds = seeds;
        }
    }

    /// Returns the leader of the metadata cluster, if it is known.
    #[must_use]
    pub fn leader(&self) -> Option<NodeAddress> {
        self.leader
    }

    /// Returns a metadata node that forwards requests to the leader.
    ///
    /// There is one only if direct requests have failed and another node still names the same
    /// leader.
    #[must_use]
    pub fn proxy(&self) -> Option<MetadataNode> {
        let proxy = self.proxy?;
        self.nodes().into_iter().find(|(address, _)| *address == proxy)
    }

    /// Returns all known metadata nodes: the Raft members first, then the other seeds.
    #[must_use]
    pub fn nodes(&self) -> Vec<MetadataNode> {
        let is_member =
            |seed: &&SocketAddr| self.members.iter().any(|member| member.address == **seed);
        let members = self.members.iter().map(|member| (member.address, Some(member.node)));
        members
            .chain(self.seeds.iter().filter(|seed| !is_member(seed)).map(|seed| (*seed, None)))
            .collect()
    }

    /// Returns the metadata node to ask next for the leader, or `None` if none is known.
    #[must_use]
    pub fn next_node(&self) -> Option<MetadataNode> {
        let nodes = self.nodes();
        let last_index = nodes.iter().position(|(address, _)| Some(*address) == self.last_asked);
        let next_index = last_index.map_or(0, |index| index + 1);
        nodes.get(next_index).or(nodes.first()).copied()
    }

    /// Replaces the known members of the metadata cluster. An empty list is ignored.
    pub fn set_members(&mut self, mut members: Vec<NodeAddress>) {
        if !members.is_empty() {
            members.truncate(MEMBERS_KNOWN_MAX);
            self.members = members;
        }
    }

    /// Handles a reply in which the node at `from` names the leader, if it knows one.
    ///
    /// Returns true if the caller can try a leader immediately.
    pub fn handle_leader_hint(
        &mut self,
        from: SocketAddr,
        leader: Option<NodeAddress>,
        now: Duration,
    ) -> bool {
        if self.leader.is_some_and(|leader| leader.address != from) {
            // Another request has found a leader in the meantime.
            return true;
        }

        // `failure` is set if the hint names the leader that last failed to answer us.
        let failure = self
            .failed_leader
            .filter(|failed| leader.is_some_and(|leader| leader.address == failed.address));
        let is_avoided = failure.is_some_and(|failed| now < failed.since + AVOIDANCE_PERIOD);
        if leader.is_none() || is_avoided || self.redirects >= REDIRECTS_MAX {
            // Continue the search with the next node.
            self.leader = None;
            self.proxy = None;
            self.last_asked = Some(from);
            self.redirects = 0;
            return false;
        }

        // A node that still names our failed leader can reach it, so use that node as a proxy.
        let can_forward = failure.is_some_and(|failed| failed.address != from);
        self.leader = leader;
        self.proxy = can_forward.then_some(from);
        self.redirects += 1;
        true
    }

    /// Handles a successful reply from the leader or the proxy at `from`.
    pub fn handle_reply(&mut self, from: SocketAddr) {
        self.redirects = 0;

        // A direct reply shows that the leader is reachable, so drop the proxy and its past
        // failure.
        if self.leader.is_some_and(|leader| leader.address == from) {
            self.proxy = None;
            self.failed_leader.take_if(|failed| failed.address == from);
        }
    }

    /// Handles a refusal from the node at `from`.
    ///
    /// Returns true if the caller can try another leader immediately.
    pub fn handle_refusal(&mut self, from: SocketAddr, refusal: &Refusal, now: Duration) -> bool {
        match refusal {
            Refusal::NotLeader { leader } => return self.handle_leader_hint(from, *leader, now),
            Refusal::Unavailable | Refusal::Stopping | Refusal::Internal => {
                self.handle_failure(from, now)
            }
            // The leader is busy, or its refusal is final. The known leader does not change.
            _ => {}
        }
        false
    }

    /// Handles a node that did not reply, or whose refusal shows that it cannot lead.
    ///
    /// If it was the known leader, the search avoids it for a while.
    pub fn handle_failure(&mut self, from: SocketAddr, now: Duration) {
        self.last_asked = Some(from);

        // Without its proxy, the leader is out of reach and must be searched for again.
        if self.proxy.take_if(|proxy| *proxy == from).is_some() {
            self.leader = None;
        }

        if self.leader.take_if(|leader| leader.address == from).is_some() {
            self.proxy = None;
            // Keep the time of the first failure, so that repeated ones do not extend the
            // avoidance.
            let since = match self.failed_leader {
                Some(failed) if failed.address == from => failed.since,
                _ => now,
            };
            // Avoid the leader only if there is another node to ask.
            self.failed_leader =
                (self.nodes().len() > 1).then_some(FailedLeader { address: from, since });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(100);

    fn address(port: u16) -> SocketAddr {
        ([127, 0, 0, 1], port).into()
    }

    fn member(node: u16) -> NodeAddress {
        NodeAddress { node: NodeId(node.into()), address: address(node) }
    }

    /// A search that knows only the seeds with these ports.
    fn with_seeds(seeds: impl IntoIterator<Item = u16>) -> LeaderSearch {
        let mut search = LeaderSearch::default();
        search.set_seeds(seeds.into_iter().map(address).collect());
        search
    }

    /// A search that knows the metadata nodes 1 to 3.
    fn search() -> LeaderSearch {
        let mut search = with_seeds([1]);
        search.set_members((1..=3).map(member).collect());
        search
    }

    #[test]
    fn a_follower_as_only_seed_leads_to_the_leader() {
        // The only configured address (seed) is node 1's. That node then names node 3 as leader.
        let mut search = with_seeds([1]);
        assert_eq!((search.leader(), search.next_node()), (None, Some((address(1), None))));
        assert!(search.handle_leader_hint(address(1), Some(member(3)), NOW));
        assert_eq!(search.leader(), Some(member(3)));
    }

    #[test]
    fn a_dead_seed_is_passed_over_and_tried_again_later() {
        // The configured addresses (seeds) have ports 9 and 2. Three requests in a row fail.
        let mut search = with_seeds([9, 2]);
        let asked = [(); 3].map(|()| {
            let (next, _) = search.next_node().unwrap();
            search.handle_failure(next, NOW);
            // Another request that waited for the same node changes nothing.
            search.handle_failure(next, NOW);
            next
        });

        assert_eq!(asked, [address(9), address(2), address(9)]);
    }

    /// `handle_leader_hint(sender, leader, time)` returns true if the redirect is followed.
    #[test]
    fn a_failed_leader_is_avoided_until_the_others_can_have_elected_another() {
        // Node 1 leads and then fails, so node 2's redirect to it is not followed.
        let mut search = search();
        assert!(search.handle_leader_hint(address(1), Some(member(1)), NOW));
        search.handle_failure(address(1), NOW);
        assert_eq!(search.next_node(), Some((address(2), Some(NodeId(2)))));
        assert!(!search.handle_leader_hint(address(2), Some(member(1)), NOW));
        assert_eq!(search.next_node(), Some((address(3), Some(NodeId(3)))));

        // A redirect to a new leader is followed at once, and one to node 1 after the avoidance
        // period.
        let mut later = search.clone();
        assert!(search.handle_leader_hint(address(3), Some(member(3)), NOW));
        assert!(
            later.handle_leader_hint(address(3), Some(member(1)), NOW + AVOIDANCE_PERIOD),
            "it may have recovered"
        );
    }

    /// `handle_leader_hint(sender, leader, time)` returns true if the redirect is followed.
    #[test]
    fn a_leader_that_only_others_can_reach_gets_requests_through_them() {
        // Node 2 names node 1 as the leader, but a direct request to node 1 fails.
        let mut search = search();
        search.handle_leader_hint(address(2), Some(member(1)), NOW);
        search.handle_failure(address(1), NOW);
        assert!(
            !search.handle_leader_hint(address(2), Some(member(1)), NOW),
            "the others may not have noticed its failure"
        );

        // Node 2 still names node 1 after the avoidance period, so it becomes the proxy.
        let later = NOW + AVOIDANCE_PERIOD;
        assert!(search.handle_leader_hint(address(2), Some(member(1)), later));
        assert_eq!(
            (search.leader(), search.proxy()),
            (Some(member(1)), Some((address(2), Some(NodeId(2)))))
        );

        // Another attempt to reach the leader fails, and then the proxy.
        search.handle_failure(address(1), later);
        assert_eq!((search.leader(), search.proxy()), (None, None));
        assert!(
            search.handle_leader_hint(address(2), Some(member(1)), later),
            "the leader is not avoided again"
        );
        search.handle_reply(address(2));
        assert!(search.proxy().is_some());
        search.handle_failure(address(2), later);
        assert_eq!(
            (search.leader(), search.next_node()),
            (None, Some((address(3), Some(NodeId(3)))))
        );
        assert!(search.handle_leader_hint(address(3), Some(member(1)), later));

        // The leader can be reached again.
        search.handle_reply(address(1));
        assert_eq!((search.leader(), search.proxy()), (Some(member(1)), None));
        search.handle_failure(address(1), later);
        assert!(
            !search.handle_leader_hint(address(2), Some(member(1)), later),
            "this is a new failure"
        );
    }

    #[test]
    fn a_leader_that_names_itself_needs_no_proxy() {
        // Node 1 leads and fails. Later it answers directly, and says that it still leads.
        let mut search = search();
        search.handle_leader_hint(address(2), Some(member(1)), NOW);
        search.handle_failure(address(1), NOW);
        assert!(search.handle_leader_hint(address(1), Some(member(1)), NOW + AVOIDANCE_PERIOD));
        assert_eq!(search.proxy(), None);
    }

    #[test]
    fn a_single_node_is_never_avoided() {
        // The only known node leads, fails, and names itself again. It is retried immediately.
        let mut search = with_seeds([1]);
        search.handle_leader_hint(address(1), Some(member(1)), NOW);
        search.handle_failure(address(1), NOW);
        assert!(search.handle_leader_hint(address(1), Some(member(1)), NOW));
    }

    /// A `NotLeader` refusal redirects to the leader that it names, or else to the next node.
    #[test]
    fn a_redirect_is_followed_and_one_without_a_name_asks_the_next() {
        // The handlers return true if there is a leader to try. Node 3 names node 1, which names
        // node 2.
        let mut search = search();
        assert!(search.handle_leader_hint(address(3), Some(member(1)), NOW));
        assert!(search.handle_refusal(
            address(1),
            &Refusal::NotLeader { leader: Some(member(2)) },
            NOW
        ));
        assert_eq!(search.leader(), Some(member(2)));

        // A late refusal from node 1 is ignored. One from the current leader restarts the search.
        assert!(
            search.handle_refusal(address(1), &Refusal::NotLeader { leader: None }, NOW),
            "that is older"
        );
        assert!(!search.handle_refusal(address(2), &Refusal::NotLeader { leader: None }, NOW));
        assert_eq!(
            (search.leader(), search.next_node()),
            (None, Some((address(3), Some(NodeId(3)))))
        );
    }

    /// A redirect loop between nodes 1 and 2 is broken off, so the caller also asks node 3.
    #[test]
    fn nodes_that_name_each_other_do_not_keep_a_caller() {
        let mut search = with_seeds([1, 2, 3]);
        let mut asked = Vec::new();
        let mut waits = 0;

        // Node 1 names node 2 as leader, and the others name node 1. `waits` counts the redirects
        // that the search declines to follow.
        for _ in 0..8 {
            let (next, _) = search
                .leader()
                .map_or(search.next_node().unwrap(), |leader| (leader.address, None));
            asked.push(next);
            let other = if next == address(1) { 2 } else { 1 };
            waits += usize::from(!search.handle_leader_hint(next, Some(member(other)), NOW));
        }

        assert!(asked.contains(&address(3)) && waits == 2, "{waits} waits: {asked:?}");
    }

    #[test]
    fn a_leader_that_is_busy_stays_the_leader_and_one_without_a_quorum_does_not() {
        // Node 2 leads. `handle_refusal` returns false throughout, as no refusal names another
        // leader.
        let mut search = search();
        search.handle_leader_hint(address(2), Some(member(2)), NOW);
        for refusal in [
            Refusal::Overloaded,
            Refusal::TooFewNodes { needed: 2, available: 1 },
            Refusal::NotFound,
        ] {
            assert!(!search.handle_refusal(address(2), &refusal, NOW));
            assert_eq!(search.leader(), Some(member(2)), "{refusal}");
        }

        assert!(!search.handle_refusal(address(2), &Refusal::Unavailable, NOW));
        assert_eq!(search.leader(), None);
    }

    /// A new member list replaces the old one but not the configured seeds. Empty lists are
    /// ignored.
    #[test]
    fn members_replace_each_other_and_seeds_stay() {
        // The search starts with seed 1 and members 1 to 3. A node's port equals its id.
        let mut search = search();
        search.handle_leader_hint(address(1), Some(member(2)), NOW);
        search.set_members(vec![member(3), member(4)]);
        assert_eq!(search.leader(), Some(member(2)), "it is asked until it fails");

        search.set_members(Vec::new());
        let ports = |search: &LeaderSearch| {
            search.nodes().iter().map(|(at, _)| at.port()).collect::<Vec<_>>()
        };
        assert_eq!(ports(&search), [3, 4, 1]);

        search.set_seeds(vec![address(5)]);
        search.set_seeds(Vec::new());
        assert_eq!(ports(&search), [3, 4, 5]);
        assert_eq!(LeaderSearch::default().next_node(), None);
    }
}
