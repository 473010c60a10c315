// The small building blocks of all pages.

import { h, html, useEffect, useLayoutEffect, useRef, useState } from "/vendor/libraries.js";
import * as icons from "/vendor/libraries.js";
import { program } from "../server.js";
import { capitalised, clean } from "../text.js";

const TONE_ICONS = { good: icons.CircleCheck, info: icons.Info, warning: icons.TriangleAlert, bad: icons.CircleAlert };
// How long a button shows that it has copied its text.
const COPIED_MS = 1500;

// A page with its heading. The heading takes the focus, so that keyboards and screen readers start there.
export function Page({ title, lead, actions, children }) {
  const heading = useRef();
  useLayoutEffect(() => {
    document.title = `${title} · Hopmesh`;
    heading.current.focus();
    scrollTo(0, 0);
  }, [title]);
  return html`
    <header class="heading">
      <div><h1 ref=${heading} tabindex="-1">${title}</h1>${lead && html`<p>${lead}</p>`}</div>
      ${actions && html`<div class="actions">${actions}</div>`}
    </header>
    ${children}`;
}

// A card that replaces a form `takesFocus`, which the form's button would otherwise lose.
export function Card({ title, lead, actions, takesFocus, children }) {
  const heading = useRef();
  useEffect(() => {
    if (takesFocus) heading.current.focus();
  }, []);
  return html`
    <section class="card" aria-label=${title}>
      ${
        title &&
        html`
        <header class="heading">
          <div><h2 ref=${heading} tabindex="-1">${title}</h2>${lead && html`<p>${lead}</p>`}</div>
          ${actions && html`<div class="actions">${actions}</div>`}
        </header>`
      }
      ${children}
    </section>`;
}

// Links to the parts of a page, and the current part. Each of `tabs` is `{name, title, Component}`.
export function Tabs({ base, tabs, current }) {
  const shown = tabs.find(({ name }) => name === current) ?? tabs[0];
  const link = (tab) => html`
    <a href=${tab.name ? `${base}/${tab.name}` : base} aria-current=${tab === shown && "page"}>${tab.title}</a>`;
  return html`<nav class="tabs" aria-label="Parts of this page">${tabs.map(link)}</nav><${shown.Component} />`;
}

// Shows the result of `useView` or `useQuery`. The child is a function of the data.
export function Loaded({ from: { data, error }, children }) {
  return html`
    ${error && html`<${Notice} tone="warning" text=${error} />`}
    ${data ? children(data) : !error && html`<${Waiting} text="Loading" />`}`;
}

export function Waiting({ text }) {
  return html`<p class="waiting"><${Icon} of=${icons.LoaderCircle} />${text} …</p>`;
}

// A message in a box. The tones are `good`, `info`, `warning` and `bad`; screen readers announce the last at once.
export function Notice({ tone, title, text, children }) {
  return html`
    <div class="notice ${tone}" role=${tone === "bad" ? "alert" : undefined}>
      <${Icon} of=${TONE_ICONS[tone]} />
      <div>
        ${title && html`<strong><${Message} text=${title} /></strong>`}
        ${text && html`<p><${Message} text=${text} /></p>`}
      </div>
      ${children}
    </div>`;
}

// A text with commands between backquotes. They get this network's options, as in programs/api/cmdline/src/hint.rs.
export function Message({ text }) {
  const adapt = (command) =>
    /--network|--state-dir/.test(command) ? command : command.replace(/(?<=^|^sudo )hopmesh(?= )/, () => program);
  const parts = clean(text).split("`");
  return parts.map((part, index) => (index % 2 === 1 ? html`<code>${adapt(part)}</code>` : part));
}

// A state in words, after a dot in the colour of its tone.
export function State({ tone = "", text, detail }) {
  return html`
    <span class="state ${tone}">${capitalised(text)}</span>
    ${detail && html`<small><${Message} text=${detail} /></small>`}`;
}

// The button for one of the daemon's `Action` messages. It is absent if the roles forbid the action, and disabled with
// the reason while something else prevents it.
export function ActionButton({ action, text, ...attributes }) {
  if (!action?.is_permitted) return null;
  if (!action.obstacle) return html`<button ...${attributes}>${text}</button>`;
  return html`<span class="prevented"><button disabled>${text}</button><small>${capitalised(action.obstacle)}</small></span>`;
}

export function Badges({ of: texts, tone = "" }) {
  return html`<span class="badges">${texts.map((text) => html`<span class="badge ${tone}">${text}</span>`)}</span>`;
}

// Pairs of a term and its value. Terms without a value are left out.
export function Facts({ of: facts }) {
  const known = Object.entries(facts).filter(([, value]) => value);
  return html`<dl>${known.map(([term, value]) => html`<div key=${term}><dt>${term}</dt><dd>${value}</dd></div>`)}</dl>`;
}

export function MachineLink({ name }) {
  return html`<a href="/machines/${encodeURIComponent(name)}">${name}</a>`;
}

// A text that one click copies. With `what`, the button shows only its icon.
export function Copy({ text, what }) {
  const [isCopied, setCopied] = useState(false);
  const copy = async () => {
    await navigator.clipboard
      .writeText(text)
      .catch(() => prompt("The browser does not allow copying. Copy this:", text));
    setCopied(true);
    setTimeout(() => setCopied(false), COPIED_MS);
  };
  return html`
    <button type="button" class="copy" aria-label="${isCopied ? "Copied" : "Copy"} ${what ?? text}" onClick=${copy}>
      ${!what && text}<${Icon} of=${isCopied ? icons.Check : icons.Copy} />
    </button>`;
}

// A command or a secret, to be copied.
export function Snippet({ text, what }) {
  return html`<div class="snippet"><pre>${text}</pre><${Copy} text=${text} what=${what} /></div>`;
}

export function Icon({ of: shapes }) {
  return html`<svg class="icon" viewBox="0 0 24 24" aria-hidden="true">${shapes.map((shape) => h(...shape))}</svg>`;
}

// The width of an element in pixels, or 0 before its first layout.
export function useWidth(element) {
  const [width, setWidth] = useState(0);
  useLayoutEffect(() => {
    const observer = new ResizeObserver(([entry]) => requestAnimationFrame(() => setWidth(entry.contentRect.width)));
    observer.observe(element.current);
    return () => observer.disconnect();
  }, []);
  return width;
}
