//! The processes of local nodes, identified by pid files.
//!
//! The kernel reuses process ids. A pid file therefore also contains the start time of the process
//! (in clock ticks since boot) and the boot id. A process is signalled only if both match.

use dfs_client::failure::Failure;
use dfs_client::local_file;
use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, Signal, kill_process, pidfd_open, pidfd_send_signal};
use std::io;
use std::path::{Path, PathBuf};

/// Identifies a process on this machine, even if the kernel later reuses its pid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Process {
    pid: i32,
    /// The start time, in clock ticks since boot.
    started: u64,
    /// The kernel's boot id.
    boot: String,
}

impl Process {
    /// Returns the running process with this process id, if there is one.
    pub fn with_pid(pid: u32) -> Option<Process> {
        let pid = i32::try_from(pid).ok()?;
        Some(Process { pid, started: start_time(pid)?, boot: boot()? })
    }

    /// Reads a pid file. Returns `None` if the file is missing or invalid.
    pub fn read(path: &Path) -> Option<Process> {
        let text = std::fs::read_to_string(path).ok()?;
        let mut words = text.split_whitespace();
        let pid = words.next()?.parse().ok().filter(|pid| *pid > 0)?;
        Some(Process { pid, started: words.next()?.parse().ok()?, boot: words.next()?.to_owned() })
    }

    /// Writes the pid file of a node: process id, start time and boot id.
    pub fn write(&self, path: &Path) -> Result<(), Failure> {
        local_file::replace(
            path,
            format!("{} {} {}\n", self.pid, self.started, self.boot).as_bytes(),
            0o600,
        )
    }

    /// Returns the process id.
    pub fn pid(&self) -> i32 {
        self.pid
    }

    /// Returns true if the process is running. A zombie does not count.
    pub fn is_running(&self) -> bool {
        start_time(self.pid) == Some(self.started) && boot().as_ref() == Some(&self.boot)
    }

    /// Returns true if this process listens on an IPv4 TCP port.
    ///
    /// Connecting to the port would not prove that, because another program may own it.
    pub fn listens_on(&self, port: u16) -> bool {
        let files =
            std::fs::read_dir(format!("/proc/{}/fd", self.pid)).into_iter().flatten().flatten();
        let files: Vec<PathBuf> = files.filter_map(|file| file.path().read_link().ok()).collect();
        let sockets =
            std::fs::read_to_string(format!("/proc/{}/net/tcp", self.pid)).unwrap_or_default();

        let mut listeners = sockets.lines().filter_map(|line| listener_inode(line, port));
        listeners.any(|inode| files.contains(&format!("socket:[{inode}]").into()))
    }

    /// Sends a signal to the process. Returns false if the process has exited.
    pub fn signal(&self, signal: Signal) -> io::Result<bool> {
        let Some(pid) = Pid::from_raw(self.pid) else { return Ok(false) };

        // Open a pidfd first, and then let `is_running` check that the pid still belongs to this
        // process. The pidfd pins that process, so the signal cannot reach a later one that reuses
        // the pid.
        let outcome = match pidfd_open(pid, PidfdFlags::empty()) {
            Ok(process) if self.is_running() => pidfd_send_signal(process, signal),
            // Fall back to kill(2) where pidfds are unsupported or forbidden.
            Err(Errno::NOSYS | Errno::PERM) if self.is_running() => kill_process(pid, signal),
            // The process has exited, or its pid was reused.
            Ok(_) => Err(Errno::SRCH),
            Err(error) => Err(error),
        };

        match outcome {
            Ok(()) => Ok(true),
            Err(Errno::SRCH) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}

/// Returns the start time of a running process, in clock ticks since boot.
fn start_time(pid: i32) -> Option<u64> {
    parse_start_time(&String::from_utf8_lossy(&std::fs::read(format!("/proc/{pid}/stat")).ok()?))
}

/// Parses the start time from `/proc/PID/stat`. Returns `None` if all threads have exited.
///
/// Reads the state (field 3), the thread count (20) and the start time (22); see proc_pid_stat(5).
fn parse_start_time(stat: &str) -> Option<u64> {
    // The second field is the program name in parentheses. The name itself may contain spaces and
    // parentheses.
    let (_, rest) = stat.rsplit_once(')')?;
    let mut fields = rest.split_whitespace();
    let state = fields.next()?;
    let threads: u32 = fields.nth(16)?.parse().ok()?;
    let start_ticks = fields.nth(1)?.parse().ok()?;

    // A process with a zombie main thread still counts as running while it has other threads,
    // because they may hold its files and locks.
    let has_exited = matches!(state, "Z" | "X") && threads <= 1;
    (!has_exited).then_some(start_ticks)
}

/// Returns the inode in a line of `/proc/net/tcp`, if that socket listens on `port`.
///
/// See proc_net(5), fields 2, 4 and 10.
fn listener_inode(line: &str, port: u16) -> Option<&str> {
    const LISTEN: &str = "0A";
    let mut fields = line.split_whitespace();
    let address = fields.nth(1)?;
    let state = fields.nth(1)?;
    let inode = fields.nth(5)?;

    (state == LISTEN && address.ends_with(&format!(":{port:04X}"))).then_some(inode)
}

/// Returns the kernel's boot id, which changes at every boot.
fn boot() -> Option<String> {
    Some(std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::{Command, Stdio};

    #[test]
    fn a_process_runs_until_its_last_thread_has_ended() {
        // A line of `/proc/PID/stat` with the start time 4711. State `Z` is a zombie, and `X` is
        // dead.
        let stat = |state, threads| {
            format!("7 (a) b) {state} 1 7 7 0 -1 0 0 0 0 0 0 0 0 0 20 0 {threads} 0 4711 0 0")
        };
        for (state, threads, expected) in [
            ("S", 3, Some(4711)),
            ("Z", 2, Some(4711)),
            ("Z", 1, None),
            ("X", 0, None),
            ("R", 1, Some(4711)),
        ] {
            assert_eq!(parse_start_time(&stat(state, threads)), expected, "{state} {threads}");
        }
    }

    /// A pid file never matches a process with the same pid but another start time or boot id.
    #[test]
    fn a_pid_file_names_one_process_for_sure() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("pid");
        let own = Process::with_pid(std::process::id()).unwrap();
        own.write(&path).unwrap();
        assert_eq!(Process::read(&path), Some(own.clone()));
        assert!(own.is_running());

        for other in [
            Process { started: own.started + 1, ..own.clone() },
            Process { boot: "00000000-0000-0000-0000-000000000000".to_owned(), ..own.clone() },
        ] {
            assert!(!other.is_running());
            // If the signal were sent, it would end this test.
            assert!(!other.signal(Signal::KILL).unwrap());
        }

        // Malformed pid files are ignored.
        for text in ["", "1", "0 1 x", "-1 1 x", "x y z"] {
            std::fs::write(&path, text).unwrap();
            assert_eq!(Process::read(&path), None, "{text}");
        }
    }

    /// A killed process counts as exited even while it is still a zombie.
    #[test]
    fn a_process_that_has_ended_does_not_run_even_before_it_is_waited_for() {
        let mut child =
            Command::new("cat").stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
        let process = Process::with_pid(child.id()).unwrap();
        assert!(process.signal(Signal::KILL).unwrap());
        while process.is_running() {
            std::hint::spin_loop();
        }

        assert!(!process.signal(Signal::TERM).unwrap());
        child.wait().unwrap();
    }
}
