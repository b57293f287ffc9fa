//! Draws p99 latency against throughput, one line per system.

use anyhow::Result;
use plotters::chart::{ChartBuilder, SeriesLabelPosition};
use plotters::coord::combinators::IntoLogRange as _;
use plotters::series::LineSeries;
use plotters::style::{Color as _, IntoFont as _, WHITE};
use serde::Deserialize;

use crate::{Area, BLUE, GREEN, ORANGE, label};

pub const HEIGHT: u32 = 300;

/// Up to three named lines. A point is operations per second and milliseconds.
#[derive(Debug, Deserialize)]
pub struct Panel {
    title: String,
    lines: Vec<(String, Vec<(f64, f64)>)>,
}

impl Panel {
    pub fn draw(&self, area: &Area<'_>) -> Result<()> {
        let points = || self.lines.iter().flat_map(|(_, points)| points);
        let right = points().map(|it| it.0).fold(1.0, f64::max);
        let bottom = points().map(|it| it.1).fold(1.0, f64::min);
        let top = points().map(|it| it.1).fold(1.0, f64::max);
        // From a whole decade up, with the top third free for the legend.
        let bottom = 10_f64.powf(bottom.log10().floor());
        let latencies = bottom..top * (top / bottom).powf(0.55).max(2.0);
        let mut chart = ChartBuilder::on(area)
            .caption(&self.title, ("sans-serif", 17).into_font())
            .margin(10)
            .x_label_area_size(40)
            .y_label_area_size(56)
            .build_cartesian_2d(0.0..right * 1.05, latencies.log_scale())?;
        chart
            .configure_mesh()
            .disable_x_mesh()
            .max_light_lines(0)
            .label_style(("sans-serif", 14))
            .x_labels(8)
            .y_labels(6)
            .x_label_formatter(&|x| format!("{}", x / 1_000.0))
            .y_label_formatter(&|y| format!("{}", (y * 100.0).round() / 100.0))
            .x_desc("thousand operations per second")
            .y_desc("p99, ms")
            .draw()?;
        for ((name, points), colour) in self.lines.iter().zip([BLUE, ORANGE, GREEN]) {
            let line = LineSeries::new(points.iter().copied(), colour.filled()).point_size(3);
            label(chart.draw_series(line)?, name, colour);
        }
        chart
            .configure_series_labels()
            .position(SeriesLabelPosition::UpperMiddle)
            .label_font(("sans-serif", 14))
            .background_style(WHITE)
            .draw()?;
        Ok(())
    }
}
