//! The trace: a log of all events of a run, and a hash over it.
//!
//! Two runs are equal if their hashes are equal. The hash covers the time, kind and text of every
//! event and the bytes of every packet, so even different ciphertext is noticed. The nodes' log
//! lines are part of the trace, but not of the hash.
//!
//! The latest lines stay in memory, to show what preceded a failure. Packets, by far the most
//! frequent events, are written as lines only to a [`TraceReader`] that asks for them.

mod filter;
mod line;
mod log;

pub use filter::LineFilter;
pub use log::LogLayer;

use dfs_core::types::checksum::crc32c;
use dfs_transport::world::Scope;
use line::TraceLine;
use parking_lot::{Mutex, MutexGuard};
use sha2::{Digest, Sha256};
use std::collections::VecDeque;
use std::fmt;
use std::io::{self, Write};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// Maximum number of lines kept in memory: some minutes of a busy cluster.
const LINES_MAX: usize = 100_000;

// Tags that distinguish events from packets in the hash.
const EVENT: u8 = 0;
const PACKET: u8 = 1;

/// Records the events of a run. All clones write to the same trace.
#[derive(Clone)]
pub struct Trace(Arc<TraceShared>);

struct TraceShared {
    start: Instant,
    /// Virtual time of the latest event in microseconds. Other threads read it.
    virtual_us: AtomicU64,
    log: Mutex<TraceLog>,
}

struct TraceLog {
    hash: Sha256,
    events: u64,
    /// The most recent lines, oldest first.
    latest: VecDeque<String>,
    reader: Option<TraceReader>,
}

/// Receives lines of the trace while they are written.
pub struct TraceReader {
    pub sink: Box<dyn Write + Send>,
    /// True if the reader also receives packets.
    pub packets: bool,
    /// The reader receives only lines that match this filter.
    pub filter: LineFilter,
}

/// The fingerprint of a run. Equal runs have equal summaries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TraceSummary {
    /// Number of recorded events, including packets.
    pub events: u64,
    pub hash: [u8; 32],
}

impl Trace {
    /// Creates an empty trace. Its time starts now.
    pub fn new(reader: Option<TraceReader>) -> Trace {
        let log = TraceLog { hash: Sha256::new(), events: 0, latest: VecDeque::new(), reader };
        Trace(Arc::new(TraceShared {
            start: Instant::now(),
            virtual_us: AtomicU64::new(0),
            log: Mutex::new(log),
        }))
    }

    /// Records an event. The event is attributed to the node whose task is running.
    pub fn record(&self, kind: &str, detail: fmt::Arguments<'_>) {
        let time = self.tick();
        let text = detail.to_string();

        let mut log = self.lock();
        log.count(EVENT, time, kind);
        log.hash.update((text.len() as u64).to_le_bytes());
        log.hash.update(text.as_bytes());

        let scope = Scope::current();
        log.add_line(&TraceLine { time, node: node_name(scope.as_ref()), kind, text: &text });
    }

    /// Records what happened to a packet whose length is `bytes`.
    ///
    /// `payload` is empty if it was already recorded when the packet was sent.
    pub fn packet(
        &self,
        fate: &str,
        from: SocketAddr,
        to: SocketAddr,
        bytes: usize,
        payload: &[u8],
    ) {
        let time = self.tick();
        let mut log = self.lock();
        log.count(PACKET, time, fate);
        log.hash_address(from);
        log.hash_address(to);
        log.hash.update((bytes as u64).to_le_bytes());

        // Hash only the payload's CRC, which is enough to detect differences and ten times as fast
        // as SHA-256.
        let checksum = crc32c(payload);
        log.hash.update(checksum.to_le_bytes());

        if let Some(reader) = &mut log.reader
            && reader.packets
        {
            let mut text = format!("{from:>18} > {to:<18} {bytes:>5}");
            if !payload.is_empty() {
                text.push_str(&format!(" {checksum:08x}"));
            }
            let scope = Scope::current();
            reader.read(&TraceLine {
                time,
                node: node_name(scope.as_ref()),
                kind: fate,
                text: &text,
            });
        }
    }

