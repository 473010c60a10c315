// Talks to `hopmesh web`. Requests and replies are the messages in programs/api/proto, in the form of programs/api/src/json.rs.

import { useEffect, useState } from "/vendor/libraries.js";

// Pause between two updates.
const INTERVAL_MS = 2000;
// The same for replies that cost the daemon or an add-on more.
export const SLOW_INTERVAL_MS = 6000;
// The server caches views for this long, so an earlier update could miss a change.
const CACHE_TTL_MS = 500;

// The key authorizes every request. Unlike a cookie, session storage is not shared with other ports of this host.
if (location.hash.startsWith("#key=")) {
  sessionStorage.setItem("key", location.hash.slice("#key=".length));
  history.replaceState(null, "", "/");
}
const key = sessionStorage.getItem("key");
// The function that updates each view or query on the screen, with its ID.
const updates = new Map();
let isPaused = false;

// `hopmesh` with the options that select this network. If this fails, the first view reports the reason.
export const program = await view("program").catch(() => "hopmesh");

// Keeps a view of web/view.rs up to date. Returns `{data, error}`. `data` is the last reply, also after an error,
// and until the reply for a new path arrives.
export function useView(path) {
  return useUpdates(path, () => view(path), INTERVAL_MS);
}

// The same for an action that only reads.
export function useQuery(name, request = {}, intervalMs = INTERVAL_MS) {
  return useUpdates(JSON.stringify([name, request]), () => act(name, request), intervalMs);
}

// What this node can do with a machine, or in general, as in `ActionsReply`. It is empty while it loads.
export function useActions(machine) {
  return useQuery("actions", { machine }).data?.actions ?? {};
}

// Runs an action of web/action.rs once. Throws an error with a message for the user.
export async function act(name, request = {}) {
  const headers = { "Content-Type": "application/json" };
  const body = JSON.stringify({ [name]: request });
  // With the page's own policy, no-referrer, browsers may send `Origin: null`, which the server rejects.
  const options = { method: "POST", headers, body, referrerPolicy: "same-origin" };
  return send("/action", options, "`hopmesh web` did not answer, so the result is unknown: check that it still runs");
}

// Shows the effect of a change, even while updates are paused.
export function refresh() {
  setTimeout(() => updates.forEach((_, update) => update()), CACHE_TTL_MS);
}

// Repeats one query at once, and waits for its reply.
export function refreshQuery(name, request = {}) {
  return Promise.all([...updates].map(([update, id]) => id === JSON.stringify([name, request]) && update()));
}

export function setPaused(paused) {
  isPaused = paused;
}

// Reads a view once.
export function view(path) {
  return send(`/view/${path}`, {}, "`hopmesh web` does not answer: run it again, and open its new URL");
}

async function send(path, options, messageIfLost) {
  const headers = { ...options.headers, "Hopmesh-Key": key };
  const response = await fetch(path, { ...options, headers }).catch(() => Promise.reject(new Error(messageIfLost)));
  if (response.ok) return response.json();
  const isJson = response.headers.get("Content-Type") === "application/json";
  const { error, line, is_outdated } = isJson ? await response.json() : { error: await response.text() };
  throw Object.assign(new Error(error), { line, isOutdated: is_outdated });
}

function useUpdates(id, load, intervalMs) {
  const [state, setState] = useState({});
  useEffect(() => {
    let timer;
    // Only the latest request counts, so that a late reply neither replaces a newer one nor starts a second timer.
    let latest;
    const schedule = () => {
      timer = setTimeout(() => (isPaused || document.hidden ? schedule() : update()), intervalMs);
    };
    const update = async () => {
      clearTimeout(timer);
      const request = load();
      latest = request;
      const [{ value, reason }] = await Promise.allSettled([request]);
      if (request !== latest) return;
      setState((old) => ({ id, data: value ?? (old.id === id ? old.data : undefined), error: reason?.message }));
      schedule();
    };
    updates.set(update, id);
    update();
    return () => {
      updates.delete(update);
      clearTimeout(timer);
      latest = undefined;
    };
  }, [id]);
  return state;
}
