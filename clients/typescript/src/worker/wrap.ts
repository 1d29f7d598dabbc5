/** The option `wrap`. A wrapper can fail an event, but only the handler can make it succeed. */

/** Calls a wrapper with the function that calls the handler. Returns or throws only after both have ended. */
export async function wrapped(wrap: (handle: () => Promise<void>) => unknown, handler: () => unknown): Promise<void> {
  let handling: Promise<void> | undefined;
  let hasEnded = false;
  const call = async () => void (await handler());
  const handle = () => {
    // A second call would repeat the writes and the emitted events of the first.
    const result =
      handling || hasEnded
        ? Promise.reject(new TypeError("`wrap` must call its handler once, before it returns; to retry, throw"))
        : (handling = call());
    // If the wrapper does not await it, a failure must not end the process.
    result.catch(() => {});
    return result;
  };
  try {
    await wrap(handle);
  } finally {
    hasEnded = true;
    await handling?.catch(() => {});
  }
  if (!handling) throw new TypeError("`wrap` returned without calling the handler: await it, or throw `Skip`");
  await handling;
}
