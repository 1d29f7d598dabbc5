// The console's entry point: it loads the view that the URL names, and refreshes it while the tab is visible.

/** @import { Session, View } from './session.js' */
import { actorsView } from './actors.js';
import { ApiError, messageOf } from './api.js';
import { clusterView } from './cluster.js';
import { deadLetterView } from './dead-letter.js';
import { deadLettersView } from './dead-letters.js';
import { h, render } from './dom.js';
import { erasuresView } from './erasures.js';
import { eventView } from './event.js';
import { eventsView } from './events.js';
import { findView } from './find.js';
import { clock, joined } from './format.js';
import { explainLogout, loginForm } from './login.js';
import { namesView } from './names.js';
import { overviewView, processorsView } from './overview.js';
import { empty, link, notice, prose } from './parts.js';
import { processorView } from './processor.js';
import { route } from './route.js';
import { loadSession } from './session.js';
import { sidebar } from './sidebar.js';
import { timelineView } from './timeline.js';
import { timersView } from './timers.js';
import { watchNode } from './watchdog.js';

const VIEWS = new Map(Object.entries({
  erasures: erasuresView, timers: timersView, streams: namesView('streams'), types: namesView('types'),
  timeline: timelineView, find: findView,
  overview: overviewView, processors: processorsView, processor: processorView, letters: deadLettersView,
  letter: deadLetterView, events: eventsView, event: eventView, actors: actorsView, cluster: clusterView,
}));

/** The views with the contents of events. They are not kept without a node, which alone knows what has been erased. */
const CONTENT_VIEWS = new Set(['events', 'event', 'find', 'letters', 'letter', 'timers', 'streams']);

/** The pause between refreshes is a multiple of the time that one took, so that the console spares a busy node. */
const PAUSE = { factor: 4, minMs: 1_000, maxMs: 5_000 };

/**
 * @type {{session?: Session, view?: Awaited<ReturnType<View>>, updated?: number, error?: string, isStale?: boolean,
 *   needsLogin?: boolean, isReplaced?: boolean}}
 */
let state = {};
/** The number of the latest refresh. The results of earlier ones are dropped. */
let latest = 0;
let timer = 0;
let place = currentPlace();
const root = document.body.appendChild(document.createElement('div'));
root.className = 'console';

/** Identifies what the URL shows, apart from its filters. */
function currentPlace() {
  const { view, params: { name, sequence, component, position, context } } = route();
  return JSON.stringify([view, name, sequence, component, position, position && context]);
}

function draw() {
  const { session, view, updated, error, isStale = false, needsLogin, isReplaced } = state;
  render(root, needsLogin ? loginForm() : [
    sidebar(session, isStale),
    h('main', { tabindex: -1 },
      isReplaced && notice('warning', 'This address now serves another cluster, for example a restored one. '
        + 'Positions that you saw earlier may refer to other events. Reload the page to dismiss this.'),
      error && notice('critical', prose(error),
        view && updated && `. Retrying; the data below is from ${clock(updated)}.`,
        isStale && session && otherNodes(session)),
      h('div.view', { key: place, class: isStale && 'stale' },
        session && view ? view({ ...session, params: route().params }) : !error && empty('Loading…'))),
  ]);
  document.title = joined(isStale ? 'No current data' : root.querySelector('h1')?.textContent, 'Evener');
}

/**
 * Returns links to the current view on the other nodes.
 * @param {Session} session
 */
function otherNodes({ overview }) {
  const links = overview.nodes.filter((it) => it.name !== overview.node && it.http !== location.origin)
    .filter((it) => /^https?:/.test(it.http))
    .map(({ name, http }, at) => [at > 0 && ', ', link(`${http}/${location.hash}`, name)]);
  return links.length > 0 && h('p', {}, 'Open this page on another node: ', links);
}

const closeDialog = () => document.querySelector('dialog')?.close();

/** @param {Session} [known] The session to use instead of loading it, so that navigation does not wait for it. */
async function refresh(known) {
  clearTimeout(timer);
  const [own, begun] = [++latest, performance.now()];
  let session;
  try {
    session = known ?? await loadSession();
    if (own !== latest) return;
    if (state.session && state.session.overview.cluster !== session.overview.cluster) {
      closeDialog();
      state = { isReplaced: true };
    }
    state = { ...state, session, needsLogin: false };
    const view = await VIEWS.get(route().view)?.({ ...session, params: route().params });
    if (own !== latest) return;
    if (!view) throw new Error('The console has no such page.');
    state = { session, view, updated: Date.now(), isReplaced: state.isReplaced };
  } catch (error) {
    if (own !== latest) return;
    fail(error, Boolean(session));
  }
  const pause = Math.min(PAUSE.maxMs, Math.max(PAUSE.minMs, PAUSE.factor * (performance.now() - begun)));
  if (!state.needsLogin) timer = window.setTimeout(() => document.hidden || refresh(), known ? 0 : pause);
  draw();
}

/** @type {(error: unknown, hasSession: boolean) => void} */
function fail(error, hasSession) {
  const status = error instanceof ApiError ? error.status : 400;
  if (status === 401) {
    explainLogout(error, Boolean(state.session));
    return forgetSession();
  }
  const isStale = !hasSession || status === 0 || status === 429 || status >= 500;
  const view = isStale && !CONTENT_VIEWS.has(route().view) ? state.view : undefined;
  state = { ...state, needsLogin: state.needsLogin && status === 0, error: messageOf(error), isStale, view };
}

/** Drops everything that the token could read. */
function forgetSession() {
  closeDialog();
  state = { needsLogin: true };
  dispatchEvent(new Event('forget'));
}

addEventListener('hashchange', () => {
  if (place !== currentPlace()) {
    place = currentPlace();
    state = { ...state, view: undefined, error: undefined };
    closeDialog();
    root.querySelector('main')?.focus();
    scrollTo(0, 0);
  }
  draw();
  refresh(state.isStale ? undefined : state.session);
});
addEventListener('keydown', (event) => {
  const search = root.querySelector('[role=search] input');
  const isTyping = document.activeElement?.matches('input, textarea');
  if (event.key !== '/' || isTyping || !(search instanceof HTMLElement)) return;
  event.preventDefault();
  search.focus();
});
addEventListener('logout', () => {
  latest += 1;
  clearTimeout(timer);
  forgetSession();
  draw();
});
addEventListener('redraw', draw);
for (const type of ['refresh', 'reload']) addEventListener(type, () => refresh());
document.addEventListener('visibilitychange', () => document.hidden || refresh());
watchNode(() => !document.hidden && !state.needsLogin && !state.isStale, (error) => {
  fail(error, false);
  draw();
  // The refresh under way is dropped, because it may end with data from before the silence.
  refresh();
});
draw();
refresh();
