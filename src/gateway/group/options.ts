/** Options of a gateway group, whose gateways share one served head. They take effect only with `--control`. */
import type { OptionTable, OptionValues } from '#base/lib/options.ts'
import type { ListenAt } from '#cluster/net/listen.ts'

export const gatewayGroupOptions = {
  group: {
    flag: 'group',
    type: 'text',
    default: 'main',
    value: 'name',
    group: 'Gateway group',
    help: 'Gateways with the same --control and group name share one head. Use one group per region',
  },
  consistency: {
    flag: 'consistency',
    type: 'choice',
    choices: ['strict', 'session'],
    default: 'strict',
    group: 'Gateway group',
    help: "Behaviour without a read lease: strict rejects requests that depend on the head; session serves them at the gateway's own head and marks the responses",
  },
  failoverMs: {
    flag: 'failover-after',
    type: 'duration',
    default: '5s',
    min: 0,
    group: 'Gateway group',
    help: 'Fail over to another feed when the served one lags it, or has no replica, for this long; 0s disables failover',
  },
  failoverMode: {
    flag: 'failover-mode',
    type: 'choice',
    choices: ['safe', 'unclean'],
    default: 'safe',
    group: 'Gateway group',
    help: 'Behaviour when a feed and a gateway fail together: safe waits; unclean fails over from the last head that the remaining gateways know, which may move the head backwards',
  },
  voterTimeoutMs: {
    flag: 'voter-timeout',
    type: 'duration',
    // The minimum allows a live coordinator to reconnect to the control store, and to respond through it.
    min: 10_000,
    group: 'Gateway group',
    help: 'Time for which a new gateway waits if none of the gateways that may coordinate its group responds (default: until drover switch --force)',
    over: 'it takes over at or above the recorded head; old gateways that are only cut off may still serve another head',
  },
} as const satisfies OptionTable

export interface GroupSettings extends OptionValues<typeof gatewayGroupOptions> {
  readonly listen: ListenAt
  /** The gateway's ID. */
  readonly id: string
  readonly secret: string | undefined
  /** `LEASE_DURATION_MS`, except in simulations, which shorten all timers with it. */
  readonly leaseDurationMs: number
}

/** Duration of a read lease. A failed gateway stalls the head for this long. */
export const LEASE_DURATION_MS = 1_000

/**
 * Derives the group's timers. Each has a floor that suits a LAN with an occasional TCP retransmission, and
 * those that wait for another gateway grow with the round trip. Safety depends only on `promiseMsMax`.
 *
 * @param measuredMs the longest round trip between the coordinator and a voter
 */
export function leaseTimings(leaseDurationMs: number, measuredMs = 0) {
  // Cap the round trip, so that `promiseMs` never exceeds `promiseMsMax`.
  const roundTripMs = Math.min(measuredMs, 0.45 * leaseDurationMs)

  return {
    tickMs: leaseDurationMs / 20,
    /** Interval of the coordinator's heartbeats, and of its reads from the control store. */
    heartbeatMs: leaseDurationMs / 10,
    /** Age at which a lease is renewed. */
    renewMs: leaseDurationMs / 4,
    /** A gateway that does not respond within this time is suspected of having failed. */
    silenceMs: 0.3 * leaseDurationMs + roundTripMs,
    /**
     * How long the move to a new head waits for a silent gateway to return its lease, while the other
     * gateways pause their requests. It allows for one retransmission.
     */
    closeTimeoutMs: Math.min(0.25 * leaseDurationMs + 2 * roundTripMs, 0.7 * leaseDurationMs),
    /** The duration of a voter's promise not to replace the coordinator. */
    promiseMs: 0.6 * leaseDurationMs + 2 * roundTripMs,
    /**
     * The longest promise. A restarted gateway has forgotten its promises, so it waits this long for them to
     * expire. No release of Drover may therefore make a longer one.
     */
    promiseMsMax: 1.5 * leaseDurationMs,
    /** How long a gateway may be slow before the others work around it. */
    recoveryMs: 2 * leaseDurationMs,
    /**
     * Upper bound on the time between two leases when the coordinator is replaced, including an election in
     * the control store.
     */
    takeoverMs: 3 * leaseDurationMs,
    /** How long requests wait for a voter to restart while the control store is down. */
    restartMs: 7 * leaseDurationMs,
  }
}

export type LeaseTimings = ReturnType<typeof leaseTimings>
