/** Limits of requests to a control store, the same for every engine. */
import type { LimitTable } from '#lib/limit.ts'

export const controlLimits = {
  controlKeyMax: {
    value: 512,
    unit: 'characters',
    what: 'a key of the control store',
    over: 'refused (`control/invalid`)',
  },
  controlValueMax: {
    value: 65_536,
    unit: 'characters',
    what: 'all keys and values of one write',
    over: 'refused (`control/invalid`)',
  },
  controlPutsMax: {
    value: 64,
    unit: 'values',
    what: 'puts of one write, and its guards',
    over: 'refused (`control/invalid`)',
  },
  controlBatchMax: {
    value: 64,
    unit: 'calls',
    what: 'writes that a client sends in one request',
    over: 'a further request',
  },
  controlRequestBytesMax: {
    value: 1024 * 1024,
    unit: 'bytes',
    what: 'one request',
    over: 'refused with 413, or the connection ends',
  },
  controlLeaseMaxMs: {
    value: 86_400_000,
    unit: 'ms',
    what: 'the time to live of a lease',
    over: 'refused (`control/invalid`)',
  },
  controlListMax: {
    value: 10_000,
    unit: 'values',
    what: 'keys of one list',
    over: 'refused (`control/too-many`)',
  },
  controlListBytesMax: {
    value: 2 * 1024 * 1024,
    unit: 'bytes',
    what: 'keys and values of one list',
    over: 'refused (`control/too-many`)',
  },
  controlApiKeysPercent: {
    value: 99,
    unit: 'percent',
    what: 'the table of API keys, as a share of both limits of a list; the rest is for commands that run at once',
    over: 'a new or longer API key is refused (`control/too-many`)',
  },
  controlCallsMax: {
    value: 4_096,
    unit: 'calls',
    what: 'waiting writes of one client, and its open requests at one member',
    over: 'refused (`control/busy`)',
  },
  controlQueuedBytesMax: {
    value: 8 * 1024 * 1024,
    unit: 'bytes',
    what: 'bytes that wait for one connection',
    over: 'the connection ends',
  },
  controlPollMaxMs: {
    value: 2_000,
    unit: 'ms',
    what: 'time for which a watch waits at a member',
    over: 'the client asks again',
  },
  controlPauseMaxMs: {
    value: 1_000,
    unit: 'ms',
    what: 'the pause between two attempts, which is about an eighth of the time since the first',
    over: 'it grows no further',
  },
  controlMembersMax: {
    value: 16,
    unit: 'values',
    what: 'members of the control store, learners too',
    over: 'refused (`control/members`)',
  },
} as const satisfies LimitTable
