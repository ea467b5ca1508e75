//! Reports to a service manager: sd_notify(3).

use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;
use tokio::time::Instant;

/// The longest time between two keep-alives. It is a third of `WATCHDOG_USEC` if that is less.
const KEEP_ALIVE_MAX: Duration = Duration::from_secs(5);

/// Sends notifications to systemd. Does nothing unless `NOTIFY_SOCKET` is set.
pub struct Notifier {
    socket: Option<(UnixDatagram, SocketAddr)>,
    /// The time between two keep-alives.
    interval: Duration,
    /// The last status, and when it was sent.
    reported: Option<(String, Instant)>,
}

impl Notifier {
    /// Creates a notifier from systemd's variables `NOTIFY_SOCKET` and `WATCHDOG_USEC`.
    pub fn from_environment() -> Notifier {
        let open = || {
            let name = std::env::var_os("NOTIFY_SOCKET")?;
            // A leading `@` denotes a socket in Linux's abstract namespace.
            let address = match name.as_bytes().strip_prefix(b"@") {
                Some(name) => SocketAddr::from_abstract_name(name),
                None => SocketAddr::from_pathname(name),
            };

            let socket = UnixDatagram::unbound().ok()?;
            socket.set_nonblocking(true).ok()?;
            Some((socket, address.ok()?))
        };

        let watchdog = std::env::var("WATCHDOG_USEC")
            .ok()
            .and_then(|time| time.parse().ok())
            .map(Duration::from_micros);

        Notifier {
            socket: open(),
            interval: watchdog.map_or(KEEP_ALIVE_MAX, |time| KEEP_ALIVE_MAX.min(time / 3)),
            reported: None,
        }
    }

    /// Sends one sd_notify(3) message. An error is only logged.
    pub fn send(&self, message: &str) {
        if let Some((socket, address)) = &self.socket
            && let Err(error) = socket.send_to_addr(message.as_bytes(), address)
        {
            tracing::warn!(%error, "cannot report to the service manager");
        }
    }

    /// Sends a keep-alive with the status, if that has changed or a keep-alive is due.
    pub fn report(&mut self, status: &str) {
        let is_due = self.reported.as_ref().is_none_or(|(last_status, send_time)| {
            last_status != status || send_time.elapsed() >= self.interval
        });

        if is_due {
            self.send(&format!("WATCHDOG=1\nSTATUS={status}"));
            self.reported = Some((status.to_owned(), Instant::now()));
        }
    }
}
