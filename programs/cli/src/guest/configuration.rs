//! The configuration of a guest in the format of wg-quick(8), which the WireGuard apps also read.

use std::net::IpAddr;

use data_encoding::BASE64;
use ipnet::IpNet;
use zeroize::Zeroizing;

/// Interval between keepalive packets of an idle guest, in seconds, so that its NAT keeps the
/// mapping. The WireGuard documentation recommends this value.
const KEEPALIVE_S: u32 = 25;

/// The data for the configuration of a guest.
pub(crate) struct Configuration<'a> {
    pub(crate) reply: &'a api::AddGuestReply,
    /// The guest's secret key, if we created it.
    pub(crate) secret: Option<&'a [u8; 32]>,
}

impl Configuration<'_> {
    /// Whether the configuration works as it is, and so deserves a QR code.
    pub(crate) fn is_complete(&self) -> bool {
        let mut warnings = self.reply.warning_details.iter();
        let is_blocked = warnings.any(|warning| warning.code == "guest-blocked");
        self.secret.is_some() && !self.reply.endpoints.is_empty() && !is_blocked
    }

    /// Notes for the user, the most important one last.
    pub(crate) fn remarks(&self) -> Vec<String> {
        let name = self
            .reply
            .guest
            .as_ref()
            .map_or("", |guest| guest.name.as_str());

        let mut remarks = vec![];
        let mut others = self.reply.endpoints.get(1..).unwrap_or_default().to_vec();
        others.retain(|other| Some(other) != self.reply.home_endpoint.as_ref());
        if !others.is_empty() {
            remarks.push(format!(
                "Other addresses that may work as Endpoint: {}",
                others.join(" ")
            ));
        }
        if self.secret.is_some() {
            remarks.push(format!(
                "This is the only copy of {name}'s private key. It is not shown again."
            ));
        }
        remarks.extend(self.dns_remark());
        let warning = self.reply.warning.iter();
        remarks.extend(warning.map(|warning| format!("! {warning}")));
        remarks
    }

    /// The apps send every query to the servers of the configuration, not only those for its domain.
    pub(crate) fn dns_remark(&self) -> Option<String> {
        let host = &self.reply.guest.as_ref()?.host;
        let otherwise = match self.fallback_dns() {
            Some(server) => format!("If {host} does not answer, it asks {server}. If neither does"),
            None => format!("If {host} does not answer"),
        };
        (!self.reply.dns.is_empty()).then(|| {
            format!(
                "While the tunnel is on, the device asks {host} for all names. {otherwise}, the \
                 internet seems to be gone: switch the tunnel off."
            )
        })
    }

    /// A server behind the tunnel would fail with it.
    fn fallback_dns(&self) -> Option<&str> {
        let server = self.reply.fallback_dns.as_deref()?;
        let address: IpAddr = server.parse().ok()?;
        let contains =
            |prefix: &String| prefix.parse().is_ok_and(|it: IpNet| it.contains(&address));
        (!self.reply.allowed_ips.iter().any(contains)).then_some(server)
    }

    /// Explains [`Self::home_text`].
    pub(crate) fn home_remark(&self) -> Option<String> {
        let endpoint = self.reply.home_endpoint.as_ref()?;
        Some(format!(
            "The first endpoint may not work at home, because that needs a router with NAT \
             loopback. For home, add a second tunnel, with the Endpoint {endpoint}."
        ))
    }

    /// The text of the configuration.
    pub(crate) fn text(&self) -> Zeroizing<String> {
        self.text_with(self.reply.endpoints.first())
    }

    /// The text of a second configuration, for the host's local network, if the guest needs one.
    pub(crate) fn home_text(&self) -> Option<Zeroizing<String>> {
        let endpoint = self.reply.home_endpoint.as_ref()?;
        Some(self.text_with(Some(endpoint)))
    }

    /// Our own daemon provides or parses all values, so no other node can inject lines.
    fn text_with(&self, endpoint: Option<&String>) -> Zeroizing<String> {
        let api::AddGuestReply {
            guest,
            host_public_key,
            allowed_ips,
            dns,
            domain,
            mtu,
            ..
        } = self.reply;
        let addresses = guest
            .iter()
            .flat_map(|guest| &guest.addresses)
            .map(|address| host_prefix(address));
        let secret = self
            .secret
            .map(|secret| Zeroizing::new(BASE64.encode(secret)));

        // Room is reserved up front: growing would leave a copy of the key in freed memory.
        let mut text = Zeroizing::new(String::with_capacity(1024));
        let mut line = |key: &str, value: &str| {
            [key, " = ", value, "\n"]
                .iter()
                .for_each(|part| text.push_str(part));
        };

        match &secret {
            Some(secret) => line("[Interface]\nPrivateKey", secret),
            None => line("[Interface]\n# PrivateKey", "the private key of this guest"),
        }
        line("Address", &addresses.collect::<Vec<_>>().join(", "));
        if let Some(first) = dns.first() {
            let mut all: Vec<&str> = match self.fallback_dns() {
                // Each further address of the host would delay the fallback by a timeout.
                Some(fallback) => vec![first, fallback],
                None => dns.iter().map(String::as_str).collect(),
            };
            all.push(domain);
            line("DNS", &all.join(", "));
        }
        line("MTU", &mtu.to_string());

        line("\n[Peer]\nPublicKey", &BASE64.encode(host_public_key));
        match endpoint {
            Some(endpoint) => line("Endpoint", endpoint),
            None => line(
                "# Endpoint",
                "the public address of this machine, as ADDRESS:PORT",
            ),
        }
        line("AllowedIPs", &allowed_ips.join(", "));
        line("PersistentKeepalive", &KEEPALIVE_S.to_string());
        text
    }
}

