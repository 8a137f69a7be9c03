//! The forms of chart that a load and a simulation share.

use crate::chart::{Axis, Chart, Line, Scale};

/// A chart with linear axes, each given by its name and the value that it reaches at least.
pub(crate) fn linear(title: &str, x: (&str, f64), y: (&str, f64), lines: Vec<Line>) -> Chart {
    let [x, y] = [x, y].map(|(name, at_least)| Axis {
        name: name.to_owned(),
        scale: Scale::Linear,
        at_least,
    });
    let title = title.to_owned();
    Chart { title, x, y, lines }
}

/// The share of cells that took at most each time.
pub(crate) fn cumulative(title: &str, name: &str, lines: Vec<Line>) -> Chart {
    let mut chart = linear(title, (name, 0.01), ("share of cells", 1.0), lines);
    chart.x.scale = Scale::Logarithmic;
    chart
}
