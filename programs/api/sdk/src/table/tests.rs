//! Tests of the layout of tables.

use super::*;

const ENDPOINT: &str = "direct [2001:db8:8a2e:370:7334:1:2:3]:41641";

fn text<const N: usize>(table: &Table<N>, screen: Screen) -> String {
    table
        .render(screen)
        .iter()
        .map(|line| format!("{line}\n"))
        .collect()
}

fn narrow(columns: usize) -> Screen {
    Screen {
        columns,
        ..Screen::default()
    }
}

fn peers(name: &str) -> Table<5> {
    let table = Table::with_headings(["NAME", "ADDRESS", "PATH", "RTT", "ID"]);
    let mut table = table.abbreviating(&["PATH"]).wide_only(&["ID"]);
    table.row(["nas", "10.7.0.2", "via b", "12.4 ms", "a0"].map(str::to_owned));
    table.row([name, "10.7.0.3", ENDPOINT, "0.8 ms", "b0"].map(str::to_owned));
    table
}

#[test]
fn columns_are_as_wide_as_their_widest_cell() {
    let mut table = Table::with_headings(["NAME", "PATH"]);
    table.row(["a\x1b".to_owned(), "direct".to_owned()]);
    table.row(["laptop".to_owned(), String::new()]);
    assert_eq!(
        text(&table, Screen::default()),
        "NAME    PATH\na       direct\nlaptop\n"
    );
    assert_eq!(text(&Table::<2>::new(), Screen::default()), "");
}

#[test]
fn widths_count_the_columns_of_a_terminal() {
    let mut table = Table::new();
    table.row(["größe", "1"].map(str::to_owned));
    table.row(["東京", "2"].map(str::to_owned));
    assert_eq!(text(&table, Screen::default()), "größe  1\n東京   2\n");
}

#[test]
fn an_abbreviated_cell_loses_whole_words() {
    let expected = "\
NAME    ADDRESS   PATH      RTT
nas     10.7.0.2  via b     12.4 ms
laptop  10.7.0.3  direct …  0.8 ms
";
    assert_eq!(text(&peers("laptop"), narrow(60)), expected);
    assert!(text(&peers("laptop"), narrow(80)).contains(ENDPOINT));
}

#[test]
fn a_note_names_the_columns_that_do_not_fit() {
    let expected = "NAME    ADDRESS\nnas     10.7.0.2\nlaptop  10.7.0.3\n(--wide adds PATH, RTT)\n";
    assert_eq!(text(&peers("laptop"), narrow(30)), expected);
}

#[test]
fn a_very_long_name_gets_its_own_line() {
    let name = "n".repeat(63);
    let expected = format!(
        "nas   10.7.0.2  {:43}  12.4 ms\n{name}\n      10.7.0.3  {ENDPOINT}  0.8 ms\n",
        "via b"
    );
    let shown = text(&peers(&name), narrow(80));
    assert!(shown.ends_with(&expected), "{shown}");
}

#[test]
fn the_last_column_wraps_and_keeps_commands_whole() {
    let mut table = Table::new();
    table.row(
        [
            "to do",
            "Forward a port on the router, then run `hopmesh why living-room-television`",
        ]
        .map(str::to_owned),
    );
    let expected = "\
to do  Forward a port on the router,
       then run
    `hopmesh why living-room-television`
";
    assert_eq!(text(&table, narrow(40)), expected);
}

#[test]
fn a_wide_table_has_one_complete_line_per_row() {
    let name = "n".repeat(63);
    let shown = text(
        &peers(&name),
        Screen {
            is_wide: true,
            ..narrow(20)
        },
    );
    assert_eq!(shown.lines().count(), 3);
    assert!(
        shown.ends_with(&format!("{name}  10.7.0.3  {ENDPOINT}  0.8 ms   b0\n")),
        "{shown}"
    );
}

#[test]
fn no_line_is_wider_than_the_screen_and_no_name_is_cut() {
    for length in 1..=63 {
        let name = "n".repeat(length);
        for columns in 0..120 {
            let shown = text(&peers(&name), narrow(columns));
            assert!(shown.contains(&name), "{shown}");
            let fits = shown.lines().all(|line| width(line) <= columns);
            assert!(
                fits || columns < length.max(20),
                "{columns} columns:\n{shown}"
            );
        }
    }
}

#[test]
fn colours_take_no_room() {
    let mut table = Table::with_headings(["STATE", "NAME"]);
    table.row(["up", "a"].map(str::to_owned));
    table.colour("STATE", Tone::Good);
    let shown = text(
        &table,
        Screen {
            has_colour: true,
            ..Screen::default()
        },
    );
    assert_eq!(
        shown,
        "\x1b[1mSTATE\x1b[0m  \x1b[1mNAME\x1b[0m\n\x1b[32mup\x1b[0m     a\n"
    );
}
