//! The plot of memory per key over value size, as SVG: two panels of lines need no library.

use super::memory::Overheads;
use super::results::grouped;

const WIDTH: f64 = 900.0;
const HEIGHT: f64 = 420.0;
/// The title and left edge of each panel.
const PANELS: [(&str, f64); 2] = [("without a TTL", 60.0), ("with a TTL", 500.0)];
const PANEL_WIDTH: f64 = 370.0;
const TOP: f64 = 70.0;
const BOTTOM: f64 = 370.0;
const SIZE_TICKS: [(f64, &str); 5] =
    [(8.0, "8 B"), (64.0, "64 B"), (512.0, "512 B"), (4_096.0, "4 KB"), (65_536.0, "64 KB")];
const BYTE_TICKS: [u64; 8] = [10, 30, 100, 300, 1_000, 3_000, 10_000, 30_000];
/// One for each server, in their order; they differ for colour-blind readers too.
const COLOURS: [&str; 4] = ["#0072b2", "#d55e00", "#999999", "#009e73"];

/// A line for each server through the points, which are by value size.
pub(super) fn overheads(names: &[&str], points: &[(u64, Overheads)]) -> String {
    let mut svg = format!(
        "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 {WIDTH} {HEIGHT}' font-family='sans-serif' \
         font-size='12'>\n<rect width='100%' height='100%' fill='#fff'/>\n\
         <text x='12' y='26' font-size='15'>Resident bytes per key beyond key and value</text>\n"
    );
    for (place, (name, colour)) in names.iter().zip(COLOURS).enumerate() {
        let x = 480.0 + 105.0 * place as f64;
        svg += &format!(
            "<circle cx='{x}' cy='22' r='5' fill='{colour}'/>{}",
            text(x + 10.0, 26.0, "start", name)
        );
    }
    for (panel, (title, left)) in PANELS.into_iter().enumerate() {
        svg += &axes(title, left);
        for (server, colour) in COLOURS.iter().enumerate().take(names.len()).rev() {
            let mut path = String::new();
            for (size, overheads) in points {
                let (x, y) = (left + x_of(*size as f64), y_of(overheads[panel][server]));
                path += &format!("{x:.1},{y:.1} ");
                svg += &format!("<circle cx='{x:.1}' cy='{y:.1}' r='2.5' fill='{colour}'/>");
            }
            svg +=
                &format!("\n<polyline points='{path}' fill='none' stroke='{colour}' stroke-width='1.5'/>\n");
        }
    }
    svg + "</svg>\n"
}

fn axes(title: &str, left: f64) -> String {
    let middle = left + PANEL_WIDTH / 2.0;
    let mut svg =
        text(middle, TOP - 12.0, "middle", title) + &text(middle, BOTTOM + 38.0, "middle", "value size");
    for (size, label) in SIZE_TICKS {
        let x = left + x_of(size);
        svg += &format!("<path d='M{x:.1} {TOP}V{BOTTOM}' stroke='#e4e4e4'/>");
        svg += &text(x, BOTTOM + 18.0, "middle", label);
    }
    for bytes in BYTE_TICKS {
        let y = y_of(bytes as f64);
        svg += &format!("<path d='M{left} {y:.1}h{PANEL_WIDTH}' stroke='#e4e4e4'/>");
        svg += &text(left - 8.0, y + 4.0, "end", &grouped(bytes));
    }
    svg
}

fn x_of(size: f64) -> f64 {
    let [(low, _), .., (high, _)] = SIZE_TICKS;
    PANEL_WIDTH * share(size, low, high)
}

fn y_of(bytes: f64) -> f64 {
    let [low, .., high] = BYTE_TICKS;
    BOTTOM - (BOTTOM - TOP) * share(bytes, low as f64, high as f64)
}

/// Where a value lies on a logarithmic axis, from 0 to 1. One beyond the axis lies at its end.
fn share(value: f64, low: f64, high: f64) -> f64 {
    (value.clamp(low, high) / low).log(high / low)
}

fn text(x: f64, y: f64, anchor: &str, text: &str) -> String {
    format!("<text x='{x:.1}' y='{y:.1}' text-anchor='{anchor}'>{text}</text>\n")
}
