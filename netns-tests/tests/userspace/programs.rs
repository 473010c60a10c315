//! Real programs connect the user `nobody` and a kernel peer.

use std::net::{IpAddr, Ipv4Addr, TcpStream};

use netns_tests::{DEADLINE, Lab, Machine, Process, as_nobody, wait_until};

/// Prepares an SSH server in the folder `$0`, and starts it. `$1` has the downloaded packages.
const SSHD: &str = r#"cd "$0"
dpkg-deb --extract "$(ls "$1"/openssh-server_*.deb | tail -n 1)" tree
ssh-keygen -q -t ed25519 -N '' -f host && ssh-keygen -q -t ed25519 -N '' -f key && chown 65534 key
printf 'admin:*:0:0::/:/bin/sh\nsshd:*:1:1::/:/bin/false\nnobody:*:65534:65534::/:/bin/false\n' >passwd
mount --bind passwd /etc/passwd && mount -t tmpfs run /run && mkdir -m 755 /run/sshd
# Since OpenSSH 9.8, the server has helpers in this folder.
mount -t overlay helpers -o "lowerdir=$0/tree/usr/lib/openssh:/usr/lib/openssh" /usr/lib/openssh
"$0/tree/usr/sbin/sshd" -D -f /dev/null -h "$0/host" -o StrictModes=no -o "AuthorizedKeysFile=$0/key.pub" &"#;
/// Continues with a web page, a git repository and PostgreSQL.
const SERVERS: &str = r#"dpkg-deb --extract "$(ls "$1"/postgresql-[0-9]*_*.deb | tail -n 1)" tree
echo hello >page
git init -q repository && cp page repository && git -C repository add page
git -C repository -c user.name=a -c user.email=a@example.org commit -qm page
install -d -o 65534 client db
python3 -m http.server 80 &
postgres="setpriv --reuid 65534 --regid 65534 --clear-groups $(echo "$0"/tree/usr/lib/postgresql/*/bin)"
$postgres/initdb --no-sync --no-locale db
echo 'host all all all trust' >db/pg_hba.conf
$postgres/postgres -D db -h '*' -k '' -c jit=off -c dynamic_shared_memory_type=mmap"#;

fn serve_ssh_and(machine: &Machine, script: &str) -> Process {
    let folder = machine.folder().display().to_string();
    let packages = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/debian");
    let isolated = ["unshare", "--mount", "--ipc", "--pid", "--kill-child"];
    machine.start(
        &[
            &isolated[..],
            &["sh", "-ec", &format!("{SSHD}\n{script}"), &folder, packages],
        ]
        .concat(),
    )
}

fn await_port(machine: &Machine, address: IpAddr, port: u16) {
    wait_until("the server listens", DEADLINE, || {
        machine.enter(|| TcpStream::connect((address, port)).ok())
    });
}

#[test]
fn curl_ssh_git_and_psql_work_without_root() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let b = lab.machine("b");
    let folder = a.folder().display().to_string();
    let servers = serve_ssh_and(&a, SERVERS);
    let up = a.up();
    let joined = b.join_userspace(&a.invite(&[]));
    let is_ready = servers.wait_stderr(DEADLINE, |log| {
        log.contains("ready to accept").then_some(())
    });
    assert!(is_ready.is_some(), "{}", servers.stderr());
    a.json(&["publish", "db", "--port", "5432"]);
    wait_until("b knows the service", DEADLINE, || {
        b.hopmesh(&["ip", "db"]).code.filter(|code| *code == 0)
    });
    await_port(&a, up.v4.into(), 80);
    await_port(&a, up.v4.into(), 22);

    for proxy in ["socks5h://127.0.0.1:1080", "http://127.0.0.1:1080"] {
        for host in [
            "a",
            "db.home.internal",
            &up.v4.to_string(),
            &a.underlay4().unwrap().to_string(),
        ] {
            let url = format!("http://{host}/page");
            assert_eq!(
                b.run_as_nobody(&["curl", "-fsS", "--noproxy", "", "-x", proxy, &url])
                    .ok(),
                "hello\n"
            );
        }
    }
    let tunnelled = [
        "curl",
        "-fsS",
        "--proxytunnel",
        "-x",
        "http://127.0.0.1:1080",
        "http://a/page",
    ];
    assert_eq!(b.run_as_nobody(&tunnelled).ok(), "hello\n");

    let hopmesh = format!(
        "{}/hopmesh --state-dir {}",
        b.folder().display(),
        b.state_dir().display()
    );
    // ssh runs a ProxyCommand with the user's shell, which `nobody` lacks.
    let shell = |script: &str| {
        let ssh = format!(
            "ssh -F none -i {folder}/key -o StrictHostKeyChecking=no -o \
             UserKnownHostsFile=/dev/null -o 'ProxyCommand={hopmesh} nc %h %p'"
        );
        let environment = [
            "env",
            "SHELL=/bin/sh",
            "HOME=/nonexistent",
            &format!("GIT_SSH_COMMAND={ssh}"),
        ];
        b.run(&[&as_nobody()[..], &environment, &["sh", "-ec", script]].concat())
            .ok()
    };
    let login = shell(r#"eval "$GIT_SSH_COMMAND" admin@a printenv SSH_CLIENT"#);
    assert!(login.starts_with(&format!("{} ", joined.v4)), "{login}");
    let clone = format!(
        "cd {folder}/client && git clone -q admin@a:{folder}/repository && cat repository/page"
    );
    assert_eq!(shell(&clone), "hello\n");

    let forward = b.launch(&[], &["forward", "15432", "db:5432"], None);
    forward
        .wait_stdout(DEADLINE, |text| {
            text.contains("127.0.0.1:15432").then_some(())
        })
        .unwrap();
    let query = "psql -At -h 127.0.0.1 -p 15432 -U nobody postgres -c 'select inet_client_addr()'";
    assert_eq!(shell(query).trim(), joined.v4.to_string());
}

#[test]
fn a_login_to_a_userspace_node_can_ask_who_is_calling() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let b = lab.machine("b");
    let _sshd = serve_ssh_and(&b, "wait");
    a.up();
    let joined = b.join_userspace(&a.invite(&[]));
    await_port(&b, Ipv4Addr::LOCALHOST.into(), 22);
    b.json(&["publish", "ssh", "--port", "22"]);
    await_port(&a, joined.v4.into(), 22);
    let folder = b.folder().display();
    let ssh = format!(
        "ssh -F none -i {folder}/key -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null"
    );
    let whois = format!(
        "{folder}/hopmesh --state-dir {} --json whois $1:$2",
        b.state_dir().display()
    );
    let login = a
        .run(&[
            "sh",
            "-c",
            &format!("{ssh} admin@{} 'set -- $SSH_CLIENT; {whois}'", joined.v4),
        ])
        .ok();
    assert_eq!(
        serde_json::from_str::<serde_json::Value>(&login).unwrap()["node"],
        "a"
    );
}
