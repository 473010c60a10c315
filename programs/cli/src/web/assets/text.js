// Formats values for people.

// Control characters, and characters that change the writing direction, as in programs/api/sdk/src/text.rs.
const UNSAFE = /[\p{Cc}\u200e\u200f\u2028-\u202e\u2066-\u2069]/gu;
const DATE = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "short" });
// As on the command line.
const SHORT_ID_LENGTH = 10;

// Orders texts so that `vm-9` comes before `vm-10`.
export const compareText = new Intl.Collator("en", { numeric: true }).compare;

export const clean = (text) => text.replace(UNSAFE, " ");
export const capitalised = (text) => text.charAt(0).toUpperCase() + text.slice(1);
export const count = (number, noun) => `${number.toLocaleString("en")} ${noun}${number === 1 ? "" : "s"}`;
export const shortId = (id) => id.slice(0, SHORT_ID_LENGTH);
export const bytes = (number) => scaled(number, ["B", "kB", "MB", "GB", "TB"]);
export const rate = (bitsPerSecond) => scaled(bitsPerSecond, ["bit/s", "kbit/s", "Mbit/s", "Gbit/s"]);
export const delay = (ms) => `${ms < 10 ? Number(ms.toPrecision(2)) : Math.round(ms)} ms`;

// The pairs of machines to which a change of access applies; undefined for all.
export const pairsOf = ({ pairs }) =>
  ({ "same-owner": "only for the same owner", unrelated: "except for the same owner" })[pairs];

// Splits at commas and spaces.
export const words = (text) => text.split(/[\s,]+/).filter(Boolean);

// The words that an edit of a list has added and removed. Only these are sent, because another admin may have made
// changes meanwhile.
export function differences(before, text) {
  const typed = words(text.toLowerCase());
  return { add: typed.filter((it) => !before.includes(it)), remove: before.filter((it) => !typed.includes(it)) };
}

// Whether each word of a search occurs in one of the texts.
export function matches(search, texts) {
  const all = texts.join(" ").toLowerCase();
  return words(search.toLowerCase()).every((word) => all.includes(word));
}

// Other machines choose these times, so they can be out of range.
export function date(unix) {
  const time = new Date(unix * 1000);
  return Number.isNaN(time.getTime()) ? "Invalid time" : DATE.format(time);
}

export function duration(seconds) {
  if (seconds < 60) return `${Math.floor(seconds)} s`;
  if (seconds < 3600) return `${Math.floor(seconds / 60)} min`;
  if (seconds < 2 * 86400) return `${Math.round(seconds / 3600)} h`;
  return `${Math.round(seconds / 86400)} days`;
}

// Example: `a, b, c and 7 more`.
export function abridged(names, shownMax = 3) {
  const more = names.length - shownMax;
  return names.slice(0, shownMax).join(", ") + (more > 0 ? ` and ${more} more` : "");
}

function scaled(number, [unit, ...larger]) {
  if (number >= 1000 && larger.length > 0) return scaled(number / 1000, larger);
  return `${Number(number.toPrecision(3))} ${unit}`;
}
