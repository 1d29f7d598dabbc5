/** The generated types of the messages: of those that are sent, and of those that are received (`__Output`). */

import type { Event__Output } from "./generated/evener/v1/Event.js";
import type { ReadResponse__Output } from "./generated/evener/v1/ReadResponse.js";
import type { StoredEvent__Output } from "./generated/evener/v1/StoredEvent.js";

/** The events of a page have their JSON as a string. */
export type ReceivedEvent = Omit<Event__Output, "json"> & { json?: Buffer | string };
export type StoredEvent = Omit<StoredEvent__Output, "event"> & { event?: ReceivedEvent };
export type ReadResponse = Omit<ReadResponse__Output, "events"> & { events: StoredEvent[] };

export type { Accepted__Output as Accepted } from "./generated/evener/v1/Accepted.js";
export type { Answer } from "./generated/evener/v1/Answer.js";
export type { AppendRequest } from "./generated/evener/v1/AppendRequest.js";
export type { AppendResponse__Output as AppendResponse } from "./generated/evener/v1/AppendResponse.js";
export type {
  AppendStreamResponse__Output as AppendStreamResponse,
} from "./generated/evener/v1/AppendStreamResponse.js";
export type { CheckpointChanges__Output as CheckpointChanges } from "./generated/evener/v1/CheckpointChanges.js";
export type { CheckpointRecord__Output as CheckpointRecord } from "./generated/evener/v1/CheckpointRecord.js";
export type { CheckpointSave__Output as CheckpointSave } from "./generated/evener/v1/CheckpointSave.js";
export type { CheckpointTables } from "./generated/evener/v1/CheckpointTables.js";
export type { ClaimCheckpoint__Output as ClaimCheckpoint } from "./generated/evener/v1/ClaimCheckpoint.js";
export type { Delivery__Output as Delivery } from "./generated/evener/v1/Delivery.js";
export type { Error__Output as Error } from "./generated/evener/v1/Error.js";
export type { Event } from "./generated/evener/v1/Event.js";
export type { Expectation } from "./generated/evener/v1/Expectation.js";
export type { FindDecisionRequest } from "./generated/evener/v1/FindDecisionRequest.js";
export type {
  FindDecisionResponse__Output as FindDecisionResponse,
} from "./generated/evener/v1/FindDecisionResponse.js";
export type { Hook__Output as Hook } from "./generated/evener/v1/Hook.js";
export type { ListRequest } from "./generated/evener/v1/ListRequest.js";
export type { NameSequences__Output as NameSequences } from "./generated/evener/v1/NameSequences.js";
export type { Offer } from "./generated/evener/v1/Offer.js";
export type { ReadRequest } from "./generated/evener/v1/ReadRequest.js";
export type { Run__Output as Run } from "./generated/evener/v1/Run.js";
export type { SaveSnapshotRequest } from "./generated/evener/v1/SaveSnapshotRequest.js";
export type { SequenceNames } from "./generated/evener/v1/SequenceNames.js";
export type { TimerChange } from "./generated/evener/v1/TimerChange.js";
export type { WorkRequest } from "./generated/evener/v1/WorkRequest.js";
export type { WorkResponse__Output as WorkResponse } from "./generated/evener/v1/WorkResponse.js";
