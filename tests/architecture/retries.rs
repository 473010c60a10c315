//! Checks that nextest never runs a test again after a failure. A retry would hide a fault that
//! shows only under load.

/// Whether a profile, or one of its overrides, has retries.
fn has_retries(configuration: &toml::Table) -> bool {
    let profiles = configuration["profile"]
        .as_table()
        .expect("there are profiles");
    profiles.values().any(|profile| {
        let overrides = profile
            .get("overrides")
            .and_then(toml::Value::as_array)
            .into_iter()
            .flatten();
        overrides
            .chain([profile])
            .any(|settings| settings.get("retries").is_some())
    })
}

#[test]
fn no_test_is_retried() {
    let configuration = crate::toml(".config/nextest.toml");
    assert!(
        !has_retries(&configuration),
        "fix the race, or move the time limit to the simulator"
    );
}

#[test]
fn a_retry_is_noticed() {
    for settings in [
        "[profile.default]\nretries = 1",
        "[[profile.a.overrides]]\nretries = 1",
    ] {
        assert!(has_retries(&settings.parse().unwrap()), "{settings}");
    }
}
