//! Steps of tenants: users without administrator rights.

use super::{Stage, require};
use crate::workload::tenants::{LockOut, Pace, Tenants, UploadBurst};
use crate::workload::work_gate::WorkGate;
use std::time::Duration;
use tokio::time::sleep;

/// The tenants' pace. Pauses are short, because idle time is also costly to simulate.
const PACE: Pace = Pace { pause: Duration::from_millis(10), rare_ppm: 0 };

/// Adds the tenants, with their directories.
pub async fn add_tenants<'s>(stage: &Stage<'s>) -> Tenants<'s> {
    let mut random = stage.cluster().fork_random();
    let machines: Vec<_> = stage.users.iter().map(|user| user.user).collect();
    stage.step("add tenants", Tenants::start(stage.users[1], &machines, &mut random)).await
}

/// Runs random operations of the tenants and their administrator for `time`.
pub async fn run_tenants<'s>(stage: &Stage<'s>, tenants: &Tenants<'s>, time: Duration) {
    let random = stage.cluster().fork_random();
    let gate = WorkGate::default();
    let timer = async {
        sleep(time).await;
        gate.is_over.set(true);
    };

    let work = async { tokio::join!(tenants.run(random, &gate, PACE), timer).0 };
    stage.step(format_args!("tenants work for {time:?}"), work).await;
}

/// Runs a hundred concurrent uploads. Exactly as many must succeed as fit into the quota.
pub async fn run_upload_burst<'s>(stage: &Stage<'s>, tenants: &Tenants<'s>, burst: UploadBurst) {
    let uploads = async {
        let stored_files = tenants.run_upload_burst(burst).await?;
        require(stored_files == UploadBurst::FITTING, || format!("{stored_files} files are stored"))
    };

    stage.step(format_args!("a crowd of {burst:?} files"), uploads).await;
}

/// Locks a tenant out by removing the user or revoking the key.
pub async fn lock_out<'s>(stage: &Stage<'s>, tenants: &Tenants<'s>, method: LockOut) {
    let mut random = stage.cluster().fork_random();
    stage
        .step(format_args!("lock a tenant out: {method:?}"), tenants.lock_out(method, &mut random))
        .await;
}

/// Deletes a file that a tenant reads, and checks how long the read can continue.
pub async fn read_across_deletion<'s>(stage: &Stage<'s>, tenants: &Tenants<'s>) {
    let mut random = stage.cluster().fork_random();
    stage.step("read a file across its deletion", tenants.read_across_deletion(&mut random)).await;
}

/// Runs the tenants' final checks.
pub async fn check_tenants<'s>(stage: &Stage<'s>, tenants: Tenants<'s>) {
    stage.step("check quotas, usage and tokens", tenants.finish()).await;
}
