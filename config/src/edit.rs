//! Reads and changes single keys in the text of a configuration, and keeps its comments.

use serde_json::Value;
use toml_edit::{DocumentMut, Item};

use crate::key::{self, KEYS, Key};
use crate::variables::as_line;
use crate::{Settings, comments, parse};

/// Why a key cannot be changed. It never contains a value, which may be a password.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct EditError(String);

impl Key {
    /// Each key that can be set by itself. All services are one key.
    pub fn settable() -> impl Iterator<Item = &'static Self> {
        KEYS.iter()
            .filter(|it| !it.is_in_list() || it.name == "name")
    }

    /// Finds a key by its usual notation, such as `log.level`.
    ///
    /// # Errors
    /// If there is none. The text suggests similar keys.
    pub fn named(name: &str) -> Result<&'static Self, EditError> {
        if let Some(key) = Self::settable().find(|key| key.to_string() == name) {
            return Ok(key);
        }

        let is_similar = |key: &&Self| {
            key.table == name || key.name == name || key::is_near(name, &key.to_string())
        };
        let similar = Self::settable().filter(is_similar);
        let similar: Vec<String> = similar.map(ToString::to_string).collect();
        let advice = if similar.is_empty() {
            "`hopmesh get` lists all".to_owned()
        } else {
            format!("did you mean {}?", similar.join(" or "))
        };
        Err(EditError(format!("there is no setting {name:?}: {advice}")))
    }

    /// Its value, without any password. It is null if the key has no fixed default and is not set.
    #[must_use]
    pub fn value_in(&self, settings: &Settings) -> Value {
        if (self.table, self.name) == ("stream", "proxy") {
            let proxy = settings.stream.proxy.as_ref();
            return proxy.map(|it| format!("http://{}", it.server)).into();
        }

        let mut all = serde_json::to_value(settings).unwrap_or_default();
        let table = &mut all[self.table];
        if self.is_in_list() {
            table.take()
        } else {
            table[self.name].take()
        }
    }

    /// Returns a configuration in which this key has a value: TOML, a text without quotes, or a
    /// list separated by commas.
    ///
    /// # Errors
    /// If the value is invalid, or the text is, apart from this key.
    pub fn set(&self, text: &str, value: &str) -> Result<String, EditError> {
        let line = as_line(self, value).map_err(|why| EditError(format!("{self} {why}")))?;
        let mut source = document(&line)?;
        let mut target = document(text)?;

        let mut new = std::mem::take(self.place_in(&mut source));
        if !self.is_in_list() && !target.contains_key(self.table) {
            target[self.table] = toml_edit::table();
            // The comments at the end of the text belong above the new table.
            let trailing = target.trailing().as_str().unwrap_or_default().to_owned();
            let gap = if text.is_empty() { "" } else { "\n" };
            if let Some(table) = target[self.table].as_table_mut() {
                table.decor_mut().set_prefix(trailing + gap);
            }
            target.set_trailing("");
        }
        if !self.is_in_list() && !target[self.table].is_table_like() {
            return checked(&target, text);
        }

        let place = self.place_in(&mut target);
        if let (Some(old), Some(new)) = (place.as_value(), new.as_value_mut()) {
            let lists = old.as_array().zip(new.as_array());
            if let Some(list) = lists.and_then(|(old, new)| comments::in_list(old, new)) {
                *new = list;
            }
            new.decor_mut().clone_from(old.decor());
        }
        *place = new;
        checked(&target, text)
    }

    /// Returns a configuration in which this key has its default. The comments around it stay.
    ///
    /// # Errors
    /// If the text is invalid, apart from this key.
    pub fn unset(&self, text: &str) -> Result<String, EditError> {
        let mut target = document(text)?;
        if self.is_in_list() {
            target.remove(self.table);
            return checked(&target, text);
        }

        let parsed = toml_edit::Document::parse(text).map_err(|_| syntax_error(text))?;
        let table = parsed.get(self.table).and_then(Item::as_table);
        let entry = table.and_then(|table| table.get_key_value(self.name));
        if let Some((key, value)) = entry.and_then(|(key, value)| key.span().zip(value.span())) {
            let start = text[..key.start].rfind('\n').map_or(0, |at| at + 1);
            let (before, rest) = (
                &text[..start],
                text[value.end..].trim_start_matches([' ', '\t', '\r']),
            );
            let after = rest.strip_prefix('\n').unwrap_or(rest);
            return checked(&document(&format!("{before}{after}"))?, text);
        }

        // An inline table has no comments.
        if let Some(table) = target.get_mut(self.table).and_then(Item::as_table_like_mut) {
            table.remove(self.name);
        }
        checked(&target, text)
    }

    fn place_in<'d>(&self, document: &'d mut DocumentMut) -> &'d mut Item {
        let table = &mut document[self.table];
        if self.is_in_list() {
            table
        } else {
            &mut table[self.name]
        }
    }
}

