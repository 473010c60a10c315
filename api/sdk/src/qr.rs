//! Renders QR codes for machines with a camera: in half-block characters, or as modules for the web
//! page.

use qrcode::render::unicode::Dense1x2;
use qrcode::{EcLevel, QrCode};

/// The lines of the QR code, for light text on a dark terminal. Empty if `text` is too long.
///
/// Invites are not case-sensitive, and capital letters make the code a third smaller.
#[must_use]
pub fn lines(text: &str) -> Vec<String> {
    exact_lines(&text.to_ascii_uppercase())
}

/// Like [`lines`], for case-sensitive text.
#[must_use]
pub fn exact_lines(text: &str) -> Vec<String> {
    let Ok(code) = QrCode::with_error_correction_level(text, EcLevel::L) else {
        return Vec::new();
    };
    let image = code
        .render()
        .dark_color(Dense1x2::Light)
        .light_color(Dense1x2::Dark)
        .build();
    image.lines().map(str::to_owned).collect()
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
        let lines = lines(&format!(
            "hopmesh1{}",
            "abcdefghijklmnopqrstuvwxyz234567".repeat(8)
        ));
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
        assert!(lines(&"x".repeat(8000)).is_empty());
    }
}
