/** Limits of WebSockets and subscriptions, the same in gateways and replicas. */
import type { LimitTable } from '#lib/limit.ts'
import { KEPT_CHARACTERS_MAX, WAITING_BLOCKS_MAX } from '#rpc/subscriptions/machine/subscriptions.ts'

export const eventLimits = {
  subscriptionsMax: {
    value: 4_096,
    unit: 'subscriptions',
    what: 'subscriptions of one WebSocket',
    over: 'a further one is refused with -32005',
  },
  traceChainsMax: {
    value: 1,
    unit: 'subscriptions',
    what: 'ranges of blocks that one WebSocket traces at once',
    over: 'a further one is refused with -32005',
  },
  unreadEventsBytesMax: {
    value: 4 * 1024 * 1024,
    unit: 'bytes',
    what: 'notifications that one WebSocket has not taken',
    over: 'it is closed with code 1013',
  },
  waitingEventsMax: {
    value: 131_072, // all logs of a block for 200 subscriptions
    unit: 'records',
    what: 'notifications of one WebSocket that wait for their turn',
    over: 'it is closed with code 1013',
  },
  allWaitingEventsMax: {
    value: 2 ** 21,
    unit: 'records',
    what: 'notifications of all WebSockets that wait for their turn',
    over: 'further ones wait as events, and a WebSocket with thousands is closed with code 1013',
  },
  unsortedEventsMax: {
    value: 8_192,
    unit: 'records',
    what: 'events that wait because too many notifications do',
    over: 'the WebSockets with the most notifications are closed with code 1013',
  },
  heldEventsBytesMax: {
    value: 16 * 1024 * 1024, // what one subscription may have missed, with its cursors, fits twice
    unit: 'bytes',
    what: 'notifications of one WebSocket that wait for the answer to their eth_subscribe',
    over: 'a subscription that resumes is refused with -32005; otherwise the WebSocket is closed with code 1013',
  },
  socketCollectedBytesMax: {
    value: 128 * 1024 * 1024,
    unit: 'bytes',
    what: 'long answers over all WebSockets that are not whole yet; one client gets four fifths',
    over: 'refused with -32005',
  },
  socketAnswerBytesMax: {
    value: 64 * 1024 * 1024,
    unit: 'bytes',
    what: 'one answer over a WebSocket',
    over: 'refused with -32003',
  },
  waitingBlocksMax: {
    value: WAITING_BLOCKS_MAX,
    unit: 'blocks',
    what: 'blocks whose events wait, for each kind of subscription',
    over: 'the WebSockets that wait for them are closed with code 1013',
  },
  keptEventsCharactersMax: {
    value: KEPT_CHARACTERS_MAX,
    unit: 'characters',
    what: 'headers and receipts that are kept for subscribers, in case their blocks are removed',
    over: 'the oldest are dropped, and read again if they are needed',
  },
  blockReadTimeMaxMs: {
    value: 30_000,
    unit: 'ms',
    what: "time to read a block's header or receipts for subscribers",
    over: 'the WebSockets that wait for it are closed with code 1013',
  },
  keptBlocksMax: {
    value: 8_192,
    unit: 'blocks',
    what: 'newest blocks whose parents are known, to tell which blocks went and came between two heads',
    over: 'the oldest is forgotten; a change that needs it reads its header',
  },
  resumingMax: {
    value: 20,
    unit: 'subscriptions',
    what: 'subscriptions that read at once what they have missed; one client gets four fifths',
    over: 'a further one is refused with -32005',
  },
  resumedEventsBytesMax: {
    value: 4 * 1024 * 1024,
    unit: 'bytes',
    what: 'notifications that a subscription has missed',
    over: 'the subscription is refused with -32000, and its client reads the logs by range',
  },
  resumedBlocksMax: {
    value: 1_024,
    unit: 'blocks',
    what: 'blocks between the cursor of a subscription and the served head',
    over: 'the subscription is refused with -32000, and its client reads the logs by range',
  },
  cursorAgeBlocksMax: {
    value: 64,
    unit: 'blocks',
    what: 'age of the last cursor of a subscription without events',
    over: 'it gets a new one with `drover_cursor`',
  },
  parentsReadMax: {
    value: 1_024,
    unit: 'blocks',
    what: 'headers that are read to find the way between two heads',
    over: 'the WebSockets with subscriptions are closed with code 1013',
  },
} as const satisfies LimitTable