fn document(text: &str) -> Result<DocumentMut, EditError> {
    text.parse().map_err(|_| syntax_error(text))
}

fn syntax_error(text: &str) -> EditError {
    let mistake = parse(text).err().map(|error| error.to_string());
    other_mistake(&mistake.unwrap_or_default())
}

/// The text of an edited document, with all comments of the text `before` the edit.
fn checked(document: &DocumentMut, before: &str) -> Result<String, EditError> {
    let text = comments::restored(before, document.to_string());
    parse(&text).map_err(|error| other_mistake(&error.to_string()))?;
    Ok(text)
}

fn other_mistake(mistake: &str) -> EditError {
    EditError(format!("correct the configuration first: {mistake}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXAMPLE: &str = include_str!("../example.toml");

    fn key(name: &str) -> &'static Key {
        Key::named(name).unwrap()
    }

    #[test]
    fn a_change_keeps_all_comments() {
        let text = "# Mine.\n[log]\n# Quiet.\nlevel = 'warn'  # for now\n\n# The end.\n";
        assert_eq!(
            key("log.level").set(text, "debug").unwrap(),
            text.replace("'warn'", "\"debug\"")
        );
        assert_eq!(
            key("log.level").unset(text).unwrap(),
            text.replace("level = 'warn'  ", "")
        );
        assert_eq!(
            key("addresses.seeds")
                .set(text, "a.example:1, b.example:2")
                .unwrap(),
            format!("{text}\n[addresses]\nseeds = [\"a.example:1\",\"b.example:2\"]\n")
        );
    }

    #[test]
    fn comments_inside_a_value_survive() {
        let advertise = key("addresses.advertise");
        let list = |entries: &str| format!("[addresses]\nadvertise = [{entries}\n]\n");
        let text =
            list("\n  \"a.example:1\", # home line\n  # \"old:1\",\n  \"192.0.2.1:1\", # office");

        assert_eq!(
            advertise.set(&text, "192.0.2.2:1 a.example:1").unwrap(),
            list(
                "\n  \"192.0.2.2:1\",\n  \"a.example:1\", # home line\n  # \"old:1\",\n  # office"
            )
        );
        assert_eq!(
            advertise.unset(&text).unwrap(),
            "[addresses]\n# home line\n# \"old:1\",\n# office\n"
        );
        let service = "[[service]]\n# The wiki.\nname = 'a'\nport = 1\n";
        assert!(
            key("service")
                .set(service, "[]")
                .unwrap()
                .contains("# The wiki.")
        );
    }

    /// Each example is given with its quotes, as a shell passes it without them, and element by
    /// element.
    #[test]
    fn every_key_accepts_the_examples_in_its_message() {
        let mut count = 0;
        for key in Key::settable().filter(|key| !key.is_in_list()) {
            let lists = key.allowed.match_indices("[\"").map(|(start, _)| {
                let length = key.allowed[start..].find("\"]").unwrap() + 2;
                &key.allowed[start..start + length]
            });
            let texts = key.allowed.split('"').skip(1).step_by(2);
            let texts = texts.filter(|_| key.name != "combine");

            for example in lists.chain(texts) {
                let value = |text: &str| key.value_in(&parse(&key.set("", text).unwrap()).unwrap());
                let words = Vec::from_iter(example.split(' ').map(|it| it.replace('"', "")));
                let from_shell = match &words[..] {
                    [only] => only.clone(),
                    several => serde_json::json!(several).to_string(),
                };
                assert_eq!(value(&from_shell), value(example), "{key} {example}");
                count += 1;
            }
        }
        assert!(count > 50, "{count}");
    }

    #[test]
    fn the_usual_spellings_are_understood() {
        for (name, spellings, expected) in [
            (
                "dht.enabled",
                &["False", "0", "off", "NO", "false\r"][..],
                "false",
            ),
            ("stream.force", &["True", "1", "on", "yes"], "true"),
            ("log.level", &["WARN", "Warning", "warn\r"], r#""warn""#),
            ("dns.host", &["off", "Off"], r#""off""#),
            ("hop.max_rate", &["0"], "0"),
            (
                "inbound.allow",
                &["TCP/22,80 ping", "tcp/22, 80, PING", "[tcp/22,80, ping]"],
                r#"["tcp/22,80","ping"]"#,
            ),
            (
                "https.certificates",
                &["/My Files/a.pem"],
                r#"["/My Files/a.pem"]"#,
            ),
        ] {
            for spelling in spellings {
                let settings = parse(&key(name).set("", spelling).unwrap()).unwrap();
                assert_eq!(
                    key(name).value_in(&settings).to_string(),
                    expected,
                    "{spelling:?}"
                );
            }
        }
    }

    #[test]
    fn every_key_accepts_its_own_value_and_returns_to_its_default() {
        let defaults = Settings::default();
        for key in Key::settable() {
            let value = key.value_in(&defaults);
            let mut text = EXAMPLE.to_owned();
            if !value.is_null() {
                text = key.set(&text, &value.to_string()).unwrap();
                assert_eq!(parse(&text).unwrap(), defaults, "{key}");
            }
            assert_eq!(
                parse(&key.unset(&text).unwrap()).unwrap(),
                defaults,
                "{key}"
            );
        }
    }

    #[test]
    fn any_layout_of_a_table_can_be_changed() {
        let seeds = key("addresses.seeds");
        for text in [
            "addresses.seeds = ['a:1']\n",
            "addresses = { seeds = ['a:1'] }\n",
            "[addresses]\r\nseeds = [\r\n  'a:1', # old\r\n]\r\n",
            "[addresses]\nseeds = 'a mistake'",
        ] {
            let changed = parse(&seeds.set(text, "b:2").unwrap()).unwrap();
            assert_eq!(seeds.value_in(&changed).to_string(), r#"["b:2"]"#);
            assert_eq!(
                parse(&seeds.unset(text).unwrap()).unwrap(),
                Settings::default()
            );
        }

        let text = "[log]\n[[service]]\nname = 'a'\nport = 1\n";
        let changed = key("service").set(text, "[{ name = 'b', port = 2 }]");
        assert_eq!(parse(&changed.unwrap()).unwrap().service[0].name, "b");
    }

    #[test]
    fn a_mistake_is_explained_and_changes_nothing_else() {
        let error = |result: Result<String, EditError>| result.unwrap_err().to_string();
        assert!(error(key("log.level").set("", "loud")).contains("\"debug\""));
        assert!(error(key("log.level").set("", "'info'\nlan.enabled = false")).contains("invalid"));
        for text in ["[log", "log = 1", "[lag]"] {
            assert!(error(key("log.level").set(text, "info")).contains("line 1"));
        }
        for name in ["log.levl", "level", "log"] {
            let error = Key::named(name).unwrap_err().to_string();
            assert!(error.contains("did you mean log.level"), "{error}");
        }
    }
}
