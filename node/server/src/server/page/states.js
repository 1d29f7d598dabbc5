// The words and the tones for the states of segment workers, coordinators and nodes.

/** @import { NodeActors, Tone, Verdict } from './types.js' */
import { h } from './dom.js';
import { badge } from './parts.js';

/** @type {Record<string, string>} */
export const STATES = {
  handling: 'The segment worker has a call, or has just had some.',
  idle: 'The segment worker waits for events.',
  retrying: 'An event has failed. Its key backs off until the next attempt, and other keys go on.',
  'catching-up': 'A key has recovered, and the events that queued behind its failure are being handled.',
  dead: 'An event has used all its attempts. Its key waits for an operator, and other keys go on.',
  stalled: 'The whole segment waits: for a failed event, for a handler that can be called, or at a limit.',
  flooded: 'The whole segment pauses, because many of its keys fail.',
  hung: 'A call has not returned within 30 s, or its remote worker has missed a deadline.',
  moving: 'The segment is being handed over to another node, split or merged.',
  preparing: 'The segment waits for the hook of a replay, or for its database.',
  paused: 'An operator has paused the processor.',
  ejected: 'Calls fail on this node and succeed on others, so it gets no segments until it passes a trial.',
  limited: 'The calls are paced, for the service of the handler or by the rate limit of its program.',
  'on-trial': 'This node was ejected, and has segments again to show that it works.',
  outage: 'No call succeeds on any node. Check what all handlers depend on.',
  'no-segments': 'The node could run the processor, but owns none of its segments.',
  leaderless: 'This node knows no leader, so no handler runs on it, and it cannot take segments over.',
  unreachable: 'This node does not answer.',
  down: 'This node has stopped or crashed, and owns no segments.',
  drained: 'An operator has moved all segments off this node.',
  stopping: 'This node is handing its segments over.',
};

/** @type {Record<string, Tone>} */
const TONES = { handling: 'ok', moving: 'busy', preparing: 'busy', 'catching-up': 'busy' };

/** @type {(of: {state: string, severity: Verdict}) => Tone} */
export const stateTone = ({ state, severity }) => (severity === 'ok' ? TONES[state] ?? 'idle' : severity);

/** @param {{state: string, severity: Verdict}} of */
export const workerBadge = (of) => h('span', { title: STATES[of.state] }, badge(stateTone(of), of.state));

/** @param {NodeActors} node */
export const isGone = ({ state }) => state === 'down' || state === 'unreachable';

/** @param {NodeActors} node */
export function nodeStateBadge(node) {
  const { state } = node;
  const tone = isGone(node) || state === 'leaderless' ? 'critical' : 'warning';
  return h('span', { title: STATES[state] }, badge(state === 'up' ? 'ok' : tone, state));
}
