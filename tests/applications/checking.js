// What BullMQ's checks share: the server's address, and waiting.

import { setTimeout as sleep } from 'node:timers/promises';

// Only ends a check that would otherwise hang. No check depends on how long something takes.
export const PATIENCE_MS = 120_000;

if (!process.env.SERVER_PORT) throw new Error('SERVER_PORT is not set');
export const address = { host: '127.0.0.1', port: Number(process.env.SERVER_PORT) };

export async function until(condition, what) {
  const deadline = Date.now() + PATIENCE_MS;
  while (!(await condition())) {
    if (Date.now() > deadline) throw new Error(`gave up waiting until ${what}`);
    await sleep(25);
  }
}
