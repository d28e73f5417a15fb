// A web application on one shared ioredis connection. A request passes rate-limiter-flexible, reads a session and a
// cached page, stores the page if it has expired, and saves the session. Each step waits for the one before.

import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { connect, require } from './connections.mjs';

const { RateLimiterRedis } = require('rate-limiter-flexible');

const CONCURRENCY = 100;
const STEPS = 4;
// Each user has one request at a time, so the counts in the session and in the rate limiter are known exactly.
const USERS_PER_LANE = 100;
const SESSION_BYTES = 800;
const PAGES = Array.from({ length: 100 }, (_, number) => `page ${number} `.padEnd(2000, 'x'));
const PAGE_SECONDS = 1;
const LIFE_SECONDS = 86_400;

function newSession(user) {
  const session = { user, visits: 0, token: '' };
  return JSON.stringify({ ...session, token: 'x'.repeat(SESSION_BYTES - JSON.stringify(session).length) });
}

export async function web(run) {
  const client = await connect(run);
  const keyPrefix = `${run.prefix}:limit`;
  const limiter = new RateLimiterRedis({ storeClient: client, keyPrefix, points: 1e9, duration: LIFE_SECONDS });
  const sessionKey = (user) => `${run.prefix}:session:${user}`;
  const pageKey = (number) => `${run.prefix}:page:${number}`;
  const visits = new Array(CONCURRENCY * USERS_PER_LANE).fill(0);
  await Promise.all(visits.map((_, user) => client.set(sessionKey(user), newSession(user), 'EX', LIFE_SECONDS)));

  async function serveLane(lane, isOver, record) {
    // Replies come in order, so lanes that start together would stay in step: 100 scripts, then 100 GETs, and so on.
    // Real requests arrive independently. Each lane therefore starts a pseudo-random number of round trips late.
    const lateSteps = createHash('sha256').update(String(lane)).digest()[0] % STEPS;
    for (let step = 0; step < lateSteps; step += 1) await client.get(pageKey(0));
    for (let turn = 0; turn === 0 || !isOver(); turn += 1) {
      const [user, number] = [lane * USERS_PER_LANE + (turn % USERS_PER_LANE), (lane + turn) % PAGES.length];
      const began = performance.now();
      const { consumedPoints } = await limiter.consume(user);
      const session = JSON.parse(await client.get(sessionKey(user)));
      const page = await client.get(pageKey(number));
      if (page === null) await client.set(pageKey(number), PAGES[number], 'EX', PAGE_SECONDS);
      session.visits += 1;
      const saved = await client.set(sessionKey(user), JSON.stringify(session), 'EX', LIFE_SECONDS);
      visits[user] += 1;
      assert.equal(consumedPoints, visits[user], "the rate limiter's count is wrong");
      assert.equal(session.visits, visits[user], 'the session is stale');
      assert.ok(page === null || page === PAGES[number], 'the page is wrong');
      assert.equal(saved, 'OK');
      record(performance.now() - began);
    }
  }

  return {
    measure: (isOver, record) =>
      Promise.all(Array.from({ length: CONCURRENCY }, (_, lane) => serveLane(lane, isOver, record))),
    async check() {
      const sessions = await Promise.all(visits.map((_, user) => client.get(sessionKey(user))));
      const stored = sessions.map((session) => JSON.parse(session).visits);
      assert.deepEqual(stored, visits, 'a saved session was lost');
      client.disconnect();
    },
  };
}
