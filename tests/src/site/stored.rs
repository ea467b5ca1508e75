//! Extracts and runs the archived cluster that an earlier release wrote.

use super::Site;
use crate::cluster::{CommandResult, wait_until};
use crate::s3::{Request, key_in};
use serde_json::Value;
use std::fs;
use std::path::Path;
use std::process::Command;

/// The network of the addresses in the archives. No other site uses it.
pub const RECORDED_NETWORK: &str = "127.251.0";

/// The number of the machine that runs the archive's second cluster, which exists to test mirrors.
pub const OTHER_MACHINE: u8 = 5;

pub fn read_json(path: &Path) -> Value {
    serde_json::from_slice(&fs::read(path).unwrap()).unwrap()
}

impl Site {
    pub fn tar(&self, archive: &Path, arguments: &str) {
        let mut command = Command::new("tar");
        command
            .arg("--file")
            .arg(archive)
            .args(arguments.split_whitespace())
            .current_dir(self.path(""));
        CommandResult::run(command).succeeds();
    }

    /// Filters `machines` down to the ones that exist in this site.
    pub fn present(&self, machines: impl IntoIterator<Item = u8>) -> Vec<u8> {
        machines.into_iter().filter(|machine| self.path(&format!("m{machine}")).exists()).collect()
    }

    /// Replaces the text `old` with `new` in the `machine.toml` of every machine.
    pub fn replace_in_machine_files(&self, old: &str, new: &str) {
        for machine in self.present(1..=OTHER_MACHINE) {
            let path = self.path(&format!("m{machine}/machine.toml"));
            fs::write(&path, fs::read_to_string(&path).unwrap().replace(old, new)).unwrap();
        }
    }

    /// Returns a stopped copy of a stored cluster, with its own addresses and new certificates.
    pub fn extracted(archive: &Path) -> Site {
        let site = Site::new();
        site.tar(archive, "--extract --gzip --touch --no-same-owner");
        site.replace_in_machine_files(RECORDED_NETWORK, &site.network);

        for machine in site.present(1..=OTHER_MACHINE) {
            site.run(machine, "certs renew --recovery-key recovery.key").succeeds();
        }
        site
    }

    /// Adds a new administrator, because the archived one's certificate may have expired.
    ///
    /// `machine` must have a metadata node.
    pub fn add_successor(&self, machine: u8) {
        let admin = format!("certs admin successor --metadata {}:7001", self.address(machine));
        wait_until("the cluster has a new administrator", || self.admin(&admin).code == 0);
    }

    /// Returns the address of the archived cluster's S3 gateway, which runs on machine 3.
    pub fn gateway_address(&self) -> String {
        format!("{}:7900", self.address(3))
    }

    /// Starts machine 3, which runs the archived cluster's S3 gateway, and waits until it is ready.
    pub fn start_gateway(&self) {
        self.start(3);
        wait_until("the gateway serves", || self.log(3).contains("serving S3"));
    }

    /// Begins an S3 request that is signed with the archived cluster's access key.
    pub fn s3(&self, method: &str, target: &str) -> Request {
        let key = key_in(&read_json(&self.path("access-key.json")));
        Request::new(&self.gateway_address(), key.as_ref(), method, target)
    }

    /// Returns all JSON values that a command prints, as an array.
    pub fn json_lines(&self, line: &str) -> Value {
        let output = self.admin(&format!("{line} --json")).succeeds().stdout;
        serde_json::Deserializer::from_str(&output)
            .into_iter::<Value>()
            .map(Result::unwrap)
            .collect()
    }

    /// Writes `bytes` to the file `name` with a command such as `put`.
    pub fn store(&self, command: &str, name: &str, bytes: &[u8]) {
        fs::write(self.path("source"), bytes).unwrap();
        self.admin(&format!("{command} source {name}")).succeeds();
    }

    #[track_caller]
    pub fn assert_content(&self, name: &str, bytes: &[u8]) {
        assert!(
            self.admin(&format!("cat {name}")).succeeds().stdout.as_bytes() == bytes,
            "{name} differs"
        );
    }
}
