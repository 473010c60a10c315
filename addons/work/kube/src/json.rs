//! Access to JSON of any shape. Objects come from other members, and assigning to an index panics
//! on the wrong type.

use serde_json::{Value, json};
use work_model::Labels;

/// A value of another type reads as empty. A path is a list of field names with dots between them.
pub(crate) trait Json {
    fn at(&self, path: &str) -> &Value;
    fn text(&self) -> &str;
    /// A string that is not empty.
    fn word(&self) -> Option<&str>;
    /// A number that fits Kubernetes' `int32`, and is not negative.
    fn integer(&self) -> Option<u32>;
    fn strings(&self) -> Vec<String>;
    fn items(&self) -> &[Value];
    fn fields(&self) -> impl Iterator<Item = (&String, &Value)>;
    fn labels(&self) -> Labels;
    fn is_blank(&self) -> bool;
    /// Sets a field, creating missing parent objects. `null` removes the field.
    fn set(&mut self, path: &str, value: impl Into<Value>);
    /// Returns the value without its blank fields.
    fn compact(self) -> Value;
}

impl Json for Value {
    fn at(&self, path: &str) -> &Value {
        path.split('.').fold(self, |value, name| &value[name])
    }

    fn text(&self) -> &str {
        self.as_str().unwrap_or_default()
    }

    fn word(&self) -> Option<&str> {
        self.as_str().filter(|text| !text.is_empty())
    }

    fn integer(&self) -> Option<u32> {
        i32::try_from(self.as_u64()?).ok().map(i32::cast_unsigned)
    }

    fn strings(&self) -> Vec<String> {
        self.items()
            .iter()
            .map(|item| item.text().to_owned())
            .collect()
    }

    fn items(&self) -> &[Value] {
        self.as_array().map_or(&[], Vec::as_slice)
    }

    fn fields(&self) -> impl Iterator<Item = (&String, &Value)> {
        self.as_object().into_iter().flatten()
    }

    fn labels(&self) -> Labels {
        self.fields()
            .map(|(key, value)| (key.clone(), value.text().to_owned()))
            .collect()
    }

    fn is_blank(&self) -> bool {
        [Value::Null, json!(""), json!([]), json!({})].contains(self)
    }

    fn set(&mut self, path: &str, value: impl Into<Value>) {
        let value: Value = value.into();
        if !self.is_object() && !value.is_null() {
            *self = json!({});
        }
        let Some(fields) = self.as_object_mut() else {
            return;
        };
        match path.split_once('.') {
            Some((name, _)) if value.is_null() && !fields.contains_key(name) => {}
            Some((name, rest)) => fields.entry(name).or_insert(Value::Null).set(rest, value),
            None if value.is_null() => drop(fields.remove(path)),
            None => drop(fields.insert(path.to_owned(), value)),
        }
    }

    fn compact(mut self) -> Value {
        if let Some(fields) = self.as_object_mut() {
            fields.retain(|_, value| !value.is_blank());
        }
        self
    }
}

/// The items of the list at a path.
pub(crate) fn items_mut<'a>(object: &'a mut Value, path: &str) -> std::slice::IterMut<'a, Value> {
    let list = path
        .split('.')
        .try_fold(object, |value, name| value.get_mut(name));
    list.and_then(Value::as_array_mut)
        .map(|items| items.iter_mut())
        .unwrap_or_default()
}

/// The nesting depth of objects and lists.
pub(crate) fn depth(value: &Value) -> usize {
    let children = value.fields().map(|(_, child)| child).chain(value.items());
    children.map(|child| 1 + depth(child)).max().unwrap_or(0)
}

/// A time in the format of RFC 3339. 0 means that it is unknown.
pub(crate) fn timestamp(unix: u64) -> Option<String> {
    let time = time::OffsetDateTime::from_unix_timestamp(unix.try_into().ok()?).ok()?;
    (unix > 0).then(|| {
        format!(
            "{}T{:02}:{:02}:{:02}Z",
            time.date(),
            time.hour(),
            time.minute(),
            time.second()
        )
    })
}
