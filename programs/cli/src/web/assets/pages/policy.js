// Edits the policy. An edit is `{document, base, text}`: the daemon keeps the changes that others have made since `base`.

import { html, useEffect, useRef, useState } from "/vendor/libraries.js";
import { useNetwork } from "../network.js";
import { act, refreshQuery, useQuery } from "../server.js";
import { abridged, clean, count, pairsOf } from "../text.js";
import { ask, reportFailure } from "../ui/dialog.js";
import { Editor, goToLine } from "../ui/editor.js";
import { Card, Facts, Loaded, Notice, Waiting } from "../ui/elements.js";
import { Field } from "../ui/form.js";

export const RULES = "access.toml";
// By their files in assets/examples.
const EXAMPLES = { family: "Family", company: "Small company", servers: "Tiers of servers", open: "Allow everything" };
const SELECTORS = {
  "tag:server": "Machines with this tag",
  "node:nas": "One machine",
  "guest:phone@nas": "One guest of a machine",
  everyone: "All machines and guests",
  "service:wiki": "A published service",
  "net:10.2.0.0/16": "Hosts in a subnet",
  "exit:gateway": "The internet through it",
  "… tcp/80,443": "Only these ports",
};
// The daemon tests the text when the user has stopped typing for this long.
const TEST_DELAY_MS = 400;
// Lines of a preview, until the user asks for the complete list.
const CHANGES_MAX = 5;
const OUTDATED = {
  tone: "warning",
  text: "Nothing was signed, because the policy has changed. This is the new preview.",
};

export function Policy() {
  const [name, choose] = useState(RULES);
  const content = ({ documents }) => {
    // The open document may have a draft, so it stays if another admin removes it.
    const names = [...new Set([...Object.keys(documents), name])];
    const choice = (other) =>
      html`<button aria-pressed=${other === name} onClick=${() => choose(other)}>${other}</button>`;
    return html`
      ${names.length > 1 && html`<div class="actions" role="group" aria-label="Document">${names.map(choice)}</div>`}
      <${Document} key=${name} name=${name} signed=${documents[name] ?? ""} exists=${name in documents} />`;
  };
  return html`<${Loaded} from=${useQuery("policy")}>${content}<//>`;
}

// Shows the effect of an edit, and signs it if the user agrees. If another admin signs first, it asks again.
export async function review(title, edit, onSigned, notice) {
  const effect = await act("test_policy", edit);
  const findings = [notice, ...findingsOf({ effect })].filter(Boolean);
  ask({
    title,
    content: html`${findings.map((finding) => html`<${Notice} ...${finding} />`)}<${Effect} ...${effect} />`,
    verb: effect.failures.length === 0 && !effect.is_unchanged && "Sign and apply",
    submit: async () => {
      try {
        await act("set_policy", { ...edit, digest: effect.digest });
      } catch (error) {
        if (!error.isOutdated) throw error;
        return { next: () => review(title, edit, onSigned, OUTDATED).catch(reportFailure) };
      }
      // Otherwise the editor would show the old text for a moment.
      await refreshQuery("policy");
      onSigned?.();
    },
    done: "Signed the policy",
  });
}

export async function loadExample(name) {
  const response = await fetch(`/assets/examples/${name}.toml`);
  if (!response.ok) throw new Error(await response.text());
  return response.text();
}

function Document({ name, signed, exists }) {
  const { canAdminister, status } = useNetwork();
  const [draft, setEdit] = useDraft(`${status.network.id}/${name}`);
  // After a demotion, the draft must not hide the policy that is in force.
  const edit = canAdminister ? draft : null;
  const base = edit?.base ?? signed;
  const setText = (text) => setEdit(text === base ? null : { document: name, base, text });
  const tested = useTest(edit, signed);
  // The lines of failures and warnings are those of the rules, after any merge.
  const hasLines = tested?.error || (name === RULES && base === signed);
  const findings = findingsOf(tested ?? {}).map((it) => ({ ...it, line: hasLines ? it.line : undefined }));
  const state = exists ? "In force." : "Removed.";
  const textarea = useRef();
  const sign = () => review("Sign this policy?", edit, () => setEdit(null)).catch(reportFailure);
  const buttons = html`
    ${name === RULES && html`<button onClick=${() => chooseExample(setText)}>Examples</button>`}
    <button disabled=${!edit} onClick=${() => discard(setEdit)}>Discard</button>
    <button class="primary" disabled=${!edit} onClick=${sign}>Review and sign</button>`;
  const notice = ({ line, ...finding }) => html`
    <${Notice} ...${finding}>
      ${line && html`<button onClick=${() => goToLine(textarea.current, line)}>Go to line ${line}</button>`}
    <//>`;
  return html`
    <div class="policy">
      <${Card} title=${name} lead=${edit ? "Edited, and not signed yet." : state} actions=${canAdminister && buttons}>
        <${Editor} element=${textarea} label="Text of ${name}" language=${name === RULES ? "toml" : "rego"}
          text=${edit?.text ?? signed} findings=${findings} onInput=${canAdminister && setText} />
      <//>
      <div class="stack">
        ${
          edit &&
          html`
          <${Card} title="Preview">
            ${base !== signed && html`<${Overtaken} name=${name} tested=${tested} rebase=${() => setEdit({ ...edit, base: signed })} />`}
            ${findings.map(notice)}
            ${tested ? tested.effect && html`<${Effect} ...${tested.effect} />` : html`<${Waiting} text="Testing" />`}
          <//>`
        }
        <${Card} title="Rules can name"><${Facts} of=${SELECTORS} /><//>
      </div>
    </div>`;
}

// Another admin has signed during the edit. The test says whether the daemon can keep both changes.
function Overtaken({ name, tested, rebase }) {
  const changed = `${name} has changed since you began. The history shows how.`;
  if (!tested?.error) return html`<${Notice} tone="info" text="${changed} Signing keeps both changes." />`;
  return html`
    <${Notice} tone="warning" text=${changed}>
      <button onClick=${rebase}>Replace it with my text</button>
    <//>`;
}

