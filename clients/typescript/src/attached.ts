/** Values that are attached to a program's objects, without the program noticing. */

/** Makes the private fields of a subclass those of a given object. */
class Host {
  constructor(object: object) {
    return object;
  }
}

/** Returns the equivalent of a `WeakMap`. It uses a private field, which costs much less. */
export function attachment<Value>(): { get(key: unknown): Value | undefined; set(key: object, value: Value): void } {
  return class Attached extends Host {
    #value?: Value;

    static get(key: unknown): Value | undefined {
      return typeof key === "object" && key !== null && #value in key ? key.#value : undefined;
    }

    static set(key: object, value: Value): void {
      (#value in key ? key : new Attached(key)).#value = value;
    }
  };
}
