//! A node on a whole emulated computer: power cuts, a suspend, and the kernel's WireGuard. Each
//! test takes minutes.

mod long {
    use std::collections::BTreeSet;
    use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::time::Duration;

    use netns_tests::{EMULATED_DEADLINE, Emulated, Lab, Machine, Running, Up, peer, wait_until};

    /// The number of power cuts, unless `HOPMESH_POWER_CUTS` gives another.
    const CUTS: u32 = 100;
    /// Interval between checks of the disk. A state file is written in a few milliseconds.
    const POLL_INTERVAL: Duration = Duration::from_micros(200);

    /// Everything that a command has reported as done.
    #[derive(Debug, Default)]
    struct Confirmed {
        /// An invite that no machine has tried yet.
        invite: Option<String>,
        members: BTreeSet<String>,
        revoked: BTreeSet<String>,
        /// The round of the latest policy.
        policy: Option<u32>,
    }

    /// An admin that loses power. Joiners leave at once, so no other node can return what the admin
    /// has lost.
    struct Trial {
        computer: Emulated,
        joiner: Machine,
        confirmed: Confirmed,
        interrupted: u32,
    }

    impl Trial {
        fn check(&self, admin: &Running) {
            let Confirmed {
                members,
                revoked,
                policy,
                ..
            } = &self.confirmed;
            let peers = admin.json("peers --all");
            for name in members {
                assert_ne!(peer(&peers, name)["state"], "revoked", "{name}");
            }
            for name in revoked {
                assert_eq!(peer(&peers, name)["state"], "revoked", "{name}");
            }
            if let Some(confirmed) = policy {
                let shown = admin.json("policy show")["documents"].to_string();
                let round = shown
                    .split("# round ")
                    .nth(1)
                    .and_then(|rest| rest.split('.').next()?.parse().ok());
                assert!(
                    round >= Some(*confirmed),
                    "the policy of round {confirmed} must survive: {shown}"
                );
            }
            let files = admin.shell("ls /disk/state");
            assert!(!files.contains("corrupt"), "{files}");
        }

        /// Runs `change`. Cuts the power when that has ended, or earlier, after `writes` writes to
        /// the disk.
        fn cut<T>(
            &mut self,
            admin: &Running,
            writes: u32,
            change: impl FnOnce(&Machine) -> Option<T>,
        ) -> Option<T> {
            let has_ended = AtomicBool::new(false);
            let disk = self.computer.disk();
            let last_write = || {
                disk.metadata()
                    .and_then(|disk| disk.modified())
                    .expect("the disk exists")
            };
            let outcome = std::thread::scope(|scope| {
                scope.spawn(|| {
                    let mut seen = BTreeSet::from([last_write()]);
                    while seen.len() <= writes as usize && !has_ended.load(Ordering::Relaxed) {
                        std::thread::sleep(POLL_INTERVAL);
                        seen.insert(last_write());
                    }
                    admin.cut_power();
                });
                let outcome = catch_unwind(AssertUnwindSafe(|| change(&self.joiner)));
                has_ended.store(true, Ordering::Relaxed);
                outcome.unwrap_or_else(|panic| resume_unwind(panic))
            });
            self.interrupted += u32::from(outcome.is_none());
            outcome
        }

        fn enrol(&mut self, admin: &Running, name: String, writes: u32) {
            let invite = self
                .confirmed
                .invite
                .take()
                .unwrap_or_else(|| invite(admin));
            if self
                .cut(admin, writes, |joiner| join(joiner, admin, &invite, &name))
                .is_some()
            {
                self.confirmed.members.insert(name);
            }
        }

        fn revoke(&mut self, admin: &Running, spare_name: String, writes: u32) {
            let name = self.confirmed.members.pop_first().unwrap_or_else(|| {
                join(&self.joiner, admin, &invite(admin), &spare_name).expect("the power is on");
                spare_name
            });
            if self
                .cut(admin, writes, |_| admin.try_json(&format!("revoke {name}")))
                .is_some()
            {
                self.confirmed.revoked.insert(name);
            }
        }

        fn set_policy(&mut self, admin: &Running, round: u32, writes: u32) {
            self.confirmed.invite = Some(invite(admin));
            admin.shell(&format!(
                r#"printf '# round {round}.\ndefault = "deny"\n' >/tmp/policy.toml"#
            ));
            if self
                .cut(admin, writes, |_| {
                    admin.try_json("policy set /tmp/policy.toml")
                })
                .is_some()
            {
                self.confirmed.policy = Some(round);
            }
        }
    }

    fn invite(admin: &Running) -> String {
        admin.json("invite")["invite"]
            .as_str()
            .expect("`invite --json` has `invite`")
            .to_owned()
    }

    /// Joins as a new machine, which then disappears. Returns `None` if the admin lost power before
    /// it answered.
    fn join(joiner: &Machine, admin: &Running, invite: &str, name: &str) -> Option<()> {
        joiner.wipe();
        let mut run = joiner.launch(&[], &["join", invite, "--machine-name", name], None);
        let membership = joiner.state_dir().join("network.state");
        wait_until("the join has ended", EMULATED_DEADLINE, || {
            assert!(run.runs(), "a confirmed invite must work: {}", run.stderr());
            (membership.exists() || !admin.has_power()).then_some(())
        });
        drop(run);
        membership.exists().then_some(())
    }

