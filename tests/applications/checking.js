// What the checks in JavaScript share: the server's address, connecting, and waiting.

import { createRequire } from 'node:module';
import { setTimeout as sleep } from 'node:timers/promises';

// Only ends a check that would otherwise hang. No check depends on how long something takes.
export const PATIENCE_MS = 120_000;

if (!process.env.SERVER_PORT) throw new Error('SERVER_PORT is not set');
export const address = { host: '127.0.0.1', port: Number(process.env.SERVER_PORT) };

/** Connects with the release of node-redis that `library` depends on. */
export function connectAs(library) {
  const { createClient } = createRequire(import.meta.resolve(library))('redis');
  return createClient({ socket: address }).connect();
}

/** The patience starts anew whenever `progress` returns a new value. */
export async function until(condition, what, progress = () => 0) {
  let [deadline, reached] = [Date.now() + PATIENCE_MS, progress()];
  while (!(await condition())) {
    if (progress() !== reached) [deadline, reached] = [Date.now() + PATIENCE_MS, progress()];
    if (Date.now() > deadline) throw new Error(`gave up waiting until ${what}`);
    await sleep(25);
  }
}
