//! Telling a program that computes in silence from one that hangs, by its CPU time.
//!
//! The program cannot report that itself: a native call may hold Python's interpreter lock for
//! minutes, and the work may be done by a child process.

use std::fs;
use std::time::{Duration, Instant};

/// The unit of CPU time in `/proc`, on every architecture.
const TICK: Duration = Duration::from_millis(10);
/// A program works if it uses a CPU for at least one part in this many of the time. Idle libraries
/// wake their threads now and then, which must not count.
const IDLE_RATIO: u32 = 1_000;
const SAMPLE_PERIOD: Duration = Duration::from_millis(500);

/// The CPU time of a process group. Without `/proc`, the group never seems to work.
#[derive(Debug)]
pub(super) struct Activity {
    group: u32,
    /// The members at the last search, which reads the status of every process.
    members: Vec<u32>,
    /// The CPU time when the group was last seen to work, and that moment.
    worked: (u64, Instant),
    sampled: Instant,
}

impl Activity {
    pub(super) fn of_group(group: u32) -> Self {
        let now = Instant::now();
        Self { group, members: Vec::new(), worked: (0, now), sampled: now }
    }

    /// Whether the group has worked since this last returned true.
    pub(super) fn has_worked(&mut self) -> bool {
        if self.sampled.elapsed() < SAMPLE_PERIOD {
            return false;
        }
        self.sampled = Instant::now();
        if self.have_members_worked() {
            return true;
        }
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let processes = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        self.members = processes.filter(|it| self.ticks_of(*it).is_some()).collect();
        self.have_members_worked()
    }

    fn have_members_worked(&mut self) -> bool {
        let ticks: u64 = self.members.iter().filter_map(|it| self.ticks_of(*it)).sum();
        let (before, since) = self.worked;
        let has_worked = is_work(ticks.saturating_sub(before), since.elapsed());
        // The sum falls when a member exits.
        if has_worked || ticks < before {
            self.worked = (ticks, Instant::now());
        }
        has_worked
    }

    /// `None` if the process has ended, or is not a member.
    fn ticks_of(&self, process: u32) -> Option<u64> {
        let (group, ticks) = parse(&fs::read_to_string(format!("/proc/{process}/stat")).ok()?)?;
        (group == self.group).then_some(ticks)
    }
}

fn is_work(ticks: u64, elapsed: Duration) -> bool {
    let used = TICK.saturating_mul(u32::try_from(ticks).unwrap_or(u32::MAX));
    ticks > 0 && used.saturating_mul(IDLE_RATIO) >= elapsed
}

/// The process group in a line of `/proc/PID/stat`, and the CPU time of the process and of the
/// children that it has waited for.
fn parse(stat: &str) -> Option<(u32, u64)> {
    // The name in parentheses may hold any character.
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_ascii_whitespace().collect();
    let ticks = fields.get(11..15)?.iter().map(|field| field.parse::<u64>().ok());
    Some((fields[2].parse().ok()?, ticks.sum::<Option<u64>>()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_of_a_process_includes_that_of_its_finished_children() {
        let stat = "71 (a) b) R 70 69 1 0 -1 4194304 99 0 0 0 1000 200 30 4 20 0 1 0 5";
        assert_eq!(parse(stat), Some((69, 1_234)));
        assert_eq!(parse("71 (a) R 70"), None);
    }

    #[test]
    fn a_rare_wakeup_is_not_work() {
        let seconds = Duration::from_secs;
        assert!(is_work(1, seconds(10)) && !is_work(1, seconds(11)) && !is_work(0, seconds(0)));
    }
}
