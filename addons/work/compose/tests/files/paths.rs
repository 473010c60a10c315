//! The volumes that replace paths in the project's folder.

use work_model::{Container, Kind};

use crate::{Shop, assert_note, container, container_of, names, one, problems, project};

#[test]
fn a_writable_folder_becomes_a_volume_that_starts_with_its_content() {
    let shop = Shop::new(&[("data/table", "row")]);
    std::fs::create_dir(shop.path.join("empty")).unwrap();
    let yaml = one("volumes: ['./data/:/a', './empty:/b', './missing:/c']");
    let project = shop.load(&yaml).unwrap();

    let claims = ["data--my-shop", "empty--my-shop", "missing--my-shop"];
    assert_eq!(names(&project, Kind::Claim), claims);
    assert_eq!(mount(&container(&project), "/a"), "data--my-shop/");
    // As in Docker, a bind mount hides the image's files.
    assert!(!container(&project).volumes["/c"].is_seeded);

    let [seed] = &project.seeds[..] else {
        panic!("{:?}", project.seeds)
    };
    assert_eq!(
        (&*seed.claim.name, &seed.path),
        (claims[0], &shop.path.join("data"))
    );
    assert_note(&project, "./data (data--my-shop)");
}

#[test]
fn paths_below_a_written_folder_are_parts_of_its_volume() {
    let project = project(
        "
services:
  a: {image: box, volumes: ['./data/in:/in', './data/out:/out:ro']}
  b: {image: box, volumes: ['./data:/data'], profiles: [tools]}",
    );
    assert_eq!(mount(&container(&project), "/in"), "data--my-shop/in");
    assert_eq!(mount(&container(&project), "/out"), "data--my-shop/out:ro");
    assert_eq!(names(&project, Kind::Claim), ["data--my-shop"]);
}

#[test]
fn a_read_only_folder_shows_what_another_service_writes_into_it() {
    let yaml = "
services:
  a: {image: box, volumes: ['./site:/site:ro']}
  b: {image: box, volumes: ['./site/uploads:/uploads']}";
    let shop = Shop::new(&[("site/index", "hi"), ("site/uploads/old", "picture")]);
    let project = shop.load(yaml).unwrap();

    let reader = container(&project);
    assert_eq!(Vec::from_iter(reader.files.keys()), ["/site/index"]);
    let written = mount(&container_of(&project, "b"), "/uploads");
    assert_eq!(mount(&reader, "/site/uploads"), written + ":ro");
}

#[test]
fn a_writable_file_is_an_entry_of_its_own_volume() {
    let yaml = one("volumes: ['./app.json:/etc/settings.json']");
    let shop = Shop::new(&[("app.json", "")]);
    let project = shop.load(&yaml).unwrap();

    let seed = &project.seeds[0];
    assert_eq!(seed.path, shop.path.join("app.json"));
    let expected = format!("{}/app.json", seed.claim.name);
    assert_eq!(mount(&container(&project), "/etc/settings.json"), expected);
    assert!(problems(&yaml).contains("app.json is missing: create it"));
}

#[test]
fn a_read_only_path_that_cannot_be_copied_becomes_a_volume() {
    let shop = Shop::new(&[("large/film", &"x".repeat(3 << 20))]);
    for number in 0..300 {
        shop.write(&format!("many/{number}"), "");
    }
    let yaml = one("volumes: ['./large:/large:ro', './many:/many:ro', './missing:/missing:ro']");
    let project = shop.load(&yaml).unwrap();

    let container = container(&project);
    for name in ["large", "many", "missing"] {
        assert_eq!(
            mount(&container, &format!("/{name}")),
            format!("{name}--my-shop/:ro")
        );
    }
    assert!(container.files.is_empty() && container.directories.is_empty());
    assert_eq!(project.seeds.len(), 2);
}

#[test]
fn different_paths_never_share_a_volume() {
    let keys = "volumes: ['./a/b:/1', './a-b:/2', './a_b:/3', './data:/4', 'data:/5']";
    let project = project(&(one(keys) + "\nvolumes: {data: }"));

    // A change of these names would hide the data of existing projects.
    let expected = [
        "a-b--my-shop",
        "a-b-502705--my-shop",
        "a-b-978a15--my-shop",
        "data--my-shop",
        "data-e4ac84--my-shop",
    ];
    assert_eq!(names(&project, Kind::Claim), expected);
}

/// The volume at a path, as `CLAIM/SUB_PATH[:ro]`.
fn mount(container: &Container, target: &str) -> String {
    let volume = container.volumes[target].clone();
    let claim = volume.claim.expect("the volume is a claim");
    let access = if volume.is_read_only { ":ro" } else { "" };
    format!("{claim}/{}{access}", volume.sub_path.unwrap_or_default())
}
