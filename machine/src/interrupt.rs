//! The signals that end a command: Ctrl-C (SIGINT), SIGTERM and a closed terminal (SIGHUP).

use dfs_client::failure::Failure;
use std::sync::LazyLock;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Receives SIGINT, SIGTERM and SIGHUP.
///
/// Once it is created, these signals no longer terminate the process. SIGHUP stays ignored in a
/// process that was started with `nohup`.
pub struct Interrupt {
    interrupt: Signal,
    terminate: Signal,
    hangup: Option<Signal>,
}

impl Interrupt {
    /// Installs the signal handlers. Must be called inside a Tokio runtime.
    pub fn listen() -> Result<Interrupt, Failure> {
        let install = || -> std::io::Result<_> {
            let interrupt = signal(SignalKind::interrupt())?;
            let terminate = signal(SignalKind::terminate())?;
            let hangup = if *IGNORES_HANGUP { None } else { Some(signal(SignalKind::hangup())?) };
            Ok(Interrupt { interrupt, terminate, hangup })
        };

        install().map_err(|cause| Failure::other(format_args!("cannot handle signals: {cause}")))
    }

    /// Waits for the next SIGINT, SIGTERM or SIGHUP.
    pub async fn received(&mut self) {
        let hangup = async {
            match &mut self.hangup {
                Some(hangup) => hangup.recv().await,
                None => std::future::pending().await,
            }
        };

        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            _ = hangup => {}
        }
    }
}

/// True if SIGHUP was ignored when the process started.
static IGNORES_HANGUP: LazyLock<bool> = LazyLock::new(|| {
    std::fs::read_to_string("/proc/self/status").is_ok_and(|status| ignores_hangup(&status))
});

/// Returns true if the text of `/proc/PID/status` shows SIGHUP as ignored.
///
/// SIGHUP is the lowest bit of the `SigIgn` mask; see proc_pid_status(5).
fn ignores_hangup(status: &str) -> bool {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
        .is_some_and(|mask| mask & 1 == 1)
}

#[cfg(test)]
mod tests {
    use super::ignores_hangup;

    #[test]
    fn nohup_is_recognised() {
        let status = |mask| {
            format!("Name:\tdfs-cli\nSigBlk:\t0000000000000001\nSigIgn:\t{mask}\nSigCgt:\t0\n")
        };

        // SIGHUP is the lowest bit of `SigIgn`, the mask of ignored signals.
        assert!(ignores_hangup(&status("0000000000001001")));
        assert!(!ignores_hangup(&status("0000000000001000")) && !ignores_hangup(""));
    }
}
