// Tables, and their pages. On a narrow screen, each row becomes a list of labelled values.

/** @import { Content } from './dom.js' */
import { h } from './dom.js';
import { number } from './format.js';
import { muted } from './parts.js';
import { here, route } from './route.js';

export const PAGE_ROWS = 25;

/**
 * @template T
 * @param {T[]} rows
 * @param {(row: T) => unknown} key
 * @param {([title: string, cell: (row: T) => Content, classes?: string] | false)[]} columns
 */
export function table(rows, key, columns) {
  const shown = columns.filter((column) => column !== false);
  return h('div.scroll', { key: 'table' }, h('table', {},
    h('thead', {}, h('tr', {}, shown.map(([title, , kind]) => h('th', { scope: 'col', class: kind }, title)))),
    h('tbody', {}, rows.map((row) => h('tr', { key: key(row) },
      shown.map(([title, cell, kind]) => h('td', { 'data-title': title, class: kind }, cell(row))))))));
}

/** @type {(summary: string, links: [label: string, url: string | false | undefined][]) => Content} */
export const pager = (summary, links) => h('footer', {}, muted(summary),
  h('div.actions', {}, links.map(([label, url]) => h('a.button', { href: url, 'aria-disabled': !url }, label))));

/**
 * Draws the page of `rows` that a parameter of the URL selects, with links to its neighbours.
 * @type {<T>(rows: T[], draw: (rows: T[]) => Content, size?: number, param?: string) => Content}
 */
export function paged(rows, draw, size = PAGE_ROWS, param = 'page') {
  const pages = Math.ceil(rows.length / size);
  const page = Math.max(1, Math.min(pages, parseInt(route().params[param] ?? '') || 1));
  const [from, to] = [(page - 1) * size, Math.min(rows.length, page * size)];
  const summary = `${number(from + 1)}–${number(to)} of ${number(rows.length)}`;
  return [draw(rows.slice(from, to)), pages > 1 && pager(summary, [
    ['Previous', page > 1 && here({ [param]: page - 1 })],
    ['Next', page < pages && here({ [param]: page + 1 })],
  ])];
}
