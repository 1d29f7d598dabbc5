// The parts of the HTTP API's answers that the console uses. /openapi.json describes them.

export type Verdict = 'ok' | 'warning' | 'critical';
export type Tone = Verdict | 'busy' | 'idle';

export interface Finding {
  code: string; severity: Verdict; subject: string; message: string; remedy: string; count: number;
  last_resort?: string | null; blame?: string | null; detail?: string | null;
}

export interface Health { verdict: Verdict; summary: string; findings: Finding[] }
export interface SetAside { sequences: number; letters: number; dead: number }
export interface Lag {
  lag_events: number; lag_seconds: number; unhandled_seconds?: number; set_aside_events?: number;
}
export interface Rates { handled: number; failed: number; duration_ms: number | null }
export interface State { state: string; display_state: string; set_aside: SetAside }
export interface Sample extends Lag { time: number; append_rate: number }

export interface Limit {
  kind: string; place: string | null; key: string | null; add: string | null; present: number | null;
  wanted: number | null; text: string; remedy: string;
}

export interface Vitals {
  version: string; uptime_s: number; days_left: number | null; fsync_ms: number | null; memory_bytes: number | null;
  disk: { free_bytes: number; total_bytes: number; appends_refused: string | null };
}

export interface NodeRow {
  name: string; role: string; segments: number; alive?: boolean; drained?: boolean; zone?: string | null;
  http: string; vitals?: Vitals | null;
}

export interface ProcessorRow extends Lag, State {
  name: string; verdict?: Verdict; segments: number; owners: Record<string, number>; eta_seconds?: number | null;
  rates?: Rates; limit?: Limit | null;
}

/** It has no `health` if the caller is limited to contexts. */
export interface Overview {
  cluster: string; node?: string; leader: string | null; head: number; voters: number; may_lose: number;
  health?: Health; nodes: NodeRow[]; processors: ProcessorRow[]; samples: Sample[];
}

export interface Member extends NodeRow {
  why?: string; peer: string; applied: number | null; segments_max?: number;
}

export interface Cluster extends Pick<Overview, 'cluster' | 'leader' | 'head' | 'voters' | 'may_lose'> {
  members: Member[];
}

export interface Context { name: string; head: number; merges?: string[]; processors: string[] }

export interface Caller {
  name: string | null; roles: string[]; cluster: string[];
  contexts: Record<string, string[]>; processors: Record<string, string[]>;
}

export interface Segment extends Lag, State {
  id: number; component?: string; owner: string | null; epoch: number; token: number; attempt: number | null;
  retry_at: string | null; reason: string | null; waits_with?: number; pinned?: string;
}

export interface Replay {
  phase: string; from: number; until: number; position: number; started: string;
  events_per_second: number | null; eta_seconds: number | null;
}

export interface Processor extends State {
  name: string; version: number; segments: Segment[]; note?: string;
  /** It has `instances` if it runs in an Axon application. */
  definition: { context?: string; instances?: string[] };
  skipped: number; replay?: Replay; lag_is_estimated: boolean; eta_seconds?: number;
  limit?: Limit; workers_wanted?: number;
}

export interface Why {
  segments: number[]; state: string; waits_for: string; remedy: string | null; last_resort?: string | null;
}
export interface Sequence { sequence: string; unnamed?: string; segment: number | null }
export interface BusySequence extends Sequence { component?: string; events: number; share: number }

export interface Operation {
  operation: string; state: 'done' | 'waiting' | 'refused'; why: string | null; changed?: number; events?: number;
  recorded: string; principal: string | null; kind: string; subject: Record<string, string | number>; reason?: string;
  as_of?: string | null; dry_run?: boolean;
}

export interface Payload { data?: unknown; data_base64?: string; data_erased?: boolean }
export interface Letter { position: number; type: string; attempts: number; edited?: Payload }

