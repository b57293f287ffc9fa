//! The charts' data: the last 24 hours, in a fixed number of buckets at each of three resolutions.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};

use serde_json::{Value, json};

/// The length of each chart, and of its buckets, in seconds.
const RESOLUTIONS: [(u64, u64); 3] = [(600, 2), (3_600, 10), (86_400, 120)];

/// A node's own four series, and three for each of 128 nodes. A series takes 33 KB.
const SERIES_MAX: usize = 4 + 3 * 128;

/// The chart whose buckets keep their highest sample: a mean of percentiles has no meaning.
pub(super) const LATENCY: &str = "latency";

/// A chart, and the number of one of its lines.
pub(super) type Series = (&'static str, u64);

/// Times count from any fixed instant, and never decrease.
#[derive(Default)]
pub(super) struct History {
    now: Duration,
    series: BTreeMap<Series, [VecDeque<Bucket>; 3]>,
}

struct Bucket {
    /// Its start, divided by its length.
    number: u64,
    samples: u32,
    value: f64,
}

impl History {
    /// Adds one sample to each of these series, and forgets what is too old.
    pub(super) fn record(&mut self, now: Duration, samples: Vec<(Series, f64)>) {
        self.now = now;
        let seconds = now.as_secs();
        self.series.retain(|_, rings| {
            for (ring, (length, step)) in rings.iter_mut().zip(RESOLUTIONS) {
                while ring.pop_front_if(|it| it.number * step + length <= seconds).is_some() {}
            }
            rings.iter().any(|ring| !ring.is_empty())
        });
        for (series, value) in samples {
            if self.series.len() == SERIES_MAX && !self.series.contains_key(&series) {
                continue;
            }
            let ring = |(length, step)| VecDeque::with_capacity(index(length / step));
            let rings = self.series.entry(series).or_insert_with(|| RESOLUTIONS.map(ring));
            for (ring, (_, step)) in rings.iter_mut().zip(RESOLUTIONS) {
                let number = seconds / step;
                match ring.back_mut().filter(|it| it.number == number) {
                    None => ring.push_back(Bucket { number, samples: 1, value }),
                    Some(last) if series.0 == LATENCY => last.value = last.value.max(value),
                    Some(last) => {
                        last.samples += 1;
                        last.value += (value - last.value) / f64::from(last.samples);
                    }
                }
            }
        }
    }

    /// The lines of all charts of this length. Values start with the newest; a gap is null.
    pub(super) fn charts(&self, seconds: u64) -> Option<Value> {
        let resolution = RESOLUTIONS.iter().position(|(length, _)| *length == seconds)?;
        let step = RESOLUTIONS[resolution].1;
        let lines = self.series.iter().map(|((chart, line), rings)| {
            let mut values = Vec::new();
            for bucket in rings[resolution].iter().rev() {
                values.resize(index(self.now.as_secs() / step - bucket.number), None);
                values.push(Some((bucket.value * 100.0).round() / 100.0));
            }
            json!({"chart": chart, "line": line, "values": values})
        });
        Some(json!({"step": step, "lines": Value::from_iter(lines)}))
    }
}

fn index(buckets: u64) -> usize {
    usize::try_from(buckets).expect("a chart has a few hundred buckets")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_days_of_samples_leave_the_last_day_with_its_gaps_and_peaks() {
        let mut history = History::default();
        for second in (0..2 * 86_400_u32).step_by(2) {
            let mut samples = vec![((LATENCY, 0), f64::from(second == 100_000))];
            // Node 1 is down for an hour. Node 2 leaves on the first day.
            samples.extend((second / 3_600 != 40).then_some((("disk", 1), f64::from(second))));
            samples.extend((second < 80_000).then_some((("disk", 2), 1.0)));
            history.record(Duration::from_secs(second.into()), samples);
        }
        let day = history.charts(86_400).unwrap();
        let starts = (720..1_440).rev().map(|bucket| bucket * 120);
        let means = starts.clone().map(|it| (it / 3_600 != 40).then_some(f64::from(it + 59)));
        let peaks = starts.map(|it| f64::from(it == 99_960));
        let expected = json!([
            {"chart": "disk", "line": 1, "values": Value::from_iter(means)},
            {"chart": LATENCY, "line": 0, "values": Value::from_iter(peaks)},
        ]);
        assert_eq!(day["lines"], expected);
        assert_eq!(history.charts(600).unwrap()["lines"][0]["values"][299], 172_200.0);
        for rings in history.series.values() {
            assert_eq!(rings.each_ref().map(VecDeque::capacity), [300, 360, 720]);
        }
    }

    #[test]
    fn the_number_of_series_is_limited() {
        let mut history = History::default();
        history.record(Duration::ZERO, (0..1_000).map(|node| (("disk", node), 1.0)).collect());
        assert_eq!(history.series.len(), SERIES_MAX);
    }
}
