//! Named volumes, and the folders and devices of a machine.

use std::path::Path;

use work_compose::owns;
use work_model::{Container, Key, Kind, Manifest};

use crate::{Shop, container, container_of, names, one, project, try_load};

#[test]
fn volumes_become_claims_and_read_only_mounts_become_files() {
    let keys = "volumes: ['data:/data', 'old:/old:ro,nocopy', './site:/site:ro'], secrets: [key], \
        tmpfs: /run/a";
    let yaml = one(keys)
        + "\nvolumes: {data: , old: {external: true}}\nsecrets: {key: {environment: FROM_SHELL}}";
    let project = try_load(&yaml, &[("site/index", "hi")]).unwrap();
    let Container {
        volumes,
        files,
        directories,
        modes,
        ..
    } = container(&project);
    assert_eq!(modes["/site/index"], 0o444);
    assert_eq!(volumes["/data"].claim.as_deref(), Some("data--my-shop"));
    assert!(volumes["/data"].is_seeded && volumes["/run/a"].is_memory);
    assert!(volumes["/old"].is_read_only && !volumes["/old"].is_seeded);
    assert_eq!(
        project.external,
        [Key {
            kind: Kind::Claim,
            name: "old".into()
        }]
    );
    assert_eq!(
        (&*files["/site/index"], &*files["/run/secrets/key"]),
        ("aGk=", "c2hlbGw=")
    );
    assert!(directories.contains("/site"));
    for (key, content) in project.objects {
        let manifest = Manifest {
            content,
            kubernetes: None,
            reach: None,
            origin: None,
        };
        assert!(
            owns("my-shop", &key, &manifest) && !owns("shop", &key, &manifest),
            "{key:?}"
        );
    }
}

#[test]
fn paths_outside_the_project_need_an_offer() {
    let project = project(&one(
        "volumes: ['/srv/media/:/media:ro', '~/photos:/photos', '/dev/dri:/dev/dri'],
        devices: ['/dev/ttyUSB0:/dev/zigbee:rw']",
    ));
    let shares = Vec::from_iter(container(&project).shares().map(|share| share.to_string()));
    let expected = [
        "--folder /srv/media:ro",
        "--folder /home/ann/photos",
        "--device /dev/dri",
        "--device /dev/ttyUSB0",
    ];
    assert_eq!(shares, expected);
    assert_eq!(container(&project).devices["/dev/zigbee"], "/dev/ttyUSB0");
}

#[test]
fn no_file_outside_the_project_is_copied_by_a_mount() {
    let shop = Shop::new(&[("../private", "secret"), ("site/index", "hi")]);
    std::os::unix::fs::symlink("../../private", shop.path.join("site/link")).unwrap();
    let private = shop.path.with_file_name("private");

    for mount in ["../private:/a:ro", "./site/link:/a:ro", "./site/link:/a"] {
        let project = shop.load(&one(&format!("volumes: ['{mount}']"))).unwrap();
        let container = container(&project);
        assert_eq!(Path::new(&container.folders["/a"].path), private, "{mount}");
        assert!(
            container.files.is_empty() && project.seeds.is_empty(),
            "{mount}"
        );
    }
    let text = shop.problems(&one("volumes: ['./site:/site:ro']"));
    assert!(text.contains("leads out of the project's folder"), "{text}");
}

#[test]
fn the_time_zone_is_copied_and_needs_no_offer() {
    for path in ["/etc/localtime", "/etc/timezone"] {
        let container = container(&project(&one(&format!("volumes: ['{path}:{path}:ro']"))));
        assert_eq!(
            container.files.contains_key(path),
            Path::new(path).is_file()
        );
        assert_eq!(container.shares().count(), 0);
    }
}

#[test]
fn a_volume_with_the_option_bind_is_its_path() {
    let file = |options: &str| {
        one("volumes: ['v:/v']") + &format!("\nvolumes: {{v: {{driver_opts: {{{options}}}}}}}")
    };
    let outside = project(&file("type: none, o: bind, device: /srv/v"));
    assert_eq!(container(&outside).folders["/v"].path, "/srv/v");

    let inside = project(&file("type: none, o: bind, device: ./data"));
    assert_eq!(names(&inside, Kind::Claim), ["data--my-shop"]);

    let text = crate::problems(&file("type: nfs, o: addr=nas, device: ':/v'"));
    assert!(
        text.contains("mount the file system on the machine"),
        "{text}"
    );
}

#[test]
fn volumes_from_shares_the_claims_of_another_service() {
    let project = project(
        "services: {a: {image: box, volumes: [/data]}, b: {image: box, volumes_from: ['a:ro']}}",
    );
    let borrowed = &container_of(&project, "b").volumes["/data"];
    assert_eq!(borrowed.claim.as_deref(), Some("a-data--my-shop"));
    assert!(borrowed.is_read_only);
}
