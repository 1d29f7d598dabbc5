// Exchanges an access token for a cookie that scripts cannot read.

import { messageOf, request } from './api.js';
import { h, redraw, reload, withValues } from './dom.js';
import { field, notice, prose } from './parts.js';

/** Tells the other tabs of a logout. */
const tabs = new BroadcastChannel('logout');
tabs.onmessage = () => dispatchEvent(new Event('logout'));

let refusal = '';
addEventListener('logout', () => { refusal = ''; });
/** Cancels the request of a logout, whose late answer would end the next login. */
let loggingOut = new AbortController();

/** @param {string} token */
async function logIn(token) {
  loggingOut.abort();
  try {
    if (!/^[!-~]+$/.test(token)) throw new Error('This is not a token: it has spaces or characters outside ASCII.');
    await request('/page/session', { method: 'POST', headers: { authorization: `Bearer ${token}` } });
    refusal = '';
    reload();
  } catch (error) {
    refusal = messageOf(error);
    redraw();
  }
}

/**
 * Tells the user why the node no longer accepts the login, if there was one.
 * @type {(error: unknown, hadSession: boolean) => void}
 */
export function explainLogout(error, hadSession) {
  if (/-evener-key=/.test(document.cookie)) refusal = `Your login has ended: ${messageOf(error)}`;
  else if (hadSession) refusal = 'Your login has expired.';
}

/** Deletes the key without which the cookie is useless, so that a logout needs no answer from a node. */
export function logOut() {
  const proxyPath = new URL('.', location.href).pathname.replace(/\/$/, '');
  document.cookie = '__Host-evener-key=; Max-Age=0; Path=/; Secure';
  document.cookie = `__Secure-evener-key=; Max-Age=0; Path=${proxyPath}; Secure`;
  tabs.postMessage(null);
  dispatchEvent(new Event('logout'));
  loggingOut = new AbortController();
  request('/page/session', { method: 'DELETE', signal: loggingOut.signal }).catch(() => {});
}

export const loginForm = () => h('main.login', { key: 'login' },
  h('form.card', { onsubmit: withValues(({ token = '' }) => logIn(token.trim())) },
    h('h1.brand', {}, h('img', { src: 'page/icon.svg', alt: '' }), 'Log in to Evener'),
    field('Access token', h('input',
      { name: 'token', type: 'password', autocomplete: 'current-password', required: true, autofocus: true })),
    h('button.primary', {}, 'Log in'),
    refusal && notice('critical', prose(refusal)),
    h('p.muted', {}, prose('The token needs the role observe. An administrator creates one with '
      + '`evener token create NAME --role observe --expires 30d`'))));
