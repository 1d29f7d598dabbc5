/** The handlers and hooks that run, over all connections. Two attempts of one sequence never run at the same time. */

import { TimedOut, within } from "../waiting.js";
import type { Task } from "./task.js";
import { Unable } from "./verdict.js";

/** How long a delivery waits for a cancelled handler, in milliseconds. After that another worker should take it. */
const CANCELLED_WAIT = 1000;

/** What a task works on. */
export interface Scope {
  segment: number;
  component?: string;
  /** The hashes of its sequences. Hooks have none. */
  sequences?: Set<number>;
  hook?: "beforeReplay" | "afterReplay";
}

export class Running {
  private readonly scopes = new Map<Task, Scope>();

  /** Calls the function once no other task is in the way. Throws if the task is cancelled before that. */
  async run<Result>(task: Task, scope: Scope, call: () => Promise<Result>): Promise<Result> {
    for (let other; (other = this.obstacle(scope)); ) await waitFor(other, task, scope);
    task.throwIfCancelled();
    this.scopes.set(task, scope);
    try {
      return await call();
    } finally {
      this.scopes.delete(task);
    }
  }

  private obstacle(scope: Scope): Task | undefined {
    for (const [other, theirs] of this.scopes) if (mustWait(scope, theirs, other)) return other;
    return undefined;
  }
}

function mustWait(own: Scope, theirs: Scope, other: Task): boolean {
  // A hook that still clears a projection would delete what the replay writes.
  if (theirs.hook && (own.hook || theirs.hook === "beforeReplay")) return other.signal.aborted;
  if (own.hook) return other.isLost;
  if (!own.sequences || !theirs.sequences) return other.isLost && own.segment === theirs.segment;
  if (own.component !== theirs.component) return false;
  for (const sequence of own.sequences) if (theirs.sequences.has(sequence)) return true;
  return false;
}

/** Waits until the other task has ended, or until it is cancelled. One that is cancelled already must end soon. */
async function waitFor(other: Task, task: Task, { sequences }: Scope): Promise<void> {
  if (!other.signal.aborted) {
    const changed = within(other.ended, Infinity, other.signal).catch(() => {});
    return within(changed, Infinity, task.signal);
  }
  try {
    await within(other.ended, sequences ? task.patience(CANCELLED_WAIT) : Infinity, task.signal);
  } catch (error) {
    if (!(error instanceof TimedOut)) throw error;
    throw new Unable("the worker still runs a cancelled handler of this sequence, or a cancelled hook");
  }
}
