/** Limits of the link between a gateway and a replica or master. */
import type { LimitTable } from '#base/lib/limit.ts'

export const linkServerLimits = {
  linksMax: {
    // A gateway's main thread and each of its workers open one. This is enough for a full group with 32 workers each.
    value: 8_192,
    unit: 'connections',
    what: 'open links from gateways and tools',
    over: 'a new link is rejected',
  },
} as const satisfies LimitTable

/**
 * Limits on a link client's requests to one master. Their sum is below the server's limit per link, so that
 * excess requests wait at the sender instead of being rejected by the server.
 */
export const linkClientLimits = {
  linkCallsMax: {
    value: 744,
    unit: 'calls',
    what: 'calls other than transactions in flight to one master; one caller may use 80 %',
    over: 'a further one waits',
  },
  linkTransactionsMax: {
    value: 256,
    unit: 'transactions',
    what: 'transactions in flight to one master; one caller may use 80 %',
    over: 'a further one waits',
  },
} as const satisfies LimitTable

/** Flow-control window: bytes of one response that are sent but not yet acknowledged. */
export const WINDOW_BYTES = 1024 * 1024

/** Delays before work is retried on a replica that had no capacity for it. */
export const BUSY_BACKOFF = { minMs: 10, maxMs: 250 }