/// Converts an address to a prefix that contains only this address.
fn host_prefix(address: &str) -> String {
    match address.parse() {
        Ok(IpAddr::V4(address)) => format!("{address}/32"),
        Ok(IpAddr::V6(address)) => format!("{address}/128"),
        Err(_) => address.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply() -> api::AddGuestReply {
        api::AddGuestReply {
            guest: Some(api::Guest {
                name: "phone".to_owned(),
                addresses: vec!["10.7.255.224".to_owned(), "fd00::9".to_owned()],
                ..api::Guest::default()
            }),
            host_public_key: vec![7; 32],
            endpoints: vec!["198.51.100.1:41820".to_owned(), "10.0.0.2:41820".to_owned()],
            allowed_ips: vec!["10.7.0.0/16".to_owned(), "fd00::/48".to_owned()],
            dns: vec!["10.7.0.1".to_owned()],
            domain: "home.internal".to_owned(),
            mtu: 1280,
            warning: Some("No peer has reached this machine.".to_owned()),
            ..<_>::default()
        }
    }

    #[test]
    fn the_configuration_has_the_format_of_wg_quick() {
        let reply = reply();
        let secret = [3; 32];
        let configuration = Configuration {
            reply: &reply,
            secret: Some(&secret),
        };
        assert!(configuration.is_complete());
        let expected = "[Interface]\n\
            PrivateKey = AwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwM=\n\
            Address = 10.7.255.224/32, fd00::9/128\n\
            DNS = 10.7.0.1, home.internal\n\
            MTU = 1280\n\
            \n\
            [Peer]\n\
            PublicKey = BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc=\n\
            Endpoint = 198.51.100.1:41820\n\
            AllowedIPs = 10.7.0.0/16, fd00::/48\n\
            PersistentKeepalive = 25\n";
        assert_eq!(*configuration.text(), expected);
        let remarks = configuration.remarks();
        assert!(remarks[0].ends_with("10.0.0.2:41820"), "{remarks:?}");
        assert!(remarks[2].contains("switch the tunnel off"), "{remarks:?}");
        assert!(remarks[3].contains("No peer has reached"), "{remarks:?}");
    }

    #[test]
    fn only_a_server_outside_the_tunnel_is_a_fallback() {
        for (server, line) in [
            ("192.168.1.1", "DNS = 10.7.0.1, 192.168.1.1, home.internal"),
            ("10.7.0.9", "DNS = 10.7.0.1, home.internal"),
        ] {
            let reply = &api::AddGuestReply {
                fallback_dns: Some(server.to_owned()),
                ..reply()
            };
            let secret = None;
            let text = Configuration { reply, secret }.text();
            assert!(text.lines().any(|it| it == line), "{}", *text);
        }
    }

    #[test]
    fn unknown_values_become_comments_for_the_user() {
        let reply = api::AddGuestReply {
            endpoints: vec![],
            dns: vec![],
            warning: None,
            ..reply()
        };
        let configuration = Configuration {
            reply: &reply,
            secret: None,
        };
        assert!(!configuration.is_complete() && configuration.remarks().is_empty());
        let text = configuration.text();
        assert!(
            text.contains("\n# PrivateKey = ")
                && text.contains("\n# Endpoint = ")
                && !text.contains("DNS")
        );
    }
}
