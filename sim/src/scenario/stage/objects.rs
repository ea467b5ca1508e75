//! Steps of S3 users.

use super::{Nodes, Stage, require};
use crate::check::verdict::Verdict;
use crate::cluster::fault::FaultKind;
use crate::workload::matrix::{self, Place, SimulatedInterfaces};
use crate::workload::objects::ObjectUsers;
use crate::workload::work_gate::WorkGate;
use std::time::Duration;
use tokio::time::sleep;

/// S3 users hardly pause in a scenario, because an idle cluster costs time too.
const PAUSE: Duration = Duration::from_millis(10);

/// The time in which a new leader has made a pass of the lifecycle.
const PASS_TIME: Duration = Duration::from_secs(35);

impl<'s> Stage<'s> {
    /// Adds the S3 users, with their buckets.
    pub async fn add_object_users(&self) -> ObjectUsers<'s> {
        let gateways = self.cluster().cluster.gateways.clone();
        self.step("add S3 users", ObjectUsers::start(self.users[1], &gateways)).await
    }

    /// Lets the S3 users do random things for this long. No request may fail unless its gateway is killed.
    pub async fn let_object_users_work(&self, users: &ObjectUsers<'s>, time: Duration) {
        let (random, gate) = (self.cluster().fork_random(), WorkGate::default());
        let end = async {
            sleep(time).await;
            gate.is_over.set(true);
        };
        let work = async { tokio::join!(users.run(random, &gate, PAUSE, false), end).0 };
        self.step(format_args!("S3 users work for {time:?}"), work).await;
    }

    /// Runs each cell of the matrix this many times, in each kind of place.
    pub async fn run_matrix(&self, rounds: usize) {
        let (gateway, admin) = (self.cluster().cluster.gateways[0].clone(), self.users[1].user);
        for place in Place::ALL {
            let mut random = self.cluster().fork_random();
            let run = async {
                let mut interfaces = SimulatedInterfaces::new(admin, &gateway, place).await?;
                let outcome = matrix::run(&mut interfaces, place, rounds, |count| random.index(count)).await;
                require(outcome.is_ok(), || outcome.unwrap_err())
            };
            self.step(format_args!("all doors agree in {}", place.directory()), admin.process().run(Box::pin(run)))
                .await;
        }
    }

    /// Runs a scripted part of the S3 users.
    pub async fn object_step(&self, sentence: &str, step: impl Future<Output = Verdict>) {
        self.step(sentence, Box::pin(step)).await;
    }

    /// Lets two gateways write each key with the same condition. Exactly one must succeed.
    pub async fn race_conditions(&self, users: &ObjectUsers<'s>) {
        let mut random = self.cluster().fork_random();
        let race = async {
            let (decided, keys) = users.race(&mut random).await?;
            require(decided == keys, || format!("only {decided} of {keys} keys had exactly one winner"))
        };
        self.step("race conditional writes", race).await;
    }

    /// Lets a client give up on a slow gateway, and write a newer value through another one.
    pub async fn overtake_delete(&self, users: &ObjectUsers<'s>) {
        let network = self.cluster().network.clone();
        let mut random = self.cluster().fork_random();
        self.object_step("overtake a delete", users.overtake_delete(&network, &mut random)).await;
    }

    pub async fn end_uploads_in_every_way(&self, users: &ObjectUsers<'s>) {
        let mut random = self.cluster().fork_random();
        self.object_step("complete, abort and abandon uploads", users.end_uploads_in_every_way(&mut random)).await;
    }

    /// Stores a version without a lock in the vault. One pass of the lifecycle must make it an older version, and the next one
    /// must delete it. A new leader begins a pass at once.
    pub async fn let_version_expire(&self, users: &ObjectUsers<'s>) {
        let is_gone = self.step("store a version without a lock", users.store_expiring()).await;
        for passes in 1..=2 {
            let leader = self.inject(FaultKind::Crash, Nodes::Leader).await;
            self.recover(leader).await;
            self.until_whole().await;
            self.wait(PASS_TIME).await;
            let check = async { require(is_gone().await == (passes == 2), || format!("not after {passes} passes")) };
            self.step("only the second pass deletes the version", check).await;
        }
    }

    /// Jumps the clocks of all metadata nodes and gateways.
    pub async fn jump_clocks(&self, ms: i64) {
        self.cluster().cluster.metadata.iter().for_each(|node| node.machine().jump_clock(ms));
        self.cluster().cluster.gateways.iter().for_each(|gateway| gateway.jump_clock(ms));
        self.wait(Duration::from_secs(1)).await;
    }

    /// Runs the last checks of the S3 users.
    pub async fn check_object_users(&self, users: ObjectUsers<'s>) {
        let mut random = self.cluster().fork_random();
        self.object_step("check objects, versions and locks", users.finish(&mut random)).await;
        self.step("all parts are freed", async {
            self.cluster().until_parts_are_freed(&self.user.shared.oracle).await
        })
        .await;
    }
}
