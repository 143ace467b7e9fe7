// Everything works without this script. It copies texts, checks all boxes of a table, and refreshes the parts of a page
// that change, while somebody looks at them.
"use strict";

const REFRESH_MS = 5000;
const LONGEST_MS = 60000;
// A node that has not answered until then is out of reach.
const ANSWER_MS = 20000;
const COPIED_MS = 3000;
const NEWS_MS = 10000;

// Tells people something, also those who use a screen reader: for a while, or until the next message.
function tell(text, lastingMs) {
  const message = document.getElementById("message");
  message.textContent = text;
  if (lastingMs) setTimeout(() => { if (message.textContent === text) message.textContent = ""; }, lastingMs);
}

async function copy(button) {
  const text = button.dataset.copy;
  try {
    await navigator.clipboard.writeText(text);
  } catch {
    // Without TLS, browsers permit only the old way.
    const field = document.createElement("textarea");
    field.value = text;
    button.after(field);
    field.select();
    const isCopied = document.execCommand("copy");
    field.remove();
    button.focus({ preventScroll: true });
    if (!isCopied) return tell("The browser does not permit copying. Select the text instead.");
  }
  tell("Copied", COPIED_MS);
}

document.addEventListener("click", (event) => {
  const button = event.target.closest("[data-copy]");
  if (button) copy(button);
});

document.addEventListener("change", (event) => {
  const name = event.target.dataset.checkAll;
  if (!name) return;
  for (const box of event.target.form.elements) if (box.name === name) box.checked = event.target.checked;
});

// Ctrl + / moves to the search. People who dictate would press a single key by mistake.
document.addEventListener("keydown", (event) => {
  const search = document.querySelector(".top input[type=search]");
  if (event.key !== "/" || !search || !event.ctrlKey || event.metaKey || event.altKey) return;
  event.preventDefault();
  search.focus();
});

// Whether the person has selected a text or a box in this part, has opened its details, or is about to click a link.
function isInUse(part) {
  const selection = getSelection();
  const used = part.querySelector("input:checked, details[open], section.card a:hover");
  return used || (!selection.isCollapsed && selection.containsNode(part, true));
}

// Replaces the content of a part. The same link or button keeps the focus.
function replace(part, newer) {
  const focused = part.contains(document.activeElement) && document.activeElement;
  part.replaceChildren(...newer.childNodes);
  if (!focused) return;
  const isSame = (other) => other.href === focused.href && other.dataset.copy === focused.dataset.copy;
  [...part.querySelectorAll(focused.localName)].find(isSame)?.focus({ preventScroll: true });
}

const connection = document.getElementById("connection");
const isLive = document.querySelector("main [data-live]:not(#connection)") !== null;

// Since when the cluster has no leader, if the page says so.
const cutOff = () => connection.querySelector("strong")?.textContent;

// Rows stay in their places, so that nobody clicks on another one than intended. New and removed ones need a reload.
const rowIds = (page) => [...page.querySelectorAll("tr[data-live]")].map((row) => row.id).sort().join();
let hasOtherRows = false;

function offerReload() {
  const link = Object.assign(document.createElement("a"), { href: "", textContent: "Show the current list" });
  document.getElementById("message").replaceChildren("Rows were added or removed. ", link);
}

// Returns what has changed about the connection to the cluster. The notice is at the top of the page, where people who
// have scrolled down do not see it, and those who use a screen reader do not hear it.
async function refresh() {
  const signal = AbortSignal.timeout(ANSWER_MS);
  // If nothing else on a page changes, a small request is enough.
  const address = isLive ? location.href : connection.dataset.source;
  const response = await fetch(address, { headers: { Accept: "text/html" }, signal });
  // The session has ended, or the image is gone. Other pages may have a form, which a reload would empty.
  if (isLive && (response.redirected || [403, 404].includes(response.status))) return location.reload();
  if (!response.ok) throw new Error(response.statusText);
  const next = new DOMParser().parseFromString(await response.text(), "text/html");
  const before = cutOff();
  for (const part of document.querySelectorAll("[data-live]")) {
    const newer = next.getElementById(part.id);
    if (newer && newer.innerHTML !== part.innerHTML && !isInUse(part)) replace(part, newer);
  }
  hasOtherRows = rowIds(document) !== rowIds(next);
  const now = cutOff();
  if (!before !== !now) return now ?? "A leader answers again.";
}

async function keepFresh() {
  let [pause, seen, isLate] = [REFRESH_MS, new Date(), false];
  for (;;) {
    await new Promise((resume) => { setTimeout(resume, pause); });
    if (document.hidden) {
      await new Promise((resume) => { document.addEventListener("visibilitychange", resume, { once: true }); });
    }
    try {
      const news = await refresh();
      if (news || isLate) tell(news ?? "", NEWS_MS);
      if (hasOtherRows && !document.getElementById("message").textContent) offerReload();
      [pause, seen, isLate] = [REFRESH_MS, new Date(), false];
    } catch {
      [pause, isLate] = [Math.min(2 * pause, LONGEST_MS), true];
      const problem = isLive ? "This page cannot refresh. It is as of" : "The registry has not answered since";
      tell(`${problem} ${seen.toLocaleTimeString()}.`);
    }
  }
}

if (connection) keepFresh();
