//! Draws the charts in SVG: ratios as bars, and latency percentiles over time as lines.

use std::fmt::Write as _;
use std::time::Duration;

use crate::timeline::{PERCENTILES, Percentiles};

const LABEL_WIDTH: f64 = 290.0;
/// The length of a bar for the ratio 1.
const UNIT_WIDTH: f64 = 260.0;
const WIDTH: f64 = 760.0;
const ROW_HEIGHT: f64 = 24.0;
const TOP: f64 = 44.0;

/// A longer bar is cut, and leaves room for its number.
const DRAWN_RATIO_MAX: f64 = 1.6;

/// A bar for each of the `ratios`, with a line at 1. The texts must need no escaping.
pub(crate) fn draw_ratios(title: &str, ratios: &[(&str, f64)]) -> String {
    let mut bars = String::new();
    let mut top = TOP;
    for (name, ratio) in ratios {
        let name = name.replace('`', "");
        let width = UNIT_WIDTH * ratio.min(DRAWN_RATIO_MAX);
        let baseline = top + 13.0;
        _ = writeln!(
            bars,
            "<text x='{}' y='{baseline}' text-anchor='end'>{name}</text>\
             <rect x='{LABEL_WIDTH}' y='{top}' width='{width:.0}' height='17' fill='#2f6fab'/>\
             <text x='{}' y='{baseline}' fill='white'>{ratio:.2}</text>",
            LABEL_WIDTH - 8.0,
            LABEL_WIDTH + 6.0,
        );
        top += ROW_HEIGHT;
    }

    let one = LABEL_WIDTH + UNIT_WIDTH;
    let body = format!(
        "{bars}<path d='M{one} {}V{top}' stroke='black' stroke-dasharray='4'/>\
         <text x='{one}' y='{}' text-anchor='middle'>equally fast</text>\n",
        TOP - 6.0,
        top + 15.0,
    );
    svg(title, top + ROW_HEIGHT, &body)
}

const PANEL_LEFT: f64 = 50.0;
const PANEL_WIDTH: f64 = 330.0;
const PANEL_GAP: f64 = 30.0;
const PANEL_TOP: f64 = 64.0;
const PANEL_BOTTOM: f64 = 304.0;
const TICK_SECONDS: usize = 10;
/// One colour for each of the [`PERCENTILES`].
const COLOURS: [&str; PERCENTILES.len()] = ["#2f6fab", "#c0392b", "#999999"];

pub(crate) fn millis(latency: Duration) -> f64 {
    latency.as_secs_f64() * 1e3
}

/// Draws two `panels` side by side, on the same logarithmic latency axis. A panel has a name, and the
/// percentiles of each second. The texts must need no escaping.
pub(crate) fn draw_timelines(title: &str, panels: &[(String, Vec<Percentiles>)]) -> String {
    let latencies = panels.iter().flat_map(|(_, seconds)| seconds).flatten();
    let exponents = latencies.map(|latency| millis(*latency).max(0.001).log10());
    let low = exponents.clone().fold(f64::INFINITY, f64::min).floor();
    let high = exponents.fold(low + 1.0, f64::max).ceil();
    let y = |exponent: f64| {
        PANEL_BOTTOM - (PANEL_BOTTOM - PANEL_TOP) * (exponent.max(low) - low) / (high - low)
    };

    let mut body = String::new();
    let mut exponent = low;
    while exponent <= high {
        let at = y(exponent);
        _ = writeln!(body, "<path d='M{PANEL_LEFT} {at:.1}H{}' stroke='#ddd'/>", WIDTH - 20.0);
        body += &label(PANEL_LEFT - 6.0, at + 4.0, "end", &10f64.powf(exponent).to_string());
        exponent += 1.0;
    }

    let mut left = PANEL_LEFT;
    for (name, seconds) in panels {
        let length = seconds.len() as u32;
        let x = move |second: f64| left + PANEL_WIDTH * second / f64::from(length);
        body += &label(left, PANEL_TOP - 10.0, "start", name);
        for tick in (0..length).step_by(TICK_SECONDS) {
            body += &label(x(f64::from(tick)), PANEL_BOTTOM + 18.0, "start", &format!("{tick} s"));
        }

        for (nth, colour) in COLOURS.into_iter().enumerate() {
            _ = write!(body, "<polyline fill='none' stroke='{colour}' stroke-width='1.5' points='");
            for (second, percentiles) in (0..length).zip(seconds) {
                let middle = x(f64::from(second) + 0.5);
                _ = write!(body, "{middle:.1},{:.1} ", y(millis(percentiles[nth]).log10()));
            }
            body += "'/>\n";
        }
        left += PANEL_WIDTH + PANEL_GAP;
    }

    let mut legend = String::new();
    for ((name, _), colour) in PERCENTILES.into_iter().zip(COLOURS) {
        _ = write!(legend, "<tspan dx='16' fill='{colour}'>— {name}</tspan>");
    }
    body += &label(WIDTH / 2.0, PANEL_BOTTOM + 42.0, "middle", &legend);
    svg(title, PANEL_BOTTOM + 56.0, &body)
}

fn label(x: f64, y: f64, anchor: &str, text: &str) -> String {
    format!("<text x='{x:.1}' y='{y:.1}' text-anchor='{anchor}'>{text}</text>\n")
}

/// The whole document, with a white background and a title.
fn svg(title: &str, height: f64, body: &str) -> String {
    format!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='{WIDTH}' height='{height}' font-family='sans-serif' font-size='13'>\n\
         <rect width='100%' height='100%' fill='white'/>\n\
         <text x='12' y='24' font-weight='bold'>{title}</text>\n{body}</svg>\n"
    )
}
