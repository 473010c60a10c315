//! Adapts the commands in a message to the selected network. Most messages come from code that does
//! not know the command line. On a machine in two networks, a bare `hopmesh leave` would leave the
//! wrong one.

/// Replaces `hopmesh` with `program` in each command between backquotes, unless that command
/// selects a network itself.
#[must_use]
pub fn adapt(message: &str, program: &str) -> String {
    let adapt_part = |(index, part): (usize, &str)| {
        let is_quoted = index % 2 == 1;
        let is_bare = !part.contains("--network") && !part.contains("--state-dir");
        let is_ours = part.trim_start_matches("sudo ").starts_with("hopmesh ");
        if is_quoted && is_bare && is_ours {
            part.replacen("hopmesh", program, 1)
        } else {
            part.to_owned()
        }
    };
    message
        .split('`')
        .enumerate()
        .map(adapt_part)
        .collect::<Vec<_>>()
        .join("`")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_bare_commands_get_the_network() {
        let adapted = |message| adapt(message, "hopmesh --network lab");
        assert_eq!(
            adapted("run `hopmesh leave`, then `sudo hopmesh join`"),
            "run `hopmesh --network lab leave`, then `sudo hopmesh --network lab join`"
        );
        for unchanged in [
            "hopmesh needs `nft`",
            "`hopmesh up --network NAME`",
            "`systemctl start hopmesh@lab`",
        ] {
            assert_eq!(adapted(unchanged), unchanged);
        }
    }
}
