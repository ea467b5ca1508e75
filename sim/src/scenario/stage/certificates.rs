//! Steps for a cluster that signs and renews its certificates.

use super::{Nodes, Stage, eventually, require};
use crate::cluster::test_cluster::TestCluster;
use dfs_core::limit::DAY_MS;
use dfs_transport::identity::public_key;
use std::time::Duration;
use tokio::time::sleep;

/// The wall clocks advance by this many days at a time.
const STEP_DAYS: u64 = 7;
/// The virtual time to wait after each clock step, so that every process checks its certificate.
const STEP_TIME: Duration = Duration::from_secs(11);

/// Gives the cluster a new certificate issuer (an intermediate CA), and revokes the earlier
/// ones.
pub async fn rotate_issuer(stage: &Stage<'_>) {
    let rotate = async {
        let authority = stage.cluster().cluster.authority.clone();
        let user = stage.users[1].user;
        let joining = user.client().joining();

        let late_nodes =
            joining.rotate(&authority.new_issuer(user.world(), joining.history().await?)?).await?;
        require(late_nodes.is_empty(), || {
            format!("{late_nodes:?} have not signed their certificates")
        })
    };

    stage.step("rotate the issuer", rotate).await;
}

/// Waits until all running nodes have certificates from the newest issuer.
pub async fn until_renewed(stage: &Stage<'_>) {
    let wait = async {
        let issuer = stage.observer().joining().issuers().await?.last().map(|issuer| issuer.id);
        let is_renewed = async || {
            let cluster = stage.cluster();
            let mut running_nodes = cluster.cluster.members().filter(|member| member.runs());
            if !running_nodes.all(|member| member.identity().issuer() == issuer) {
                return None;
            }

            // For users, any of the cluster's issuers is enough.
            let mut clients = stage.users.iter().map(|user| user.user.client());
            clients.all(|client| client.joining().credentials().issuer().is_some()).then_some(())
        };
        eventually(is_renewed).await
    };

    stage.step("all nodes have renewed their certificates", wait).await;
}

/// Advances the wall clocks of all machines, even stopped ones, in steps of [`STEP_DAYS`].
pub async fn pass_days(stage: &Stage<'_>, days: u64) {
    let pass = async {
        for _ in 0..days.div_ceil(STEP_DAYS) {
            let step_ms = STEP_DAYS * DAY_MS;
            for member in stage.cluster().cluster.members() {
                member.machine().wall_clock().skip_ms(step_ms);
            }
            for user in stage.users {
                user.user.wall_clock().skip_ms(step_ms);
            }

            sleep(STEP_TIME).await;
        }
        Ok(())
    };

    stage.step(format_args!("{days} days pass"), pass).await;
}

/// Sets the clock of a node ahead until it has renewed its certificate, and then back.
pub async fn renew_with_clock_ahead(stage: &Stage<'_>, node: Nodes, days: u64) {
    let renew = async |cluster: &mut TestCluster, node| {
        let identity = cluster.cluster.member(node)?.identity();
        let ahead_ms = i64::try_from(days * DAY_MS)?;
        let old_expiry = identity.expires();

        cluster.machine(node)?.jump_clock(ahead_ms);
        eventually(async || (identity.expires() > old_expiry).then_some(())).await?;
        cluster.machine(node)?.jump_clock(-ahead_ms);
        Ok(())
    };

    stage.change("renew with a wrong clock on", node, renew).await;
}

/// Renews a node's expired certificate with the root key, like `certs renew --recovery-key`.
pub async fn renew_with_root(stage: &Stage<'_>, node: Nodes) {
    let now = stage.users[1].user.world().wall_clock.now();
    let renew = async |cluster: &mut TestCluster, node| {
        let identity = cluster.cluster.member(node)?.identity();
        require(identity.expires() < now, || format!("the certificate of {node} has not expired"))?;

        let key = public_key(&identity.chain()[0]).ok_or("the key is not Ed25519")?;
        let chain = cluster.cluster.authority.certify(&node.into(), key, now)?;
        identity.renew(&identity.with_certificate(chain)?, now)?;
        Ok(())
    };

    stage.change("use the recovery key for", node, renew).await;
}
