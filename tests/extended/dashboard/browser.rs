//! Controls headless Chromium with the DevTools protocol. Its messages are JSON, and each ends with
//! a NUL.

use dfs_tests::cluster::{TIMEOUT, wait_until};
use rustix::process::{Pid, Signal, geteuid, kill_process_group};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use tempfile::TempDir;

/// A browser with one tab. Dropping it kills the browser's processes.
pub struct Browser {
    process: Child,
    pipe: BufReader<UnixStream>,
    /// The id of the last request.
    last_id: u64,
    /// The tab's DevTools session, once the tab is open.
    session: Option<Value>,
    _profile: TempDir,
}

impl Browser {
    /// Starts Chromium. Returns `None` if there is no `chromium` on `PATH`.
    pub fn start() -> Option<Browser> {
        let path = std::env::var_os("PATH")?;
        let program = std::env::split_paths(&path)
            .map(|directory| directory.join("chromium"))
            .find(|candidate| candidate.is_file())?;

        let profile = TempDir::new().unwrap();
        let (test_socket, browser_socket) = UnixStream::pair().unwrap();
        test_socket.set_read_timeout(Some(3 * TIMEOUT)).unwrap();

        // Chromium reads the protocol from descriptor 3, and writes it to descriptor 4.
        let process = Command::new("sh")
            .args(["-c", "exec \"$@\" 3<&0 4<&0 </dev/null", "sh"])
            .arg(program)
            .args([
                "--headless",
                "--remote-debugging-pipe",
                "--disable-gpu",
                "--no-first-run",
                "--no-proxy-server",
            ])
            .args([
                "--disable-background-networking",
                "--disable-component-update",
                "--disable-dev-shm-usage",
            ])
            .args(geteuid().is_root().then_some("--no-sandbox"))
            .arg(format!("--user-data-dir={}", profile.path().display()))
            .envs(["HOME", "TMPDIR"].map(|name| (name, profile.path())))
            .stdin(OwnedFd::from(browser_socket))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()
            .unwrap();

        Some(Browser {
            process,
            pipe: BufReader::new(test_socket),
            last_id: 0,
            session: None,
            _profile: profile,
        })
    }

    /// Opens the tab.
    pub fn open(&mut self, url: &str) {
        let target = self.call("Target.createTarget", json!({ "url": url }))["targetId"].take();
        let mut attached =
            self.call("Target.attachToTarget", json!({ "targetId": target, "flatten": true }));
        self.session = Some(attached["sessionId"].take());
    }

    /// Waits until a JavaScript expression is true in the tab.
    #[track_caller]
    pub fn wait_for(&mut self, expression: &str) {
        wait_until(expression, || {
            self.call("Runtime.evaluate", json!({ "expression": expression }))["result"]["value"]
                == true
        });
    }

    /// Sends a command and returns its result.
    ///
    /// Returns null if the command fails, which can happen while a page is loading.
    fn call(&mut self, method: &str, parameters: Value) -> Value {
        self.last_id += 1;
        let mut request = json!({ "id": self.last_id, "method": method, "params": parameters });
        if let Some(session) = &self.session {
            request["sessionId"] = session.clone();
        }

        self.pipe.get_mut().write_all(format!("{request}\0").as_bytes()).expect("Chromium runs");

        // Skip events until the response arrives.
        loop {
            let message = (&mut self.pipe)
                .split(0)
                .next()
                .expect("Chromium runs")
                .expect("Chromium responds");
            let mut message: Value = serde_json::from_slice(&message).unwrap();
            if message["id"] == self.last_id {
                return message["result"].take();
            }
        }
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        let _ = kill_process_group(Pid::from_child(&self.process), Signal::KILL);
        let _ = self.process.wait();
    }
}
