//! Migration progress: a bar on a terminal, occasional lines elsewhere, and a summary.

use std::io::IsTerminal as _;
use std::time::{Duration, Instant};

use cli_base::note;
use indicatif::{HumanBytes, HumanCount, HumanDuration, ProgressBar, ProgressStyle};
use kv::client::{Configuration, Departure};
use serde::Serialize;

use crate::counted::counted;

/// The interval between progress lines when there is no terminal.
const LINE_EVERY: Duration = Duration::from_secs(2);

/// A migration without progress for this long is reported as stalled.
const STALLED: Duration = Duration::from_secs(10);

/// The slots that leave a group, for text and JSON output.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Leaving {
    group: u64,
    /// Slots that have migrated, and those that remain.
    slots: u64,
    slots_left: u64,
    /// Bytes of keys and values copied, and an estimate of those that remain.
    bytes: u64,
    bytes_left: u64,
    bytes_per_second: u64,
    /// The estimated remaining time; unknown while there is no progress.
    left_ms: Option<u64>,
    /// The longest time for which a slot was unavailable.
    writes_waited_us: u64,
    #[serde(skip)]
    took_ms: u64,
}

impl From<&Departure> for Leaving {
    fn from(departure: &Departure) -> Self {
        Self {
            group: departure.group,
            slots: departure.slots,
            slots_left: departure.slots_left,
            bytes: departure.bytes,
            bytes_left: departure.bytes_left,
            bytes_per_second: departure.bytes_per_second,
            left_ms: departure.left_ms,
            writes_waited_us: departure.writes_waited_us,
            took_ms: departure.told_ms.saturating_sub(departure.began_ms),
        }
    }
}

impl Leaving {
    /// The outgoing migrations of every group.
    pub(crate) fn of(configuration: &Configuration) -> Vec<Self> {
        configuration.departures.iter().map(Self::from).collect()
    }

    /// The total over all groups, which migrate concurrently.
    fn all(configuration: &Configuration) -> Self {
        Self::total(&Self::of(configuration))
    }

    fn total(each: &[Self]) -> Self {
        let mut all = Self { left_ms: Some(0), ..Self::default() };
        for one in each {
            all.slots += one.slots;
            all.slots_left += one.slots_left;
            all.bytes += one.bytes;
            all.bytes_left += one.bytes_left;
            all.bytes_per_second += one.bytes_per_second;
            all.left_ms = all.left_ms.zip(one.left_ms).map(|(all, one)| all.max(one));
            all.writes_waited_us = all.writes_waited_us.max(one.writes_waited_us);
            all.took_ms = all.took_ms.max(one.took_ms);
        }
        all
    }

    /// `1,000 of 8,192 slots, 1.2 MiB of about 9.8 MiB, 512 KiB/s, 17s left`.
    fn words(&self) -> String {
        let total = self.slots + self.slots_left;
        let mut words = format!("{} of {}", HumanCount(self.slots), counted(total, "slot"));
        let bytes = self.bytes + self.bytes_left;
        if bytes > 0 {
            words += &format!(", {} of about {}", HumanBytes(self.bytes), HumanBytes(bytes));
        }
        if self.bytes_per_second > 0 {
            words += &format!(", {}/s", HumanBytes(self.bytes_per_second));
        }
        if let Some(left_ms) = self.left_ms {
            // Round up to whole seconds.
            let left = Duration::from_secs(left_ms.div_ceil(1_000));
            words += &format!(", {:#} left", HumanDuration(left));
        }
        words
    }

    /// One progress line for all groups; `None` if none has slots left to migrate.
    pub(crate) fn total_line(each: &[Self]) -> Option<String> {
        let sources = each.iter().filter(|it| it.slots_left > 0).count() as u64;
        let line = || format!("from {}: {}", counted(sources, "group"), Self::total(each).words());
        (sources > 0).then(line)
    }

    /// The progress line of one group; `None` if it has no slots left to migrate.
    pub(crate) fn line(&self) -> Option<String> {
        let line = || format!("from group {}: {}", self.group, self.words());
        (self.slots_left > 0).then(line)
    }
}

/// The final summary; `None` if nothing migrated.
pub(super) fn moved(configuration: &Configuration) -> Option<String> {
    let all = Leaving::all(configuration);
    let (slots, bytes) = (counted(all.slots, "slot"), HumanBytes(all.bytes));
    let took = HumanDuration(Duration::from_secs(all.took_ms.div_ceil(1_000)));
    let mut text = format!("{slots} with {bytes} moved in {took:#}");
    if all.writes_waited_us > 0 {
        let waited_ms = all.writes_waited_us.div_ceil(1_000);
        text += &format!("; each was unavailable for {waited_ms} ms at most");
    }
    (all.slots > 0).then_some(text)
}

