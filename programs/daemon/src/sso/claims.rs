//! Reads the claims of a token or of the user info.

use data_encoding::BASE64URL_NOPAD;
use policy::sso::Claims;
use serde_json::{Map, Value};

/// The claims of a JSON Web Token, whose signature the caller must check.
pub(super) fn of_token(token: &str) -> Option<Claims> {
    Some(of_object(&payload_of(token)?))
}

/// One claim of a token that is a text, or a list of one text. Unlike [`of_token`], it is cheap for
/// any token that a stranger sends.
pub(super) fn text_of(token: &str, name: &str) -> Option<String> {
    let payload = payload_of(token)?;
    let value = payload.get(name)?;
    let only_item = value.as_array().filter(|it| it.len() == 1).map(|it| &it[0]);
    Some(only_item.unwrap_or(value).as_str()?.to_owned())
}

fn payload_of(token: &str) -> Option<Map<String, Value>> {
    let payload = BASE64URL_NOPAD.decode(token.split('.').nth(1)?.as_bytes());
    serde_json::from_slice(&payload.ok()?).ok()
}

pub(super) fn of_object(object: &Map<String, Value>) -> Claims {
    let mut claims = Claims::default();
    for (name, value) in object {
        add(&mut claims, name, value);
    }
    claims
}

/// The depth is bounded, because serde_json refuses more than 128 levels.
fn add(claims: &mut Claims, name: &str, value: &Value) {
    let text = match value {
        Value::Null => return,
        Value::Array(items) => return items.iter().for_each(|item| add(claims, name, item)),
        Value::Object(fields) => {
            for (field, value) in fields {
                add(claims, &format!("{name}.{field}"), value);
            }
            return;
        }
        Value::String(text) => text.clone(),
        Value::Bool(_) | Value::Number(_) => value.to_string(),
    };
    claims.0.entry(name.to_owned()).or_default().push(text);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn nested_claims_are_named_by_their_paths() {
        let object = json!({
            "kubernetes.io": { "pod": { "name": "web" } },
            "groups": ["a", "b"],
            "email_verified": true,
        });
        let claims = of_object(object.as_object().unwrap());

        assert_eq!(claims.one("kubernetes.io.pod.name"), Some("web"));
        assert_eq!(claims.all("groups"), ["a", "b"]);
        assert_eq!(claims.one("email_verified"), Some("true"));
    }
}
