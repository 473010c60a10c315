//! The folders, devices, networks and ports that a machine's owner offers to Compose services.
#![cfg(test)]

use netns_tests::{Booted, DEADLINE, Lab, Machine, wait_until};
use work_netns_tests::{Work, prints};

/// `/var/lib/private` is the only real disk of the machine.
const SETUP: &str = "set -e; mkdir -p /root/image/bin /root/tv /var/lib/private/disk /srv/disk
cd /root/image; cp /bin/busybox bin; chroot . /bin/busybox --install -s /bin
tar c . | podman import - localhost/box
mount --bind /var/lib/private/disk /srv/disk; cd /srv/disk; mkdir films uploads secrets
echo film >films/index.html; ln -s ../secrets uploads/link; chown 1000 uploads
mknod /dev/tuner c 1 5; chmod 600 /dev/tuner";
const PROJECT: &str = r#"
x-box: &box {image: localhost/box, restart: always, init: true}
services:
  media:
    <<: *box
    user: "1000"
    command: httpd -f -p 8096 -h /films
    ports: ["80:8096"]
    volumes: [/srv/disk/films:/films:ro, /srv/disk/uploads:/uploads]
    devices: [/dev/tuner:/dev/dvb0]
    ulimits: {nofile: 777}
    extra_hosts: ["host.docker.internal:host-gateway"]
  discovery:
    <<: *box
    command: httpd -f -p 1900 -h /bin
    network_mode: host
"#;
/// A single file beside the Compose file, and a volume without a name.
const NOTES: &str = r#"
services:
  app:
    image: localhost/box
    restart: always
    init: true
    command: [sh, -c, 'echo more >>/etc/notes && touch /cache/used && exec sleep 9999']
    volumes: [./notes:/etc/notes, /cache]
"#;
const IN_MEDIA: &str = "hopmesh work exec media--tv -- sh -c";

#[test]
fn a_service_gets_only_the_parts_of_a_machine_that_root_has_offered() {
    let lab = Lab::new();
    let [network, television] = ["a", "television"].map(|name| lab.machine(name));
    let booted = [Work::boot_with_controllers(
        &network,
        &["hopmesh", "hopmesh-work"],
    )];
    let [a] = &booted;
    a.shell(SETUP);
    Work::join(&booted, None);
    Work::offer(a, "--memory 2G --cpus 2");
    std::fs::write(a.path("/root/tv/compose.yaml"), PROJECT).unwrap();

    let needed = "--folder /srv/disk/uploads --folder /srv/disk/films:ro --device /dev/tuner \
        --host-network";
    prints(
        a,
        "cd /root/tv; hopmesh work up",
        &format!("offer {needed}`"),
    );
    prints(a, "hopmesh work why media--tv --wide", "offer --folder");
    let as_operator =
        "setpriv --reuid 65534 --regid $(getent group hopmesh | cut -d: -f3) --clear-groups";
    prints(
        a,
        &format!("{as_operator} hopmesh work offer {needed}"),
        "use sudo",
    );
    assert_eq!(a.shell("podman ps --all --quiet"), "");
    prints(
        a,
        "hopmesh work offer --folder /srv/disk/uploads/link",
        "through a link",
    );
    Work::offer(a, needed);

    folders_and_devices_work(a);
    let address = network.underlay4().unwrap();
    prints(
        a,
        &format!("curl --silent --head {address}:1900/sh"),
        "200 OK",
    );
    the_lan_reaches_only_an_offered_port(a, &television);

    Work::offer(a, "--remove --device /dev/tuner --host-network");
    prints(a, "podman ps --quiet | wc -l", "0");

    a.shell("mkdir /root/pad; echo first >/root/pad/notes");
    std::fs::write(a.path("/root/pad/compose.yaml"), NOTES).unwrap();
    a.shell("cd /root/pad; hopmesh work up");
    prints(
        a,
        "hopmesh work exec app--pad -- cat /etc/notes",
        "first\nmore\n",
    );
    assert_eq!(a.shell("cat /root/pad/notes"), "first\n");
}

fn folders_and_devices_work(a: &Booted) {
    prints(a, "curl --silent media--tv.home.internal", "film");
    prints(a, &format!("{IN_MEDIA} 'touch /films/new'"), "Read-only");
    prints(
        a,
        &format!("{IN_MEDIA} 'ls /uploads/link/'"),
        "No such file",
    );
    a.shell(&format!("{IN_MEDIA} 'head -c 3 /dev/dvb0 >/uploads/new'"));
    assert_eq!(a.shell("stat -c '%u %s' /srv/disk/uploads/new"), "1000 3\n");

    prints(a, "grep -h 'open files' /proc/[0-9]*/limits", " 777 ");
    let machine = a.shell("getent ahostsv4 a.home.internal | head -1 | cut -d ' ' -f 1");
    let line = format!("{} host.docker.internal", machine.trim());
    prints(a, &format!("{IN_MEDIA} 'cat /etc/hosts'"), &line);
}

fn the_lan_reaches_only_an_offered_port(a: &Booted, television: &Machine) {
    let address = "192.168.77.1";
    a.shell(&format!("ip address add {address}/24 dev eth0"));
    television.ip("address add 192.168.77.2/24 dev eth0");
    let watch = || {
        television
            .run(&["curl", "--silent", "--max-time", "20", address])
            .stdout
    };
    assert_eq!(watch(), "");

    Work::offer(a, "--lan-port media--tv:80 --lan-port typo:81");
    prints(a, "ss --listening --tcp --numeric", "0.0.0.0:80 ");
    assert_eq!(watch(), "film\n");
    prints(a, "hopmesh status", "`--lan-port typo:81` does not work");

    // A client with a public address stands for the internet.
    television.ip("address add 203.0.113.9/32 dev eth0");
    a.shell("ip route add 203.0.113.9 dev eth0");
    let outsider = [
        "curl",
        "--silent",
        "--max-time",
        "20",
        "--interface",
        "203.0.113.9",
        address,
    ];
    assert_eq!(television.run(&outsider).stdout, "");

    // The port stays closed in another LAN with the same prefix, until root offers it there.
    a.shell("ip route add 198.51.100.0/24 via 192.168.77.2");
    prints(a, "hopmesh status", "is not in the LAN");
    assert_eq!(watch(), "");
    Work::offer(a, "--remove --lan-port media--tv:80");
    Work::offer(a, "--lan-port media--tv:80");
    wait_until("the port is open again", DEADLINE, || {
        (watch() == "film\n").then_some(())
    });

    Work::offer(a, "--remove --lan-port media--tv:80");
    prints(
        a,
        "ss --listening --tcp --numeric | grep -c '0.0.0.0:80 '",
        "0",
    );
}