export interface DeadLetter extends Sequence {
  component?: { name: string; number: number }; state: string; count: number; letters: [Letter, ...Letter[]];
  cause: string; retry_at: string | null; lent_to: string | null;
  attempts?: { number: number; failed_at: string; node: string; cause: string }[];
}

export interface StoredEvent extends Payload {
  id: string; source: string; type: string; position: number; recorded: string;
  stream?: string; revision?: number; tags?: string; time?: string;
}

/** A page of streams or of types. */
export interface NamePage {
  streams?: { stream: string; revision: number }[]; types?: { type: string; count: number }[]; next: string | null;
}

export interface Condition { criteria: { types?: string[]; tags?: string[] }[]; marker: number }
export interface TimerPage { timers: Timer[]; next: string | null; pending: number; paused: boolean; held: boolean }

/** It has no `event` if that was erased. */
export interface Timer {
  key: string; due: string; event: { type: string; subject?: string } | null;
  conditions: Condition[]; expect: { stream: string; revision: number | string }[];
  every_ms: number | null; cron: string | null; time_zone: string | null;
}

export interface DroppedTimer { key: string; due: string; dropped: string; reason: string; detail: string }
export interface DroppedTimerPage { timers: DroppedTimer[]; next: string | null }

export interface Erasure {
  operation: string; context: string; target: string; value: string | null; events: number; reason: string;
  principal: string | null; recorded: string; stage: string; waits_for: string[]; chunks_left: number;
  spared: number; context_kept: boolean; losses?: string[];
}
export interface Retention {
  hold: string | null; expired_snapshots: number; drop_stubs: boolean; first: number;
  context: string; period: string; erased_before: number; expired: number; waits_for: string[];
}
export interface Handling {
  processor: string; component: string | null; state: string; sequence: string | null; segment: number | null;
  outcome?: string | null; cause?: string | null;
}

/** Its events are in depth-first order. */
export interface Tree { events: TreeEvent[]; missing_cause: string | null; truncated: boolean }

export interface TreeEvent {
  context: string; position: number; type: string; stream: string | null; recorded: string; erased: boolean;
  depth: number; selected: boolean; emitted_by: string | null; timer: string | null;
  handling: Handling[]; timers: TreeTimer[];
}

export interface TreeTimer {
  key: string; context: string; type: string | null; set_by: string | null; state: string; due: string | null;
  detail: string | null;
}

export interface Actor {
  name: string; kind: string; phase: string; parent: string | null; queue: number; restarts: number;
  last_error: string | null; since: number;
}

export interface NodeActors {
  node: string; actors: Actor[] | null; omitted?: number; state: string; leader: boolean; segments: number;
  rates: Rates; coordinators: Coordinator[]; workers: SegmentWorker[]; samples: { time: number; rates: Rates }[];
  unowned: Record<string, number>; remote_workers: RemoteWorker[];
}

export interface LastError { text: string; age_ms: number | null; position: number | null }
export interface Capacity { slots: number | null; slots_used: number; rates: Rates; slow: boolean }

export interface RemoteWorker extends Capacity {
  processor: string; name: string; release: string | null; state: string; severity: Verdict; circuit_breaker: string;
  nodes: string[]; segments: number;
}

interface Activity {
  processor: string; state: string; severity: Verdict; rates: Rates; set_aside: SetAside; last_error: LastError | null;
}

export interface Coordinator extends Activity, Capacity {
  segments: Record<string, number>; failing_workers: string[];
}

export interface SegmentWorker extends Activity {
  segment: number; remote_worker: string | null; moving_to: string | null;
  current: { position: number; key: string | null; attempt: number; elapsed_ms: number } | null;
  failing: {
    position: number; key: string | null; attempts: number; backoff_ms: number | null; retry_in_ms: number | null;
    lent_to: string | null; queued: number;
  } | null;
}

export interface TimelineEntry {
  number: number; time: string; kind: string; severity: Verdict; text: string; processor: string | null;
  node: string | null; from: string | null; reason: string | null; segments: number[];
}