    #[test]
    fn power_cuts_lose_nothing_that_was_confirmed() {
        let cuts = std::env::var("HOPMESH_POWER_CUTS").map_or(CUTS, |cuts| cuts.parse().unwrap());
        let lab = Lab::new();
        let computer = Emulated::new(lab.machine("admin"));
        let joiner = lab.machine("joiner");
        let mut trial = Trial {
            computer,
            joiner,
            confirmed: Confirmed::default(),
            interrupted: 0,
        };
        let admin = trial.computer.boot();
        let founded = admin.run_node("up --machine-name admin");
        admin.shell("echo unsynced >/disk/control");
        drop(admin);
        for round in 0..=cuts {
            let admin = trial.computer.boot();
            assert_eq!(
                admin.shell("cat /disk/control 2>/dev/null; true"),
                "",
                "the first power cut must lose unsynced data"
            );
            assert_eq!(admin.run_node("up").id, founded.id);
            trial.check(&admin);
            // Every other cut follows the confirmation, which finds a missing sync. The others
            // interrupt the writes.
            let writes = if round % 2 == 0 {
                u32::MAX
            } else {
                round / 6 % 8 + 1
            };
            match round % 3 {
                _ if round == cuts => break,
                0 => trial.enrol(&admin, format!("m{round}"), writes),
                1 => trial.revoke(&admin, format!("m{round}"), writes),
                _ => trial.set_policy(&admin, round, writes),
            }
            println!(
                "cut {}: {} changes were interrupted so far",
                round + 1,
                trial.interrupted
            );
        }
        assert!(
            trial.interrupted > 0,
            "at least one cut must interrupt a change: {:?}",
            trial.confirmed
        );
    }

    /// Waits until a ping from the computer is answered.
    fn await_ping(from: &Running, to: &Up) {
        for address in to.addresses() {
            let ping = format!("ping -c 1 -W 2 {address}");
            wait_until(&ping, EMULATED_DEADLINE, || {
                (from.try_shell(&ping)?.code == Some(0)).then_some(())
            });
        }
    }

    #[test]
    fn a_node_notices_a_suspend_and_reconnects() {
        let lab = Lab::new();
        let a = lab.machine("a");
        let up = a.up();
        let computer = Emulated::new(lab.machine("laptop"));
        let laptop = computer.boot();
        let joined = laptop.run_node(&format!("join {} --machine-name laptop", a.invite(&[])));
        await_ping(&laptop, &up);
        // The node ignores suspends of less than 30 seconds.
        laptop.shell("echo +45 >/sys/class/rtc/rtc0/wakealarm && echo mem >/sys/power/state");
        wait_until("the node notices the suspend", EMULATED_DEADLINE, || {
            laptop
                .shell("sleep 1; cat /tmp/log")
                .contains("the machine was suspended")
                .then_some(())
        });
        await_ping(&laptop, &up);
        a.await_ping(joined.v4.into(), EMULATED_DEADLINE);
    }

    #[test]
    fn the_kernels_wireguard_is_a_guest() {
        let lab = Lab::new();
        let (a, up, b, joined) = lab.pair();
        let computer = Emulated::new(lab.machine("phone"));
        let phone = computer.boot();
        let added = a.json(&["guest", "add", "phone"]);
        let mut setup = vec![
            "modprobe wireguard".to_owned(),
            "ip link add wg0 type wireguard".to_owned(),
        ];
        let mut routes = vec![];
        let mut addresses = vec![];
        // Configure the tunnel by hand, because wg-quick needs bash.
        for line in added["configuration"]
            .as_str()
            .unwrap()
            .lines()
            .filter(|line| !line.starts_with('#'))
        {
            let (key, value) = line.split_once(" = ").unwrap_or_default();
            match key {
                "Address" => addresses.extend(value.split(", ")),
                "MTU" => setup.push(format!("ip link set wg0 mtu {value}")),
                "DNS" => {}
                _ => setup.push(format!("echo '{line}' >>/tmp/wg0.conf")),
            }
            if key == "AllowedIPs" {
                routes.extend(
                    value
                        .split(", ")
                        .map(|prefix| format!("ip route replace {prefix} dev wg0")),
                );
            }
        }
        setup.extend(
            addresses
                .iter()
                .map(|address| format!("ip address add {address} dev wg0")),
        );
        setup.push("wg setconf wg0 /tmp/wg0.conf && ip link set wg0 up".to_owned());
        setup
            .iter()
            .chain(&routes)
            .for_each(|line| drop(phone.shell(line)));
        await_ping(&phone, &up);
        await_ping(&phone, &joined);
        phone.shell(&format!("ping -c 1 -W 60 -s 4000 {}", joined.v4));
        let own = addresses[0].split('/').next().unwrap();
        b.await_ping(own.parse().unwrap(), EMULATED_DEADLINE);
    }
}
