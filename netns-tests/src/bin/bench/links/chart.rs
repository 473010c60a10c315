//! Draws the rates of the scenarios as groups of bars, in SVG.

use super::{Extra, Row, TUNNELS};

const COLOURS: [&str; 3] = ["#9aa0a6", "#e69f00", "#0072b2"];
/// In pixels: the left edge of the bars, the length of the longest, and the height of one.
const LEFT: f64 = 120.0;
const LENGTH_MAX: f64 = 480.0;
const HEIGHT: f64 = 13.0;

pub(super) fn svg(rows: &[Row]) -> String {
    let rows: Vec<&Row> = rows
        .iter()
        .filter(|(scenario, _)| scenario.extra != Extra::Failure)
        .collect();
    let highest = rows
        .iter()
        .flat_map(|(_, results)| results)
        .flatten()
        .map(|run| run.rate)
        .fold(1.0, f64::max);
    let bar = |x: f64, y: f64, length: f64, colour: &str, label: &str| {
        let (end, baseline) = (x + length + 5.0, y + HEIGHT - 3.0);
        format!(
            "<rect x='{x}' y='{y}' width='{length:.1}' height='{}' fill='{colour}'/><text \
             x='{end:.1}' y='{baseline}'>{label}</text>\n",
            HEIGHT - 2.0
        )
    };
    let mut shapes = "<text x='8' y='18'>TCP, Mbit/s</text>\n".to_owned();
    for (x, ((_, title), colour)) in [LEFT, LEFT + 120.0, LEFT + 240.0]
        .into_iter()
        .zip(TUNNELS.iter().zip(COLOURS))
    {
        shapes += &bar(x, 8.0, HEIGHT, colour, title);
    }
    let mut y = 36.0;
    for (scenario, results) in rows {
        shapes += &format!(
            "<text x='8' y='{}'>{}</text>\n",
            y + 2.0 * HEIGHT - 3.0,
            scenario.name
        );
        for (figures, colour) in results.iter().zip(COLOURS) {
            if let Some(rate) = figures.map(|figures| figures.rate) {
                shapes += &bar(
                    LEFT,
                    y,
                    LENGTH_MAX * rate / highest,
                    colour,
                    &format!("{rate:.1}"),
                );
            }
            y += HEIGHT;
        }
        y += HEIGHT;
    }
    format!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='650' height='{y}' \
         font-family='sans-serif' font-size='12'>\n\
         <rect width='100%' height='100%' fill='white'/>\n{shapes}</svg>\n"
    )
}
