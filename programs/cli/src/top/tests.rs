//! Tests of the exact screen that `top` draws.

use std::time::{Duration, Instant};

use api::{PeerState, StatusReply};
use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use ratatui::Terminal;
use ratatui::backend::TestBackend;

use super::model::{KeyAction, Model};
use super::picture::draw;
use crate::tests::screens::assert_snapshot;
use crate::tests::status;
use platform::clock;

const SECOND: Duration = Duration::from_secs(1);

/// The lines of a screen of this size, without trailing blanks.
fn picture(model: &Model, width: u16, height: u16) -> Vec<String> {
    let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
    terminal.draw(|frame| draw(frame, model)).unwrap();
    let buffer = terminal.backend().buffer();
    let line = |y| {
        (0..width)
            .map(|x| buffer[(x, y)].symbol())
            .collect::<String>()
            .trim_end()
            .to_owned()
    };
    (0..height).map(line).collect()
}

/// The status from the other tests, and another one two seconds later.
fn two_looks() -> [StatusReply; 2] {
    let before = status();
    let mut after = before.clone();
    let b = &mut after.peers[1];
    b.rx_bytes += 2_500_000;
    b.tx_bytes += 30_000;
    b.rx_packets += 25_000;
    b.tx_packets += 400;
    let via = api::Path {
        kind: api::PathKind::Via.into(),
        hops: vec!["b".to_owned()],
        ..api::Path::default()
    };
    after.peers[0].path = Some(api::Path {
        rtt_ms: Some(12.44),
        ..via
    });
    after.peers[0].set_state(PeerState::Connected);
    [before, after]
}

fn shown() -> (Model, Instant) {
    let mut model = Model::default();
    let begin = clock::now();
    let [before, after] = two_looks();
    model.handle_answer(Ok(before), begin);
    model.handle_answer(Ok(after), begin + 2 * SECOND);
    (model, begin + 2 * SECOND)
}

fn press(model: &mut Model, code: KeyCode) -> KeyAction {
    model.handle_key(KeyEvent::new(code, KeyModifiers::NONE))
}

fn names(model: &Model) -> Vec<&str> {
    model.rows.iter().map(|row| row.name.as_str()).collect()
}

#[test]
fn renders_an_80_by_24_screen() {
    let (model, _) = shown();
    assert_snapshot("top", &(picture(&model, 80, 24).join("\n") + "\n"));
}

#[test]
fn narrow_screens_show_only_the_most_important_columns() {
    let (model, _) = shown();
    for (width, last) in [
        (120, "REPAIR/s"),
        (80, "REPAIR/s"),
        (60, "OUT/s"),
        (23, "PATH"),
        (9, "NAME▲"),
    ] {
        let lines = picture(&model, width, 24);
        assert!(lines[4].ends_with(last), "{width}: {lines:#?}");
    }
    for (width, height) in [(1, 1), (3, 2), (1, 40), (500, 1)] {
        picture(&model, width, height);
    }
}

#[test]
fn an_address_is_shown_completely_or_not_at_all() {
    for remote in ["203.0.113.5:55601", "[2001:db8:8a2e:370:7334:1:2:3]:55601"] {
        let mut reply = status();
        reply.peers[1].path.as_mut().unwrap().remote = Some(remote.to_owned());
        let mut model = Model::default();
        model.handle_answer(Ok(reply), clock::now());
        for width in 23..140 {
            let line = &picture(&model, width, 4)[1];
            assert!(
                line.contains(remote) || line.contains("direct …"),
                "{width}: {line}"
            );
        }
    }
}

