//! Finds the storage nodes without a leader, and asks them for their backups.
//!
//! One storage node is enough, because its roster lists the others. The recovery gets that first
//! address from the metadata at hand, from the operator, or from a node that looks for its leader.

use super::{RecoverRaft, RecoverySource};
use dfs_core::limit::HELD_BACKUPS_MAX;
use dfs_core::operator::survey::{Candidate, Survey};
use dfs_core::types::id::{NodeId, NodeName, Role};
use dfs_core::wire::NodeAddress;
use dfs_core::wire::metadata::{BackupList, ListBackups, Roster};
use dfs_transport::endpoint::{Dispatch, InboundRequest};
use dfs_transport::exchange::CallError;
use dfs_transport::lock::Mutex;
use dfs_transport::peers::{ConnectionClass, Destination};
use futures_util::future::join_all;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How many storage nodes are asked at once.
const ASKED_AT_ONCE: usize = 512;
/// Maximum time for a storage node to list its backups.
const ASK_WITHIN: Duration = Duration::from_secs(3);
/// How long the search waits for storage nodes that are starting, or have not called yet.
const PATIENCE: Duration = Duration::from_secs(12);
/// The pause between two rounds of questions.
const ROUND_PAUSE: Duration = Duration::from_millis(200);

/// The storage nodes that tried to reach a leader at this node's address.
#[derive(Default)]
struct Callers(Mutex<BTreeMap<NodeId, Destination>>);

impl Dispatch for Callers {
    /// Notes the sender, and drops the request. The sender retries it.
    fn dispatch(&self, inbound: InboundRequest) {
        if let (Role::Storage, Some(node)) = (inbound.peer.role, inbound.peer.node()) {
            self.0.lock().insert(node, destination(NodeAddress { node, address: inbound.address }));
        }
    }
}

/// What the storage nodes have replied.
///
/// No roster replaces another, because a stolen machine may have a metadata node's key too.
#[derive(Default)]
pub(super) struct Findings {
    replies: BTreeMap<Destination, Result<BackupList, CallError>>,
    /// The storage nodes and hosts that any roster lists.
    listed: BTreeSet<(NodeAddress, String)>,
    /// The nodes that have sent a signed roster.
    senders: BTreeSet<NodeId>,
    /// What all signed rosters list.
    pub(super) undisputed: Option<Roster>,
}

pub(super) fn destination(NodeAddress { node, address }: NodeAddress) -> Destination {
    Destination::storage(node, address)
}

impl RecoverRaft<'_> {
    /// Asks all storage nodes. `roster` comes from the node's own metadata or from a file.
    pub(super) async fn ask_storage_nodes(&self, roster: Option<Roster>) -> Findings {
        let callers = Arc::new(Callers::default());
        let listed = roster.into_iter().flat_map(|roster| roster.storage).collect();
        let mut findings = Findings { listed, ..Findings::default() };

        tokio::select! {
            biased;
            () = self.endpoint.serve(callers.clone()) => {}
            () = self.ask_in_rounds(&callers, &mut findings) => {}
        }
        findings
    }

    /// Asks each node that becomes known, until all have replied or the patience ends.
    async fn ask_in_rounds(&self, callers: &Callers, findings: &mut Findings) {
        let started_at = Instant::now();
        let has_own_roster = !findings.listed.is_empty();
        let is_chosen =
            !matches!(self.request.source, RecoverySource::Newest | RecoverySource::DryRun);
        let patience = if has_own_roster && is_chosen { Duration::ZERO } else { PATIENCE };
        // The first caller could be a stolen node with an old roster, so wait for others.
        let duration_min = if has_own_roster { Duration::ZERO } else { ASK_WITHIN };

        let mut known_nodes = BTreeSet::from_iter(self.request.storage.iter().copied());
        loop {
            let is_patient = started_at.elapsed() < patience;
            if is_patient {
                known_nodes.extend(callers.0.lock().values());
            }
            known_nodes.extend(findings.listed.iter().map(|(node, _)| destination(*node)));

            let is_pending = |node: &&Destination| {
                findings.replies.get(node).is_none_or(|reply| reply.is_err() && is_patient)
            };
            let pending_nodes: Vec<_> = known_nodes.iter().filter(is_pending).copied().collect();
            let may_end = !findings.listed.is_empty() && started_at.elapsed() >= duration_min;
            if pending_nodes.is_empty() && (may_end || !is_patient) {
                return;
            }

            for nodes in pending_nodes.chunks(ASKED_AT_ONCE) {
                self.ask(nodes, findings).await;
            }
            sleep(ROUND_PAUSE).await;
        }
    }

    async fn ask(&self, nodes: &[Destination], findings: &mut Findings) {
        let deadline = Instant::now() + ASK_WITHIN;
        let calls = nodes
            .iter()
            .map(|node| self.peers.call(node, ConnectionClass::Control, &ListBackups {}, deadline));

        for (node, mut reply) in nodes.iter().zip(join_all(calls).await) {
            if let Some(signed) = reply.as_mut().ok().and_then(|list| list.roster.take())
                && let Some(signer) =
                    self.endpoint.signer(&signed.roster.message(), &signed.signature)
                && signer.role == Role::Metadata
            {
                findings.add_roster(node.node, signed.roster);
            }
            findings.replies.insert(*node, reply);
        }
    }
}

impl Findings {
    /// Adds a signed roster, unless `sender` has already replied at another address.
    ///
    /// Otherwise a stolen machine could prolong the search forever, with ever new addresses.
    fn add_roster(&mut self, sender: Option<NodeId>, roster: Roster) {
        if sender.is_some_and(|node| !self.senders.insert(node)) {
            return;
        }

        let undisputed = self.undisputed.get_or_insert_with(|| roster.clone());
        undisputed.members.retain(|member| roster.members.contains(member));

        let storage = BTreeSet::from_iter(roster.storage);
        undisputed.storage.retain(|node| storage.contains(node));
        self.listed.extend(storage);
    }

