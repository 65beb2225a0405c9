/** Limits of gossip and membership. */
import type { LimitTable } from '#base/lib/limit.ts'
import { MEMBERS_MAX } from '#cluster/gossip/codec/facts.ts'

/**
 * The regular interval between a member's *ticks*, at which it runs its periodic work and sends keep-alives.
 * Timeouts are counted in ticks instead of clock time, so that a local pause does not make peers look dead.
 */
export const TICK_MS = 200
/**
 * The longer interval between ticks while the membership is stable. It matches the heartbeats of the
 * connections.
 */
export const IDLE_TICK_MS = 500
/**
 * The first protocol version that tolerates `IDLE_TICK_MS`. Earlier ones expect a keep-alive at every regular
 * tick.
 */
export const IDLE_TICK_VERSION = 2

export const gossipLimits = {
  membersMax: {
    value: MEMBERS_MAX,
    unit: 'records',
    what: 'members known to one member',
    over: 'a new one replaces a departed or failing member, or is rejected (`member/full`)',
  },
  memberTimeoutMs: {
    value: 30_000,
    unit: 'ms',
    what: 'time without an update from a member',
    over: 'it is considered failing',
  },
} as const satisfies LimitTable

/**
 * Timeout of a request that only checks whether a member is available. One that fetches data gets five times
 * as long.
 */
export const PROBE_TIMEOUT_MS = 2_000