#[test]
fn shows_a_notice_before_the_first_reply_and_while_the_daemon_is_down() {
    let mut model = Model::default();
    assert_eq!(picture(&model, 40, 10)[0], "connecting to the daemon …");
    let (full, now) = shown();
    assert!(full.rows[0].rates.is_some());
    model = full;
    model.handle_answer(
        Err("the daemon of network home\x1b[2J is not running".to_owned()),
        now + SECOND,
    );
    let lines = picture(&model, 80, 24);
    assert_eq!(lines[0], "! the daemon of network home[2J is not running");
    assert!(
        lines[5].contains("  0.8 ms  1.5 %        -        -"),
        "{lines:#?}"
    );
    // A restarted daemon counts from zero, so there are no rates until its second response.
    model.handle_answer(Ok(status()), now + 2 * SECOND);
    assert!(model.error.is_none() && model.rows.iter().all(|row| row.rates.is_none()));
}

#[test]
fn decreasing_counters_and_simultaneous_samples_give_no_rate() {
    let [before, after] = two_looks();
    let mut model = Model::default();
    let now = clock::now();
    model.handle_answer(Ok(after.clone()), now);
    model.handle_answer(Ok(before), now + SECOND);
    assert_eq!(
        model
            .rows
            .iter()
            .map(|row| row.rates.is_some())
            .collect::<Vec<_>>(),
        [false, true, true]
    );
    model.handle_answer(Ok(after), now + SECOND);
    assert!(model.rows.iter().all(|row| row.rates.is_none()));
}

#[test]
fn left_and_right_select_the_sort_column_and_r_reverses_it() {
    let (mut model, _) = shown();
    assert_eq!(names(&model), ["b", "c", "d"]);
    press(&mut model, KeyCode::Char('r'));
    assert_eq!(names(&model), ["d", "c", "b"]);
    press(&mut model, KeyCode::Right);
    assert_eq!(
        (names(&model), model.is_descending),
        (vec!["b", "c", "d"], false),
        "unreachable peers must come last"
    );
    press(&mut model, KeyCode::Right);
    assert_eq!(
        (names(&model), model.is_descending),
        (vec!["c", "b", "d"], true),
        "the largest round trip must come first"
    );
    assert!(picture(&model, 80, 24)[4].contains("RTT▼"));
    for _ in 0..3 {
        press(&mut model, KeyCode::Left);
    }
    assert!(
        picture(&model, 80, 24)[4].ends_with("REPAIR/s▼"),
        "the column selection must wrap around"
    );
    assert_eq!(names(&model), ["b", "c", "d"]);
}

#[test]
fn scrolling_ends_at_the_last_peer() {
    let (mut model, now) = shown();
    let mut many = status();
    many.peers = (0..40)
        .map(|n| api::Peer {
            name: format!("p{n:02}"),
            id: n.to_string(),
            ..api::Peer::default()
        })
        .collect();
    model.handle_answer(Ok(many), now + SECOND);
    press(&mut model, KeyCode::PageDown);
    press(&mut model, KeyCode::Down);
    assert!(
        picture(&model, 80, 24)[5].starts_with("p11 "),
        "{:#?}",
        picture(&model, 80, 24)
    );
    press(&mut model, KeyCode::End);
    press(&mut model, KeyCode::Down);
    assert!(picture(&model, 80, 24)[5].starts_with("p39 "));
    press(&mut model, KeyCode::Home);
    press(&mut model, KeyCode::Up);
    assert!(picture(&model, 80, 24)[5].starts_with("p00 "));
}

#[test]
fn q_escape_and_control_c_quit_and_nothing_else_does() {
    let (mut model, _) = shown();
    for code in [KeyCode::Char('q'), KeyCode::Esc] {
        assert_eq!(press(&mut model, code), KeyAction::Quit);
    }
    assert_eq!(
        model.handle_key(KeyEvent::new(KeyCode::Char('c'), KeyModifiers::CONTROL)),
        KeyAction::Quit
    );
    for code in [
        KeyCode::Char('c'),
        KeyCode::Enter,
        KeyCode::F(1),
        KeyCode::Tab,
    ] {
        assert_eq!(press(&mut model, code), KeyAction::Stay);
    }
}
