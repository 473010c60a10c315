// Asks before a change, and reports its result.

import { html, render, X } from "/vendor/libraries.js";
import { Icon, Message, Notice } from "./elements.js";
import { Form } from "./form.js";

// How long a report of success stays. Warnings and errors stay until the user closes them.
const TOAST_MS = 6000;
// The oldest report makes room for a further one.
const TOASTS_MAX = 4;
let toasts = [];

// Opens a dialog with a `Form`. After `submit` has succeeded, it reports `done`, and any warnings in the reply. If
// the reply has a function `next`, it calls that instead.
// The focus starts in the first field or on Cancel, so that a repeated Enter does not confirm.
/**
 * @param {{ title: string, text?: unknown, content?: unknown, verb: string, isDangerous?: boolean,
 *   submit: (values: any) => Promise<any>, done?: unknown }} question
 */
export function ask({ title, text, content, verb, isDangerous, submit, done }) {
  const root = document.getElementById("dialog");
  const run = async (values) => {
    try {
      const reply = (await submit(values)) ?? {};
      dialog.close();
      if (reply.next) return reply.next();
      const warnings = new Set([reply.warnings, reply.warning, reply.problems, reply.problem].flat().filter(Boolean));
      report(warnings.size > 0 ? "warning" : "good", done, [...warnings].join(" · "));
    } catch (error) {
      if (dialog.open) throw error;
      // The user has pressed Escape while waiting.
      report("bad", title, error.message);
    }
  };
  render(null, root);
  render(
    html`
      <dialog aria-label=${title}>
        <h2>${title}</h2>
        <${Form} verb=${verb} isDangerous=${isDangerous} submit=${run} cancel=${() => dialog.close()}>
          ${text && html`<p><${Message} text=${text} /></p>`}
          ${content}
        <//>
      </dialog>`,
    root,
  );
  const dialog = root.firstElementChild;
  dialog.showModal();
}

// Shows a `Notice` in a corner of the window.
export function report(tone, title, text) {
  const toast = { tone, title, text };
  const isLasting = (it) => it.tone === "warning" || it.tone === "bad";
  showToasts([...toasts.filter(isLasting), toast].slice(-TOASTS_MAX));
  if (!isLasting(toast)) setTimeout(() => closeToast(toast), TOAST_MS);
}

// For the rejection of a promise outside a form.
export const reportFailure = (error) => report("bad", "That did not work", error.message);

function closeToast(toast) {
  showToasts(toasts.filter((other) => other !== toast));
}

function showToasts(shown) {
  toasts = shown;
  const notice = (toast) => html`
    <${Notice} key=${toast} ...${toast}>
      <button class="plain" aria-label="Close the message" onClick=${() => closeToast(toast)}><${Icon} of=${X} /></button>
    <//>`;
  render(toasts.map(notice), document.getElementById("toast"));
}
