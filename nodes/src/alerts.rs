//! `Alerter`: sends the changes of the cluster's health to the targets that want them.
//!
//! The leader reports the problems that `status` shows. What each target has heard is in the
//! metadata, so a new leader neither repeats nor forgets it. The other metadata nodes report only
//! that there is no leader: of those that reach each other, the one with the lowest id does.
//!
//! It is here because the sentences belong to the client library, which actors cannot import.

use crate::parts::NodeParts;
use dfs_actors::metadata::namespace::{ClusterServer, MetadataParts};
use dfs_actors::metadata::notifier::{Channel, Waiting, Webhook, serve_targets};
use dfs_client::diagnosis::{Diagnosis, Problem};
use dfs_core::health::alert::Alerts;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::NodeName;
use dfs_core::types::time::WallTime;
use dfs_core::wire::metadata::DescribeNode;
use dfs_metadata::{self as meta, Delivered, RecordDelivery};
use dfs_transport::peers::{ConnectionClass, Destination};
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A change is reported once it has lasted for `suspect_after_ms`, but at most this long.
const DELAY_MAX: Duration = Duration::from_secs(10);
/// The number of checks within that time.
const CHECKS_PER_DELAY: u32 = 4;
/// The time limit for the cluster's summary, and for the response of another metadata node.
const CHECK_WITHIN: Duration = Duration::from_secs(2);
/// The pause after a target has not accepted a message.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// Maximum number of problems in a message. Chats refuse or cut long ones.
const LINES_MAX: usize = 12;

/// Sends the alerts of all targets.
pub async fn run(parts: Arc<NodeParts>, node: MetadataParts) -> ! {
    serve_targets(&node, Channel::Alerts, |webhook| {
        let alerter = Alerter {
            parts: &parts,
            node: &node,
            webhook,
            problems: None,
            outage: Alerts::default(),
            has_reported_outage: false,
            failing_since: None,
        };
        alerter.run()
    })
    .await
}

/// The alerts of one target.
struct Alerter<'a> {
    parts: &'a NodeParts,
    node: &'a MetadataParts,
    webhook: Webhook,
    /// While this node leads: its term, the problems, and what the target has heard of them.
    problems: Option<(u64, Alerts, BTreeSet<String>)>,
    /// Has an alert while this node must report that there is no leader.
    outage: Alerts,
    has_reported_outage: bool,
    failing_since: Option<WallTime>,
}

