// Forms and their fields. The browser holds the values, so neither an update nor an error loses what the user has typed.

import { html, useId, useState } from "/vendor/libraries.js";
import { refresh } from "../server.js";
import { Notice } from "./elements.js";

// The attributes of a field for a DNS label, and of one for a port.
export const NAME = { pattern: "[a-zA-Z0-9\\-]{1,63}", title: "Letters, digits and hyphens" };
export const PORT = { type: "number", min: 1, max: 65535 };

const secrets = new Map();

// Calls `submit` with the values by their names, and shows the error that it throws. Empty fields are absent.
export function Form({ verb, isDangerous, submit, cancel, children }) {
  const [{ isBusy, error }, setState] = useState({});
  const run = async (event) => {
    event.preventDefault();
    // Pressing Enter twice must not repeat a change.
    if (isBusy) return;
    setState({ isBusy: true });
    const fields = [...event.target.elements].filter((field) => field.name && field.value.trim());
    const values = Object.fromEntries(fields.map((field) => [field.name, valueOf(field)]));
    try {
      await submit(values);
      setState({});
    } catch (error) {
      setState({ error: error.message });
    }
    refresh();
  };
  return html`
    <form onSubmit=${run} autocomplete="off" autocapitalize="off" spellcheck=${false}>
      ${children}
      ${error && html`<${Notice} tone="bad" text=${error} />`}
      <div class="actions">
        ${cancel && html`<button type="button" disabled=${isBusy} onClick=${cancel}>Cancel</button>`}
        ${verb && html`<button class=${isDangerous ? "dangerous" : "primary"} aria-disabled=${isBusy}>${verb}</button>`}
      </div>
    </form>`;
}

// An input, or a choice if `options` maps values to their texts.
export function Field({ label, hint, options, ...attributes }) {
  const id = useId();
  const common = { id, "aria-describedby": hint && `${id}-hint`, ...attributes };
  return html`
    <div class="field ${attributes.type ?? ""}">
      <label for=${id}>${label}</label>
      ${options ? html`<select ...${common}>${choices(options)}</select>` : html`<input ...${common} />`}
      ${hint && html`<small id="${id}-hint">${hint}</small>`}
    </div>`;
}

// A search box or a choice above a list. `state` is a value and its setter. `all` is the text of the empty choice. A
// box `waitsForEnter` if a search is too costly for each letter.
export function Filter({ label, all, options, waitsForEnter, state: [value, set] }) {
  if (!options && waitsForEnter) {
    const onChange = (event) => set(event.target.value.trim());
    return html`<input type="search" placeholder=${label} aria-label=${label} defaultValue=${value} onChange=${onChange} />`;
  }
  const common = { "aria-label": label, value, onInput: (event) => set(event.target.value) };
  if (!options) return html`<input type="search" placeholder=${label} ...${common} />`;
  // A value from the URL stays visible, even if nothing has it.
  const isUnknown = value !== "" && !Object.hasOwn(options, value);
  return html`
    <select ...${common}>
      <option value="">${all}</option>
      ${choices(isUnknown ? { ...options, [value]: value } : options)}
    </select>`;
}

// Like `useState`, for a secret that is shown only once. It stays in memory while the user visits other pages.
export function useSecret(name) {
  const [secret, setSecret] = useState(secrets.get(name));
  const keep = (secret) => {
    secrets.set(name, secret);
    setSecret(secret);
  };
  return [secret, keep];
}

// Options whose texts are their values.
export const optionsOf = (values) => Object.fromEntries(values.map((value) => [value, value]));

function choices(options) {
  return Object.entries(options).map(([value, text]) => html`<option key=${value} value=${value}>${text}</option>`);
}

function valueOf(field) {
  if (field.type === "checkbox") return field.checked;
  return field.type === "number" ? field.valueAsNumber : field.value.trim();
}