/// Displays the progress of slot and replica migration.
#[derive(Debug)]
pub(crate) struct Display {
    place: Output,
    /// The slots and bytes migrated, the groups that move, and when these counts last changed.
    moved: ((u64, u64, u64), Instant),
}

#[derive(Debug)]
enum Output {
    Bar(ProgressBar),
    Lines { last: Instant, text: String },
}

impl Display {
    pub(crate) fn new() -> Self {
        let place = if std::io::stderr().is_terminal() {
            let style = ProgressStyle::with_template("{bar:40} {percent:>3}% {msg}");
            let style = style.unwrap_or_else(|_| ProgressStyle::default_bar());
            Output::Bar(ProgressBar::new(0).with_style(style))
        } else {
            Output::Lines { last: Instant::now(), text: String::new() }
        };
        let moved = ((0, 0, 0), Instant::now());
        Self { place, moved }
    }

    pub(crate) fn show(&mut self, configuration: &Configuration) {
        let all = Leaving::all(configuration);
        let mut words = Vec::new();
        if all.slots_left > 0 {
            words.push(all.words());
        }
        let groups = configuration.groups.iter();
        let mut moving = groups.filter(|group| !group.before.is_empty());
        let changing = moving.clone().count() as u64;
        if changing > 0 {
            words.push(format!("changing the replicas of {}", counted(changing, "group")));
        }
        if self.moved.0 != (all.slots, all.bytes, changing) {
            self.moved = ((all.slots, all.bytes, changing), Instant::now());
        } else if all.slots_left > 0 && self.moved.1.elapsed() >= STALLED {
            words.push(
                "stalled: see `kontiki status`; `kontiki shard stay` cancels the migration"
                    .to_owned(),
            );
        } else if let Some(group) = moving.next().filter(|_| self.moved.1.elapsed() >= STALLED) {
            let (id, nodes) = (group.id, super::list(&group.nodes));
            words.push(format!(
                "waiting for group {id} on the nodes {nodes}: if `kontiki status` shows one as \
                 down, start it or choose others with `kontiki shard place`"
            ));
        }
        let words = words.join("; ");
        match &mut self.place {
            Output::Bar(bar) => {
                // Copying bytes dominates the time, so progress is in bytes if there are any.
                let (done, left) = match all.bytes + all.bytes_left {
                    0 => (all.slots, all.slots_left),
                    _ => (all.bytes, all.bytes_left),
                };
                bar.set_length(done + left);
                bar.set_position(done);
                bar.set_message(words);
            }
            Output::Lines { last, text } => {
                if last.elapsed() >= LINE_EVERY && words != *text {
                    note!("{words}");
                    (*last, *text) = (Instant::now(), words);
                }
            }
        }
    }

    pub(crate) fn end(&self) {
        if let Output::Bar(bar) = &self.place {
            bar.finish_and_clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_give_at_the_same_time_and_people_read_it() {
        let one = Departure {
            group: 1,
            slots: 1_000,
            slots_left: 3_096,
            bytes: 10 << 20,
            bytes_left: 30 << 20,
            bytes_per_second: 2 << 20,
            left_ms: Some(15_000),
            writes_waited_us: 2_300,
            began_ms: 1_000,
            told_ms: 6_000,
        };
        let other = Departure { group: 2, left_ms: Some(14_001), writes_waited_us: 800, ..one };
        let mut configuration =
            Configuration { departures: vec![one, other], ..Configuration::default() };
        let all = Leaving::all(&configuration);
        let words = "2,000 of 8,192 slots, 20.00 MiB of about 80.00 MiB, 4.00 MiB/s, 15s left";
        assert_eq!(all.words(), words);
        let line = "from group 1: 1,000 of 4,096 slots, 10.00 MiB of about 40.00 MiB, \
                    2.00 MiB/s, 15s left";
        assert_eq!(Leaving::from(&one).line().as_deref(), Some(line));
        let end = "2,000 slots with 20.00 MiB moved in 5s; each was unavailable for 3 ms at most";
        assert_eq!(moved(&configuration).as_deref(), Some(end));
        // The second group's slots have no destination.
        configuration.departures[1].left_ms = None;
        configuration.departures[1].bytes_per_second = 0;
        let words = Leaving::all(&configuration).words();
        assert!(words.ends_with("80.00 MiB, 2.00 MiB/s"), "{words}");
        assert_eq!(moved(&Configuration::default()), None);
    }
}
