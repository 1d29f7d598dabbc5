/** The program of the relay's thread as a `data:` URL, which `embed-relay.mjs` writes. */
export const RELAY_SOURCE: string;
