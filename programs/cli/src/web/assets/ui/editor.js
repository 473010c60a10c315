// An editor for the policy: a transparent text area on top of the same text in colours. The browser does the editing.

import { html, Prism, useMemo } from "/vendor/libraries.js";

// `language` is `toml` or `rego`. Each of `findings` is `{tone, text, line}`; lines count from 1.
export function Editor({ element, label, language, text, findings, onInput }) {
  const lines = useMemo(() => highlight(text, language), [text, language]);
  const row = (tokens, index) => {
    const finding = findings.find(({ line }) => line === index + 1);
    return html`<div class=${finding?.tone}>${tokens}</div>`;
  };
  return html`
    <div class="editor">
      <div class="lines" aria-hidden="true">${lines.map(row)}</div>
      <textarea ref=${element} aria-label=${label} value=${text} readonly=${!onInput} spellcheck=${false}
        autocapitalize="off" aria-invalid=${findings.some(({ tone }) => tone === "bad")}
        onInput=${(event) => onInput(event.target.value)} />
    </div>`;
}

// Moves the cursor to the beginning of a line.
export function goToLine(textarea, line) {
  const before = textarea.value.split("\n").slice(0, line - 1);
  const offset = before.reduce((sum, text) => sum + text.length + 1, 0);
  textarea.focus({ preventScroll: true });
  textarea.setSelectionRange(offset, offset);
  textarea.previousElementSibling.children[line - 1]?.scrollIntoView({ block: "center" });
}

// The tokens of each line. A token can span several lines.
function highlight(text, language) {
  const lines = [[]];
  const add = (token, type) => {
    if (typeof token !== "string") return [token.content].flat().forEach((part) => add(part, token.type));
    token.split(/\r?\n/).forEach((part, index) => {
      if (index > 0) lines.push([]);
      lines.at(-1).push(type ? html`<span data-token=${type}>${part}</span>` : part);
    });
  };
  Prism.tokenize(text, Prism.languages[language]).forEach((token) => add(token));
  return lines;
}
