//! The checks that the root runner of `hopmesh-work` applies to a pod.

use std::path::{Component, Path};

use work_model::{Container, Handler, Pod};
use work_runtime::{check, wire};

/// A pod with every field that root interprets.
const POD: &str = r#"{"hostname":"web","stop_grace_s":30,"containers":[{"name":"a","image":"nas:1/a@sha256:0",
"environment":{"A":""},"files":{"/etc/a/..b":""},"directories":["/etc/a"],"modes":{"/etc":256},
"volumes":{"/eta":{"name":"v","is_persistent":true,"claim":"c","sub_path":"a/.-/b"}},
"security":{"user":65535,"groups":[1],"added":["KILL"]},
"pre_stop":{"http":{"port":1,"path":"/a","headers":[["A","b"]],"is_tls":false}}}]}"#;
const PROGRAM: &str = r#"{"containers":[{"name":"a","files":{"/srv/a/b":"","/usr2/a":""},
"volumes":{"/srv/`":{"name":"v","is_persistent":false}}}]}"#;

/// An accepted pod cannot make root leave a directory, or add a line to a unit or a request.
pub(crate) fn pod(bytes: &[u8]) -> bool {
    let Ok(pod) = serde_json::from_slice::<Pod>(bytes) else {
        return wires(bytes);
    };
    if check::pod(&pod).is_err() {
        return false;
    }
    for container in &pod.containers {
        assert_name(&container.name);
        assert!(
            !container
                .image
                .as_ref()
                .is_some_and(|image| image.contains(['&', '?', '#', '%', ' ']))
        );
        assert_paths(container);
        let security = &container.security;
        let ids = [&security.user, &security.group, &security.volume_group]
            .into_iter()
            .flatten();
        assert!(
            ids.chain(&security.groups)
                .all(|id| u16::try_from(*id).is_ok())
        );
        assert!(container.modes.values().all(|mode| mode & !0o777 == 0));
        if let Some(Handler::Http { path, headers, .. }) = &container.pre_stop {
            let mut texts = headers
                .iter()
                .flat_map(|(name, value)| [name, value])
                .chain([path]);
            assert!(texts.all(|text| !text.contains(['\r', '\n'])));
        }
    }
    true
}

/// No part of an accepted annotation can be an option of root's command, or something that systemd
/// expands.
fn wires(bytes: &[u8]) -> bool {
    let Some(wires) = str::from_utf8(bytes)
        .ok()
        .and_then(|text| wire::parse(text).ok())
    else {
        return false;
    };
    for wire in &wires {
        for word in wire
            .labels
            .iter()
            .chain([&wire.service, &wire.interface.as_str()])
        {
            assert!(!word.starts_with('-') && !word.contains(['$', '%', '@', ' ', '\0', '\n']));
        }
    }
    !wires.is_empty()
}

pub(crate) fn seeds() -> Vec<(&'static str, &'static str, Vec<u8>)> {
    vec![
        ("pod", "image", POD.into()),
        ("pod", "program", PROGRAM.replace('`', "c").into()),
        (
            "pod",
            "refused-file-in-volume",
            PROGRAM.replace('`', "a").into(),
        ),
        (
            "pod",
            "wires",
            "kernel://db/if-1?app=a&b/c=d, kernel://lan".into(),
        ),
        ("pod", "refused-parent", POD.replace(".-", "..").into()),
    ]
}

fn assert_paths(container: &Container) {
    let all = || {
        container
            .files
            .keys()
            .chain(&container.directories)
            .chain(container.volumes.keys())
    };
    for path in all() {
        assert_descends(path.strip_prefix('/').expect("the path must be absolute"));
        assert!(!Path::new(path).starts_with("/proc") && !Path::new(path).starts_with("/sys"));
        assert!(container.image.is_some() || !path.contains([':', '%', ' ', '\\', '"']));
    }
    for (path, volume) in &container.volumes {
        assert_name(volume.claim.as_ref().unwrap_or(&volume.name));
        volume
            .sub_path
            .iter()
            .for_each(|path| assert_descends(path));
        let inside = all().filter(|other| Path::new(other).starts_with(path));
        assert!(
            container.image.is_some() || inside.count() == 1,
            "systemd would follow a link in {path}"
        );
    }
}

fn assert_name(name: &str) {
    assert!(!name.is_empty() && !name.contains(['/', '.', '\0', '\n', ' ', '*']));
}

fn assert_descends(path: &str) {
    assert!(!path.is_empty() && !path.contains(['\0', '\n']));
    assert!(
        Path::new(path)
            .components()
            .all(|part| matches!(part, Component::Normal(_)))
    );
}