impl Alerter<'_> {
    async fn run(mut self) {
        while self.webhook.settings().alerts.is_some() {
            let settings = self.node.raft.state().settings.unwrap_or_default();
            let delay = Duration::from_millis(settings.suspect_after_ms).min(DELAY_MAX);
            sleep(delay / CHECKS_PER_DELAY).await;

            // An election must fit into the delay, however short the setting is.
            self.report_outage(delay.max(DELAY_MAX / 2)).await;
            if self.node.raft.is_leader()
                && let Err(refusal) = self.report_problems(delay).await
            {
                tracing::debug!(%refusal, "failed to check the cluster's health for alerts");
            }
        }
    }

    /// Reports that the cluster has no leader, or that it has one again.
    async fn report_outage(&mut self, delay: Duration) {
        let raft = &self.node.raft;
        let own = self.parts.describe();
        let leadership = raft.leadership();
        let is_leader = raft.check_leadership().is_ok();

        let peers = self.node.endpoint.peers();
        let others =
            leadership.members.iter().filter(|member| !is_leader && member.node != own.node);
        let requests = others.map(|member| {
            let destination = Destination::metadata(member.node, member.address);
            let (peers, deadline) = (&peers, Instant::now() + CHECK_WITHIN);
            async move {
                peers.call(&destination, ConnectionClass::Control, &DescribeNode {}, deadline).await
            }
        });
        let replies = join_all(Vec::from_iter(requests)).await;
        let responding = Vec::from_iter(replies.iter().flatten().chain([&own]));

        // A node that the leader cannot reach is the leader's news, if it reaches a majority.
        let has_majority = 2 * responding.len() > leadership.members.len();
        let has_leader = is_leader
            || leadership.confirmed_leader(&responding).is_some()
            || (has_majority
                && leadership.leader.is_none()
                && responding.iter().any(|node| node.ready));
        let is_speaker =
            self.has_reported_outage || responding.iter().all(|node| node.node >= own.node);
        let present = (!has_leader && is_speaker).then(String::new).into_iter().collect();
        let is_raised =
            !self.outage.observe(&present, self.parts.started.elapsed(), delay).is_empty();

        let name = NodeName::metadata(own.node);
        let text = match (is_raised, self.has_reported_outage) {
            (true, false) => {
                let diagnosis = Diagnosis::without_leader(&leadership, &responding, None);
                format!("unavailable: {name} finds no leader\n{}", line(&diagnosis.problems[0]))
            }
            (false, true) => format!("{name} has a leader again"),
            _ => return,
        };
        if self.post(&text).await {
            self.has_reported_outage = is_raised;
        }
    }

    /// Reports the problems that have begun or ended.
    async fn report_problems(&mut self, delay: Duration) -> Result<(), Refusal> {
        let raft = &self.node.raft;
        let leader = self.node.leader(raft.clone());
        let summary =
            ClusterServer::new(self.node, &leader).overview(Instant::now() + CHECK_WITHIN).await?;
        let summary = summary.shown_to(false);
        let now = self.parts.started.elapsed();

        let target = self.webhook.settings().name.clone();
        let records = raft.read_local(|view| meta::targets(view)).await?;
        let record = records.into_iter().find(|record| record.settings.name == target);
        let stored = record.map_or_default(|record| record.alerts);
        self.problems.take_if(|(term, ..)| *term != summary.term);
        let (_, alerts, heard) = self
            .problems
            .get_or_insert_with(|| (summary.term, Alerts::resume(&stored, now), stored.clone()));

        let diagnosis = Diagnosis::of(&summary);
        let current = BTreeSet::from_iter(
            summary.problems.iter().flat_map(|problem| summary.alerts_of(problem)),
        );
        let unchecked = heard.iter().filter(|alert| summary.is_unchecked(alert));
        let mut raised =
            alerts.observe(&current.iter().chain(unchecked).cloned().collect(), now, delay);
        // A problem that came and went while the target was down has no sentence any more.
        raised.retain(|alert| heard.contains(alert) || current.contains(alert));

        let is_new = |alert: &String| raised.contains(alert) && !heard.contains(alert);
        let begun = diagnosis
            .problems
            .iter()
            .filter(|problem| summary.alerts_of(&problem.cause).iter().any(is_new));
        let ended = heard.difference(&raised).map(|alert| format!("resolved: {alert}"));
        let mut lines = Vec::from_iter(begun.map(line).chain(ended));
        if lines.len() > LINES_MAX {
            let omitted = lines.split_off(LINES_MAX).len();
            lines.push(format!("and {omitted} more changes"));
        }

        let leader = NodeName::metadata(summary.leader.node);
        let text = format!("{}; the leader is {leader}\n{}", diagnosis.verdict, lines.join("\n"));
        if lines.is_empty() {
            self.set_fault(None);
        } else if !self.post(&text).await {
            return Ok(());
        }

        self.problems.iter_mut().for_each(|(.., heard)| heard.clone_from(&raised));
        if raised != stored {
            raft.write(RecordDelivery { target, delivered: Delivered::Alerts(raised) }).await?;
        }
        Ok(())
    }

    /// Sends a message, and returns true if the target has accepted it.
    async fn post(&mut self, text: &str) -> bool {
        let cluster =
            self.node.raft.state().cluster.map_or_default(|cluster| cluster.id.to_string());
        let fault =
            self.webhook.post_text(&format!("dfs cluster {cluster:.8}: {text}")).await.err();
        self.set_fault(fault.clone());

        let Some(fault) = fault else { return true };
        tracing::warn!(target = self.webhook.settings().name, %fault, "cannot send an alert");
        sleep(RETRY_PAUSE).await;
        false
    }

    fn set_fault(&mut self, fault: Option<dfs_core::wire::metadata::DeliveryFault>) {
        let now = self.parts.world.wall_clock.now();
        self.failing_since = fault.as_ref().map(|_| self.failing_since.unwrap_or(now));
        self.webhook.set_waiting(self.failing_since.map(|since| Waiting { since, fault }));
    }
}

/// Describes a problem in one line, as `status` does.
fn line(Problem { cause, message, advice, command }: &Problem) -> String {
    let command = command.as_ref().map_or_default(|command| format!(": `{command}`"));
    format!("{}: {message}; {advice}{command}", cause.severity().word())
}
