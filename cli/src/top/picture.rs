//! Draws a [`Model`] on a terminal of any size. Apart from text, only bold and dim styles carry meaning, so it works
//! with any colour scheme.

use ratatui::Frame;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Modifier, Style};
use ratatui::text::Line;
use ratatui::widgets::{Cell, Paragraph, Row as TableRow, Table};

use super::model::{Column, Model, Rates, Row};
use crate::text;

/// A column, its heading, and its minimum width in characters.
type ColumnLayout = (Column, &'static str, u16);

/// The columns by priority.
const COLUMNS: [ColumnLayout; 8] = [
    (Column::Name, "NAME", 10),
    (Column::Path, "PATH", 12),
    (Column::BytesIn, "IN/s", 8),
    (Column::BytesOut, "OUT/s", 8),
    (Column::RoundTrip, "RTT", 7),
    (Column::Loss, "LOSS", 6),
    (Column::PacketsIn, "PKT IN", 7),
    (Column::PacketsOut, "PKT OUT", 8),
];
/// Minimum terminal height for showing more than the list.
const FULL_LAYOUT_HEIGHT_MIN: u16 = 8;
const KEYS: &str = "q quit   ← → sort column   r reverse order   ↑ ↓ scroll";

/// Draws the complete screen.
pub(super) fn draw(frame: &mut Frame<'_>, model: &Model) {
    let area = frame.area();
    if area.height < FULL_LAYOUT_HEIGHT_MIN {
        return draw_list(frame, model, area);
    }
    let above = above(model);
    let heights = [
        Constraint::Length(u16::try_from(above.len()).unwrap_or(u16::MAX)),
        Constraint::Fill(1),
        Constraint::Length(1),
    ];
    let [top, middle, bottom] = Layout::vertical(heights).areas(area);
    frame.render_widget(Paragraph::new(above), top);
    draw_list(frame, model, middle);
    frame.render_widget(Line::from(KEYS).style(Modifier::DIM), bottom);
}

/// The lines above the list: errors and problems, this node, and the total traffic.
fn above(model: &Model) -> Vec<Line<'_>> {
    let mut lines = vec![];
    if let Some(error) = &model.error {
        lines.push(Line::from(format!("! {error}")).style(Modifier::BOLD));
    } else if let Some(problem) = model.problems.first() {
        let more = match model.problems.len() {
            1 => String::new(),
            all => format!("(1 of {all}) "),
        };
        lines.push(Line::from(format!("! {more}{problem}")).style(Modifier::BOLD));
    }
    lines.push(Line::from(model.headline.as_deref().unwrap_or("connecting to the daemon …")));
    lines.push(Line::from(model.total().map_or_else(String::new, totals)));
    lines.push(Line::default());
    lines
}

fn totals(rates: Rates) -> String {
    format!(
        "in {}/s, {} packets/s   out {}/s, {} packets/s",
        bytes(rates.bytes_in),
        count(rates.packets_in),
        bytes(rates.bytes_out),
        count(rates.packets_out)
    )
}

fn draw_list(frame: &mut Frame<'_>, model: &Model, area: Rect) {
    let columns = columns(area.width);
    let heading = |&(column, heading, _): &ColumnLayout| {
        let is_sorted = column == model.sort;
        let arrow = match (is_sorted, model.is_descending) {
            (false, _) => "",
            (true, false) => "▲",
            (true, true) => "▼",
        };
        let style = if is_sorted { Modifier::BOLD | Modifier::UNDERLINED } else { Modifier::BOLD };
        cell(column, format!("{heading}{arrow}")).style(style)
    };
    let header = TableRow::new(columns.iter().map(heading));
    let rows = model.rows.iter().skip(model.offset).take(area.height.into()).map(|row| {
        let style = if row.is_reached { Style::new() } else { Style::new().add_modifier(Modifier::DIM) };
        TableRow::new(columns.iter().map(|&(column, ..)| cell(column, shown(column, row)))).style(style)
    });
    let widths = columns.iter().map(|&(column, _, width)| {
        if column == Column::Path || columns.len() == 1 {
            Constraint::Fill(1)
        } else {
            Constraint::Length(width)
        }
    });
    frame.render_widget(Table::new(rows, widths).header(header).column_spacing(1), area);
}

/// The columns that fit, from left to right.
fn columns(room: u16) -> Vec<ColumnLayout> {
    let mut left = room;
    let mut columns = vec![];
    for column @ (.., width) in COLUMNS {
        let needed = width + u16::from(!columns.is_empty());
        // The first column is always shown, even if names are cut off.
        if needed > left && !columns.is_empty() {
            break;
        }
        left = left.saturating_sub(needed);
        columns.push(column);
    }
    columns.sort();
    columns
}

/// Aligns text to the left and numbers to the right.
fn cell(column: Column, text: String) -> Cell<'static> {
    if column.is_figure() { Cell::from(Line::from(text).right_aligned()) } else { Cell::from(text) }
}

fn shown(column: Column, row: &Row) -> String {
    text::cell(match column {
        Column::Name => Some(row.name.clone()),
        Column::Path => Some(row.path.clone()),
        Column::RoundTrip => row.round_trip_ms.map(text::milliseconds),
        Column::Loss => row.loss_per_mille.map(text::per_mille),
        Column::BytesIn => row.rates.map(|rates| bytes(rates.bytes_in)),
        Column::BytesOut => row.rates.map(|rates| bytes(rates.bytes_out)),
        Column::PacketsIn => row.rates.map(|rates| count(rates.packets_in)),
        Column::PacketsOut => row.rates.map(|rates| count(rates.packets_out)),
    })
}

fn bytes(rate: f64) -> String {
    text::bytes(rate.round() as u64)
}

/// Formats a packet rate with at most six characters: 812, 12.4k, 1.2M.
fn count(rate: f64) -> String {
    match rate {
        rate if rate < 999.5 => format!("{rate:.0}"),
        rate if rate < 999_950.0 => format!("{:.1}k", rate / 1e3),
        rate => format!("{:.1}M", rate / 1e6),
    }
}
