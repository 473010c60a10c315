//! Resource usage of a process, from /proc (proc_pid_stat(5), proc_pid_status(5)).

use std::fs::{read_dir, read_to_string};

use crate::Machine;

/// User and system time that a process has used, in seconds; 0 if it has ended.
#[must_use]
pub fn cpu_seconds(pid: u32) -> f64 {
    let stat = read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat_ticks(&stat, 2) / rustix::param::clock_ticks_per_second() as f64
}

/// The sum of the first `fields` values of utime, stime, cutime and cstime in the text of
/// `/proc/PID/stat`.
#[must_use]
pub fn stat_ticks(stat: &str, fields: usize) -> f64 {
    // The second field is the name in parentheses, which may contain spaces. utime is field 14.
    let after_name = stat.rsplit(')').next().unwrap_or_default();
    after_name
        .split_whitespace()
        .skip(11)
        .take(fields)
        .filter_map(|n| n.parse::<f64>().ok())
        .sum()
}

/// User and system time of all current threads of a process, in seconds. It comes from the
/// scheduler and is exact, whereas [`cpu_seconds`] counts clock ticks. 0 if the process has ended.
#[must_use]
pub fn cpu_seconds_exact(pid: u32) -> f64 {
    let Ok(threads) = read_dir(format!("/proc/{pid}/task")) else {
        return 0.0;
    };
    let ran_ns = |path: std::path::PathBuf| -> Option<f64> {
        read_to_string(path.join("schedstat"))
            .ok()?
            .split_whitespace()
            .next()?
            .parse()
            .ok()
    };
    threads
        .filter_map(|thread| ran_ns(thread.ok()?.path()))
        .sum::<f64>()
        / 1e9
}

/// Resident memory of a process in KiB; 0 if it has ended.
#[must_use]
pub fn rss_kib(pid: u32) -> u64 {
    status_kib(pid, "VmRSS:")
}

/// The part of [`rss_kib`] that no file backs, in KiB; 0 if the process has ended.
///
/// Tests use this one. The rest is code, of which the kernel maps 20 MB more or less from one run of
/// an unoptimised program to the next.
#[must_use]
pub fn anonymous_kib(pid: u32) -> u64 {
    status_kib(pid, "RssAnon:")
}

/// Highest resident memory of a process so far in KiB; 0 if it has ended.
#[must_use]
pub fn peak_rss_kib(pid: u32) -> u64 {
    status_kib(pid, "VmHWM:")
}

/// Like [`peak_rss_kib`], without the pages that files back now.
#[must_use]
pub fn peak_anonymous_kib(pid: u32) -> u64 {
    peak_rss_kib(pid).saturating_sub(status_kib(pid, "RssFile:"))
}

fn status_kib(pid: u32, field: &str) -> u64 {
    let status = read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    line.and_then(|line| line.split_whitespace().next()?.parse().ok())
        .unwrap_or(0)
}

/// The bytes that a process has passed to `write`, for files and devices but not for UDP; 0 if it
/// has ended.
#[must_use]
pub fn written_bytes(pid: u32) -> u64 {
    let io = read_to_string(format!("/proc/{pid}/io")).unwrap_or_default();
    let count = io.lines().find_map(|line| line.strip_prefix("wchar:"));
    count.and_then(|it| it.trim().parse().ok()).unwrap_or(0)
}

/// The traffic of an interface since it was created, including Ethernet headers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InterfaceBytes {
    /// Bytes received.
    pub received: u64,
    /// Bytes sent.
    pub sent: u64,
}

impl InterfaceBytes {
    /// Finds an interface in the text of `/proc/net/dev`.
    fn parse(text: &str, interface: &str) -> Option<Self> {
        let counts = text
            .lines()
            .find_map(|line| line.trim().strip_prefix(interface)?.strip_prefix(':'))?;
        let count = |column| counts.split_whitespace().nth(column)?.parse().ok();
        Some(Self {
            received: count(0)?,
            sent: count(8)?,
        })
    }
}

impl Machine {
    /// The traffic of `eth0`.
    ///
    /// # Panics
    /// If the machine has no such interface.
    #[must_use]
    pub fn underlay_bytes(&self) -> InterfaceBytes {
        let text = self.enter(|| read_to_string("/proc/thread-self/net/dev").unwrap_or_default());
        InterfaceBytes::parse(&text, "eth0").expect("the kernel counts the traffic of an interface")
    }
}

/// The median. For an even number of values, the mean of the two middle values.
///
/// # Panics
/// If there are no values.
#[must_use]
pub fn median(values: &[f64]) -> f64 {
    assert!(!values.is_empty(), "nothing was measured");
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let middle = sorted.len() / 2;
    if sorted.len() % 2 == 1 {
        sorted[middle]
    } else {
        f64::midpoint(sorted[middle - 1], sorted[middle])
    }
}

/// The smallest value that is not exceeded by a `share` of the values, from 0 to 1. There is no
/// interpolation.
///
/// # Panics
/// If there are no values.
#[must_use]
pub fn quantile(values: &[f64], share: f64) -> f64 {
    assert!(!values.is_empty(), "nothing was measured");
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let rank = (share * sorted.len() as f64).ceil() as usize;
    sorted[rank.clamp(1, sorted.len()) - 1]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_the_bytes_of_an_interface() {
        let text = "Inter-|   Receive\n    lo: 1 2 3 4 5 6 7 8 9 10\n  eth0:11 12 13 14 15 16 17 \
            18 19 20\n";
        let bytes = InterfaceBytes::parse(text, "eth0").unwrap();
        assert_eq!((bytes.received, bytes.sent), (11, 19));
        assert_eq!(InterfaceBytes::parse(text, "eth1"), None);
    }

    #[test]
    fn a_quantile_is_the_nearest_rank() {
        let values: Vec<f64> = (1..=20).rev().map(f64::from).collect();
        assert_eq!(
            [0.0, 0.5, 0.95, 1.0].map(|share| quantile(&values, share)),
            [1.0, 10.0, 19.0, 20.0]
        );
        assert_eq!(quantile(&[7.0], 0.95), 7.0);
    }

    #[test]
    fn measures_cpu_time_and_memory_of_a_process() {
        let own = std::process::id();
        let block = vec![1u8; 32 << 20];
        let before = cpu_seconds_exact(own);
        let mut sum = block.iter().map(|byte| u64::from(*byte)).sum::<u64>();
        while cpu_seconds_exact(own) < before + 0.05 {
            sum = std::hint::black_box(sum.wrapping_mul(3));
        }
        assert!(cpu_seconds(own) > 0.0);
        assert!(peak_rss_kib(own) >= 32 << 10 && rss_kib(own) > 0);
        drop(block);
        assert!(peak_rss_kib(own) >= rss_kib(own).max(32 << 10));
        assert_eq!((cpu_seconds_exact(0), peak_rss_kib(0)), (0.0, 0));
    }
}
