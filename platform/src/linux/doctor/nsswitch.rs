//! Checks that the C library asks DNS servers for host names.

use std::fs;

use crate::outcome::Trouble;

/// The reason why programs on this machine ask no DNS server, if there is one.
#[must_use]
pub fn dns_obstacle() -> Option<Trouble> {
    judge(&hosts_line(&fs::read_to_string("/etc/nsswitch.conf").ok()?)?)
}

fn hosts_line(text: &str) -> Option<String> {
    let line = text.lines().find_map(|line| line.trim().strip_prefix("hosts:"))?;
    Some(line.split('#').next().unwrap_or_default().trim().to_owned())
}

fn judge(hosts_line: &str) -> Option<Trouble> {
    let asks_dns = hosts_line.split_whitespace().any(|source| matches!(source, "dns" | "resolve"));
    (!asks_dns).then(|| Trouble {
        reason: "/etc/nsswitch.conf does not use DNS for hosts".to_owned(),
        to_do: "add `dns` (or `resolve`, with systemd-resolved) to its `hosts:` line".to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hosts_line_is_found_without_its_comment() {
        let text = "passwd: files\n hosts:  files dns # as usual\n";
        assert_eq!(hosts_line(text).as_deref(), Some("files dns"));
        assert_eq!(hosts_line("passwd: files\n"), None);
    }

    #[test]
    fn a_hosts_line_without_dns_is_an_obstacle() {
        assert_eq!(judge("files resolve [!UNAVAIL=return] dns"), None);
        assert!(judge("files myhostname").unwrap().reason.contains("nsswitch"));
    }
}
