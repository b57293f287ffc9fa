//! Draws benchmark results: `plots failover` or `plots growth`.
//!
//! Reads a list of panels as JSON from standard input and writes an SVG to standard output. It is a
//! separate program, so that no other build compiles the plotting library.

mod failover;
mod growth;

use std::{env, io};

use anyhow::{Result, bail};
use plotters::chart::SeriesAnno;
use plotters::coord::Shift;
use plotters::drawing::{DrawingArea, IntoDrawingArea as _};
use plotters::element::PathElement;
use plotters::prelude::SVGBackend;
use plotters::style::{RGBColor, WHITE};

const WIDTH: u32 = 880;
const BLUE: RGBColor = RGBColor(31, 119, 180);
const ORANGE: RGBColor = RGBColor(214, 90, 20);

type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;

fn main() -> Result<()> {
    match env::args().nth(1).as_deref() {
        Some("failover") => {
            let panels: Vec<_> = serde_json::from_reader(io::stdin())?;
            print(&panels, 1, failover::HEIGHT, failover::Panel::draw)
        }
        Some("growth") => {
            let panels: Vec<_> = serde_json::from_reader(io::stdin())?;
            print(
                &panels,
                panels.len().max(1),
                growth::HEIGHT,
                growth::Panel::draw,
            )
        }
        _ => bail!("what to draw: failover or growth"),
    }
}

/// Adds a series to its chart's legend.
fn label(series: &mut SeriesAnno<'_, SVGBackend<'_>>, name: &str, colour: RGBColor) {
    series
        .label(name)
        .legend(move |(x, y)| PathElement::new([(x, y), (x + 16, y)], colour));
}

/// Prints a grid of panels of the given height.
fn print<P>(
    panels: &[P],
    columns: usize,
    height: u32,
    draw: fn(&P, &Area<'_>) -> Result<()>,
) -> Result<()> {
    let rows = panels.len().div_ceil(columns).max(1);
    let mut text = String::new();
    {
        let size = (WIDTH, height * u32::try_from(rows)?);
        let root = SVGBackend::with_string(&mut text, size).into_drawing_area();
        root.fill(&WHITE)?;
        for (panel, area) in panels.iter().zip(root.split_evenly((rows, columns))) {
            draw(panel, &area)?;
        }
        root.present()?;
    }
    println!("{text}");
    Ok(())
}
