//! The real certbot, with pebble as the certificate authority.

use netns_tests::{DEADLINE, Internet, wait_until};
use share_netns_tests::https::{Browser, DOMAIN, Member, address, shell};

/// Configures certbot for pebble, and runs pebble.
const AUTHORITY: &str = r#"
mkdir etc/bin etc/letsencrypt
mv etc/trusted.pem etc/pebble.pem
cat >etc/bin/certbot <<END
#!/bin/sh
exec env -i PATH="$PATH" REQUESTS_CA_BUNDLE=/etc/pebble.pem /usr/bin/python3 -c 'import certbot.main; exit(certbot.main.main())' "\$@"
END
chmod +x etc/bin/certbot
cat >etc/letsencrypt/cli.ini <<END
server = https://share.example.org:14000/dir
work-dir = $PWD/certbot
logs-dir = $PWD/certbot
agree-tos = true
register-unsafely-without-email = true
END
echo '{"pebble": {"listenAddress": ":14000", "managementListenAddress": ":15000", "httpPort": 80,
    "certificate": "etc/pebble.pem", "privateKey": "etc/key.pem"}}' >pebble.json
PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 exec pebble -config pebble.json -dnsserver 127.0.0.1:53
"#;
const FETCH_ROOT: &str =
    "curl -fk --noproxy '*' -o etc/trusted.pem https://127.0.0.1:15000/roots/0";
const RENEW: &str = "unshare --mount sh -ec 'mount --bind etc /etc; /etc/bin/certbot renew \
    --force-renewal --no-random-sleep-on-renew'";

#[test]
fn certbot_gets_the_certificate_and_its_renewals_reach_the_agent() {
    let internet = Internet::new();
    let vps = internet.public("vps");
    let cafe = internet.public("cafe");
    vps.up();
    let mut owner = Member::start(&vps);
    let command = format!("certificate {DOMAIN}");
    owner.explains(&command, "was not found in the DNS");
    owner.sign(DOMAIN, 0);
    let _running = (
        owner.dns(address(&vps)),
        owner.serve("8080"),
        shell(&vps, AUTHORITY),
    );
    wait_until("pebble runs", DEADLINE, || {
        shell(&vps, FETCH_ROOT)
            .done(DEADLINE)
            .code
            .filter(|code| *code == 0)
    });

    let _ = owner.share(&command).ok();
    let url = owner.url("web --port 8080 --https");
    let ana = Browser {
        machine: &cafe,
        gateway: &vps,
        jar: "ana",
    };
    ana.clicks(&url, "port 8080");
    let serial = || {
        let script = format!(
            "openssl s_client {}:443 </dev/null | openssl x509 -noout -serial",
            address(&vps)
        );
        wait_until("the agent listens", DEADLINE, || {
            Some(shell(&cafe, &script).done(DEADLINE).stdout).filter(|text| !text.is_empty())
        })
    };
    let renew = || shell(&vps, RENEW).done(3 * DEADLINE).ok();

    let first = serial();
    let mut socket = ana.websocket();
    let log = renew();
    let second = serial();
    assert_ne!(first, second, "{log}");
    assert!(socket.runs());

    owner.agent.kill();
    let log = renew();
    owner.agent.restart();
    assert_ne!(second, serial(), "{log}");
}
