//! Five self-hosted applications with their Compose files, and images that are built from packages.
//!
//! The files in `home/` use the same keys as the projects' own files. To run those instead, set
//! `HOPMESH_COMPOSE_FILES` to a folder that has each as `NAME.yaml`.
#![cfg(test)]

mod long {
    use std::path::{Path, PathBuf};
    use std::process::Command;
    use std::time::{Duration, Instant};

    use netns_tests::{Booted, Lab, Machine, debian};
    use work_netns_tests::Work;

    /// Time for one step on a busy machine.
    const PATIENCE: Duration = Duration::from_secs(240);
    const APPLICATIONS: [&str; 5] = ["wordpress", "gitea", "syncthing", "radicale", "qbittorrent"];
    /// The name of each image in `images.sh`, and in the Compose files.
    const IMAGES: [(&str, &str); 6] = [
        ("wordpress", "docker.io/library/wordpress"),
        ("mysql", "docker.io/library/mysql:8.0"),
        ("gitea", "docker.io/gitea/gitea:1.22"),
        ("syncthing", "docker.io/syncthing/syncthing"),
        ("radicale", "docker.io/tomsquest/docker-radicale"),
        ("qbittorrent", "lscr.io/linuxserver/qbittorrent"),
    ];
    /// Debian 12 lacks Gitea, and its Syncthing lacks the health check of the Compose file.
    const FROM_CONDA: [(&str, &str); 2] = [("gitea", "1.25"), ("syncthing", "2.0")];
    const ROOM: &str = "--memory 4G --cpus 2";
    /// Overlays cannot translate owners, so the folders lie on the disk of the host.
    const FOLDERS: &str = "set -e; for top in wherever path; do
        mkdir /var/lib/private/$top; mount --mkdir --bind /var/lib/private/$top /$top
    done; mkdir /wherever/st-sync /path/to";
    const NOTE: &str = "written by ada";

    #[test]
    fn five_applications_run_from_their_compose_files_and_keep_their_data() {
        let lab = Lab::new();
        let networks = ["a", "b"].map(|name| lab.machine(name));
        let [a, b] = &start(&networks);
        import(b, &IMAGES);
        b.shell(FOLDERS);
        let shares = "--folder /wherever/st-sync --folder /path/to --host-network";
        Work::offer(b, &format!("{ROOM} {shares}"));

        // Two clients also use the folders of the machine. Radicale is bound to 127.0.0.1.
        let user = |name| match name {
            "syncthing" | "qbittorrent" | "radicale" => b,
            _ => a,
        };
        APPLICATIONS.iter().for_each(|name| compose(a, name, "up"));
        let written = APPLICATIONS.map(|name| write(user(name), name));
        eventually(a, "[ $(hopmesh work list | grep -c ' 1/1 ') = 6 ]");

        APPLICATIONS
            .iter()
            .for_each(|name| compose(a, name, "down"));
        eventually(b, "[ -z \"$(podman ps --all --quiet)\" ]");
        APPLICATIONS.iter().for_each(|name| compose(a, name, "up"));
        assert_eq!(APPLICATIONS.map(|name| read(user(name), name)), written);
    }

    #[test]
    fn wordpress_serves_the_same_after_its_machine_is_lost_and_its_backup_is_restored() {
        let lab = Lab::new();
        let networks = ["a", "b", "c"].map(|name| lab.machine(name));
        let [a, b, c] = &start(&networks);
        for host in [b, c] {
            import(host, &IMAGES[..2]);
        }
        Work::offer(a, "--backups 1G");
        Work::offer(b, ROOM);
        compose(a, "wordpress", "up");
        let written = write(a, "wordpress");
        Work::offer(c, ROOM);
        show(a, "hopmesh work backup wordpress --to a");
        assert_eq!(read(a, "wordpress"), written);

        b.power_off();
        show(a, "hopmesh revoke b --yes");
        eventually(c, "hopmesh work list --wide | grep 'was lost with b'");
        // Other work shows that `c` has made its plans.
        show(a, "hopmesh work run probe -- /bin/sleep 9999");
        eventually(a, "hopmesh work list | grep '^0.probe.*ready'");
        show(a, "hopmesh work list; hopmesh work volumes");
        assert_eq!(c.shell("podman ps --all --quiet"), "");

        show(a, "hopmesh work restore wordpress");
        assert_eq!(read(a, "wordpress"), written);
        show(a, "python3 /root/clients.py wordpress_post");
        assert_eq!(
            read(a, "wordpress").matches(NOTE).count(),
            written.matches(NOTE).count() + 1
        );
    }

