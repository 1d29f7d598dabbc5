// The elements that views share.

/** @import { Content, Tag } from './dom.js' */
/** @import { State, Tone } from './types.js' */
import { ownerClass } from './colours.js';
import { h, redraw, reload, withValues } from './dom.js';
import { clock, duration } from './format.js';
import { icon } from './icons.js';
import { here, href, route } from './route.js';
import { toneOf } from './session.js';

const COPIED_MS = 1_500;

/** @type {(url: string, ...content: Content[]) => Tag} */
export const link = (url, ...content) => h('a', { href: url }, content);

/** @param {string} name */
export const processorLink = (name) => link(href('processor', { name }), name);

/** @type {(label: string, onclick: () => unknown, props?: Record<string, unknown>) => Tag} */
export const button = (label, onclick, props) => h('button', { type: 'button', onclick, ...props }, label);

/** @type {(tone: Tone, text: string) => Tag} */
export const badge = (tone, text) => h('span.badge', { class: tone }, icon(tone), text);

/** @param {State} of */
export const stateBadge = (of) => badge(toneOf(of), of.display_state);

/** @param {Content} content */
export const muted = (content) => content && h('span.muted', {}, content);

/** @param {Content[]} content */
export const empty = (...content) => h('p.empty', {}, content);

/** @type {(tone: Tone, ...content: Content[]) => Tag} */
export const notice = (tone, ...content) => h('div.notice',
  { key: 'notice', class: tone, role: tone === 'critical' && 'alert' }, icon(tone), h('div', {}, content));

/** @type {(title: string, beside?: Content, actions?: Content) => Tag} */
export const heading = (title, beside, actions) =>
  h('header.heading', {}, h('h1', {}, title), beside, h('div.actions', {}, actions));

/** @type {(title: string, tools: Content, ...content: Content[]) => Tag} */
export const card = (title, tools, ...content) => h('section.card', { key: title, 'aria-label': title },
  h('header', {}, h('h2', {}, title), h('div.actions', {}, tools)), content);

/** @type {(kind: 'figures' | 'facts', pairs: [string, Content][]) => Tag} */
export const terms = (kind, pairs) =>
  h('dl', { class: kind }, pairs.map(([name, value]) => h('div', {}, h('dt', {}, name), h('dd', {}, value))));

/** @type {(title: string, meanings: [string, string][]) => Tag} */
export const glossary = (title, meanings) =>
  h('details.card.glossary', { key: title }, h('summary', {}, title), terms('facts', meanings));

/** @type {(label: string, control: Tag) => Tag} */
export const field = (label, control) => h('label.field', { key: label }, h('span', {}, label), control);

/** @type {(props: Record<string, unknown>, choices: string[]) => Tag} */
export const select = (props, choices) => h('select', props, choices.map((value) => h('option', { value }, value)));

/** @type {(choices: [label: string, url: string, isCurrent: boolean][]) => Tag} */
export const tabs = (choices) => h('div.tabs', { key: 'tabs' },
  choices.map(([label, url, isCurrent]) => h('a', { href: url, 'aria-current': isCurrent }, label)));

/** @param {string | null} name */
export const owner = (name) => h('span.owner', { class: ownerClass(name) }, name ?? 'no owner');

/**
 * Returns a message of the server, with the parts in backticks as code.
 * @param {string} text
 */
export const prose = (text) => text.split(/`([^`]+)`/).map((part, at) => (at % 2 ? h('code', {}, part) : part));

/**
 * Returns the age of results that refreshes do not add to, and a button that repeats their search.
 * @param {number} time
 */
export const searchAge = (time) => [
  muted(`as of ${clock(time)}, ${duration(Math.floor((Date.now() - time) / 1_000))} ago`), button('Refresh', reload),
];

let copied = '';

/** @param {string} text */
export function command(text) {
  /** @param {string} value */
  const mark = (value) => {
    copied = value;
    redraw();
  };
  const copy = async () => {
    await navigator.clipboard.writeText(text);
    mark(text);
    setTimeout(mark, COPIED_MS, '');
  };
  // Without TLS, browsers offer the clipboard only on loopback. A click still selects the command.
  return h('div.command', {}, h('code', {}, text),
    isSecureContext && button(copied === text ? 'Copied' : 'Copy', copy));
}

/**
 * Returns a box that filters the view as the user types, through the parameter `search`.
 * @param {string} label
 */
export function searchBox(label) {
  const apply = withValues(({ search }) => {
    history.replaceState(null, '', here({ search }));
    redraw();
  });
  return h('form', { role: 'search', oninput: apply, onsubmit: apply }, h('input',
    { type: 'search', name: 'search', 'aria-label': label, placeholder: label, value: route().params.search }));
}
