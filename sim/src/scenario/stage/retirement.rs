//! Steps with clients that stand still, and with storage nodes that leave meanwhile.

use super::{Nodes, Stage, require};
use crate::workload::held_upload::HeldUpload;
use crate::workload::sleeper::Sleeper;
use dfs_client::FileName;
use dfs_core::time::ClusterTime;
use futures_util::future::join_all;
use std::time::Duration;
use tokio::time::Instant;

const MAINTENANCE: Duration = Duration::from_secs(3600);

impl<'s> Stage<'s> {
    /// Uploads the first `first` of `length` bytes from a pipe. Then neither the pipe nor the client does anything.
    pub async fn hold_upload(&self, name: &str, first: u64, length: u64) -> HeldUpload<'s> {
        let held = async { HeldUpload::begin(self.user, FileName::new(name)?, first, length).await };
        self.step(format_args!("hold the upload of {name}"), held).await
    }

    /// Requires that a held upload succeeds.
    pub async fn finish_upload(&self, upload: HeldUpload<'s>) {
        self.step("finish the upload", upload.finish()).await;
    }

    /// Sends requests of every kind. The client stands still after they were executed, and before it has their replies.
    pub async fn fall_asleep(&self) -> Sleeper<'s> {
        let asleep = async {
            let sleeper = Sleeper::fall_asleep(&mut self.cluster(), self.user.user, self.users[1]).await?;
            require(sleeper.untested().is_empty(), || format!("no reply was lost of {:?}", sleeper.untested()))?;
            Ok(sleeper)
        };
        self.step("the client stands still", asleep).await
    }

    /// Lets the client retry its requests. Requires that none is executed again.
    pub async fn wake(&self, sleeper: Sleeper<'s>) {
        self.step("the client wakes up", sleeper.wake()).await;
    }

    /// Requires that a drain cannot end because of exactly these files, which need too many copies.
    pub async fn expect_oversized(&self, node: Nodes, names: &[&str]) {
        let are_named = async {
            let progress = self.observer().admin().drain_progress(self.find(node).await?[0].id, Instant::now()).await?;
            let named: Vec<String> = progress.oversized.iter().map(ToString::to_string).collect();
            require(named == names, || format!("it names {named:?}"))
        };
        self.step(format_args!("the drain waits for {names:?}"), are_named).await;
    }

    /// Asks for the maintenance of the host of a metadata node. Requires an error that contains `words`, or success if that is `None`.
    pub async fn ask_for_reboot(&self, member: Nodes, words: Option<&str>) {
        let asked = async {
            let (node, admin) = (self.find(member).await?[0], self.observer().admin());
            let host = self.cluster().machine(node)?.address().to_string();
            let members = admin.members_beside(Some(&host), &[]).await?;
            let error =
                admin.begin_joint_maintenance(&[], &members, MAINTENANCE).await.err().map(|error| error.to_string());
            let is_expected =
                error.as_ref().map(|error| words.is_some_and(|words| error.contains(words))) == words.map(|_| true);
            require(members.iter().eq([&node.id]) && is_expected, || format!("for {members:?}: {error:?}"))
        };
        self.step(format_args!("ask for the reboot of {member:?}"), asked).await;
    }

    /// Ends the maintenance that [`Stage::ask_for_reboot`] has begun.
    pub async fn cancel_reboot(&self, member: Nodes) {
        let cancelled = async {
            let node = self.find(member).await?[0];
            Ok(self.observer().admin().excuse_members([node.id], ClusterTime(0)).await.map(drop)?)
        };
        self.step(format_args!("cancel the reboot of {member:?}"), cancelled).await;
    }

    /// Asks for the maintenance of all these nodes at once. Requires that at most `granted_max` get it, and that the others are
    /// refused with an error that contains `words`. Without `words`, all must get it.
    pub async fn ask_for_maintenance(&self, nodes: Nodes, granted_max: usize, words: Option<&str>) {
        let asked = async {
            let nodes = self.find(nodes).await?;
            let ended =
                join_all(nodes.iter().map(|node| self.observer().admin().begin_maintenance(node.id, MAINTENANCE)))
                    .await;
            let errors: Vec<String> = ended.into_iter().filter_map(|ended| Some(ended.err()?.to_string())).collect();
            let are_expected = errors.iter().all(|error| words.is_some_and(|words| error.contains(words)));
            let granted = nodes.len() - errors.len();
            require(granted <= granted_max && are_expected, || format!("{granted} were granted; {errors:?}"))
        };
        self.step(format_args!("ask for the maintenance of {nodes:?}"), asked).await;
    }
}
