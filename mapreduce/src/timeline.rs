//! Draws which worker ran which task, and when, as one HTML page that needs no other file.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

/// The kind of a bar, which decides its colour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Colour {
    /// A map task, or reading input.
    Map,
    /// A reduce task, or merging.
    Reduce,
    /// An attempt that failed.
    Failed,
    /// An attempt whose result was lost, or that another attempt overtook.
    Wasted,
}

/// A span of work on the timeline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bar {
    /// The name of the worker. Bars with the same name share a row.
    pub row: String,
    /// The text that appears when the mouse is over the bar.
    pub label: String,
    /// The start, in milliseconds since any moment that is the same for all bars.
    pub begin: u64,
    /// The end, in milliseconds since the same moment.
    pub end: u64,
    /// The kind of work.
    pub colour: Colour,
}

// The layout, in the units of the SVG picture.
const PICTURE_WIDTH: u64 = 1000;
const MARGIN_LEFT: u64 = 180;
const MARGIN_RIGHT: u64 = 20;
const MARGIN_TOP: u64 = 30;
const MARGIN_BOTTOM: u64 = 10;
const ROW_HEIGHT: u64 = 22;
/// The space above and below a bar within its row.
const BAR_PADDING: u64 = 2;
/// The distance from the top of a row to the baseline of its name.
const ROW_BASELINE: u64 = 15;

/// The time axis has at most this many intervals between its ticks.
const TICKS_MAX: u64 = 8;

const LEGEND: [(Colour, &str); 4] = [
    (Colour::Map, "map"),
    (Colour::Reduce, "reduce"),
    (Colour::Failed, "failed"),
    (Colour::Wasted, "lost, or done by another first"),
];

/// Returns the page. `title` and the texts of the bars may hold any characters.
pub fn page(title: &str, bars: &[Bar]) -> String {
    let mut rows: BTreeMap<&str, Vec<&Bar>> = BTreeMap::new();
    for bar in bars {
        rows.entry(&bar.row).or_default().push(bar);
    }
    let height = MARGIN_TOP + ROW_HEIGHT * rows.len() as u64 + MARGIN_BOTTOM;

    let axis = TimeAxis::spanning(bars);
    let mut svg = String::new();
    axis.draw_ticks(height, &mut svg);
    for (index, (name, bars)) in (0..).zip(&rows) {
        axis.draw_row(MARGIN_TOP + ROW_HEIGHT * index, name, bars, &mut svg);
    }

    let legend = LEGEND.map(|(colour, name)| {
        format!("<span style=\"color:{}\">\u{25a0}</span> {name}", fill(colour))
    });
    format!(
        "<!DOCTYPE html>\n<html lang=\"en\"><meta charset=\"utf-8\"><title>{title}</title>\n\
         <style>body{{font:14px sans-serif;margin:2em}}svg{{font-size:12px;max-width:100%}}</style>\n\
         <h1 style=\"font-size:18px\">{title}</h1>\n<p>{legend}</p>\n\
         <svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {PICTURE_WIDTH} {height}\">\n\
         {svg}</svg></html>\n",
        title = escape(title),
        legend = legend.join(" \u{a0} "),
    )
}

/// Maps times to horizontal positions.
struct TimeAxis {
    /// The time at the left edge.
    start: u64,
    /// The milliseconds from the left edge to the right; at least 1.
    length: u64,
}

impl TimeAxis {
    fn spanning(bars: &[Bar]) -> Self {
        let start = bars.iter().map(|bar| bar.begin).min().unwrap_or(0);
        let end = bars.iter().map(|bar| bar.end).max().unwrap_or(0);
        Self { start, length: end.saturating_sub(start).max(1) }
    }

    fn x(&self, time: u64) -> u64 {
        let width = PICTURE_WIDTH - MARGIN_LEFT - MARGIN_RIGHT;
        MARGIN_LEFT + width * (time - self.start) / self.length
    }

    /// Draws a vertical line at each tick, with its time above it.
    fn draw_ticks(&self, height: u64, svg: &mut String) {
        for elapsed in (0..=self.length).step_by(tick_interval(self.length) as usize) {
            let x = self.x(self.start + elapsed);
            let _ = writeln!(
                svg,
                "<path d=\"M{x} {MARGIN_TOP}V{height}\" stroke=\"#ddd\"/>\
                 <text x=\"{x}\" y=\"18\" text-anchor=\"middle\">{} s</text>",
                seconds(elapsed)
            );
        }
    }

    /// Draws the name and the bars of the row whose upper edge is at `top`.
    fn draw_row(&self, top: u64, name: &str, bars: &[&Bar], svg: &mut String) {
        let _ = writeln!(svg, "<text x=\"4\" y=\"{}\">{}</text>", top + ROW_BASELINE, escape(name));

        for bar in bars {
            let left = self.x(bar.begin);
            let right = self.x(bar.end.max(bar.begin));
            let _ = writeln!(
                svg,
                "<rect x=\"{left}\" y=\"{y}\" width=\"{width}\" height=\"{height}\" fill=\"{fill}\" \
                 stroke=\"white\" stroke-width=\".5\"><title>{label}, {duration} s</title></rect>",
                y = top + BAR_PADDING,
                width = (right - left).max(1),
                height = ROW_HEIGHT - 2 * BAR_PADDING,
                fill = fill(bar.colour),
                label = escape(&bar.label),
                duration = seconds(bar.end.saturating_sub(bar.begin)),
            );
        }
    }
}

fn seconds(millis: u64) -> f64 {
    Duration::from_millis(millis).as_secs_f64()
}

/// The milliseconds between two ticks of an axis: 1, 2 or 5 times a power of ten.
fn tick_interval(axis_length: u64) -> u64 {
    let mut power_of_ten = 1;
    loop {
        for interval in [power_of_ten, 2 * power_of_ten, 5 * power_of_ten] {
            if axis_length / interval <= TICKS_MAX {
                return interval;
            }
        }
        power_of_ten *= 10;
    }
}

fn fill(colour: Colour) -> &'static str {
    match colour {
        Colour::Map => "#1b6ca8",
        Colour::Reduce => "#27864b",
        Colour::Failed => "#c0392b",
        Colour::Wasted => "#aaa",
    }
}

/// Escapes `text` for HTML. Control characters, which HTML cannot express, become `�`.
fn escape(text: &str) -> String {
    let printable = text.replace(char::is_control, "\u{fffd}");
    html_escape::encode_quoted_attribute(&printable).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bar(row: &str, begin: u64, end: u64) -> Bar {
        let label = "map 1: </title><script>alert(\"'&\")</script>".to_owned();
        Bar { row: row.to_owned(), label, begin, end, colour: Colour::Map }
    }

    #[test]
    fn markup_in_titles_rows_and_labels_is_escaped() {
        let page = page("<b>&", &[bar("<i>", 5, 9), bar("b\0", 7, 7)]);
        assert!(!page.contains("<script") && !page.contains("<b>") && !page.contains("<i>"));
        assert!(page.contains("&lt;script&gt;alert(&quot;&#x27;&amp;&quot;)"), "{page}");
        assert_eq!(page.matches("<rect").count(), 2);
    }

    #[test]
    fn an_empty_timeline_and_one_of_a_day_have_few_ticks() {
        for (bars, most) in [(vec![], 2), (vec![bar("a", 1 << 40, (1 << 40) + 86_400_000)], 9)] {
            let ticks = page("x", &bars).matches("<path").count();
            assert!((1..=most).contains(&ticks), "{ticks}");
        }
    }
}
