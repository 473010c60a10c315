//! A share of Samba in `/etc/fstab`. The lab's kernel has no client for it, so rclone mounts it.

use super::{Home, await_output};

const SERVER: &str = r"install -d -o nobody /srv/files
printf '[files]\npath = /srv/files\nguest ok = yes\nread only = no\n' >>/etc/samba/smb.conf
systemctl start smbd";

/// The mount tries only once, as those of the kernel do. systemd orders these after
/// `remote-fs-pre.target` by their type, but takes a running rclone for a local disk, so a drop-in
/// gives it the same order. A service writes to the share when it starts and when it stops. Another
/// one needs the mesh address.
const CLIENT: &str = r#"ln -s /usr/bin/rclone /sbin/mount.rclone
echo ':smb:files /mnt rclone _netdev,smb_host=nas,smb_user=guest,low_level_retries=1,config=/dev/null 0 0' >>/etc/fstab
mkdir /etc/systemd/system/mnt.mount.d
cat >/etc/systemd/system/mnt.mount.d/network.conf <<END
[Unit]
DefaultDependencies=no
After=remote-fs-pre.target
Before=remote-fs.target umount.target
Conflicts=umount.target
END
cat >/etc/systemd/system/backup.service <<END
[Unit]
RequiresMountsFor=/mnt
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=mkdir /mnt/started
ExecStop=sh -c 'sleep 1; mkdir /mnt/stopped'
TimeoutSec=20
[Install]
WantedBy=multi-user.target
END
cat >/etc/systemd/system/web.service <<END
[Unit]
After=hopmesh@home.service
[Service]
ExecStart=busybox httpd -f -p $(hopmesh ip):80 -h /www
[Install]
WantedBy=multi-user.target
END
cat >/etc/systemd/system/web6.service <<END
[Unit]
After=hopmesh@home.service
[Service]
ExecStart=busybox httpd -f -p [$(hopmesh ip -6)]:80 -h /www
[Install]
WantedBy=multi-user.target
END
systemctl enable backup web web6"#;

#[test]
fn shares_and_servers_start_after_the_node_and_stop_before_it() {
    let mut home = Home::new();
    let _ = home.nas.run(&["sh", "-ec", SERVER]).ok();
    let _ = home.laptop.run(&["sh", "-ec", CLIENT]).ok();

    home.laptop.reboot();
    assert_eq!(home.nas.shell("ls /srv/files"), "started\n");
    for family in ["-4", "-6"] {
        await_output(
            &home.nas,
            &format!("curl -sS {family} http://laptop"),
            "hello",
        );
    }

    let order = home
        .laptop
        .shell("systemctl show --property Before mnt.mount");
    assert!(
        !order.contains("local-fs"),
        "that would be a cycle: {order}"
    );

    home.laptop.reboot();
    assert_eq!(home.nas.shell("ls /srv/files"), "started\nstopped\n");
}
