//! Draws a figure against the number of groups or nodes.

use anyhow::Result;
use plotters::chart::{ChartBuilder, SeriesLabelPosition};
use plotters::series::LineSeries;
use plotters::style::{Color as _, IntoFont as _, WHITE};
use serde::Deserialize;

use crate::{Area, BLUE, ORANGE, label};

pub const HEIGHT: u32 = 270;

/// One or two named lines, and the axis labels.
#[derive(Debug, Deserialize)]
pub struct Panel {
    title: String,
    x: String,
    y: String,
    lines: Vec<(String, Vec<(f64, f64)>)>,
}

impl Panel {
    pub fn draw(&self, area: &Area<'_>) -> Result<()> {
        let points = self.lines.iter().flat_map(|(_, points)| points);
        let (right, top) = points.fold((1.0, 1.0), |(right, top), (x, y)| {
            (x.max(right), y.max(top))
        });
        let mut chart = ChartBuilder::on(area)
            .caption(&self.title, ("sans-serif", 17).into_font())
            .margin(10)
            .x_label_area_size(38)
            .y_label_area_size(if top < 100.0 { 42 } else { 62 })
            .build_cartesian_2d(0.0..right * 1.05, 0.0..top * 1.5)?;
        chart
            .configure_mesh()
            .disable_x_mesh()
            .max_light_lines(0)
            .label_style(("sans-serif", 14))
            .x_labels(6)
            .y_labels(7)
            .x_label_formatter(&|x| format!("{x}"))
            .y_label_formatter(&|y| format!("{}", (y * 10.0).round() / 10.0))
            .x_desc(&self.x)
            .y_desc(&self.y)
            .draw()?;
        for ((name, points), colour) in self.lines.iter().zip([BLUE, ORANGE]) {
            let line = LineSeries::new(points.iter().copied(), colour.filled()).point_size(3);
            label(chart.draw_series(line)?, name, colour);
        }
        if self.lines.len() > 1 {
            chart
                .configure_series_labels()
                .position(SeriesLabelPosition::UpperLeft)
                .label_font(("sans-serif", 14))
                .background_style(WHITE)
                .draw()?;
        }
        Ok(())
    }
}
