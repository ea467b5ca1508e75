//! Detects fatal signals for programs that are blocked in a request to the mount.
//!
//! A blocked program cannot exit until it gets a reply, so even SIGKILL would have to wait for the
//! request's timeout.
//!
//! As in NFS, a signal that has a handler interrupts only waits for locks. Otherwise programs would
//! repeat appends, or get SIGBUS in a mapping. The mount polls `/proc`, because FUSE's interrupt
//! requests do not name the signal, and are sent only for the first one.

use libc::{SIGCHLD, SIGCONT, SIGSTOP, SIGTSTP, SIGTTIN, SIGTTOU, SIGURG, SIGWINCH};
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
