// The view and its filters are in the URL's fragment, so that every view can be shared: `#/processor?name=mails`.

/** @typedef {Record<string, string | number | boolean | null | undefined>} Params */

/** Returns the name of the current view, and its parameters. */
export function route() {
  const [, view, query] = /^#\/([^?]*)\??(.*)/.exec(location.hash) ?? [];
  return { view: view || 'overview', params: Object.fromEntries(new URLSearchParams(query)) };
}

/**
 * Returns the query string of the parameters that have a value.
 * @param {Params} params
 */
export function query(params) {
  const given = Object.entries(params).filter(([, value]) => value || value === 0);
  return given.length ? `?${new URLSearchParams(given.map(([name, value]) => [name, String(value)]))}` : '';
}

/** @type {(view: string, params?: Params) => string} */
export const href = (view, params = {}) => `#/${view}${query(params)}`;

/**
 * Returns the URL of the current view with these changes, by default at its first page.
 * @param {Params} changes
 */
export const here = (changes) => href(route().view, { ...route().params, page: null, ...changes });
