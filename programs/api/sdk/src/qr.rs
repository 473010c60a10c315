//! Renders QR codes for machines with a camera: in half-block characters, or as modules for the web
//! page.

use qrcode::render::unicode::Dense1x2;
use qrcode::{EcLevel, QrCode};

use crate::{Line, Screen, Tone};

/// The lines of the QR code, each after `prefix`. Empty if `text` is too long.
///
/// Many scanners read no inverted code, so it has its own colours. A screen without colours needs a
/// dark background.
///
/// Invites are not case-sensitive, and capital letters make the code a third smaller.
#[must_use]
pub fn lines(text: &str, prefix: &str, screen: Screen) -> Vec<Line> {
    exact_lines(&text.to_ascii_uppercase(), prefix, screen)
}

/// Like [`lines`], for case-sensitive text.
#[must_use]
pub fn exact_lines(text: &str, prefix: &str, screen: Screen) -> Vec<Line> {
    let Ok(code) = QrCode::with_error_correction_level(text, EcLevel::L) else {
        return Vec::new();
    };
    let image = code
        .render()
        .dark_color(Dense1x2::Light)
        .light_color(Dense1x2::Dark)
        .build();
    let line = |row| {
        let mut line = Line::from(prefix);
        line.push(screen, Tone::Picture, row);
        line
    };
    image.lines().map(line).collect()
}

/// The rows of the QR code and its quiet zone, with `#` for each dark module. Empty if `text` is
/// too long.
#[must_use]
pub fn modules(text: &str) -> Vec<String> {
    let Ok(code) = QrCode::with_error_correction_level(text, EcLevel::L) else {
        return Vec::new();
    };
    code.render()
        .dark_color('#')
        .light_color(' ')
        .build()
        .lines()
        .map(str::to_owned)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_is_square_and_fits_a_terminal() {
        let invite = format!("hopmesh1{}", "abcdefghijklmnopqrstuvwxyz234567".repeat(8));
        let lines = lines(&invite, "", Screen::default());
        let lines: Vec<String> = lines.iter().map(Line::to_string).collect();
        let width = lines[0].chars().count();
        assert!(
            width <= 80,
            "the code must fit 80 columns, but needs {width}"
        );
        assert_eq!(lines.len(), width.div_ceil(2));
        assert!(lines.iter().all(|line| line.chars().count() == width));
        assert!(
            lines[0].chars().all(|c| c == '█'),
            "the quiet zone is light: {}",
            lines[0]
        );
        assert!(
            lines
                .iter()
                .any(|line| line.contains('▀') && line.contains(' '))
        );
    }

    #[test]
    fn oversized_text_yields_no_qr_code() {
        assert!(lines(&"x".repeat(8000), "", Screen::default()).is_empty());
    }

    #[test]
    fn a_code_does_not_depend_on_the_colours_of_the_terminal() {
        let terminal = Screen {
            has_colour: true,
            ..Screen::default()
        };
        let plain = lines("a", "", Screen::default());
        let white_on_black = |row| format!("# \x1b[38;5;231m\x1b[48;5;16m{row}\x1b[0m");
        let coloured = lines("a", "# ", terminal);
        assert_eq!(
            Vec::from_iter(coloured.iter().map(Line::to_string)),
            Vec::from_iter(plain.iter().map(white_on_black))
        );
    }
}
