/**
 * Options of a gateway group, whose gateways share one served head. They take effect only with `--control` or
 * `--processes`.
 */
import type { OptionTable, OptionValues } from '#lib/options.ts'

export const gatewayGroupOptions = {
  group: {
    flag: 'group',
    type: 'text',
    default: 'main',
    value: 'name',
    group: 'Gateway group',
    help: 'Gateways with the same --control and group name share one head. Use one group per region',
  },
  groupListen: {
    flag: 'group-listen',
    type: 'text',
    value: 'address',
    group: 'Gateway group',
    help: 'Address at which other gateways reach this one (default: a free port on the host of --gossip-listen, or on 127.0.0.1)',
  },
  consistency: {
    flag: 'consistency',
    type: 'choice',
    choices: ['strict', 'session'],
    default: 'strict',
    group: 'Gateway group',
    help: "Behaviour without a read lease: strict rejects requests that depend on the head; session serves them at the gateway's own head and marks the responses",
  },
  leaseDurationMs: {
    flag: 'lease-duration',
    type: 'duration',
    default: '1s',
    min: 200,
    max: 30_000,
    group: 'Gateway group',
    help: 'Duration of a read lease. A failed gateway stalls the head for this long. Allow at least 30 round trips between gateways',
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
} as const satisfies OptionTable

export interface GroupSettings extends OptionValues<typeof gatewayGroupOptions> {
  readonly groupListen: string
  /** The gateway's ID. */
  readonly id: string
  readonly secret: string | undefined
}

/** Derives all timings from the lease duration, so that a coordinator is replaced before its leases expire. */
export function leaseTimings(leaseDurationMs: number) {
  return {
    tickMs: leaseDurationMs / 20,
    /** Age at which a lease is renewed. */
    renewMs: leaseDurationMs / 4,
    /** A coordinator that does not respond within this time is suspected of having failed. */
    silenceMs: leaseDurationMs / 8,
    /**
     * How long one read of the group's record authorises the coordinator. Gateways of all releases must agree
     * on this fraction.
     */
    authorityMs: 0.3 * leaseDurationMs,
    /** Upper bound on the duration of a coordinator failover. */
    recoveryMs: 2 * leaseDurationMs,
  }
}
