//! SVG plots: a scatter plot of the clusters, and line charts.

use std::fmt::Write as _;

use kmeans_kernels::{Centroids, Isa, for_each_block};

use super::colours;
use super::plane::Plane;
use crate::job::Outcome;

const WIDTH: f64 = 860.0;
const HEIGHT: f64 = 620.0;
const MARGIN: f64 = 64.0;
/// Leaves room for the tick labels of the vertical axis.
const LEFT_MARGIN: f64 = 104.0;
/// An axis is divided into at most this many steps.
const TICKS_MAX: u8 = 8;

pub(super) struct Plot<'a> {
    outcome: &'a Outcome,
    /// The names of the coordinates; empty if they have none.
    names: &'a [String],
}

/// The centroid of each point of a job's sample.
pub(super) fn assign_sample(outcome: &Outcome) -> Vec<u32> {
    let points = &outcome.centred_sample;
    let centroids = Centroids::new(outcome.dimension, &outcome.centred);
    let mut assigned = Vec::with_capacity(points.rows());
    for_each_block(Isa::detect(), points, points.ids(), &centroids, |_, block| {
        assigned.extend_from_slice(block.indexes());
    });
    assigned
}

impl<'a> Plot<'a> {
    pub(super) const fn of(outcome: &'a Outcome, names: &'a [String]) -> Self {
        Self { outcome, names }
    }

    /// A sample of the points in the colours of their centroids.
    pub(super) fn scatter(&self) -> String {
        let Outcome { dimension, rows, counts, .. } = self.outcome;
        // Principal components are computed in the clustered space, that is, after scaling.
        let Outcome { sample, centers, centred_sample, centred, .. } = self.outcome;
        let plane = Plane::of(centred_sample.values(), *dimension);
        let (points, centers) = match dimension {
            ..=2 => (plane.project_all(sample), plane.project_all(centers)),
            _ => (plane.project_all(centred_sample.values()), plane.project_all(centred)),
        };
        let all = || points.iter().chain(&centers);
        let x = Axis::of(all().map(|p| p[0]), LEFT_MARGIN, WIDTH - MARGIN / 2.0);
        let y = Axis::of(all().map(|p| p[1]), HEIGHT - MARGIN, MARGIN);
        let (shown, k) = (points.len(), counts.len());
        let (names, note) = if *dimension > 2 {
            let share = 100.0 * plane.share;
            let note = format!(", {share:.0} % of the variance in view");
            (["first principal component", "second principal component"], note)
        } else {
            let names = match self.names {
                [x, y] => [x.as_str(), y.as_str()],
                [x] => [x.as_str(), ""],
                _ => ["x", "y"],
            };
            (names, String::new())
        };
        let title = format!("{k} clusters of {rows} points ({shown} shown{note})");
        let mut svg = frame(&title, names, &x, &y);
        let centers: Vec<_> = centers.iter().map(|c| [x.at(c[0]), y.at(c[1])]).collect();
        let colours = colours::choose(&centers);
        for ([px, py], &center) in points.iter().zip(&assign_sample(self.outcome)) {
            let colour = colours[center as usize];
            dot(&mut svg, (x.at(*px), y.at(*py)), 2.0, colour);
        }
        // The circled cluster number, zero-based as in `centroids.csv` and the assignments.
        let (radius, size) = if k <= 100 { (9, 11) } else { (6, 7) };
        for (center, [cx, cy]) in centers.iter().enumerate() {
            let (colour, count, middle) =
                (colours[center], counts[center], cy + 0.36 * f64::from(size));
            writeln!(
                svg,
                "<g><title>cluster {center}: {count} points</title><circle cx='{cx:.1}' cy='{cy:.1}' \
                 r='{radius}' fill='white' stroke='{colour}' stroke-width='2.5'/><text x='{cx:.1}' \
                 y='{middle:.1}' font-size='{size}' font-weight='bold' text-anchor='middle'>{center}\
                 </text></g>"
            )
            .expect("writing to a string cannot fail");
        }
        svg + "</svg>\n"
    }

