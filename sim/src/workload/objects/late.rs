//! Tests that a gateway's late retry of a delete cannot remove a newer object.
//!
//! The client times out on the delete, and then writes the key again through another gateway.

use super::{OBJECTS_ARE_LINEARIZABLE, ObjectUsers};
use crate::check::verdict::{Failure, Verdict};
use crate::cluster::S3Client;
use crate::world::network::SimNetwork;
use crate::world::random::Random;
use dfs_core::model::Governance;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// Time after which the client abandons its delete.
const CLIENT_TIMEOUT: Duration = Duration::from_millis(100);
/// How long the gateway stays partitioned after the new write, and how long it then has to retry.
const OUTAGE: Duration = Duration::from_secs(3);

impl ObjectUsers<'_> {
    /// Sends a delete through a partitioned gateway, and overtakes it with a write.
    ///
    /// The delete must have no effect, so it is not recorded in the history.
    pub async fn overtake_delete(&self, network: &SimNetwork, random: &mut Random) -> Verdict {
        let slow_gateway = &self.gateways[0];
        let key = &self.keys()?[0];
        let s3_client = Arc::new(S3Client::default());
        let client = slow_gateway.signed_for(&self.signer, s3_client.clone());
        self.put(&client, key, random).await?;

        // The gateway retries the delete while it is cut off. Meanwhile, its client disconnects and
        // writes through the other gateway.
        network.unplug(slow_gateway.address());
        let deletion = [key.deletion(None)];
        let other_client = self.gateways[1].signed_by(&self.signer);
        let overtake = async {
            sleep(CLIENT_TIMEOUT).await;
            s3_client.give_up();
            self.put(&other_client, key, random).await?;
            sleep(OUTAGE).await;
            network.reconnect();
            sleep(OUTAGE).await;
            Verdict::Ok(())
        };
        tokio::join!(client.objects().delete(&deletion, Governance::Enforce), overtake).1?;

        if self.get(&other_client, key).await?.is_some_and(|latest| latest.object.is_none()) {
            let detail = format!("an abandoned delete removed a later content of {}", key.name);
            return Err(Failure::correctness(OBJECTS_ARE_LINEARIZABLE, detail).into());
        }
        Ok(())
    }
}
