//! Steps for a cluster that signs and renews its certificates.

use super::{Nodes, Stage, eventually, require};
use crate::cluster::test_cluster::TestCluster;
use dfs_core::time::DAY_MS;
use dfs_transport::identity::public_key;
use std::time::Duration;
use tokio::time::sleep;

/// The wall clocks advance by this many days at a time.
const STEP_DAYS: u64 = 7;
/// The virtual time after each step. Every process looks at its certificate once.
const STEP_TIME: Duration = Duration::from_secs(11);

impl Stage<'_> {
    /// Gives the cluster a new issuer, and revokes the earlier ones.
    pub async fn rotate_issuer(&self) {
        let rotate = async {
            let (authority, user) = (self.cluster().cluster.authority.clone(), self.users[1].user);
            let joining = user.client().joining();
            let late = joining.rotate(&authority.new_issuer(user.world(), joining.history().await?)?).await?;
            require(late.is_empty(), || format!("{late:?} have not signed their certificates"))
        };
        self.step("rotate the issuer", rotate).await;
    }

    /// Waits until all running nodes have certificates of the present issuer.
    pub async fn until_renewed(&self) {
        let renewed = async {
            let issuer = self.observer().joining().issuers().await?.last().map(|issuer| issuer.id);
            let is_renewed = async || {
                let cluster = self.cluster();
                let mut running = cluster.cluster.members().filter(|member| member.runs());
                let own = self.users.iter().map(|user| user.user.client().joining().credentials().issuer());
                (running.all(|member| member.identity().issuer() == issuer)
                    && own.flatten().count() == self.users.len())
                .then_some(())
            };
            eventually(is_renewed).await
        };
        self.step("all nodes have renewed their certificates", renewed).await;
    }

    /// Advances the wall clocks of all machines, also of those that are off, in steps of [`STEP_DAYS`].
    pub async fn pass_days(&self, days: u64) {
        let pass = async {
            for _ in 0..days.div_ceil(STEP_DAYS) {
                let ms = STEP_DAYS * DAY_MS;
                self.cluster().cluster.members().for_each(|member| member.machine().wall_clock().skip_ms(ms));
                self.users.iter().for_each(|user| user.user.wall_clock().skip_ms(ms));
                sleep(STEP_TIME).await;
            }
            Ok(())
        };
        self.step(format_args!("{days} days pass"), pass).await;
    }

    /// Sets the clock of a node ahead until it has renewed its certificate, and then back.
    pub async fn renew_with_clock_ahead(&self, node: Nodes, days: u64) {
        let renew = async |cluster: &mut TestCluster, node| {
            let (identity, ahead_ms) = (cluster.cluster.member(node)?.identity(), i64::try_from(days * DAY_MS)?);
            let before = identity.expires();
            cluster.machine(node)?.jump_clock(ahead_ms);
            eventually(async || (identity.expires() > before).then_some(())).await?;
            cluster.machine(node)?.jump_clock(-ahead_ms);
            Ok(())
        };
        self.change("renew with a wrong clock on", node, renew).await;
    }

    /// Certifies the key of a node with the root key, as `certs renew --recovery-key` does. Its certificate must have expired.
    pub async fn renew_with_root(&self, node: Nodes) {
        let now = self.users[1].user.world().wall_clock.now();
        let renew = async |cluster: &mut TestCluster, node| {
            let identity = cluster.cluster.member(node)?.identity();
            require(identity.expires() < now, || format!("the certificate of {node} has not expired"))?;
            let key = public_key(&identity.chain()[0]).ok_or("the key is not Ed25519")?;
            let chain = cluster.cluster.authority.certify(&node.into(), key, now)?;
            identity.renew(&identity.with_certificate(chain)?, now)?;
            Ok(())
        };
        self.change("use the recovery key for", node, renew).await;
    }
}
