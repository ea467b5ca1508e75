//! The CPU time and memory that this process uses, as reported by Linux.

use dfs_core::wire::metadata::ProcessUsage;

/// Returns this process's CPU time and memory usage, or `None` if they are unavailable.
pub fn usage() -> Option<ProcessUsage> {
    let cpu = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    let cpu_ms =
        u64::try_from(cpu.tv_sec).ok()? * 1000 + u64::try_from(cpu.tv_nsec).ok()? / 1_000_000;

    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    Some(ProcessUsage {
        cpu_ms,
        resident_bytes: kibibytes(&status, "VmRSS:")? * 1024,
        resident_peak_bytes: kibibytes(&status, "VmHWM:")? * 1024,
    })
}

/// Parses the value of `key` from `/proc/self/status`, whose lines look like `VmRSS: 1234 kB`.
fn kibibytes(status: &str, key: &str) -> Option<u64> {
    let rest = status.lines().find_map(|line| line.strip_prefix(key))?;
    rest.trim().strip_suffix(" kB")?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usage_of_this_process_grows() {
        let usage = usage().unwrap();
        assert!(
            usage.resident_bytes > 0 && usage.resident_peak_bytes >= usage.resident_bytes,
            "{usage:?}"
        );

        // Burn CPU until the reported time has grown by 20 ms. The test hangs if it never does.
        let initial_cpu_ms = usage.cpu_ms;
        let mut sum = 0_u64;
        while super::usage().unwrap().cpu_ms < initial_cpu_ms + 20 {
            sum = std::hint::black_box(sum.wrapping_add(1));
        }
    }
}
