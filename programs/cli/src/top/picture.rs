//! Draws a [`Model`] on a terminal of any size. Apart from text, only bold and dim styles carry
//! meaning, so it works with any colour scheme.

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
const COLUMNS: [ColumnLayout; 9] = [
    (Column::Name, "NAME", 10),
    (Column::Path, "PATH", 12),
    (Column::BytesIn, "IN/s", 8),
    (Column::BytesOut, "OUT/s", 8),
    (Column::RoundTrip, "RTT", 7),
    (Column::Loss, "LOSS", 6),
    (Column::Repairs, "REPAIR/s", 9),
    (Column::PacketsIn, "PKT IN", 7),
    (Column::PacketsOut, "PKT OUT", 8),
];
/// Longer names are abbreviated, so that they do not displace the rates.
const NAME_WIDTH_MAX: u16 = 24;
/// A path may displace the last columns up to this width: that of `direct` with any IPv4 address
/// and port.
const PATH_WIDTH_CLAIMED_MAX: u16 = 28;
/// Minimum terminal height for showing more than the list.
const FULL_LAYOUT_HEIGHT_MIN: u16 = 8;
const KEYS: &str = "q quit   ← → sort column   r reverse order   ↑ ↓ scroll";

/// Draws the complete screen.
pub(super) fn draw(frame: &mut Frame<'_>, model: &Model) {
    let area = frame.area();
    if area.height < FULL_LAYOUT_HEIGHT_MIN {
        return draw_list(frame, model, area);
    }
    let above = above(model, area.width.into());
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
fn above(model: &Model, width: usize) -> Vec<Line<'static>> {
    let line = |text: &str| Line::from(text::abbreviate(text, width));
    let mut lines = vec![];
    if let Some(error) = &model.error {
        lines.push(line(&format!("! {error}")).style(Modifier::BOLD));
    } else if let Some(problem) = model.problems.first() {
        let more = match model.problems.len() {
            1 => String::new(),
            all => format!("(1 of {all}) "),
        };
        lines.push(line(&format!("! {more}{problem}")).style(Modifier::BOLD));
    }
    lines.push(line(
        model
            .headline
            .as_deref()
            .unwrap_or("connecting to the daemon …"),
    ));
    lines.push(line(&model.total().map_or_else(String::new, totals)));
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
    let columns = columns(model, area.width);
    let heading = |&(column, heading, _): &ColumnLayout| {
        let is_sorted = column == model.sort;
        let arrow = match (is_sorted, model.is_descending) {
            (false, _) => "",
            (true, false) => "▲",
            (true, true) => "▼",
        };
        let style = if is_sorted {
            Modifier::BOLD | Modifier::UNDERLINED
        } else {
            Modifier::BOLD
        };
        cell(column, format!("{heading}{arrow}")).style(style)
    };
    let header = TableRow::new(columns.iter().map(heading));

    let rows = model
        .rows
        .iter()
        .skip(model.offset)
        .take(area.height.into())
        .map(|row| {
            let style = if row.is_reached {
                Style::new()
            } else {
                Style::new().add_modifier(Modifier::DIM)
            };
            let fitted = |&(column, _, width): &ColumnLayout| {
                cell(column, text::abbreviate(&shown(column, row), width.into()))
            };
            TableRow::new(columns.iter().map(fitted)).style(style)
        });

    let widths = columns.iter().map(|&(.., width)| Constraint::Length(width));
    frame.render_widget(
        Table::new(rows, widths).header(header).column_spacing(1),
        area,
    );
}

/// The columns that fit, from left to right, with their final widths. The path gets the room that
/// is left.
fn columns(model: &Model, room: u16) -> Vec<ColumnLayout> {
    let mut left = room;
    let mut columns = vec![];
    let mut by_priority = COLUMNS;
    // The column by which the list is sorted must not be the one that is left out.
    by_priority.sort_by_key(|&(column, ..)| column.is_figure() && column != model.sort);

    for (column, heading, width_min) in by_priority {
        let available = left.saturating_sub(u16::from(!columns.is_empty()));
        // The first column is always shown, even if names are abbreviated.
        if width_min > available && !columns.is_empty() {
            break;
        }
        let width = claimed_width(model, column).max(width_min).min(available);
        left = available - width;
        columns.push((column, heading, width));
    }

    if let Some((.., width)) = columns
        .iter_mut()
        .find(|(column, ..)| *column == Column::Path)
    {
        *width += left;
    }
    columns.sort();
    columns
}

/// The width that the texts of a column need. Figures claim nothing, so that the columns do not
/// move every second.
fn claimed_width(model: &Model, column: Column) -> u16 {
    if column.is_figure() {
        return 0;
    }
    let width_max = if column == Column::Name {
        NAME_WIDTH_MAX
    } else {
        PATH_WIDTH_CLAIMED_MAX
    };
    let widest = model
        .rows
        .iter()
        .map(|row| text::width(&shown(column, row)))
        .max()
        .unwrap_or(0);
    u16::try_from(widest).unwrap_or(u16::MAX).min(width_max)
}

/// Aligns text to the left and numbers to the right.
fn cell(column: Column, text: String) -> Cell<'static> {
    if column.is_figure() {
        Cell::from(Line::from(text).right_aligned())
    } else {
        Cell::from(text)
    }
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
        Column::Repairs => row.rates.map(|rates| count(rates.repairs)),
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
