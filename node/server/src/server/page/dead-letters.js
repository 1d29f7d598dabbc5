// The dead letters of a processor, grouped by cause, with changes to many sequences at once.

/** @import { Content } from './dom.js' */
/** @import { Page, View } from './session.js' */
/** @import { DeadLetter, ProcessorRow } from './types.js' */
import { get, processorPath } from './api.js';
import { changeButton } from './change.js';
import {
  deadLetterBadge, deadLetterChange, deadLetterName, deadLetterUrl, isCatchingUp, latestCause, selectorOf,
} from './dead-letter.js';
import { h, redraw } from './dom.js';
import { firstLine, joined, matches, number, plural } from './format.js';
import { button, card, empty, heading, link, muted, notice, processorLink, searchBox, tabs } from './parts.js';
import { here, href } from './route.js';
import { may, readableContexts } from './session.js';
import { paged, table } from './table.js';

const CAUSE_ROWS = 5;
/** Stands for a word with digits, such as an id, in which the causes of one group may differ. */
const WILDCARD = '…';

/**
 * The URLs of the checked sequences.
 * @type {Set<string>}
 */
const checked = new Set();
addEventListener('hashchange', () => checked.clear());

/** @type {View} */
export async function deadLettersView({ caller, overview, params }) {
  const failing = overview.processors.filter((it) => it.set_aside.sequences);
  const affected = failing.filter((it) => may(caller, 'read', it.name));
  const name = params.name ?? affected[0]?.name;
  if (!readableContexts(caller).length || (!name && failing.length)) {
    return () => [heading('Dead letters'), lacksRole(failing)];
  }
  if (!name) return () => [heading('Dead letters'), card('Sequences', null, empty('Nothing is set aside.'))];
  // Otherwise the view would switch when another processor becomes the worst.
  if (!params.name) location.replace(here({ name }));
  /** @type {DeadLetter[]} */
  const deadLetters = await get(`${processorPath(name)}/dead-letters`);
  const groups = byCause(deadLetters.filter((it) => !isCatchingUp(it)));
  const mayChange = may(caller, 'operate', name) && deadLetters.length > 0;
  return (page) => [
    heading('Dead letters', muted(['of ', processorLink(name)]), mayChange
      && changeButton(deadLetterChange('Retry', name, `all sequences of ${name}`, [{ all: true }]), 'Retry all')),
    affected.some((it) => it.name !== name) && tabs(affected.map((it) =>
      [`${it.name} (${number(it.set_aside.sequences)})`, href('letters', { name: it.name }), it.name === name])),
    groups.size > 0 && card('Causes', page.params.cause && link(here({ cause: null }), 'Show all causes'),
      paged([...groups], (rows) => table(rows, ([cause]) => cause, [
        ['Cause', ([cause, all]) =>
          h('a', { href: here({ name, cause }), 'aria-current': cause === page.params.cause }, shared(all)), 'text'],
        ['Sequences', ([, all]) => number(all.length), 'number'],
        ['Events', ([, all]) => number(all.reduce((sum, it) => sum + it.count, 0)), 'number'],
        mayChange && ['Action', ([, all]) => retryGroup(name, all, deadLetters), 'number'],
      ]), CAUSE_ROWS, 'causes')),
    sequencesCard(page, name, page.params.cause ? groups.get(page.params.cause) ?? [] : deadLetters, mayChange),
  ];
}

/** @param {ProcessorRow[]} affected */
const lacksRole = (affected) => notice('warning', 'Your token lacks the role read, which dead letters need.',
  affected.map((it) => h('p', {}, processorLink(it.name), ` has ${plural(it.set_aside.letters, 'event')} set aside.`)));

/** @param {string} cause */
const words = (cause) => firstLine(cause).split(/([\w-]+)/);

/**
 * Groups sequences whose causes differ only in words with digits, the largest group first.
 * @param {DeadLetter[]} deadLetters
 */
function byCause(deadLetters) {
  const groups = Map.groupBy(deadLetters, (it) =>
    words(it.cause).map((word) => (/\d/.test(word) ? WILDCARD : word)).join(''));
  return new Map([...groups].sort(([, a], [, b]) => b.length - a.length));
}

/**
 * Returns what the causes of a group have in common.
 * @param {DeadLetter[]} group
 */
const shared = (group) => group.map((it) => words(it.cause))
  .reduce((common, next) => common.map((word, at) => (word === next[at] ? word : WILDCARD))).join('');

/**
 * The API selects causes by a substring. If none selects just this group, its sequences are retried by name.
 * @type {(name: string, group: DeadLetter[], deadLetters: DeadLetter[]) => Content}
 */
function retryGroup(name, group, deadLetters) {
  const cause = shared(group).split(WILDCARD).reduce((a, b) => (a.length < b.length ? b : a));
  const isExact = cause.trim() && deadLetters.filter((it) => it.cause.includes(cause)).length === group.length;
  const selectors = isExact ? [{ cause }] : group.map(selectorOf);
  return changeButton(deadLetterChange('Retry', name, `${plural(group.length, 'sequence')} of ${name}`, selectors));
}

/** @type {(page: Page, name: string, deadLetters: DeadLetter[], mayChange: boolean) => Content} */
function sequencesCard({ params }, name, deadLetters, mayChange) {
  const found = deadLetters.filter((it) => matches(params.search, deadLetterName(it), it.cause, it.letters[0].type));
  /** @param {DeadLetter} it */
  const url = (it) => deadLetterUrl(name, it);
  /** @type {(rows: DeadLetter[], isOn: boolean) => void} */
  const check = (rows, isOn) => {
    rows.forEach((it) => checked[isOn ? 'add' : 'delete'](url(it)));
    redraw();
  };
  /** @param {DeadLetter} it */
  const checkbox = (it) => h('input', {
    type: 'checkbox', 'aria-label': `Select ${deadLetterName(it)}`, checked: checked.has(url(it)),
    onchange: () => check([it], !checked.has(url(it))),
  });
  /** @param {DeadLetter[]} rows */
  const toolbar = (rows) => {
    const chosen = rows.filter((it) => checked.has(url(it))).map(selectorOf);
    const subject = `${plural(chosen.length, 'sequence')} of ${name}`;
    return h('div.toolbar', {},
      button(chosen.length ? 'Select none' : 'Select this page', () => check(rows, !chosen.length)),
      chosen.length > 0 && /** @type {const} */ (['Retry', 'Drop']).map((verb) =>
        changeButton(deadLetterChange(verb, name, subject, chosen), `${verb} ${chosen.length} selected`)));
  };
  const none = empty(deadLetters.length || params.cause ? 'No sequence matches.' : 'Nothing is set aside.');
  return card('Sequences', searchBox('Search sequence, cause or type'), !found.length ? none : paged(found, (rows) => [
    mayChange && toolbar(rows),
    table(rows, url, [
      ['Sequence', (it) =>
        h('span.inline', {}, mayChange && checkbox(it), link(url(it), deadLetterName(it))), 'name long'],
      ['State', deadLetterBadge],
      ['Failing event', ({ letters: [first] }) => joined(first.type, number(first.position), first.edited && 'edited')],
      ['Events', (it) => number(it.count), 'number'],
      ['Attempts', (it) => it.letters[0].attempts, 'number'],
      ['Cause', latestCause, 'text'],
    ]),
  ]));
}
