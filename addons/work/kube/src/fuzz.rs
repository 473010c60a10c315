//! The checks that `tests/fuzz` runs on the private parsers. Each returns whether the input was
//! accepted.

use serde_json::{Value, json};
use work_model::Manifest;

use crate::json::{Json, depth};
use crate::limits::DEPTH_MAX;
use crate::resource::{Id, Resource};
use crate::selector::Selector;
use crate::spdy::{self, Codec};
use crate::{content, defaults, export, patch, protobuf};

/// The first byte selects the parser.
#[must_use]
pub fn input(bytes: &[u8]) -> bool {
    let json = |bytes| {
        serde_json::from_slice(bytes)
            .ok()
            .filter(|value| depth(value) <= DEPTH_MAX)
    };
    match bytes {
        [b'b', envelope @ ..] => protobuf::decode(envelope).is_ok_and(object),
        [b'o', text @ ..] => json(text).is_some_and(object),
        [b'p', text @ ..] => json(text).is_some_and(|pair| patches(&pair[0], &pair[1])),
        [b's', text @ ..] => str::from_utf8(text).is_ok_and(selector),
        [b'f', frames @ ..] => forward(frames).is_some(),
        _ => false,
    }
}

/// An accepted object must be shown with the meaning that it was accepted with.
fn object(sent: Value) -> bool {
    let Some(resource) = Resource::ALL
        .into_iter()
        .find(|resource| sent["kind"] == resource.kind())
    else {
        return false;
    };
    let id = Id::new(resource, "default", "a");
    let object = defaults::normalise(&id, sent);
    let (Ok(key), Ok(content)) = (id.key(), content::parse(&id, &object)) else {
        return false;
    };
    let mut manifest = Manifest {
        content,
        kubernetes: Some(json!({"object": object})),
        reach: None,
        origin: None,
    };
    let (shown_id, shown) = export::object(&key, &manifest);
    assert_eq!(
        (&shown_id, content::parse(&id, &shown).ok().as_ref()),
        (&id, Some(&manifest.content))
    );
    manifest.kubernetes = None;
    export::object(&key, &manifest);
    true
}

fn patches(object: &Value, change: &Value) -> bool {
    let mut managers = [("other".to_owned(), object.clone())].into_iter().collect();
    for is_forced in [false, true, true] {
        let _conflict = patch::apply(
            &mut object.clone(),
            &mut managers,
            "a".into(),
            change.clone(),
            is_forced,
        );
    }
    assert_eq!(patch::rebase(object, change, change, ""), *object);
    let apply = |kind| {
        patch::patch(
            object.clone(),
            change,
            &format!("application/{kind}-patch+json"),
        )
    };
    ["json", "merge", "strategic-merge"]
        .map(apply)
        .iter()
        .flatten()
        .any(|patched| !patched.is_blank())
}

fn selector(text: &str) -> bool {
    let Ok(selector) = Selector::parse(text) else {
        return false;
    };
    assert!(selector.keys().all(|key| !key.is_empty()));
    selector.matches(|key| key.into());
    true
}

fn forward(mut bytes: &[u8]) -> Option<()> {
    let mut codec = Codec::new();
    while !bytes.is_empty() {
        let head = bytes.split_off(..spdy::HEAD_LENGTH)?.try_into().ok()?;
        codec
            .parse(head, bytes.split_off(..spdy::body_length(head).ok()?)?)
            .ok()?;
    }
    Some(())
}
