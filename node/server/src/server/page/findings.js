// The verdict, and the findings with their remedies.

/** @import { Finding, Health } from './types.js' */
import { h } from './dom.js';
import { plural } from './format.js';
import { icon } from './icons.js';
import { badge, command, link, muted, processorLink, prose } from './parts.js';
import { href } from './route.js';

/** Further findings are collapsed. */
const FINDINGS_SHOWN = 4;

export const VERDICTS = { ok: 'Healthy', warning: 'Needs attention', critical: 'Critical' };

/** @param {string} subject */
function subjectLink(subject) {
  const [, kind, name = ''] = /^(node|processor)\/(\S+)$/.exec(subject) ?? [];
  if (kind === 'processor') return processorLink(name);
  return kind ? link(href('cluster'), name) : h('span', {}, subject);
}

/**
 * Hides a command that cannot be undone, so that it is never the first one to copy.
 * @param {string | null | undefined} text
 */
export const lastResort = (text) => text
  && h('details.last-resort', {}, h('summary', {}, 'Last resort; it cannot be undone'), command(text));

/** @param {Finding[]} findings */
export const findingList = (findings) => h('ul.findings', {}, findings.map((it) => h('li', { 'data-code': it.code },
  badge(it.severity, it.severity),
  h('div', {},
    h('p.subjects', {}, it.subject.split(', ').map(subjectLink), muted(it.code),
      it.blame && muted(`blame: ${it.blame}`)),
    h('p', {}, prose(it.message)), it.detail && h('p.detail', {}, it.detail)),
  h('div.remedy', {}, command(it.remedy),
    it.count > 1 && h('small.muted', {}, `This command is for ${it.subject.split(', ')[0]}.`),
    lastResort(it.last_resort)))));

/** @param {Health} health */
export function verdictCard({ verdict, summary, findings }) {
  const shown = findings.length > FINDINGS_SHOWN + 1 ? FINDINGS_SHOWN : findings.length;
  const rest = findings.slice(shown);
  return h('section.card.verdict', { key: 'verdict', 'aria-label': 'Verdict' },
    h('header', { class: verdict }, icon(verdict), h('div', {}, h('h1', {}, VERDICTS[verdict]), h('p', {}, summary))),
    findingList(findings.slice(0, shown)),
    rest.length > 0 && h('details', {}, h('summary', {}, plural(rest.length, 'more finding')), findingList(rest)));
}
