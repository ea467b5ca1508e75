//! Detects fatal signals for programs that are blocked in a request to the mount.
//!
//! A blocked program cannot exit until it gets a reply, so even SIGKILL would have to wait for the
//! request's timeout.
//!
//! As in NFS, a signal that has a handler interrupts only waits for locks. Otherwise programs would
//! repeat appends, or get SIGBUS in a mapping. The mount polls `/proc`, because FUSE's interrupt
//! requests do not name the signal, and are sent only for the first one.

use libc::{SIGCHLD, SIGCONT, SIGSTOP, SIGTSTP, SIGTTIN, SIGTTOU, SIGURG, SIGWINCH};
use rustix::io::Errno;
use std::time::Duration;
use tokio::time::sleep;

const INTERVAL: Duration = Duration::from_millis(500);
/// These signals never end a process.
const HARMLESS: [i32; 8] = [SIGCHLD, SIGCONT, SIGSTOP, SIGTSTP, SIGTTIN, SIGTTOU, SIGURG, SIGWINCH];

/// Waits until a fatal signal is pending for a thread.
pub async fn pending(thread: u32) {
    loop {
        sleep(INTERVAL).await;

        let Ok(status) = std::fs::read(format!("/proc/{thread}/status")) else { continue };
        if is_pending(&String::from_utf8_lossy(&status)) {
            return;
        }
    }
}

/// Runs a request that may be queued, and interrupts it if `process` exits. Process 0 never does.
///
/// The thread that submitted it may be gone by then, and Linux makes the last one wait for it.
pub async fn until_exit<T>(
    process: u32,
    request: impl Future<Output = Result<T, Errno>>,
) -> Result<T, Errno> {
    let exit = async {
        loop {
            sleep(INTERVAL).await;
            if is_exiting(process) {
                return Err(Errno::INTR);
            }
        }
    };

    tokio::select! {
        biased;
        outcome = request => outcome,
        outcome = exit, if process != 0 => outcome,
    }
}

/// Returns true if all threads of a process are exiting.
fn is_exiting(process: u32) -> bool {
    let Ok(threads) = std::fs::read_dir(format!("/proc/{process}/task")) else { return false };
    let threads = threads.flatten().filter_map(|thread| thread.file_name().to_str()?.parse().ok());
    threads.filter_map(super::process::is_exiting).reduce(|a, b| a && b).unwrap_or(false)
}

/// Returns true if a thread's status shows a pending fatal signal: proc_pid_status(5).
fn is_pending(status: &str) -> bool {
    // Parses the hexadecimal signal mask on the line that starts with `name`.
    let mask = |name| {
        status
            .lines()
            .find_map(|line| u64::from_str_radix(line.strip_prefix(name)?.trim(), 16).ok())
            .unwrap_or(0)
    };

    // A signal can be pending for the thread or the whole process. It is not fatal if it is
    // blocked, caught or ignored.
    let pending_signals = mask("SigPnd:") | mask("ShdPnd:");
    let harmless_signals: u64 = HARMLESS.iter().map(|signal| 1 << (signal - 1)).sum();
    let non_fatal_signals = mask("SigBlk:") | mask("SigCgt:") | mask("SigIgn:") | harmless_signals;

    pending_signals & !non_fatal_signals != 0
}
