//! Steps of users who are no administrators.

use super::{Stage, require};
use crate::workload::tenants::{Crowd, LockOut, Pace, Tenants};
use crate::workload::work_gate::WorkGate;
use std::time::Duration;
use tokio::time::sleep;

/// Tenants hardly pause in a scenario, because an idle cluster costs time too.
const PACE: Pace = Pace { pause: Duration::from_millis(10), rare_ppm: 0 };

impl<'s> Stage<'s> {
    /// Adds the tenants, with their directories.
    pub async fn add_tenants(&self) -> Tenants<'s> {
        let mut random = self.cluster().fork_random();
        let machines: Vec<_> = self.users.iter().map(|user| user.user).collect();
        self.step("add tenants", Tenants::start(self.users[1], &machines, &mut random)).await
    }

    /// Lets the tenants and their administrator do random things for this long.
    pub async fn let_work(&self, tenants: &Tenants<'s>, time: Duration) {
        let (random, gate) = (self.cluster().fork_random(), WorkGate::default());
        let end = async {
            sleep(time).await;
            gate.is_over.set(true);
        };
        let work = async { tokio::join!(tenants.run(random, &gate, PACE), end).0 };
        self.step(format_args!("tenants work for {time:?}"), work).await;
    }

    /// Starts a hundred uploads at once. Exactly those must succeed that fit into their quota.
    pub async fn crowd(&self, tenants: &Tenants<'s>, crowd: Crowd) {
        let uploads = async {
            let stored = tenants.crowd(crowd).await?;
            require(stored == Crowd::FITTING, || format!("{stored} files are stored"))
        };
        self.step(format_args!("a crowd of {crowd:?} files"), uploads).await;
    }

    pub async fn lock_out(&self, tenants: &Tenants<'s>, how: LockOut) {
        let mut random = self.cluster().fork_random();
        self.step(format_args!("lock a tenant out: {how:?}"), tenants.lock_out(how, &mut random)).await;
    }

    /// Runs the last checks of the tenants.
    pub async fn check_tenants(&self, tenants: Tenants<'s>) {
        self.step("check quotas, usage and tokens", tenants.finish()).await;
    }
}
