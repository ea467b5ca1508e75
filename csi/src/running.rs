//! Lets only one call at a time work on a volume or a path.

use crate::grpc::{Code, Status};
use dfs_transport::lock::Mutex;
use std::collections::BTreeSet;

/// The subjects of the calls that run now.
#[derive(Debug, Default)]
pub(crate) struct RunningCalls(Mutex<BTreeSet<String>>);

/// The right to work on one subject, until it is dropped.
#[derive(Debug)]
pub(crate) struct Turn<'r>(&'r RunningCalls, String);

impl RunningCalls {
    /// Fails if another call has this subject. Kubernetes then tries again later, so no calls pile up here.
    pub(crate) fn begin(&self, subject: impl ToString) -> Result<Turn<'_>, Status> {
        let subject = subject.to_string();
        if self.0.lock().insert(subject.clone()) {
            Ok(Turn(self, subject))
        } else {
            Err(Code::ABORTED.because(format_args!("an earlier call for {subject} is still running")))
        }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.0.0.lock().remove(&self.1);
    }
}