    /// The inertia after every iteration.
    pub(super) fn convergence(&self) -> String {
        let history = &self.outcome.iterations;
        let known = history.iter().filter_map(|it| Some((f64::from(it.iteration), it.inertia?)));
        let mut series: Vec<(f64, f64)> = known.collect();
        series.push((history.len() as f64 + 1.0, self.outcome.inertia));
        let ended = if self.outcome.converged { "converged" } else { "stopped" };
        let title = format!("inertia: {ended} after iteration {}", history.len());
        line_chart(&title, ["iteration", "inertia"], &series)
    }
}

/// Points joined by a line. Their x values are integers.
pub(super) fn line_chart(title: &str, names: [&str; 2], series: &[(f64, f64)]) -> String {
    let x = Axis {
        step_min: 1.0,
        ..Axis::of(series.iter().map(|p| p.0), LEFT_MARGIN, WIDTH - MARGIN / 2.0)
    };
    let y = Axis::of(series.iter().map(|p| p.1), HEIGHT - MARGIN, MARGIN);
    let mut svg = frame(title, names, &x, &y);
    let line: Vec<String> =
        series.iter().map(|p| format!("{:.1},{:.1}", x.at(p.0), y.at(p.1))).collect();
    writeln!(
        svg,
        "<polyline points='{}' fill='none' stroke='{}' stroke-width='2'/>",
        line.join(" "),
        colours::FIRST
    )
    .expect("writing to a string cannot fail");
    for point in series {
        dot(&mut svg, (x.at(point.0), y.at(point.1)), 3.0, colours::FIRST);
    }
    svg + "</svg>\n"
}

fn dot(svg: &mut String, (x, y): (f64, f64), radius: f64, colour: &str) {
    writeln!(
        svg,
        "<circle cx='{x:.1}' cy='{y:.1}' r='{radius}' fill='{colour}' fill-opacity='.6'/>"
    )
    .expect("writing to a string cannot fail");
}

/// A plot axis.
struct Axis {
    low: f64,
    high: f64,
    from: f64,
    to: f64,
    /// The smallest distance between ticks.
    step_min: f64,
}

impl Axis {
    fn of(values: impl Iterator<Item = f64>, from: f64, to: f64) -> Self {
        let ends = values.fold((f64::INFINITY, f64::NEG_INFINITY), |(low, high), value| {
            (low.min(value), high.max(value))
        });
        let (low, high) = match ends {
            (low, high) if low < high => (low, high),
            (low, _) if low.is_finite() => (low - 0.5, low + 0.5),
            _ => (0.0, 1.0),
        };
        let room = (high - low) * 0.04;
        Self { low: low - room, high: high + room, from, to, step_min: 0.0 }
    }

    fn at(&self, value: f64) -> f64 {
        self.from + (value - self.low) / (self.high - self.low) * (self.to - self.from)
    }

    /// Round values on the axis, with their labels.
    fn ticks(&self) -> Vec<(f64, String)> {
        let rough = ((self.high - self.low) / f64::from(TICKS_MAX)).max(self.step_min);
        let magnitude = 10f64.powf(rough.log10().floor());
        let steps = [1.0, 2.0, 5.0, 10.0].map(|step| step * magnitude);
        let step = steps.into_iter().find(|step| *step >= rough).unwrap_or(rough);
        let first = (self.low / step).ceil();
        let ticks = (0..=TICKS_MAX).map(|at| (first + f64::from(at)) * step);
        let size = self.low.abs().max(self.high.abs());
        let ticks = ticks.take_while(|tick| *tick <= self.high);
        ticks.map(|tick| (tick, label(tick, step, size))).collect()
    }
}

/// A tick's label, with just enough digits to distinguish ticks that are `step` apart. `size` is
/// the largest magnitude on the axis, so that all labels of an axis have one notation.
fn label(value: f64, step: f64, size: f64) -> String {
    // Steps are 1, 2 or 5 times a power of ten, up to rounding.
    let decimals = |step: f64| (0..17).take_while(|n| step * 10f64.powi(*n) < 0.9).count();
    if value == 0.0 {
        "0".to_owned()
    } else if (1e-3..1e6).contains(&size) {
        let digits = decimals(step);
        format!("{value:.digits$}")
    } else {
        let digits = decimals(step / 10f64.powf((value.abs().log10() + 1e-9).floor()));
        format!("{value:.digits$e}")
    }
}

