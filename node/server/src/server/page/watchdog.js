// Notices a node that accepts connections but does not answer. A refresh cannot: it may take long on a busy node.

import { ApiError, lastAnswerAt, request } from './api.js';

/** After this time without an answer, the node gets a request that costs it nothing. */
const QUIET_MS = 1_500;
/** Both times together stay below 5 s. */
const PROBE_WAIT_MS = 2_500;

/** @param {number} ms */
const sleep = (ms) => new Promise((resolve) => { setTimeout(resolve, ms); });

/** @type {(isWanted: () => boolean, onSilence: (error: ApiError) => void) => Promise<never>} */
export async function watchNode(isWanted, onSilence) {
  for (;;) {
    const answered = lastAnswerAt();
    await sleep(answered + QUIET_MS - performance.now());
    if (answered !== lastAnswerAt()) continue;
    const error = isWanted()
      && await request('/caller', { signal: AbortSignal.timeout(PROBE_WAIT_MS) }).catch((failure) => failure);
    if (answered !== lastAnswerAt()) continue;
    if (error instanceof ApiError && isWanted()) onSilence(error);
    await sleep(QUIET_MS);
  }
}
