// The elements that views share.

/** @import { Content, Tag } from './dom.js' */
/** @import { Overview, State, Tone } from './types.js' */
import { h, redraw, withValues } from './dom.js';
import { icon } from './icons.js';
import { here, href, route } from './route.js';
import { toneOf } from './session.js';

/** The number of colours for owners in the style sheet. */
const OWNER_COLOURS = 6;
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

/** @type {(overview: Overview, name: string | null) => string} */
export function ownerClass({ nodes, processors }, name) {
  if (name === null) return 'unowned';
  let at = nodes.findIndex((node) => node.name === name);
  // Other owners are instances of applications.
  if (at < 0) at = [...new Set(processors.flatMap((it) => Object.keys(it.owners)))].sort().indexOf(name);
  return at < 0 ? 'unowned' : `owner-${at % OWNER_COLOURS}`;
}

/** @type {(overview: Overview, name: string | null) => Tag} */
export const owner = (overview, name) => h('span.owner', { class: ownerClass(overview, name) }, name ?? 'no owner');

/**
 * Returns a message of the server, with the parts in backticks as code.
 * @param {string} text
 */
export const prose = (text) => text.split(/`([^`]+)`/).map((part, at) => (at % 2 ? h('code', {}, part) : part));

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
