//! `bench scale`: measures how the costs of a node grow with the number of members, and how a few
//! hundred daemons join and restart.

mod console;
mod live;
mod size;

use netns_tests::Crowd;
use netns_tests::bench::{attempt, host, page};

use crate::arguments::Arguments;
use crate::chart::{Chart, Group};

/// Up to this size, as many machines were revoked. Beyond it, that would exceed one admin's share of
/// the ledger.
const REVOKED_MAX: usize = 10_000;
/// From the smallest size to the largest.
const COLOURS: [&str; 4] = ["#9aa0a6", "#56b4e9", "#0072b2", "#e69f00"];

/// One measured cost. Its name includes the unit.
#[derive(Debug, Clone, Copy)]
struct Cost {
    name: &'static str,
    value: f64,
    decimals: usize,
}

/// The costs at one size, in the order of their measurement. After a failure, the rest is missing.
struct Column {
    crowd: Crowd,
    costs: Vec<Cost>,
}

impl Column {
    fn add(&mut self, name: &'static str, value: f64, decimals: usize) {
        eprintln!("{} members: {name}: {value:.decimals$}", self.crowd.members);
        self.costs.push(Cost {
            name,
            value,
            decimals,
        });
    }
}

/// Measures each size and the live network, and prints the tables.
///
/// # Errors
/// Returns an error message if a measurement has failed, or the page cannot be written.
pub(crate) fn measure(arguments: &Arguments) -> Result<(), String> {
    let mut is_complete = true;
    let mut columns = vec![];
    for &members in &arguments.sizes {
        let revoked = if members <= REVOKED_MAX { members } else { 0 };
        let mut column = Column {
            crowd: Crowd { members, revoked },
            costs: vec![],
        };
        is_complete &= attempt(|| size::measure(&mut column, arguments)).is_some();
        columns.push(column);
    }

    if !columns.is_empty() {
        let text = format!("{}\n{}\n", table(&columns), host::machine());
        println!("{text}");
        if arguments.writes && is_complete {
            page::write_file("scale.svg", &svg(&columns))?;
            page::write(
                "scale",
                &format!("![Costs by the number of members](scale.svg)\n\n{text}"),
            )?;
        }
    }

    if arguments.live > 0 {
        let text = live::measure(arguments);
        println!("{text}");
        if arguments.writes {
            page::write("live", &text)?;
        }
    }
    is_complete
        .then_some(())
        .ok_or_else(|| "a measurement has failed; see above".to_owned())
}

/// Each cost at all sizes.
fn groups(columns: &[Column]) -> Vec<Group<'static>> {
    let longest = columns.iter().map(|it| &it.costs).max_by_key(|it| it.len());
    let group = |(row, cost): (usize, &Cost)| {
        let of_column = |column: &Column| Some(column.costs.get(row)?.value);
        let values: Vec<Option<f64>> = columns.iter().map(of_column).collect();
        Group {
            name: cost.name,
            decimals: cost.decimals,
            highest: values
                .iter()
                .flatten()
                .copied()
                .fold(f64::MIN_POSITIVE, f64::max),
            values,
        }
    };
    longest
        .into_iter()
        .flatten()
        .enumerate()
        .map(group)
        .collect()
}

fn table(columns: &[Column]) -> String {
    let line = |name: &str, cells: Vec<String>| format!("| {name} | {} |\n", cells.join(" | "));
    let sizes = columns
        .iter()
        .map(|it| format!("{} + {}", it.crowd.members, it.crowd.revoked));
    let mut lines = vec![
        line("members + revoked", sizes.collect()),
        format!("|---|{}\n", "---|".repeat(columns.len())),
    ];

    for group in groups(columns) {
        let decimals = group.decimals;
        let cell =
            |value: &Option<f64>| value.map_or("–".to_owned(), |it| format!("{it:.decimals$}"));
        lines.push(line(group.name, group.values.iter().map(cell).collect()));
    }
    lines.concat()
}

fn svg(columns: &[Column]) -> String {
    let titles = columns.iter().map(|it| it.crowd.members.to_string());
    let chart = Chart {
        title: "Members",
        left: 230.0,
        series: titles.zip(COLOURS.into_iter().cycle()).collect(),
        groups: groups(columns),
    };
    chart.svg()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cost_has_a_row_and_its_own_scale() {
        let column = |members, values: &[f64]| {
            let mut column = Column {
                crowd: Crowd {
                    members,
                    revoked: 0,
                },
                costs: vec![],
            };
            for (name, value) in ["start, s", "RSS, MB"].into_iter().zip(values) {
                column.add(name, *value, 1);
            }
            column
        };
        let columns = [column(10, &[1.0, 20.0]), column(40, &[4.0])];

        let expected = "| members + revoked | 10 + 0 | 40 + 0 |\n|---|---|---|\n\
            | start, s | 1.0 | 4.0 |\n| RSS, MB | 20.0 | – |\n";
        assert_eq!(table(&columns), expected);
        let picture = svg(&columns);
        assert_eq!(picture.matches("width='480.0'").count(), 2, "{picture}");
        assert_eq!(picture.matches("width='120.0'").count(), 1, "{picture}");
    }
}
