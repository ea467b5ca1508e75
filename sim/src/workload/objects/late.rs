//! Tests a late retry: a gateway retries a delete after its client has given up and has written a newer value through another gateway.

use super::{OBJECTS_ARE_LINEARIZABLE, ObjectUsers};
use crate::check::verdict::{Failure, Verdict};
use crate::cluster::S3Client;
use crate::world::network::SimNetwork;
use crate::world::random::Random;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// After this time the client gives up.
const PATIENCE: Duration = Duration::from_millis(100);
/// For how long the gateway is cut off after that, and how long it then gets for its retries.
const OUTAGE: Duration = Duration::from_secs(3);

impl ObjectUsers<'_> {
    /// Sends a delete through a gateway that is cut off for a while. The delete is not recorded in the history, and must have no effect.
    pub async fn overtake_delete(&self, network: &SimNetwork, random: &mut Random) -> Verdict {
        let (slow, key, waiter) = (&self.gateways[0], &self.keys()?[0], Arc::new(S3Client::default()));
        let client = slow.signed_for(&self.signer, waiter.clone());
        self.put(&client, key, random).await?;
        network.unplug(slow.address());
        let (deletion, other) = ([key.deletion(None)], self.gateways[1].signed_by(&self.signer));
        let overtake = async {
            sleep(PATIENCE).await;
            waiter.give_up();
            self.put(&other, key, random).await?;
            sleep(OUTAGE).await;
            network.reconnect();
            sleep(OUTAGE).await;
            Verdict::Ok(())
        };
        tokio::join!(client.objects().delete(&deletion, false), overtake).1?;
        if self.get(&other, key).await?.is_some_and(|found| found.object.is_none()) {
            let detail = format!("a delete whose client had gone has removed a later content of {}", key.name);
            return Err(Failure::correctness(OBJECTS_ARE_LINEARIZABLE, detail).into());
        }
        Ok(())
    }
}