    /// Lists the candidates. `own` is the metadata of the recovering node, which has `own_address`.
    pub(super) fn survey(&self, own: Option<Candidate>, own_address: SocketAddr) -> Survey {
        let nodes = self.undisputed.iter().flat_map(|roster| &roster.storage);
        let hosts: BTreeMap<_, _> = nodes.map(|(node, host)| (destination(*node), host)).collect();

        // If a node replied at two addresses, prefer the one in the roster.
        let mut lists = BTreeMap::new();
        for (to, reply) in &self.replies {
            if let (Some(node), Ok(list)) = (to.node, reply)
                && (hosts.contains_key(to) || !lists.contains_key(&node))
            {
                lists.insert(node, (to, list));
            }
        }

        let mut survey = Survey { candidates: Vec::from_iter(own), ..Survey::default() };
        for (node, (to, list)) in &lists {
            survey.histories.push(list.history);
            let is_disputed = self.undisputed.is_some() && !hosts.contains_key(to);
            let note = if is_disputed { "not listed by all nodes: removed or stolen?" } else { "" };

            // Accept one backup of each history, because each can cost a download.
            let backups = list.backups.iter().take(HELD_BACKUPS_MAX);
            let backups: BTreeMap<_, _> =
                backups.map(|backup| (backup.id.history, backup)).collect();
            survey.candidates.extend(backups.into_values().map(|backup| Candidate {
                node: NodeName::storage(*node),
                address: to.address,
                host: hosts.get(to).map(ToString::to_string),
                backup: *backup,
                is_usable: true,
                note: note.to_owned(),
            }));
        }
        survey.candidates.sort_by_key(|candidate| Reverse(candidate.backup.id));

        for (to, reply) in &self.replies {
            if let (Some(node), Err(error)) = (to.node, reply)
                && !lists.contains_key(&node)
            {
                survey.silent.insert(NodeName::storage(node), error.to_string());
            }
        }

        // Go by this machine's address too: an old roster can date from a time with one host.
        let all_hosts: BTreeSet<_> = self.listed.iter().map(|(_, host)| host).collect();
        survey.is_single_host = all_hosts.len() == 1
            && self.listed.iter().all(|(node, _)| node.address.ip() == own_address.ip());
        survey
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_core::operator::survey::Doubt;
    use dfs_core::types::backup::BackupId;
    use dfs_core::types::id::History;
    use dfs_core::wire::metadata::ListedBackup;

    fn node(id: u8) -> NodeAddress {
        NodeAddress { node: NodeId(id.into()), address: ([10, 0, 0, id], 7002).into() }
    }

    fn roster(entry: u64, hosts: &[&str]) -> Roster {
        let storage = (1..).map(node).zip(hosts.iter().map(ToString::to_string)).collect();
        Roster { as_of: BackupId { history: 0, entry }, members: Vec::new(), storage }
    }

    /// Returns the findings after node N has listed a backup up to the Nth of `entries`.
    fn findings(entries: &[u64], rosters: Vec<Roster>) -> Findings {
        let mut findings = Findings::default();
        for (id, &entry) in (1..).zip(entries) {
            let backup =
                ListedBackup { id: BackupId { history: 0, entry }, last_change: entry, bytes: 1 };
            let list = BackupList { history: History(0), roster: None, backups: vec![backup; 2] };
            findings.replies.insert(destination(node(id)), Ok(list));
        }

        for (id, roster) in (1..).zip(rosters) {
            findings.add_roster(Some(NodeId(id)), roster);
        }
        findings
    }

    fn survey(entries: &[u64], rosters: Vec<Roster>) -> Survey {
        findings(entries, rosters).survey(None, node(9).address)
    }

    #[test]
    fn a_forged_roster_hides_no_node_and_no_host() {
        let mut findings = findings(&[5], vec![roster(5, &["a", "b"]), roster(99, &["a"])]);
        assert_eq!(findings.survey(None, node(1).address).choose(), Err(Doubt::Unconfirmed));

        let error = CallError::Refused(dfs_core::model::refusal::Refusal::Stopping);
        findings.replies.insert(destination(node(2)), Err(error));
        assert_eq!(findings.survey(None, node(1).address).choose(), Err(Doubt::Silent));
    }

    #[test]
    fn a_stolen_machine_cannot_block_or_prolong_the_search() {
        let forged = Roster { members: vec![node(7)], ..roster(99, &["a"]) };
        let mut findings = findings(&[5], vec![forged, roster(5, &["a"])]);
        findings.add_roster(Some(NodeId(1)), roster(100, &["a", "invented"]));

        assert_eq!(findings.listed.len(), 1);
        assert_eq!(findings.survey(None, node(9).address).candidates.len(), 1);
        assert_eq!(findings.undisputed.map(|roster| roster.members), Some(Vec::new()));
    }

    #[test]
    fn a_stolen_machine_cannot_pass_its_disks_off_as_two_hosts() {
        let forged = || roster(99, &["a", "invented", "b"]);
        assert!(survey(&[99, 99, 5], vec![forged()]).choose().is_ok());

        let survey = survey(&[99, 99, 5], vec![forged(), roster(5, &["a", "a", "b"])]);
        assert_eq!(survey.choose(), Err(Doubt::Unconfirmed));
    }

    #[test]
    fn an_old_roster_does_not_make_a_remote_node_the_only_host() {
        assert_eq!(survey(&[99], vec![roster(1, &["a"])]).choose(), Err(Doubt::Unconfirmed));
    }
}
