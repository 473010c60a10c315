//! HTTPS for an own domain, with the certificates that certbot and lego get from pebble.

use super::{Home, await_health, await_output};

/// Starts the ACME server. It skips the challenges, which concern only the clients.
const AUTHORITY: &str = r#"cd /srv
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=pebble \
    -addext subjectAltName=DNS:localhost -keyout pebble.key -out pebble.pem
echo '{"pebble": {"listenAddress": ":14000", "managementListenAddress": ":15000",
    "certificate": "/srv/pebble.pem", "privateKey": "/srv/pebble.key"}}' >pebble.json
systemd-run -E PEBBLE_VA_ALWAYS_VALID=1 -E PEBBLE_VA_NOSLEEP=1 -E PEBBLE_WFE_NONCEREJECT=0 \
    pebble -config /srv/pebble.json
curl -fsS --retry 30 --retry-connrefused --retry-delay 1 --cacert pebble.pem -o root.pem \
    https://localhost:15000/roots/0"#;
const CERTBOT: &str = "REQUESTS_CA_BUNDLE=/srv/pebble.pem certbot --non-interactive \
    --server https://localhost:14000/dir";
const LEGO: &str = "LEGO_CA_CERTIFICATES=/srv/pebble.pem lego --server https://localhost:14000/dir \
    --accept-tos --email ada@example.org --path /var/lib/lego --http --domains git.example.net";
/// The commands of docs/guide/https.md.
const LET_READ: &str = "chmod 755 /etc/letsencrypt/live /etc/letsencrypt/archive
    chgrp hopmesh /etc/letsencrypt/live/example.com/privkey.pem
    chmod g+r /etc/letsencrypt/live/example.com/privkey.pem";
const CONFIGURATION: &str = r#"mkdir -p /etc/hopmesh; cat >/etc/hopmesh/home.toml <<END
[https]
certificates = ["/etc/letsencrypt/live/example.com/fullchain.pem", "/var/lib/lego/certificates/git.example.net.crt"]
END
hopmesh reload"#;

#[test]
fn an_own_domain_needs_no_private_ca_and_follows_renewals() {
    let home = Home::new();
    let Home { nas, laptop, .. } = &home;
    let _ = nas.run(&["sh", "-ec", AUTHORITY]).ok();
    laptop.put(&nas.path("srv/root.pem"), "srv/root.pem");
    nas.shell(&format!(
        "{CERTBOT} certonly --agree-tos --register-unsafely-without-email --manual \
         --preferred-challenges dns --manual-auth-hook true --domain '*.example.com'"
    ));
    nas.shell(&format!("{LEGO} run; chown -R hopmesh /var/lib/lego"));

    nas.shell(CONFIGURATION);
    await_output(nas, "hopmesh status --wide", "Permission denied");
    nas.shell(LET_READ);
    await_health(nas);

    nas.shell("mkdir /www; echo hello >/www/index.html");
    nas.shell("systemd-run busybox httpd -f -p 127.0.0.1:3000 -h /www");
    nas.shell(
        "hopmesh publish forge --port 3000 --https; hopmesh dns add git.example.net CNAME forge",
    );
    let step = "hopmesh dns add photos.example.com CNAME photos";
    let published = nas.shell("hopmesh publish photos --port 3000 --https");
    assert!(
        published.contains("https://photos.home.internal") && published.contains(step),
        "{published}"
    );
    nas.shell(step);
    let published = nas.shell("hopmesh publish photos --port 3000 --https");
    assert!(
        published.contains("https://photos.example.com") && !published.contains("trust"),
        "{published}"
    );

    let curl = "curl -sS --max-time 3 --location --cacert /srv/root.pem";
    for url in [
        "https://photos.example.com",
        "https://git.example.net",
        "http://photos",
    ] {
        await_output(laptop, &format!("{curl} {url}"), "hello");
    }

    nas.shell(&format!(
        "{CERTBOT} renew --force-renewal --no-random-sleep-on-renew"
    ));
    nas.shell(&format!("{LEGO} renew --days 9999 --no-random-sleep"));
    for (name, file) in [
        (
            "photos.example.com",
            "/etc/letsencrypt/live/example.com/cert.pem",
        ),
        (
            "git.example.net",
            "/var/lib/lego/certificates/git.example.net.crt",
        ),
    ] {
        let renewed = nas.shell(&format!("openssl x509 -noout -serial -in {file}"));
        let served =
            format!("openssl s_client {name}:443 </dev/null | openssl x509 -noout -serial");
        await_output(laptop, &served, &renewed);
    }
    await_health(nas);
}
