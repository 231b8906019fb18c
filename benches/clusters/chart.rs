//! Draws ratios as bars, in SVG.

use std::fmt::Write as _;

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
    let height = top + ROW_HEIGHT;
    format!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='{WIDTH}' height='{height}' font-family='sans-serif' font-size='13'>\n\
         <rect width='100%' height='100%' fill='white'/>\n\
         <text x='12' y='24' font-weight='bold'>{title}</text>\n{bars}\
         <path d='M{one} {}V{top}' stroke='black' stroke-dasharray='4'/>\
         <text x='{one}' y='{}' text-anchor='middle'>equally fast</text>\n</svg>\n",
        TOP - 6.0,
        top + 15.0,
    )
}
