// What BullMQ's checks share: the server's address, and waiting.

import { setTimeout as sleep } from 'node:timers/promises';

// Only ends a check that would otherwise hang. No check depends on how long something takes.
export const PATIENCE_MS = 120_000;

if (!process.env.SERVER_PORT) throw new Error('SERVER_PORT is not set');
export const address = { host: '127.0.0.1', port: Number(process.env.SERVER_PORT) };

/** The patience starts anew whenever `progress` returns a new value. */
export async function until(condition, what, progress = () => 0) {
  let [deadline, reached] = [Date.now() + PATIENCE_MS, progress()];
  while (!(await condition())) {
    if (progress() !== reached) [deadline, reached] = [Date.now() + PATIENCE_MS, progress()];
    if (Date.now() > deadline) throw new Error(`gave up waiting until ${what}`);
    await sleep(25);
  }
}
