//! Fuzzes text that users enter: invites, names and the configuration.

use wire::{Invite, Name};

pub(crate) fn invite(bytes: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return false;
    };
    let Ok(invite) = text.parse::<Invite>() else {
        return false;
    };
    let line = invite.to_string();
    assert!(
        !line.contains(|c: char| !c.is_ascii_alphanumeric()),
        "an invite must be one word"
    );
    let letters = |text: &str| {
        text.chars()
            .filter(char::is_ascii_alphanumeric)
            .collect::<String>()
            .to_ascii_lowercase()
    };
    // Endpoints of unknown forms are not printed again.
    let bare = Invite {
        endpoints: vec![],
        ..invite.clone()
    }
    .to_string();
    assert!(
        letters(text).contains(&bare),
        "the pasted text must contain the invite"
    );
    assert_eq!(line.parse(), Ok(invite));
    true
}

pub(crate) fn name(bytes: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return false;
    };
    let Ok(name) = text.parse::<Name>() else {
        return false;
    };
    assert_eq!(name.as_str(), text.to_ascii_lowercase());
    assert!(
        name.as_str()
            .bytes()
            .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
    );
    let numbered = name.numbered(u32::MAX);
    assert_eq!(
        numbered.as_str().parse(),
        Ok(numbered),
        "a numbered name is a name"
    );
    true
}

pub(crate) fn configuration(bytes: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return false;
    };
    // The environment can hold the URL of a proxy without any TOML around it.
    if let Ok(proxy) = text.parse::<config::ProxyUrl>() {
        assert!(
            !proxy.server.to_string().contains('@'),
            "the printed part must not contain the password"
        );
    }
    for name in ["HOPMESH_INBOUND_ALLOW", "HOPMESH_SERVICE"] {
        let _may_be_invalid =
            config::parse_with_variables("", &[(name.to_owned(), text.to_owned())]);
    }
    match config::parse(text) {
        Ok(settings) => {
            // The comment is only appended. In front of the text, it could displace a byte order
            // mark, which is valid only at the very start.
            assert_eq!(
                config::parse(&format!("{text}\n# a comment\n")),
                Ok(settings),
                "comments change nothing"
            );
            true
        }
        Err(error) => {
            let message = error.to_string();
            assert!(
                !message.contains(char::is_control),
                "the message must not contain control characters: {message:?}"
            );
            let line = message
                .strip_prefix("line ")
                .and_then(|rest| rest.split_once(':'));
            let line: usize = line
                .and_then(|(line, _)| line.parse().ok())
                .expect("every error names a line");
            assert!((1..=text.split('\n').count()).contains(&line), "{message}");
            false
        }
    }
}
