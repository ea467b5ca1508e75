//! Observes the cluster's processes from outside, through their metrics and `/proc`.

use super::{ClusterProcess, MEMBERS, Testbed};
use crate::failed;
use dfs_client::failure::Failure;
use dfs_core::types::id::NodeName;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::sleep;

/// The unit of CPU times in `/proc`: `USER_HZ` is 100.
const CLOCK_TICK: Duration = Duration::from_millis(10);
/// The unit of `st_blocks`; see stat(2).
const BLOCK_BYTES: u64 = 512;
/// The time between two samples of [`Peaks`].
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);

impl Testbed {
    /// Returns the value of a node's metric. `series` is its name, with its labels if it has any.
    pub async fn metric(&self, node: NodeName, series: &str) -> Result<f64, Failure> {
        let text = self.metrics_page(node).await?;
        let value = |line: &str| line.strip_prefix(series)?.strip_prefix(' ')?.parse::<f64>().ok();
        text.lines().find_map(value).ok_or_else(|| failed(format!("{node} reports no {series}")))
    }

    /// Returns the sum of a node's series that begin with `prefix`.
    pub async fn metric_sum(&self, node: NodeName, prefix: &str) -> Result<f64, Failure> {
        let text = self.metrics_page(node).await?;
        let value = |line: &str| line.strip_prefix(prefix)?.rsplit(' ').next()?.parse::<f64>().ok();
        let sum = text.lines().filter_map(value).reduce(|sum, value| sum + value);
        sum.ok_or_else(|| failed(format!("{node} reports no {prefix}")))
    }

    async fn metrics_page(&self, node: NodeName) -> Result<String, Failure> {
        let fetch = async {
            let mut stream = TcpStream::connect(self.address(node)).await?;
            stream.write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n").await?;
            let mut text = String::new();
            stream.read_to_string(&mut text).await?;
            Ok::<_, io::Error>(text)
        };
        fetch.await.map_err(|error| failed(format!("cannot read {node}'s metrics: {error}")))
    }

    /// Returns the CPU time that a process has used, or zero if it is not running.
    pub fn cpu_time(&self, process: ClusterProcess) -> Duration {
        // The user and system times are fields 14 and 15, and field 2 ends with a parenthesis.
        let stat = self.process_file(process, "stat");
        let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
        CLOCK_TICK * fields.skip(11).take(2).flat_map(str::parse::<u32>).sum::<u32>()
    }

    /// Returns a process's peak memory in bytes, or zero if it is not running.
    pub fn peak_memory(&self, process: ClusterProcess) -> u64 {
        let status = self.process_file(process, "status");
        let kibibytes = |line: &str| {
            line.strip_prefix("VmHWM:")?.split_whitespace().next()?.parse::<u64>().ok()
        };
        1024 * status.lines().find_map(kibibytes).unwrap_or(0)
    }

    /// Returns the number of a process's file descriptors, or zero if it is not running.
    pub fn open_files(&self, process: ClusterProcess) -> usize {
        let entries =
            self.pid(process).and_then(|pid| fs::read_dir(format!("/proc/{pid}/fd")).ok());
        entries.map_or(0, Iterator::count)
    }

    fn process_file(&self, process: ClusterProcess, name: &str) -> String {
        let read = |pid| fs::read_to_string(format!("/proc/{pid}/{name}")).ok();
        self.pid(process).and_then(read).unwrap_or_default()
    }
}

/// The most that any one metadata node has used.
#[derive(Default)]
pub struct Peaks {
    pub disk_bytes: u64,
    pub open_files: usize,
    pub memory_bytes: u64,
}

impl Peaks {
    /// Samples the metadata nodes until the future is dropped.
    pub async fn watch(&mut self, testbed: &Testbed) -> ! {
        loop {
            for node in MEMBERS {
                let process = ClusterProcess::Metadata(node);
                let disk_bytes = allocated_bytes(&testbed.data(NodeName::metadata(node)));
                self.disk_bytes = self.disk_bytes.max(disk_bytes);
                self.open_files = self.open_files.max(testbed.open_files(process));
                self.memory_bytes = self.memory_bytes.max(testbed.peak_memory(process));
            }
            sleep(SAMPLE_INTERVAL).await;
        }
    }
}

/// Returns the disk space of all files below a directory. Skips files that vanish meanwhile.
fn allocated_bytes(directory: &Path) -> u64 {
    let entry_bytes = |entry: fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => allocated_bytes(&entry.path()),
        Ok(metadata) => metadata.blocks() * BLOCK_BYTES,
        Err(_) => 0,
    };
    fs::read_dir(directory).into_iter().flatten().flatten().map(entry_bytes).sum()
}
