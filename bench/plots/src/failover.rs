//! Draws a failover: successful operations over time.

use anyhow::Result;
use plotters::chart::{ChartBuilder, SeriesLabelPosition};
use plotters::series::LineSeries;
use plotters::style::{Color as _, IntoFont as _, WHITE};
use serde::Deserialize;

use crate::{Area, BLUE, ORANGE, label};

pub const HEIGHT: u32 = 170;

/// One series, counted from the leader's death.
#[derive(Debug, Deserialize)]
pub struct Panel {
    name: String,
    bucket_ms: f64,
    first_ms: f64,
    reads: Vec<u32>,
    writes: Vec<u32>,
}

impl Panel {
    /// Four thirds of the mean rate before the kill. Bursts are clipped there.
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

    pub fn draw(&self, area: &Area<'_>) -> Result<()> {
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
            ("reads", &self.reads, BLUE),
            ("writes", &self.writes, ORANGE),
        ] {
            let line = LineSeries::new(self.points(series, top), colour.stroke_width(1));
            label(chart.draw_series(line)?, name, colour);
        }
        chart
            .configure_series_labels()
            // Right after the kill, where the legend hides no data.
            .position(SeriesLabelPosition::Coordinate(182, 4))
            .background_style(WHITE)
            .draw()?;
        Ok(())
    }
}
