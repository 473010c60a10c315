// The section "Access policy": questions to the policy, and its editor.

// The documents by name, as { document, text, base }. `base` is the text that the edit started from.
let drafts = new Map();
const currentDraft = () => drafts.get(byId("policy-document").value);
const isEdited = (draft) => draft.text !== draft.base;

// Loads all documents. Edited ones keep their text and their base.
async function loadPolicy() {
  const name = byId("policy-document").value || "access.toml";
  try {
    const { documents, is_set } = await send({ read_policy: {} });
    const loaded = Object.entries(documents).map(([document, text]) => [document, { document, text, base: text }]);
    drafts = new Map([...loaded, ...[...drafts].filter(([, draft]) => isEdited(draft))]);
    byId("policy-note").textContent = is_set ? "" : "No policy is set, so every machine can reach everything.";
  } catch (error) {
    byId("policy-note").textContent = `Cannot load the policy: ${error.message}`;
  }
  byId("policy-document").replaceChildren(...[...drafts.keys()].map((one) => new Option(one, one, false, one === name)));
  showDraft();
}

function showDraft() {
  byId("policy-text").value = currentDraft()?.text ?? "";
  byId("policy-text").disabled = !currentDraft();
}

async function reloadPolicy(draft) {
  if (draft && isEdited(draft)) {
    const lines = [`Your changes to ${draft.document} are not signed.`];
    if (!await showDialog("Discard your changes?", { lines }, "Discard")) return;
    draft.text = draft.base;
  }
  await loadPolicy();
}

async function previewPolicy(draft, wantsToSign) {
  // Sign exactly the text of the preview, even if the user types on while the daemon is working.
  const edit = { ...draft };
  const effect = await send({ test_policy: edit });
  if (!wantsToSign || !effect.can_sign) return showDialog(`Preview of ${edit.document}`, effect);
  if (!await showDialog(`Sign ${edit.document} for the whole network?`, effect, "Sign")) return;
  const report = await send({ set_policy: edit });
  draft.base = edit.text;
  byId("decision").replaceChildren();
  // The signed document may also contain changes of other admins.
  await loadPolicy();
  await showDialog("Done", report);
}

onSubmit("can", async (question) => {
  byId("decision").replaceChildren();
  const { lines } = await send({ can: question });
  byId("decision").replaceChildren(...paragraphs(lines));
  byId("decision").scrollIntoView({ block: "nearest" });
});

onSubmit("policy", (_values, button) => {
  return button.id === "reload" ? reloadPolicy(currentDraft()) : previewPolicy(currentDraft(), button.id === "sign");
});

byId("policy-document").addEventListener("change", showDraft);
byId("policy-text").addEventListener("input", (event) => { currentDraft().text = event.target.value; });
// Errors and decisions name a line, so show the line of the cursor.
byId("policy-text").addEventListener("selectionchange", ({ target }) => {
  byId("policy-line").textContent = `Line ${target.value.slice(0, target.selectionStart).split("\n").length}`;
});
addEventListener("beforeunload", (event) => {
  if ([...drafts.values()].some(isEdited)) event.preventDefault();
});
showDraft();
if (actionKey) loadPolicy();
