//! Formats figures, and writes tables into `docs/reference/performance.md`.

use std::fs;
use std::path::Path;

/// The document's path from the root of the repository.
const DOCUMENT: &str = "docs/reference/performance.md";

/// Replaces the text between the lines `<!-- part: begin -->` and `<!-- part: end -->` of the
/// document. If the document has no such lines, it stays as it is.
pub(crate) fn write(part: &str, tables: &str) {
    write_in(DOCUMENT, part, tables);
}

/// Like [`write`], for the page `document`.
pub(crate) fn write_in(document: &str, part: &str, tables: &str) {
    // `benches/compare` is a package of its own, two folders below the root.
    let mut roots = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors();
    let path = roots.find_map(|root| Some(root.join(document)).filter(|path| path.is_file()));
    let path = path.expect("the document exists");
    let text = fs::read_to_string(&path).expect("the document can be read");

    let [begin, end] = ["begin", "end"].map(|which| format!("<!-- {part}: {which} -->\n"));
    let place = text.split_once(&begin).and_then(|(before, rest)| {
        let (_, after) = rest.split_once(&end)?;
        Some((before, after))
    });
    let Some((before, after)) = place else {
        return eprintln!("{document} has no place for {part}: its tables are only printed");
    };

    let text = format!("{before}{begin}\n{}\n\n{end}{after}", tables.trim());
    fs::write(&path, text).expect("the document can be written");
}

/// One line with the machine's processors, kernel and load average.
pub(crate) fn machine() -> String {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();

    let cpu = read("/proc/cpuinfo");
    let model = cpu.lines().find_map(|line| line.strip_prefix("model name"));
    let model = model.map_or("?", |line| line.trim_start_matches([' ', '\t', ':']));
    let cores = cpu.lines().filter(|line| line.starts_with("processor")).count();

    let kernel = read("/proc/sys/kernel/osrelease");
    let load = read("/proc/loadavg");
    let load = load.split_whitespace().next().unwrap_or("?");
    format!("{cores} × {model}, Linux {}, load {load} at the beginning.", kernel.trim())
}

/// A whole number with commas between its thousands.
pub(crate) fn grouped(number: f64) -> String {
    let digits = format!("{number:.0}");
    let mut grouped = String::new();
    for (nth, digit) in digits.chars().enumerate() {
        if nth > 0 && (digits.len() - nth).is_multiple_of(3) {
            grouped.push(',');
        }
        grouped.push(digit);
    }
    grouped
}

/// The median. Of an even number of values it is the upper of the two in the middle.
pub(crate) fn median(mut values: Vec<f64>) -> f64 {
    assert!(!values.is_empty(), "nothing was measured");
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
