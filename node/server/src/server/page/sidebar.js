// The navigation, with the verdict, the theme and the caller.

/** @import { Session } from './session.js' */
import { h, redraw } from './dom.js';
import { VERDICTS } from './findings.js';
import { compact } from './format.js';
import { icon } from './icons.js';
import { logOut } from './login.js';
import { badge, button, muted } from './parts.js';
import { href, route } from './route.js';
import { isAdmin, readableContexts, seesCluster } from './session.js';

/** @type {[view: import('./icons.js').Icon, label: string, needsRead?: boolean][]} */
const SECTIONS = [
  ['overview', 'Overview'],
  ['processors', 'Processors'],
  ['actors', 'Actors'],
  ['timeline', 'Timeline'],
  ['letters', 'Dead letters', true],
  ['events', 'Events', true],
  ['timers', 'Timers', true],
  ['erasures', 'Erasures'],
  ['cluster', 'Cluster'],
];
const THEMES = ['system', 'light', 'dark'];
const { dataset } = document.documentElement;

/**
 * Applies a theme and stores it. Without an argument, applies the stored one.
 * @param {string} [theme]
 */
function setTheme(theme) {
  try {
    if (theme) localStorage.setItem('theme', theme);
    dataset.theme = localStorage.getItem('theme') ?? 'system';
  } catch {
    // The browser blocks storage.
    dataset.theme = theme ?? 'system';
  }
  redraw();
}
setTheme();

/** @type {(session: Session | undefined, isStale: boolean) => import('./dom.js').Content} */
export function sidebar(session, isStale) {
  const { caller, overview } = session ?? {};
  const verdict = overview?.health?.verdict;
  const mayRead = caller && readableContexts(caller).length > 0;
  const sections = SECTIONS.filter(([view]) => view !== 'erasures' || (caller && isAdmin(caller)))
    .filter(([view]) => view !== 'timeline' || (caller && seesCluster(caller)));
  const aside = overview?.processors.reduce((sum, it) => sum + it.set_aside.sequences, 0) ?? 0;
  const nextTheme = THEMES[(THEMES.indexOf(dataset.theme ?? '') + 1) % THEMES.length];
  const current = ['streams', 'types', 'find'].includes(route().view) ? 'events' : route().view;
  return h('aside', {},
    button('Skip to content', () => document.querySelector('main')?.focus(), { class: 'skip' }),
    h('a.brand', { href: href('overview') }, h('img', { src: 'page/icon.svg', alt: '' }), 'evener'),
    h('div.state', { role: 'status' },
      isStale ? badge('critical', 'No current data') : verdict && badge(verdict, VERDICTS[verdict])),
    h('nav', {}, sections.filter(([, , needsRead]) => mayRead || !needsRead).map(([view, label]) =>
      // The view of one item is named like its section, in the singular.
      h('a', { key: view, href: href(view), 'aria-current': view.startsWith(current) && 'page' },
        icon(view), label, view === 'letters' && aside > 0 && h('span.count', {}, compact(aside))))),
    h('div.account', {},
      muted(overview?.node && `Served by ${overview.node}`),
      button(`Theme: ${dataset.theme}`, () => setTheme(nextTheme)),
      caller?.name && button(`Log out ${caller.name}`, logOut, { title: `Roles: ${caller.roles.join(', ')}` })));
}
