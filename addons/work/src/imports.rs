//! Turns the imports, facts and references of a container into variables and files.

use anyhow::{Context, Result, ensure};
use data_encoding::BASE64;
use work_model::{Container, Fact, Key, Labels};

use crate::limits::IMPORTED_MAX;

/// `read` returns the values of an object, or `None` if it does not exist. A container's own values
/// take precedence.
pub(crate) fn resolve(
    container: &mut Container,
    read: impl Fn(&Key) -> Result<Option<Labels>>,
) -> Result<()> {
    let mut bytes = 0;
    // As in Kubernetes, a later import overrides an earlier one.
    for import in std::mem::take(&mut container.imports).into_iter().rev() {
        let source = format!("the {:?} {}", import.from.kind, import.from.name);
        let data = read(&import.from)?;
        ensure!(
            data.is_some() || import.is_optional,
            "{source} does not exist: create it"
        );
        let mut data = data.unwrap_or_default();
        if let Some(key) = &import.key {
            ensure!(
                data.contains_key(key) || import.is_optional,
                "{source} has no key {key}: add it"
            );
            data = data
                .remove(key)
                .map(|value| (String::new(), value))
                .into_iter()
                .collect();
        }
        for (key, value) in data {
            let target = format!("{}{key}", import.to);
            bytes += target.len() + value.len();
            ensure!(
                bytes <= IMPORTED_MAX,
                "its imports exceed {} MiB: import less",
                IMPORTED_MAX >> 20
            );
            if import.to.starts_with('/') {
                container.files.entry(target).or_insert(value);
            } else {
                let text = String::from_utf8(BASE64.decode(value.as_bytes())?).ok();
                let text = text.with_context(|| {
                    format!("{target} from {source} is not text: import it as a file")
                })?;
                container.environment.entry(target).or_insert(text);
            }
        }
    }
    Ok(())
}

pub(crate) fn add_facts(container: &mut Container, value: impl Fn(Fact) -> String) {
    for (target, fact) in std::mem::take(&mut container.facts) {
        if target.starts_with('/') {
            container
                .files
                .insert(target, BASE64.encode(value(fact).as_bytes()));
        } else {
            container.environment.insert(target, value(fact));
        }
    }
}

/// Replaces `$(NAME)` and `$$` as Kubernetes does. Call it when all other variables are set.
pub(crate) fn expand(container: &mut Container) -> Result<()> {
    let mut room = IMPORTED_MAX;
    for (name, text) in std::mem::take(&mut container.expansions) {
        let value = expand_text(&text, &container.environment, &mut room)?;
        container.environment.insert(name, value);
    }
    if std::mem::take(&mut container.expands_command) {
        for word in container.command.iter_mut().chain(&mut container.arguments) {
            *word = expand_text(word, &container.environment, &mut room)?;
        }
    }
    Ok(())
}

/// A reference to an unknown variable stays as it is. `room` bounds the result, which could double
/// with each variable.
fn expand_text(mut text: &str, variables: &Labels, room: &mut usize) -> Result<String> {
    let mut result = String::new();
    while let Some((before, after)) = text.split_once('$') {
        let reference = after
            .strip_prefix('(')
            .and_then(|inner| inner.split_once(')'));
        let (value, rest) = match reference {
            Some((name, rest)) => {
                let literal = &text[before.len()..text.len() - rest.len()];
                (variables.get(name).map_or(literal, String::as_str), rest)
            }
            None => ("$", after.strip_prefix('$').unwrap_or(after)),
        };
        let left = room.checked_sub(value.len());
        *room = left.with_context(|| {
            format!("its variables exceed {} MiB: use files", IMPORTED_MAX >> 20)
        })?;
        result.extend([before, value]);
        text = rest;
    }
    Ok(result + text)
}

#[cfg(test)]
mod tests {
    use work_model::{Import, Kind};

    use super::*;

    fn import(key: Option<&str>, to: &str, is_optional: bool) -> Result<Container> {
        let from = Key {
            kind: Kind::Secret,
            name: "s".into(),
        };
        let imports = vec![Import {
            from,
            key: key.map(Into::into),
            to: to.into(),
            is_optional,
        }];
        let mut container = Container {
            imports,
            ..Container::default()
        };
        resolve(&mut container, |_| {
            Ok(Some([("a".into(), "Yg==".into())].into()))
        })
        .map(|()| container)
    }

    #[test]
    fn the_total_size_of_imports_is_limited() {
        let from = Key {
            kind: Kind::Secret,
            name: "s".into(),
        };
        let copy = |number| Import {
            from: from.clone(),
            key: None,
            to: format!("/{number}/"),
            is_optional: false,
        };
        let mut container = Container {
            imports: (0..3).map(copy).collect(),
            ..Container::default()
        };
        assert!(
            resolve(&mut container, |_| Ok(Some(
                [("a".into(), "A".repeat(IMPORTED_MAX / 2))].into()
            )))
            .is_err()
        );
    }

    #[test]
    fn references_see_imports_facts_and_earlier_variables() {
        let mut container = Container {
            facts: [("N".into(), Fact::Ordinal)].into(),
            expansions: vec![("URL".into(), "$(A)/$(N)".into())],
            arguments: ["$(URL)", "$$(A) $$$(A)", "$(MISSING) $A $(A $"]
                .map(Into::into)
                .into(),
            expands_command: true,
            ..import(Some("a"), "A", false).unwrap()
        };
        add_facts(&mut container, |_| "7".into());
        expand(&mut container).unwrap();
        assert_eq!(
            container.arguments,
            ["b/7", "$(A) $b", "$(MISSING) $A $(A $"]
        );
    }

    #[test]
    fn variables_that_double_each_other_are_limited() {
        let mut container = import(Some("a"), "A", false).unwrap();
        container.expansions = vec![("A".into(), "$(A)$(A)".into()); 64];
        expand(&mut container).unwrap_err();
    }

    #[test]
    fn imports_become_variables_and_files() {
        assert_eq!(import(Some("a"), "A", false).unwrap().environment["A"], "b");
        assert_eq!(
            import(None, "/etc/s/", false).unwrap().files["/etc/s/a"],
            "Yg=="
        );
        assert_eq!(import(Some("x"), "X", true).unwrap(), Container::default());
        assert!(import(Some("x"), "X", false).is_err());
    }
}
