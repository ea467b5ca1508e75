//! Creates, lists and recovers a site's credentials.

use super::Site;
use crate::cluster::{CommandResult, wait_until};
use serde_json::Value;
use std::fs;

impl Site {
    /// Runs a command with the client file `NAME.toml`.
    pub fn as_user(&self, name: &str, line: &str) -> CommandResult {
        self.admin(&format!("{line} --cluster {name}.toml"))
    }

    /// Adds the administrator `name`, invited by `inviter` or else by the first administrator.
    pub fn add_admin(&self, name: &str, inviter: Option<&str>) {
        let invite = format!("invite admin {name}");
        let result = match inviter {
            Some(inviter) => self.as_user(inviter, &invite),
            None => self.admin(&invite),
        };

        let invitation = result.succeeds().stdout;
        self.admin(&format!("join {invitation} --client-file {name}.toml")).succeeds();
    }

    /// Creates an access key for `alice`, and returns its id.
    pub fn access_key(&self, caller: &str) -> String {
        let output = self.as_user(caller, "s3 key create --user alice --json").succeeds().stdout;
        serde_json::from_str::<Value>(&output).unwrap()["access_key_id"]
            .as_str()
            .unwrap()
            .to_owned()
    }

    /// Returns the lines of `certs list --json`.
    pub fn credentials(&self, caller: &str) -> Vec<Value> {
        let output = self.as_user(caller, "certs list --json").succeeds().stdout;
        output.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// Waits until the storage node in the directory `disk` has saved a revocation list with this
    /// text.
    pub fn until_saved(&self, disk: &str, text: &str) {
        let has_text = |list: Vec<u8>| list.windows(text.len()).any(|part| part == text.as_bytes());
        wait_until("the list is saved", || {
            fs::read(self.path(disk).join("revocations")).is_ok_and(has_text)
        });
    }

    /// Deletes the metadata of machine 1, and recovers it from the backup `saved`.
    ///
    /// The new administrator has the client file `rescuer.toml`.
    pub fn recover(&self) {
        self.stop(1);
        fs::remove_dir_all(self.path("m1/metadata-1")).unwrap();
        self.run(
            1,
            "meta recover --from saved --allow-older --recovery-key recovery.key \
             --client-file rescuer.toml",
        )
        .succeeds();
    }
}
