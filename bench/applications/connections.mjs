// Connections with ioredis, and `require` for the libraries that tests/applications pins and installs.

import { createRequire } from 'node:module';

export const require = createRequire(new URL('../../tests/applications/', import.meta.url));
const Redis = require('ioredis');

/** Makes the 'error' events of a library's object end the process, even those that the library would recover from. */
export function failOnError(emitter) {
  return emitter.on('error', (error) =>
    process.nextTick(() => {
      throw error;
    }),
  );
}

/** An ioredis connection with the default options. */
export async function connect({ host, port }) {
  const client = failOnError(new Redis(port, host));
  await client.ping();
  return client;
}
