//! Rewrites the advice in messages for Windows. The other crates write it for Unix.

/// Phrases and their replacements, in the order in which they are applied.
const PHRASES: [(&str, &str); 14] = [
    ("use sudo, or join the group hopmesh", "use sudo"),
    ("; sudo removes it unless you use `sudo -E`", ""),
    ("with sudo", "as an administrator"),
    ("use sudo", "run it as an administrator"),
    ("needs sudo", "needs an administrator"),
    ("who runs sudo", "who runs it"),
    ("  sudo ", "  "),
    ("without root", "without an administrator"),
    ("only root", "only an administrator"),
    ("`chown`", "`icacls /setowner`"),
    ("run `chmod 700 ", "remove their access with `icacls "),
    ("run `chmod 600 ", "remove their access with `icacls "),
    ("; check `dmesg` for the reason", ""),
    ("XDG_STATE_HOME", "LOCALAPPDATA"),
];

/// An error or a help text, with the commands of this system.
#[must_use]
pub fn adapt(text: &str) -> String {
    if cfg!(windows) { for_windows(text) } else { text.to_owned() }
}

fn for_windows(text: &str) -> String {
    let text = PHRASES.iter().fold(text.to_owned(), |text, (phrase, ours)| text.replace(phrase, ours));
    let mut parts = text.split("`sudo ");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| format!("{text}`{}", part.replacen('`', "` as an administrator", 1)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn windows_has_administrators_instead_of_sudo() {
        for (unix, windows) in [
            ("use sudo, or join the group hopmesh", "run it as an administrator"),
            (
                "run hopmesh with sudo, or add --userspace",
                "run hopmesh as an administrator, or add --userspace",
            ),
            ("`sudo hopmesh up`, or `hopmesh ip`", "`hopmesh up` as an administrator, or `hopmesh ip`"),
        ] {
            assert_eq!(for_windows(unix), windows);
        }
    }
}