// An edit survives a visit to another page, and a reload.
function useDraft(key) {
  const [edit, setEdit] = useState(() => JSON.parse(sessionStorage.getItem(key)));
  const save = (edit) => {
    setEdit(edit);
    sessionStorage.setItem(key, JSON.stringify(edit));
  };
  return [edit, save];
}

// The latest result of testing the edit: `{effect}` or `{error}`.
function useTest(edit, signed) {
  const [result, setResult] = useState();
  const isDaemonDown = Boolean(useNetwork().error);
  useEffect(() => {
    if (!edit) return setResult();
    let isLatest = true;
    const test = async () => {
      const [{ value, reason }] = await Promise.allSettled([act("test_policy", edit)]);
      if (isLatest) setResult({ effect: value, error: reason });
    };
    const timer = setTimeout(test, TEST_DELAY_MS);
    return () => {
      isLatest = false;
      clearTimeout(timer);
    };
  }, [edit, signed, isDaemonDown]);
  return result;
}

function findingsOf({ effect, error }) {
  if (error) return [{ tone: "bad", text: error.message, line: error.line ?? undefined }];
  return [
    ...withLines("bad", effect?.failures, effect?.failure_details),
    ...withLines("warning", effect?.warnings, effect?.warning_details),
  ];
}

function withLines(tone, texts = [], details = []) {
  return texts.map((text, index) => ({ tone, text, line: Number(details[index]?.fields.line) || undefined }));
}

function Effect({ changes, changes_omitted, kept, kept_omitted, expectations, failures, is_unchanged, is_proven }) {
  const [isComplete, setComplete] = useState(false);
  if (is_unchanged) return html`<p>The policy is unchanged, so there is nothing to sign.</p>`;
  const names = (all) => clean(isComplete ? all.join(", ") : abridged(all));
  const item = (tone, word, { sources, destinations, ports, pairs }) => html`
    <li>
      <span class="badge ${tone}">${word}</span>
      <div>${names(sources)} → ${names(destinations)}<small>${[ports, pairsOf({ pairs })].filter(Boolean).join(", ")}</small></div>
    </li>`;
  const changed = (it) => (it.is_gained ? item("good", "Gained", it) : item("bad", "Lost", it));
  const shown = (all) => (isComplete ? all : all.slice(0, CHANGES_MAX));
  const total = changes.length + changes_omitted;
  return html`
    ${total === 0 && html`<p>No machine gains or loses access.</p>`}
    ${
      total > 0 &&
      html`
      <ul class="changes">${shown(changes).map(changed)}${shown(kept).map((it) => item("", "Stays", it))}</ul>
      <p>
        <button type="button" onClick=${() => setComplete(!isComplete)}>
          ${isComplete ? "Show less" : `Show ${count(changes.length, "change")} in full`}
        </button>
      </p>`
    }
    ${changes_omitted > 0 && html`<p>Too many to list: ${count(changes_omitted, "further change")}.</p>`}
    ${kept_omitted > 0 && html`<p>More access stays allowed than can be listed.</p>`}
    ${failures.length > 0 && html`<p>The policy cannot be signed until its errors are corrected.</p>`}
    ${failures.length === 0 && expectations > 0 && html`<small>All expectations hold (${expectations})${is_proven ? "" : ", but with Rego they are not proven for future machines"}.</small>`}`;
}

function chooseExample(setText) {
  ask({
    title: "Start from an example",
    text: "It replaces the text in the editor. Nothing applies until you sign it.",
    content: html`<${Field} label="Example" name="example" options=${EXAMPLES} />`,
    verb: "Load",
    submit: async ({ example }) => setText(await loadExample(example)),
    done: "Loaded the example",
  });
}

function discard(setEdit) {
  ask({
    title: "Discard your edit?",
    text: "The editor returns to the policy that is in force.",
    verb: "Discard",
    isDangerous: true,
    submit: () => setEdit(null),
    done: "Discarded the edit",
  });
}