    /// Adds a node's log line. Log lines are not part of the hash.
    pub fn add_log_line(&self, node: &str, kind: &str, text: &str) {
        let time = self.0.start.elapsed();
        self.lock().add_line(&TraceLine { time, node, kind, text });
    }

    /// Returns the number of events so far and the hash over them.
    pub fn summary(&self) -> TraceSummary {
        let mut log = self.lock();
        if let Some(reader) = &mut log.reader {
            let _ = reader.sink.flush();
        }
        TraceSummary { events: log.events, hash: log.hash.clone().finalize().into() }
    }

    /// Returns the last `count` lines, without packets.
    pub fn last_lines(&self, count: usize) -> Vec<String> {
        let log = self.lock();
        log.latest.iter().skip(log.latest.len().saturating_sub(count)).cloned().collect()
    }

    /// Writes all lines that are in memory. Packets are not included.
    pub fn write_lines(&self, writer: &mut impl Write) -> io::Result<()> {
        for line in &self.lock().latest {
            writer.write_all(line.as_bytes())?;
        }
        Ok(())
    }

    /// Returns the moment when virtual time started.
    pub fn start(&self) -> Instant {
        self.0.start
    }

    /// Returns the virtual time of the latest event. Works on any thread.
    pub fn virtual_time(&self) -> Duration {
        Duration::from_micros(self.0.virtual_us.load(Ordering::Relaxed))
    }

    /// Returns the current virtual time, and publishes it for [`Trace::virtual_time`].
    fn tick(&self) -> Duration {
        let time = self.0.start.elapsed();
        self.0.virtual_us.store(micros(time), Ordering::Relaxed);
        time
    }

    fn lock(&self) -> MutexGuard<'_, TraceLog> {
        self.0.log.lock()
    }
}

impl TraceLog {
    /// Counts an event, and adds its common fields to the hash.
    ///
    /// Each field has a fixed length or a length prefix, so the encoding is unambiguous.
    fn count(&mut self, tag: u8, time: Duration, kind: &str) {
        self.events += 1;
        self.hash.update([tag]);
        self.hash.update(micros(time).to_le_bytes());
        self.hash.update((kind.len() as u64).to_le_bytes());
        self.hash.update(kind.as_bytes());
    }

    fn hash_address(&mut self, address: SocketAddr) {
        match address.ip() {
            IpAddr::V4(ip) => self.hash.update(ip.to_ipv6_mapped().octets()),
            IpAddr::V6(ip) => self.hash.update(ip.octets()),
        }
        self.hash.update(address.port().to_le_bytes());
    }

    fn add_line(&mut self, line: &TraceLine<'_>) {
        if let Some(reader) = &mut self.reader {
            reader.read(line);
        }

        if self.latest.len() == LINES_MAX {
            self.latest.pop_front();
        }
        self.latest.push_back(line.to_string());
    }
}

impl TraceReader {
    /// Writes a line to `sink` if it matches the filter.
    ///
    /// After a write error, all later lines are silently dropped, because a reader must not affect
    /// the run.
    fn read(&mut self, line: &TraceLine<'_>) {
        if self.filter.matches(line) && self.sink.write_all(line.to_string().as_bytes()).is_err() {
            self.sink = Box::new(io::sink());
        }
    }
}

/// Returns the node name that is shown in lines of the trace.
fn node_name(scope: Option<&Scope>) -> &str {
    scope.map_or("-", Scope::name)
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

impl fmt::Debug for Trace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Trace")
    }
}

impl fmt::Display for TraceSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Print only half of the hash, which is enough for comparisons.
        for byte in &self.hash[..16] {
            write!(f, "{byte:02x}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
pub(crate) mod tests;
