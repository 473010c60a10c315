//! Tests of the section "Access policy" in a real browser, with the keyboard only.

use tonic::Status;

use super::action::{only, recording};
use super::chromium::{Key, Page};
use super::daemon;

const BASE: &str = "default = \"deny\"";
const TEXT: &str = "document.getElementById('policy-text').value";

fn documents(text: &'static str) -> impl Fn(api::GetPolicyRequest) -> Result<api::GetPolicyReply, Status> {
    move |_| {
        let documents = [("access.toml".into(), text.into()), ("x.rego".into(), "package x".into())].into();
        Ok(api::GetPolicyReply { documents, is_set: true })
    }
}

/// The daemon's answer to `Test`, which depends on how much the test has typed.
fn preview(change: api::PolicyChange) -> Result<api::PolicyEffect, Status> {
    let access = |is_gained, ports: &str| api::AccessChange {
        is_gained,
        sources: vec!["b".into(), "c".into()],
        destinations: vec!["a".into()],
        ports: ports.into(),
    };
    match change.text.strip_prefix(BASE).unwrap() {
        "" => Ok(api::PolicyEffect { is_unchanged: true, ..<_>::default() }),
        "#" => Err(Status::invalid_argument("line 1: malformed")),
        "##" => Ok(api::PolicyEffect { failures: vec!["b cannot reach a".into()], ..<_>::default() }),
        _ => Ok(api::PolicyEffect {
            changes: vec![access(true, "tcp/443"), access(false, "tcp/22")],
            warnings: vec!["no machine has the tag db".into()],
            expectations: 2,
            ..<_>::default()
        }),
    }
}

#[test]
fn the_policy_is_signed_after_a_preview_with_the_text_that_was_edited() {
    let (set, signed) = recording(api::PolicyEffect { version: "v2".into(), ..<_>::default() });
    let daemon = daemon()
        .on(documents(BASE))
        .on_path("/hopmesh.v1.Policy/Test", preview)
        .on_path("/hopmesh.v1.Policy/Set", set);
    let Some(mut page) = Page::open(&daemon) else { return };
    page.wait_until(&format!("{TEXT} === {BASE:?}"));
    let _daemon = daemon.on(documents("# merged"));
    page.press_on("#policy-text", Key::End);
    for (typed, button, words) in [
        ("", "#sign", "nothing to sign"),
        ("#", "#sign", "line 1: malformed"),
        ("#", "#sign", "Failed expectation: b cannot reach a"),
        ("#", "#preview", "Access gained from b, c to a: tcp/443"),
    ] {
        page.fill("#policy-text", typed);
        page.press_on(button, Key::Enter);
        page.expect_dialog(words);
        assert_eq!(page.evaluate("document.querySelectorAll('dialog [value=yes]').length"), 0, "{words}");
        page.close_dialog();
    }
    for (button, question) in [("#reload", "Discard your changes?"), ("#sign", "Sign access.toml")] {
        page.press_on(button, Key::Enter);
        page.expect_dialog(question);
        page.close_dialog();
    }
    page.press(Key::Enter);
    page.expect_dialog("Warning: no machine has the tag db");
    page.screenshot("policy");
    page.confirm("Access lost from b, c to a: tcp/22", "Signed version v2.");
    let change: api::PolicyChange = only(&signed);
    assert_eq!((change.document.as_str(), change.base()), ("access.toml", BASE));
    assert_eq!(change.text, format!("{BASE}###"));
    assert_eq!(page.evaluate(TEXT), "# merged");
    page.close_dialog();
    page.press_on("#policy-document", Key::ArrowDown);
    page.wait_until(&format!("{TEXT} === 'package x'"));
}

#[test]
fn the_page_answers_whether_one_machine_can_reach_another() {
    let (allowed, questions) = recording(api::AllowedReply {
        is_allowed: false,
        reason: "no rule lets b reach a at tcp/22".into(),
        document: "access.toml".into(),
        line: 1,
        details: vec!["the closest rule allows only tcp/443".into()],
    });
    let daemon = daemon().on(documents(BASE)).on(allowed);
    let Some(mut page) = Page::open(&daemon) else { return };
    page.fill("#can [name=source]", "b");
    page.fill("#can [name=destination]", "a");
    page.fill("#can [name=port]", "22");
    page.press(Key::Enter);
    for words in ["No\n", "no rule lets b", "Decided by access.toml, line 1.", "only tcp/443"] {
        page.expect("#decision", words);
    }
    page.screenshot("can");
    let question: api::AllowedRequest = only(&questions);
    assert_eq!([question.source, question.destination, question.port], ["b", "a", "22"]);
}
