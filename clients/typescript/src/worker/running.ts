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
  sequences?: number[];
  hook?: "beforeReplay" | "afterReplay";
}

export class Running {
  private readonly scopes = new Map<Task, Scope>();
  /** The tasks that have no sequences. */
  private readonly unsequenced = new Map<Task, Scope>();
  /** The task of each sequence, by component, so that a delivery need not go through all running tasks. */
  private readonly holders = new Map<string | undefined, Map<number, Task>>();

  /** Calls the function once no other task is in the way. Throws if the task is cancelled before that. */
  async run<Result>(task: Task, scope: Scope, call: () => Promise<Result>): Promise<Result> {
    const holders = this.holders.getOrInsertComputed(scope.component, () => new Map());
    for (let other; (other = this.obstacle(scope, holders)); ) await waitFor(other, task, scope);
    task.throwIfCancelled();
    this.scopes.set(task, scope);
    if (!scope.sequences) this.unsequenced.set(task, scope);
    for (const sequence of scope.sequences ?? []) holders.set(sequence, task);
    try {
      return await call();
    } finally {
      this.scopes.delete(task);
      this.unsequenced.delete(task);
      for (const sequence of scope.sequences ?? []) holders.delete(sequence);
    }
  }

  private obstacle(scope: Scope, holders: Map<number, Task>): Task | undefined {
    const others = scope.sequences ? this.unsequenced : this.scopes;
    for (const [other, theirs] of others) if (mustWait(scope, theirs, other)) return other;
    for (const sequence of scope.sequences ?? []) if (holders.has(sequence)) return holders.get(sequence);
    return undefined;
  }
}

/** Decides between two tasks of which at least one has no sequences. */
function mustWait(own: Scope, theirs: Scope, other: Task): boolean {
  // A hook that still clears a projection would delete what the replay writes.
  if (theirs.hook && (own.hook || theirs.hook === "beforeReplay")) return other.signal.aborted;
  if (own.hook) return other.isLost;
  return other.isLost && own.segment === theirs.segment;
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
