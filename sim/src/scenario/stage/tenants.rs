//! Steps of tenants: users without administrator rights.

use super::{Stage, require};
use crate::workload::tenants::{LockOut, Pace, Tenants, UploadBurst};
use crate::workload::work_gate::WorkGate;
use std::time::Duration;
use tokio::time::sleep;

/// The tenants' pace. Pauses are short, because idle time is also costly to simulate.
const PACE: Pace = Pace { pause: Duration::from_millis(10), rare_ppm: 0 };

impl<'s> Stage<'s> {
    /// Adds the tenants, with their directories.
    pub async fn add_tenants(&self) -> Tenants<'s> {
        let mut random = self.cluster().fork_random();
        let machines: Vec<_> = self.users.iter().map(|user| user.user).collect();
        self.step("add tenants", Tenants::start(self.users[1], &machines, &mut random)).await
    }

    /// Runs random operations of the tenants and their administrator for `time`.
    pub async fn run_tenants(&self, tenants: &Tenants<'s>, time: Duration) {
        let random = self.cluster().fork_random();
        let gate = WorkGate::default();
        let timer = async {
            sleep(time).await;
            gate.is_over.set(true);
        };

        let work = async { tokio::join!(tenants.run(random, &gate, PACE), timer).0 };
        self.step(format_args!("tenants work for {time:?}"), work).await;
    }

    /// Runs a hundred concurrent uploads. Exactly as many must succeed as fit into the quota.
    pub async fn run_upload_burst(&self, tenants: &Tenants<'s>, burst: UploadBurst) {
        let uploads = async {
            let stored_files = tenants.run_upload_burst(burst).await?;
            require(stored_files == UploadBurst::FITTING, || {
                format!("{stored_files} files are stored")
            })
        };

        self.step(format_args!("a crowd of {burst:?} files"), uploads).await;
    }

    /// Locks a tenant out by removing the user or revoking the key.
    pub async fn lock_out(&self, tenants: &Tenants<'s>, method: LockOut) {
        let mut random = self.cluster().fork_random();
        self.step(
            format_args!("lock a tenant out: {method:?}"),
            tenants.lock_out(method, &mut random),
        )
        .await;
    }

    /// Deletes a file that a tenant reads, and checks how long the read can continue.
    pub async fn read_across_deletion(&self, tenants: &Tenants<'s>) {
        let mut random = self.cluster().fork_random();
        self.step("read a file across its deletion", tenants.read_across_deletion(&mut random))
            .await;
    }

    /// Runs the tenants' final checks.
    pub async fn check_tenants(&self, tenants: Tenants<'s>) {
        self.step("check quotas, usage and tokens", tenants.finish()).await;
    }
}
