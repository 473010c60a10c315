// A table that sorts, and shows long lists in pages. On narrow screens, each row becomes a block.

import { ArrowDown, ArrowUp, html, useState } from "/vendor/libraries.js";
import { clean, compareText } from "../text.js";
import { Icon, Message } from "./elements.js";

// Rows on a page. With this bound, an update of a large network takes as little drawing as one of a small network.
const ROWS_MAX = 50;

// Each column is `{title, cell, sortBy, isActions}`, or false; `cell` and `sortBy` are functions of a row. `id` names
// a row, so that its buttons keep the focus when others appear. `order` is a state with the title of the sorted column,
// after `-` if it descends. A table `isCompact` if its cells need no titles on a narrow screen. With
// `remote`, which is `{total, page, setPage}`, the rows are one sorted page, and `sortBy` need only be true.
export function Table({ columns: all, rows, id, empty, isCompact, remote, order: [order, setOrder] = [""] }) {
  const [wantedPage, setLocalPage] = useState(0);
  if (rows.length === 0) return html`<p class="empty"><${Message} text=${empty} /></p>`;
  const columns = all.filter(Boolean);
  const lastPage = Math.ceil(rows.length / ROWS_MAX) - 1;
  const local = { total: rows.length, page: Math.min(wantedPage, lastPage), setPage: setLocalPage };
  const { total, page, setPage } = remote ?? local;
  const shown = remote ? rows : sorted(rows, columns, order).slice(page * ROWS_MAX, (page + 1) * ROWS_MAX);
  return html`
    <table class=${isCompact ? "compact" : ""}>
      <thead><tr>${columns.map((column) => heading(column, order, setOrder))}</tr></thead>
      <tbody>
        ${shown.map((row) => html`<tr key=${id?.(row)}>${columns.map((column) => cell(column, row))}</tr>`)}
      </tbody>
    </table>
    ${total > ROWS_MAX && pager(page, setPage, total)}`;
}

// The last column, with the buttons that `cell` returns.
export const actionColumn = (cell) => ({ title: "Actions", isActions: true, cell });

function sorted(rows, columns, order) {
  const sortBy = columns.find(({ title }) => title === order.replace(/^-/, ""))?.sortBy;
  if (!sortBy) return rows;
  const sign = order.startsWith("-") ? -1 : 1;
  return rows.toSorted((one, other) => sign * compareText(sortBy(one), sortBy(other)));
}

function heading({ title, sortBy, isActions }, order, setOrder) {
  if (!sortBy) return html`<th scope="col"><span class=${isActions ? "unseen" : ""}>${title}</span></th>`;
  const isAscending = order === title;
  const isSorted = isAscending || order === `-${title}`;
  const direction = isAscending ? "ascending" : "descending";
  return html`
    <th scope="col" class="sortable" aria-sort=${isSorted ? direction : undefined}>
      <button onClick=${() => setOrder(isAscending ? `-${title}` : title)}>
        ${title}${isSorted && html`<${Icon} of=${isAscending ? ArrowUp : ArrowDown} />`}
      </button>
    </th>`;
}

function cell(column, row) {
  const value = column.cell(row);
  if (column.isActions) return html`<td><div class="actions">${value}</div></td>`;
  return html`<td data-title=${column.title}><div>${typeof value === "string" ? clean(value) || null : value}</div></td>`;
}

function pager(page, setPage, total) {
  const last = Math.min((page + 1) * ROWS_MAX, total);
  const button = (text, target, isPossible) =>
    html`<button type="button" aria-disabled=${!isPossible} onClick=${() => isPossible && setPage(target)}>${text}</button>`;
  return html`
    <div class="pager actions">
      <span>${page * ROWS_MAX + 1}–${last} of ${total.toLocaleString("en")}</span>
      ${button("Previous", page - 1, page > 0)}
      ${button("Next", page + 1, last < total)}
    </div>`;
}
