//! Waits for a site's reports about its hosts and disks.

use super::Site;
use crate::cluster::wait_until;
use serde_json::Value;

impl Site {
    /// Waits until the cluster lists a machine's disk, and returns the disk's name.
    pub fn disk(&self, machine: u8, directory: &str) -> String {
        let name = format!("m{machine}:{}", self.path(directory).display());
        wait_until("the cluster knows the disk", || self.admin("nodes").stdout.contains(&name));
        name
    }

    /// Waits until `status` reports a problem of this kind, and returns it.
    pub fn problem(&self, kind: &str) -> Value {
        wait_until(kind, || self.problems().iter().any(|other_kind| other_kind == kind));
        let problems = self.json("status")["problems"].as_array().cloned().unwrap();
        problems.into_iter().find(|problem| problem["kind"] == kind).unwrap()
    }

    pub fn until_healthy(&self) {
        wait_until("the cluster is healthy", || self.json("status")["verdict"] == "healthy");
    }
}
