//! The JSON form of the API's messages, which `hopmesh --json` prints.
//!
//! Every message implements [`Serialize`], and has all its fields under their names in the `.proto`
//! files. Absent values are `null`, and 64-bit integers are numbers. The generator assigns the
//! functions below to fields by their type. They are generic, so a program that prints no JSON
//! contains none of this code.
//!
//! Requests without bytes and nested messages also implement [`Deserialize`], for the console.

use data_encoding::BASE64;
use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// An enum of the API. Its values have names for JSON and for text.
pub trait Named: Default + TryFrom<i32> {
    /// The name in lower case with hyphens, such as `pending-approval`. The value 0 is `unknown`.
    fn name(self) -> &'static str;
}

/// Writes an enum as its name. Values of later versions are `unknown`.
pub(crate) fn name<E: Named, S: Serializer>(
    number: &i32,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(E::try_from(*number).unwrap_or_default().name())
}

/// Reads an enum from its name. The values of each enum are numbered from 0 without gaps.
pub(crate) fn number<'de, E: Named, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<i32, D::Error> {
    let name = String::deserialize(deserializer)?;
    let mut values = (0..).map_while(|number| Some((number, E::try_from(number).ok()?.name())));
    let found = values.find(|(_, known)| *known == name);
    found
        .map(|(number, _)| number)
        .ok_or_else(|| de::Error::custom(format!("unknown value {name:?}")))
}

/// Writes an empty string as `null`: it stands for an absent value in fields that are not
/// `optional`.
pub(crate) fn text<S: Serializer>(text: &str, serializer: S) -> Result<S::Ok, S::Error> {
    Some(text)
        .filter(|text| !text.is_empty())
        .serialize(serializer)
}

/// Rounds a measured time to three decimals. More digits are noise.
pub(crate) fn rounded<S: Serializer>(
    time: &(impl Copy + Into<Option<f64>>),
    serializer: S,
) -> Result<S::Ok, S::Error> {
    (*time)
        .into()
        .map(|time| (time * 1000.0).round() / 1000.0)
        .serialize(serializer)
}

/// Writes bytes in base64.
pub(crate) fn base64<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&BASE64.encode(bytes))
}

/// Writes a record's value as two fields: `value`, which is `null` unless it is UTF-8, and
/// `value_base64`.
pub(crate) fn record_value<S: Serializer>(value: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    let mut fields = serializer.serialize_map(Some(2))?;
    fields.serialize_entry("value", &str::from_utf8(value).ok())?;
    fields.serialize_entry("value_base64", &BASE64.encode(value))?;
    fields.end()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::{Guest, Route, RouteState};

    #[test]
    fn enums_are_names_and_unknown_values_are_tolerated() {
        let state = |state| {
            json!(Route {
                state,
                ..Route::default()
            })["state"]
                .take()
        };
        assert_eq!(
            state(RouteState::PendingApproval.into()),
            "pending-approval"
        );
        assert_eq!(state(RouteState::Unspecified.into()), "unknown");
        assert_eq!(state(999), "unknown");
    }

    #[test]
    fn fields_are_written_according_to_their_type() {
        let guest = Guest {
            name: "phone".to_owned(),
            public_key: vec![0, 255, 16],
            last_handshake_s: Some(0.812_345),
            rx_bytes: u64::MAX,
            ..Guest::default()
        };
        let expected = json!({
            "name": "phone", "host": null, "addresses": [], "public_key": "AP8Q", "is_local": false, "remote": null,
            "last_handshake_s": 0.812, "rx_bytes": u64::MAX, "tx_bytes": 0,
        });
        assert_eq!(json!(guest), expected);
    }
}