    fn start<const N: usize>(networks: &[Machine; N]) -> [Booted; N] {
        let boot = |network| Work::boot_with_controllers(network, &["hopmesh", "hopmesh-work"]);
        let booted = networks.each_ref().map(boot);
        Work::join(&booted, None);
        for machine in &booted {
            machine.put(&ours().join("clients.py"), "/root/clients.py");
        }
        booted
    }

    /// Adds the entry point to each archive of the layer, and gives it to podman.
    fn import(machine: &Booted, images: &[(&str, &str)]) {
        let layer = debian::layer("home", include_str!("home/images.sh"));
        for (name, image) in images {
            machine.shell("mkdir -p /root/image/usr/bin");
            machine.put(&layer.join(format!("images/{name}.tar")), "/root/image.tar");
            machine.put(&ours().join("entry.sh"), "/root/image/entry.sh");
            if let Some((_, version)) = FROM_CONDA.iter().find(|(it, _)| it == name) {
                machine.put(
                    &from_conda(name, version),
                    &format!("/root/image/usr/bin/{name}"),
                );
            }
            machine.shell(&format!(
                r#"set -e; cd /root/image; find . -type f | tar -rf ../image.tar -T -; cd
                podman import --quiet --change 'ENTRYPOINT ["/bin/sh", "-e", "/entry.sh", "{name}"]' image.tar {image}
                rm -r image image.tar"#
            ));
        }
    }

    /// Downloads a program, once per checkout.
    fn from_conda(name: &str, version: &str) -> PathBuf {
        let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}-{version}"));
        let program = folder.join("bin").join(name);
        if !program.exists() {
            let status = Command::new("micromamba")
                .args(["create", "--quiet", "--yes", "--no-deps"])
                .args(["--override-channels", "--channel=conda-forge"])
                .arg("--root-prefix")
                .arg(folder.with_file_name("conda"))
                .arg("--prefix")
                .arg(&folder)
                .arg(format!("{name}={version}"))
                .status();
            assert!(status.expect("micromamba must be installed").success());
        }
        program
    }

    /// Runs `up` or `down` in the folder of an application.
    fn compose(machine: &Booted, name: &str, command: &str) {
        let files = std::env::var_os("HOPMESH_COMPOSE_FILES").map_or_else(ours, PathBuf::from);
        machine.shell(&format!("mkdir -p /root/{name}"));
        machine.put(
            &files.join(format!("{name}.yaml")),
            &format!("/root/{name}/compose.yaml"),
        );
        show(
            machine,
            &format!("cd /root/{name} && hopmesh work {command}"),
        );
    }

    /// Stores data through an application, and returns what it then serves.
    fn write(machine: &Booted, name: &str) -> String {
        eventually(machine, &format!("python3 /root/clients.py {name}_ping"));
        show(machine, &format!("python3 /root/clients.py {name}_write"));
        read(machine, name)
    }

    fn read(machine: &Booted, name: &str) -> String {
        let served = eventually(machine, &format!("python3 /root/clients.py {name}_read"));
        assert!(
            served.contains(NOTE),
            "{name} must serve its data:\n{served}"
        );
        served
    }

    fn show(machine: &Booted, line: &str) {
        println!("$ {line}\n{}", machine.shell(&format!("exec 2>&1; {line}")));
    }

    /// Repeats a command until it succeeds, and returns its output.
    fn eventually(machine: &Booted, line: &str) -> String {
        let began = Instant::now();
        loop {
            let done = machine.run(&["sh", "-c", line]);
            if done.code == Some(0) {
                println!("$ {line}  # after {:.1?}\n{}", began.elapsed(), done.stdout);
                return done.stdout;
            }
            assert!(
                began.elapsed() < PATIENCE,
                "`{line}` must succeed:\n{}\n{}",
                done.stderr,
                machine.shell("hopmesh work list --wide")
            );
            // Each attempt starts Python, which would slow the applications down.
            std::thread::sleep(Duration::from_secs(2));
        }
    }

    fn ours() -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/netns/home")
    }
}