/// Text as XML character data, which cannot hold most control characters.
fn escape(text: &str) -> String {
    let text = text.replace(char::is_control, " ").replace('&', "&amp;");
    text.replace('<', "&lt;").replace('>', "&gt;")
}

/// Draws a plot's title, axes and grid.
fn frame(title: &str, [x_name, y_name]: [&str; 2], x: &Axis, y: &Axis) -> String {
    let mut svg = format!(
        "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 {WIDTH} {HEIGHT}' \
         font-family='sans-serif' font-size='13'>\n<rect width='100%' height='100%' \
         fill='white'/>\n<text x='{}' y='32' font-size='17' text-anchor='middle'>{title}</text>\n",
        WIDTH / 2.0
    );
    for (tick, text) in x.ticks() {
        let (at, low, high, under) = (x.at(tick), y.from, y.to, y.from + 18.0);
        writeln!(
            svg,
            "<path d='M{at:.1} {low}V{high}' stroke='#ddd'/>\
             <text x='{at:.1}' y='{under}' text-anchor='middle'>{text}</text>"
        )
        .expect("writing to a string cannot fail");
    }
    for (tick, text) in y.ticks() {
        let (at, low, high, beside) = (y.at(tick), x.from, x.to, x.from - 6.0);
        let middle = at + 4.0;
        writeln!(
            svg,
            "<path d='M{low} {at:.1}H{high}' stroke='#ddd'/>\
             <text x='{beside}' y='{middle:.1}' text-anchor='end'>{text}</text>"
        )
        .expect("writing to a string cannot fail");
    }
    let (x_name, y_name) = (escape(x_name), escape(y_name));
    let (middle_x, middle_y, bottom) = (WIDTH / 2.0, HEIGHT / 2.0, HEIGHT - 16.0);
    write!(
        svg,
        "<text x='{middle_x}' y='{bottom}' text-anchor='middle'>{x_name}</text>\n\
         <text transform='translate(18 {middle_y}) rotate(-90)' text-anchor='middle'>{y_name}</text>\n"
    )
    .expect("writing to a string cannot fail");
    svg
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(low: f64, high: f64) -> String {
        let ticks = Axis::of([low, high].into_iter(), 0.0, 100.0).ticks();
        let labels: Vec<String> = ticks.into_iter().map(|(_, label)| label).collect();
        labels.join(" ")
    }

    #[test]
    fn ticks_are_round_and_within() {
        assert_eq!(labels(0.0, 97.0), "0 20 40 60 80 100");
        let flat = Axis::of([3.0, 3.0].into_iter(), 0.0, 100.0);
        assert!(flat.ticks().iter().any(|(_, label)| label == "3.0"));
        assert!((flat.at(3.0) - 50.0).abs() < 1e-9);
    }

    #[test]
    fn labels_are_short_and_distinct() {
        assert_eq!(labels(-0.5, 0.5), "-0.4 -0.2 0 0.2 0.4");
        assert_eq!(labels(0.0, 4e7), "0 1e7 2e7 3e7 4e7");
        assert_eq!(labels(0.0, 4e-5), "0 1e-5 2e-5 3e-5 4e-5");
        assert_eq!(labels(59.91, 59.9104), "59.9100 59.9101 59.9102 59.9103 59.9104");
        assert_eq!(labels(4.998e9, 5.002e9), "4.998e9 4.999e9 5.000e9 5.001e9 5.002e9");
    }

    #[test]
    fn iterations_and_cluster_counts_have_integer_ticks() {
        let svg = line_chart("", ["k", ""], &[(2.0, 900.0), (3.0, 100.0)]);
        assert!(svg.contains(">2</text>") && svg.contains(">3</text>"), "{svg}");
        assert!(!svg.contains(">2."), "{svg}");
    }
}
