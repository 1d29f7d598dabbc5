/** The generated types of the messages: of those that are sent, and of those that are received (`__Output`). */

export type { Answer } from "./generated/evener/v1/Answer.js";
export type { AppendRequest } from "./generated/evener/v1/AppendRequest.js";
export type { AppendResponse__Output as AppendResponse } from "./generated/evener/v1/AppendResponse.js";
export type { Delivery__Output as Delivery } from "./generated/evener/v1/Delivery.js";
export type { Error__Output as Error } from "./generated/evener/v1/Error.js";
export type { Event } from "./generated/evener/v1/Event.js";
export type { Expectation } from "./generated/evener/v1/Expectation.js";
export type { Hook__Output as Hook } from "./generated/evener/v1/Hook.js";
export type { Offer } from "./generated/evener/v1/Offer.js";
export type { ReadRequest } from "./generated/evener/v1/ReadRequest.js";
export type { ReadResponse__Output as ReadResponse } from "./generated/evener/v1/ReadResponse.js";
export type { StoredEvent__Output as StoredEvent } from "./generated/evener/v1/StoredEvent.js";
export type { WorkRequest } from "./generated/evener/v1/WorkRequest.js";
