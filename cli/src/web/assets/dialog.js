// Sends actions to the server, asks for confirmation, and reports results.

const QR_MODULE_PX = 4;

// The key authorizes actions. Unlike a cookie, session storage is not shared with other ports of this host.
if (location.hash.startsWith("#key=")) {
  sessionStorage.setItem("key", location.hash.slice("#key=".length));
  history.replaceState(null, "", "/");
}
const actionKey = sessionStorage.getItem("key");
let isBusy = false;

// Calls `handle` with the form's values and the pressed button. Only one form runs at a time, so that pressing Enter twice
// does not repeat a change.
function onSubmit(id, handle) {
  byId(id).addEventListener("submit", async (event) => {
    event.preventDefault();
    if (isBusy) return;
    isBusy = true;
    const values = [...new FormData(event.target)].map(([name, value]) => [name, value.trim()]);
    try {
      await handle(Object.fromEntries(values), event.submitter);
    } catch (error) {
      await showDialog("Failed", { lines: [error.message] });
    }
    isBusy = false;
  });
}

// Returns the result of an action, or throws an error with a message for the user.
async function send(action) {
  byId("progress").textContent = "Waiting for the daemon …";
  const headers = { "Content-Type": "application/json", "Hopmesh-Key": actionKey };
  // With the page's own policy, no-referrer, browsers may send `Origin: null`, which the server rejects.
  const request = { method: "POST", headers, body: JSON.stringify(action), referrerPolicy: "same-origin" };
  const lost = { error: "`hopmesh web` did not answer, so the result is unknown. Check that it is still running." };
  const answer = await fetch("/action", request).then(parse).catch(() => lost);
  byId("progress").textContent = "";
  if ("error" in answer) throw new Error(answer.error);
  return answer;
}

// Shows a report until the user closes it. With a `verb`, it is a question: resolves to whether the user chose that button.
function showDialog(title, report, verb) {
  const dialog = element("dialog");
  // The focus starts on the heading: a long report is read from its top, and a repeated Enter neither confirms nor closes it.
  const heading = Object.assign(element("h2", title), { tabIndex: -1, autofocus: true });
  const text = Object.assign(element("div"), { id: "dialog-text" });
  text.append(...paragraphs(report.lines));
  dialog.setAttribute("aria-label", title);
  dialog.setAttribute("aria-describedby", text.id);
  dialog.append(heading, text);
  if (report.qr?.length) dialog.append(drawQr(report.qr));
  if (report.secret) dialog.append(copyField(report.secret));
  for (const [words, value] of verb ? [["Cancel", "no"], [verb, "yes"]] : [["Close", "no"]]) {
    dialog.append(Object.assign(element("button", words), { value, onclick: () => dialog.close(value) }));
  }
  document.body.append(dialog);
  dialog.showModal();
  return new Promise((resolve) => dialog.addEventListener("close", () => {
    dialog.remove();
    resolve(dialog.returnValue === "yes");
  }));
}

// Text between backticks is shown as code.
function paragraphs(lines) {
  return lines.map((line) => {
    const paragraph = element("p");
    paragraph.append(...line.split(/`([^`]+)`/).map((part, at) => (at % 2 === 1 ? element("code", part) : part)));
    return paragraph;
  });
}

function drawQr(rows) {
  const size = rows.length;
  const code = drawn("svg", { viewBox: `0 0 ${size} ${size}`, width: size * QR_MODULE_PX, role: "img", "aria-label": "QR code" });
  const squares = rows.flatMap((row, y) => [...row].map((module, x) => (module === "#" ? `M${x} ${y}h1v1h-1z` : "")));
  code.append(drawn("path", { d: squares.join("") }));
  return code;
}

function copyField(text) {
  const field = Object.assign(element("textarea", text), { readOnly: true, spellcheck: false, rows: 5 });
  field.addEventListener("focus", () => field.select());
  const label = element("label", "Text to copy");
  label.append(field);
  return label;
}
