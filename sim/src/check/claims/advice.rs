//! Runs the commands that `status` advises, and checks that they lose nothing.
//!
//! The check reads each command from its message, as an operator does. A command that it does not
//! know fails the run, so new advice cannot go untested.

use crate::check::data_layout::DataLayout;
use crate::check::verdict::{Failure, Verdict};
use crate::cluster::NodeName;
use crate::cluster::operator::{discard_unless_refused, read_backup};
use crate::cluster::test_cluster::{Disks, TestCluster};
use crate::workload::checked_user::CheckedUser;
use crate::world::random::Random;
use dfs_client::diagnosis::Diagnosis;
use dfs_core::wire::metadata::NodeMode;
use std::time::Duration;

/// Name of the guarantee that following the advice of `status` loses no data.
pub const ADVICE_IS_SAFE: &str = "advice-is-safe";

/// Maximum time for which a command takes effect before the files are read, in seconds.
const EFFECT_SECONDS_MAX: u64 = 20;

/// What the simulator does for an advised command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Nothing,
    BackUp,
    DiscardUnknown,
    Drain(NodeName),
}

impl Action {
    /// Returns the action for a `dfs-cli` command line, or `None` if the command is unknown.
    fn parse(command: &str) -> Option<Action> {
        let words: Vec<&str> = command.split_whitespace().skip(1).collect();
        Some(match words[..] {
            // These only show something.
            [.., "--help"]
            | ["df" | "doctor" | "du" | "locks" | "nodes" | "quota" | "rebalance" | "settings"]
            | ["events" | "fsck" | "list" | "why", ..]
            | ["nodes", _]
            | ["snapshot", "list"]
            | ["erasure" | "mirror" | "upgrade", "status", ..] => Action::Nothing,
            // These need another machine, another site or a secret. The workloads that have them
            // run these commands themselves.
            ["invite", ..]
            | ["certs", "admit" | "renew" | "rotate", ..]
            | ["disks", "replace", _]
            | ["mirror", "confirm" | "prepare" | "resume" | "resync", _]
            | ["s3", "secret", "import", _] => Action::Nothing,
            // This changes no data, and the workloads predict the modes of their directories.
            ["s3", "bucket", "chmod", ..] => Action::Nothing,
            // This needs an operator who knows what was withdrawn.
            ["meta", "confirm", _] => Action::Nothing,
            ["meta", "backup", _] => Action::BackUp,
            ["meta", "discard-unknown"] => Action::DiscardUnknown,
            ["drain", node] => Action::Drain(node.parse().ok()?),
            _ => return None,
        })
    }
}

/// Runs each command that `status` advises now. No data may be lost.
///
/// Unlike the other checks, this one also works while storage nodes are down or full.
pub async fn follow_advice(
    cluster: &mut TestCluster,
    judge: CheckedUser<'_>,
    random: &mut Random,
) -> Verdict {
    let status = judge.user.client().admin().status().await?;
    let problems = Diagnosis::of(&status).problems;

    for command in problems.into_iter().filter_map(|problem| problem.command) {
        let Some(action) = Action::parse(&command.to_string()) else {
            let detail = format!("`status` advises `{command}`, which the simulator does not know");
            return Err(Failure::correctness(ADVICE_IS_SAFE, detail).into());
        };

        judge.shared.trace.record("advice", format_args!("{command}"));
        Box::pin(run_command(cluster, judge, action, random)).await?;
        judge.shared.tally.checked(ADVICE_IS_SAFE, 1);
    }
    Ok(())
}

/// Runs a command, gives it time to take effect, and checks the data. Cancels a drain afterwards.
async fn run_command(
    cluster: &mut TestCluster,
    judge: CheckedUser<'_>,
    action: Action,
    random: &mut Random,
) -> Verdict {
    let client = judge.user.client();
    match action {
        Action::Nothing => return Ok(()),
        Action::BackUp => drop(read_backup(client).await?),
        Action::DiscardUnknown => discard_unless_refused(judge).await?,
        // `drain` may refuse, for example if the data does not fit on the other disks.
        Action::Drain(node) => {
            if client.admin().check_space(&[node.id]).await.is_ok() {
                let result = client.admin().begin_drains(&[node.id]).await;
                judge.shared.trace.record("advice", format_args!("drain {node}: {result:?}"));
            }
        }
    }

    let effect_time = Duration::from_secs(random.within(1..=EFFECT_SECONDS_MAX));
    cluster.check_for(&judge.shared.oracle, effect_time).await?;

    let layout = DataLayout::read(cluster, judge).await?;
    let no_disks = Disks::new();
    let lost_chunk = layout.lost_chunk(&no_disks).map(|chunk| format!("chunk {chunk} is lost"));
    if let Some(loss) = layout.find_unreadable_file(judge, &no_disks).await?.or(lost_chunk) {
        return Err(
            Failure::correctness(ADVICE_IS_SAFE, format!("after {action:?}, {loss}")).into()
        );
    }

    if let Action::Drain(node) = action {
        client.admin().set_node_mode(node.id, NodeMode::Active).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_core::types::id::NodeId;

    #[test]
    fn a_destructive_command_is_not_mistaken_for_a_listing() {
        let drain = Action::Drain(NodeName::storage(NodeId(2)));
        assert_eq!(Action::parse("dfs-cli drain storage-2"), Some(drain));
        assert_eq!(Action::parse("dfs-cli nodes remove --help"), Some(Action::Nothing));
        assert_eq!(Action::parse("dfs-cli nodes remove storage-2"), None);
        assert_eq!(Action::parse("dfs-cli purge --all"), None);
    }
}
