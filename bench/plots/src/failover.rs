//! Draws a leader's death: what succeeded in each moment before, during and after.
//!
//! Reads a list of panels as JSON from standard input and writes an SVG to standard output. A
//! program of its own, so that no other build has to compile what draws.

use std::io;

use anyhow::{Result, anyhow};
use plotters::chart::{ChartBuilder, SeriesLabelPosition};
use plotters::drawing::{DrawingArea, IntoDrawingArea as _};
use plotters::element::PathElement;
use plotters::prelude::SVGBackend;
use plotters::series::LineSeries;
use plotters::style::{Color as _, IntoFont as _, RGBColor, WHITE};
use serde::Deserialize;

const WIDTH: u32 = 880;
const PANEL_HEIGHT: u32 = 170;
const READS: RGBColor = RGBColor(31, 119, 180);
const WRITES: RGBColor = RGBColor(214, 90, 20);

/// One series, counted from the leader's death.
#[derive(Debug, Deserialize)]
struct Panel {
    name: String,
    bucket_ms: f64,
    first_ms: f64,
    reads: Vec<u32>,
    writes: Vec<u32>,
}

impl Panel {
    /// What is usual before the death, and a third more: bursts are cut off there.
    fn top(&self) -> f64 {
        let before = (-self.first_ms / self.bucket_ms) as usize;
        let usual = self.reads.iter().take(before).sum::<u32>();
        (f64::from(usual) / before.max(1) as f64 * 4.0 / 3.0).max(1.0)
    }

    fn points(&self, series: &[u32], top: f64) -> Vec<(f64, f64)> {
        let at = |bucket: usize| (self.first_ms + bucket as f64 * self.bucket_ms) / 1_000.0;
        let point = |(bucket, count): (usize, &u32)| (at(bucket), f64::from(*count).min(top));
        series.iter().enumerate().map(point).collect()
    }

    fn draw(&self, area: &DrawingArea<SVGBackend<'_>, plotters::coord::Shift>) -> Result<()> {
        let top = self.top();
        let last = (self.first_ms + self.reads.len() as f64 * self.bucket_ms) / 1_000.0;
        let mut chart = ChartBuilder::on(area)
            .caption(&self.name, ("sans-serif", 15).into_font())
            .margin(6)
            .x_label_area_size(24)
            .y_label_area_size(40)
            .build_cartesian_2d(self.first_ms / 1_000.0..last, 0.0..top)?;
        chart
            .configure_mesh()
            .disable_x_mesh()
            .max_light_lines(0)
            .y_labels(4)
            .x_label_formatter(&|second| format!("{second} s"))
            .draw()?;
        for (name, series, colour) in [
            ("reads", &self.reads, READS),
            ("writes", &self.writes, WRITES),
        ] {
            let line = LineSeries::new(self.points(series, top), colour.stroke_width(1));
            chart
                .draw_series(line)?
                .label(name)
                .legend(move |(x, y)| PathElement::new([(x, y), (x + 16, y)], colour));
        }
        chart
            .configure_series_labels()
            // Right after the death there is nothing that it could hide.
            .position(SeriesLabelPosition::Coordinate(182, 4))
            .background_style(WHITE)
            .draw()?;
        Ok(())
    }
}

fn main() -> Result<()> {
    let panels: Vec<Panel> = serde_json::from_reader(io::stdin())?;
    let count = u32::try_from(panels.len())?;
    let mut text = String::new();
    {
        let size = (WIDTH, PANEL_HEIGHT * count.max(1));
        let root = SVGBackend::with_string(&mut text, size).into_drawing_area();
        root.fill(&WHITE)?;
        for (panel, area) in panels.iter().zip(root.split_evenly((panels.len(), 1))) {
            let drawn = panel.draw(&area);
            drawn.map_err(|error| anyhow!("{}: {error}", panel.name))?;
        }
        root.present()?;
    }
    println!("{text}");
    Ok(())
}
