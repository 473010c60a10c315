//! Debian's Docker on a member, and a node in one of its containers.

use netns_tests::{Booted, Echo};

use super::{Home, await_health, await_output, invite};

/// Starts a container that serves `hello` at port 80.
fn start_web(host: &Booted, name: &str, options: &str) {
    host.shell(&format!(
        "docker run --detach --restart always --stop-timeout 0 --name {name} {options} \
         busybox:1.37 httpd -f -p 80 -h /"
    ));
}

/// Waits until a container gets a page with this text.
fn await_page(host: &Booted, container: &str, url: &str, text: &str) {
    let line = format!("docker exec {container} timeout 3 wget -qO- http://{url}");
    await_output(host, &line, text);
}

fn await_hello(client: &Booted, url: &str) {
    await_output(client, &format!("curl -sS --max-time 3 {url}"), "hello");
}

#[test]
fn containers_use_the_names_and_services_of_their_host() {
    let mut home = Home::new();
    home.start_docker();
    let nas = &home.nas;
    nas.shell("hopmesh publish shop --port 8081 --https");
    nas.shell("docker network create app");
    start_web(nas, "plain", "--publish 8081:80");
    start_web(
        nas,
        "composed",
        "--network app --publish $(hopmesh ip):8082:80",
    );
    // Docker needs the port that redirects to HTTPS.
    await_output(
        &home.laptop,
        "curl -sS http://shop",
        "https://shop.home.internal",
    );
    start_web(nas, "front", "--publish 80:80");

    let everything_works = |home: &Home| {
        for port in [80, 8082] {
            await_hello(&home.laptop, &format!("http://nas:{port}"));
        }
        let behind_https = ["curl", "-s", "--max-time", "1", "http://nas:8081"];
        assert_eq!(home.laptop.run(&behind_https).stdout, "");
        let past_the_proxy = "setpriv --reuid 4002 curl -s --max-time 3 \
            $(docker inspect --format '{{.NetworkSettings.IPAddress}}' plain); echo code $?";
        await_output(&home.nas, past_the_proxy, "code 7");
        for container in ["plain", "composed"] {
            await_page(&home.nas, container, "laptop.home.internal:9000", "hello");
            await_page(&home.nas, container, "laptop:9000", "hello");
            await_page(&home.nas, container, "example.org", "192.0.2.");

            // BusyBox has no curl, so the host's runs in the container's network.
            let https = format!(
                "hopmesh trust --export /root/ca.crt; \
                 nsenter --net --target $(docker inspect --format '{{{{.State.Pid}}}}' {container}) \
                 curl -sS --max-time 3 --cacert /root/ca.crt --connect-to ::$(hopmesh ip): \
                 https://shop.home.internal"
            );
            await_output(&home.nas, &https, "hello");
        }
    };
    everything_works(&home);

    // Docker must start after the node, because a container binds to its address.
    home.nas.reboot();
    everything_works(&home);

    // A firewall that drops the queries of containers must not delay every failed lookup.
    home.nas.shell("iptables -A INPUT -i docker0 -j DROP");
    let lookup = "docker exec plain nslookup -type=a -timeout=1 none.short-names.home.internal \
        $(awk -F= '/^DNS=/ { print $2 }' /etc/systemd/resolved.conf)";
    await_output(&home.nas, lookup, "NXDOMAIN");
}

#[test]
fn a_docker_host_is_a_router_and_an_exit_without_further_commands() {
    let home = Home::new();
    let Home { nas, laptop, .. } = &home;
    let office = home.lab.office("office", [192, 168, 9]);
    let printer = office.machine("printer");
    office.plug(&home.machines[0]);
    let _echo = Echo::start(&printer, 7);
    home.start_docker();
    let before = nas.shell("iptables -S FORWARD");
    assert!(before.starts_with("-P FORWARD DROP"), "{before}");

    nas.shell("hopmesh route advertise 192.168.9.0/24; hopmesh route approve nas 192.168.9.0/24");
    nas.shell("hopmesh exit offer");
    await_output(laptop, "hopmesh exit use nas && echo chosen", "chosen");
    let print = format!(
        "echo page | busybox nc -w 1 {} 7",
        printer.underlay4().unwrap()
    );
    let forwards = || {
        await_output(laptop, &print, "page");
        let outside = home.machines[0].underlay4().unwrap().to_string();
        await_output(laptop, "curl -sS --max-time 3 http://example.org", &outside);
        await_health(nas);
    };
    forwards();
    nas.shell("iptables --flush FORWARD; systemctl restart docker");
    forwards();

    // A neighbour must not borrow the address of a container, which Docker would masquerade.
    let unmarked = nas.shell("iptables -S FORWARD | grep hm-home | grep -vc -e --mark || true");
    assert_eq!(unmarked, "0\n");

    // The owner's rules decide first, even if they were added later.
    let rule = "FORWARD -d 192.168.9.0/24 -j DROP";
    nas.shell(&format!("iptables -A {rule}"));
    await_output(nas, "iptables -S FORWARD | tail -n 3 | head -n 1", "DROP");
    assert_eq!(laptop.run(&["sh", "-c", &print]).stdout, "");
    nas.shell(&format!("iptables -D {rule}"));

    nas.shell("hopmesh down");
    assert_eq!(nas.shell("iptables -S FORWARD"), before);
}

#[test]
fn a_sidecar_joins_the_network_of_its_host_and_keeps_the_names_of_docker() {
    let home = Home::new();
    let Home { nas, laptop, .. } = &home;
    home.start_docker();
    nas.shell("docker network create app");
    start_web(nas, "db", "--network app");
    nas.shell(&format!(
        "docker run --detach --name side --network app --cap-add NET_ADMIN --device /dev/net/tun \
         --env HOPMESH_INVITE={} --env HOPMESH_NODE_NAME=side localhost/hopmesh",
        invite(nas)
    ));
    await_output(
        nas,
        "docker logs side 2>&1; docker exec side hopmesh ip",
        "10.",
    );
    start_web(nas, "app", "--network container:side");
    await_hello(laptop, "http://side");

    let resolves_all_names = |seen_as: &str| {
        await_page(nas, "app", "db", "hello");
        await_page(nas, "app", "laptop:9000", "hello");
        await_page(nas, "app", "example.org", seen_as);
    };
    let [host, exit] = home.machines.each_ref().map(|it| it.underlay4().unwrap());
    resolves_all_names(&host.to_string());

    laptop.shell("hopmesh exit offer");
    let choose = "docker exec side hopmesh exit use laptop --allow-lan && echo chosen";
    await_output(nas, choose, "chosen");
    resolves_all_names(&exit.to_string());
}
