//! A time axis with round steps and units.

/// The limit on ticks, besides the one at the origin.
const MARKS_MAX: f64 = 10.0;

/// A time unit and its round steps.
struct Unit {
    name: &'static str,
    millis: f64,
    steps: &'static [f64],
}

const UNITS: [Unit; 4] = [
    Unit { name: "ms", millis: 1.0, steps: &[1.0, 2.0, 5.0, 10.0, 20.0, 50.0, 100.0] },
    Unit { name: "s", millis: 1_000.0, steps: &[0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 15.0, 30.0] },
    Unit { name: "min", millis: 60_000.0, steps: &[1.0, 2.0, 5.0, 10.0, 15.0, 30.0] },
    Unit { name: "h", millis: 3_600_000.0, steps: &[1.0, 2.0, 4.0, 8.0, 24.0, 168.0] },
];

/// The positions and labels of the ticks on an axis of `millis` milliseconds.
pub(super) fn marks(millis: f64) -> Vec<(f64, String)> {
    let all = UNITS.iter().flat_map(|unit| unit.steps.iter().map(move |step| (unit, *step)));
    let fits = |(unit, step): &(&Unit, f64)| millis / (unit.millis * step) <= MARKS_MAX;
    let (unit, step) =
        all.clone().find(fits).or_else(|| all.last()).expect("there are units, and each has steps");
    let mut marks = vec![(0.0, "0".to_owned())];
    // Bounded: a job that runs for years gets a crowded but finite axis.
    for count in 1..1_000_u32 {
        // Fifths are inexact as floats, so round the label.
        let value = (f64::from(count) * step * 10.0).round() / 10.0;
        if value * unit.millis > millis {
            break;
        }
        marks.push((value * unit.millis, format!("{value} {}", unit.name)));
    }
    marks
}

/// A duration in the unit that suits it.
pub(super) fn duration(millis: f64) -> String {
    let seconds = millis / 1_000.0;
    match seconds {
        ..1.0 => format!("{millis:.0} ms"),
        ..10.0 => format!("{seconds:.2} s"),
        ..120.0 => format!("{seconds:.1} s"),
        ..7_200.0 => format!("{:.1} min", seconds / 60.0),
        _ => format!("{:.1} h", seconds / 3_600.0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_are_round_and_have_a_unit() {
        let said = |millis| {
            let marks = marks(millis).into_iter();
            marks.map(|(_, text)| text).collect::<Vec<_>>().join(", ")
        };
        assert_eq!(said(7.0), "0, 1 ms, 2 ms, 3 ms, 4 ms, 5 ms, 6 ms, 7 ms");
        assert_eq!(
            said(812.0),
            "0, 100 ms, 200 ms, 300 ms, 400 ms, 500 ms, 600 ms, 700 ms, 800 ms"
        );
        assert_eq!(said(1_700.0), "0, 0.2 s, 0.4 s, 0.6 s, 0.8 s, 1 s, 1.2 s, 1.4 s, 1.6 s");
        assert_eq!(said(3_100.0), "0, 0.5 s, 1 s, 1.5 s, 2 s, 2.5 s, 3 s");
        assert_eq!(
            said(100_000.0),
            "0, 10 s, 20 s, 30 s, 40 s, 50 s, 60 s, 70 s, 80 s, 90 s, 100 s"
        );
        assert_eq!(
            said(1_000_000.0),
            "0, 2 min, 4 min, 6 min, 8 min, 10 min, 12 min, 14 min, 16 min"
        );
        assert_eq!(said(20_000_000.0), "0, 1 h, 2 h, 3 h, 4 h, 5 h");
    }

    #[test]
    fn no_axis_is_crowded_or_without_end() {
        let mut millis = 1.0;
        while millis < 5e9 {
            let count = marks(millis).len();
            assert!((2..=11).contains(&count), "{count} marks on {millis} ms");
            millis *= 1.07;
        }
        assert!(marks(f64::MAX).len() <= 1_000);
    }
}
