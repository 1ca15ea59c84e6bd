//! Draws curves side by side, as SVG.

use std::path::Path;

use anyhow::Result;
use plotters::prelude::*;

const COLOR: RGBColor = RGBColor(50, 108, 229);

pub struct Panel {
    pub title: &'static str,
    pub points: Vec<(f64, f64)>,
}

pub fn draw(file: &Path, x_axis: &str, panels: &[Panel]) -> Result<()> {
    let root = SVGBackend::new(file, (960, 300)).into_drawing_area();
    root.fill(&WHITE)?;
    let areas = root.split_evenly((1, panels.len()));
    for (area, Panel { title, points }) in areas.iter().zip(panels) {
        let (x, y) = points
            .iter()
            .fold((1.0, 1.0), |(x, y), point| (point.0.max(x), point.1.max(y)));
        let mut chart = ChartBuilder::on(area)
            .caption(title, ("sans-serif", 18))
            .margin(14)
            .x_label_area_size(40)
            .y_label_area_size(32)
            .build_cartesian_2d(0.0..x * 1.04, 0.0..y * 1.1)?;
        let whole = |value: &f64| format!("{value:.0}");
        chart
            .configure_mesh()
            .max_light_lines(0)
            .x_labels(6)
            .y_labels(6)
            .x_label_formatter(&whole)
            .y_label_formatter(&whole)
            .label_style(("sans-serif", 15))
            .x_desc(x_axis)
            .draw()?;
        let line = LineSeries::new(points.iter().copied(), COLOR.filled().stroke_width(2));
        chart.draw_series(line.point_size(3))?;
    }
    Ok(root.present()?)
}
