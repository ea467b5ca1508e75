//! Lets only one call at a time work on a volume or a path.

use crate::grpc::{Code, Status};
use dfs_transport::lock::Mutex;
use std::collections::BTreeSet;

/// The *subjects* that running calls have locked: volumes, snapshots and paths.
#[derive(Debug, Default)]
pub(crate) struct RunningCalls(Mutex<BTreeSet<String>>);

/// A guard that keeps one subject locked until it is dropped.
#[derive(Debug)]
pub(crate) struct CallGuard<'r> {
    calls: &'r RunningCalls,
    subject: String,
}

impl RunningCalls {
    /// Locks `subject`, or fails at once if another call has locked it.
    ///
    /// Kubernetes retries later, so no calls pile up here.
    pub(crate) fn try_lock(&self, subject: impl ToString) -> Result<CallGuard<'_>, Status> {
        let subject = subject.to_string();
        if self.0.lock().insert(subject.clone()) {
            Ok(CallGuard { calls: self, subject })
        } else {
            Err(Code::ABORTED
                .because(format_args!("an earlier call for {subject} is still running")))
        }
    }
}

impl Drop for CallGuard<'_> {
    fn drop(&mut self) {
        self.calls.0.lock().remove(&self.subject);
    }
}
