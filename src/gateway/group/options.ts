/** Options of gateways that share one head. They have an effect only with `--control`. */
import type { OptionTable, OptionValues } from '#lib/options.ts'

export const frontOptions = {
  group: {
    flag: 'group',
    type: 'text',
    default: 'main',
    value: 'NAME',
    help: 'gateways with the same --control and this name show one head; give each far region its own',
  },
  groupListen: {
    flag: 'group-listen',
    type: 'text',
    value: 'ADDRESS',
    help: 'host:port or unix:PATH at which the other gateways reach this one (default: any port of the host of --gossip-listen, or of 127.0.0.1)',
  },
  consistency: {
    flag: 'consistency',
    type: 'choice',
    choices: ['strict', 'session'],
    default: 'strict',
    help: 'without a read grant: refuse requests that need the head, or answer at an own head and mark the answers',
  },
  leaseDurationMs: {
    flag: 'lease-duration',
    type: 'duration',
    default: '1s',
    min: 200,
    max: 30_000,
    help: 'length of a read grant: a dead gateway stops the head for so long. At least 30 round trips between gateways',
  },
  failoverMs: {
    flag: 'failover-after',
    type: 'duration',
    default: '5s',
    min: 0,
    help: 'another feed is served when the served one is so far behind it, or has had no replica for so long (0s: never)',
  },
  failoverMode: {
    flag: 'failover-mode',
    type: 'choice',
    choices: ['safe', 'unclean'],
    default: 'safe',
    help: 'when a feed and a gateway are lost together: wait, or leave that feed from the last head that the living gateways know',
  },
} as const satisfies OptionTable

export interface FrontSettings extends OptionValues<typeof frontOptions> {
  readonly groupListen: string
  /** The gateway's id. */
  readonly id: string
  readonly secret: string | undefined
}

/** All other times follow from the length of a grant. A coordinator is replaced before the grants that it gave run out. */
export function timesOf(leaseDurationMs: number) {
  return {
    tickMs: leaseDurationMs / 20,
    /** Age of a grant at which the next is asked for. */
    renewMs: leaseDurationMs / 4,
    /** A coordinator that leaves a request unanswered for this long is doubted. */
    silenceMs: leaseDurationMs / 8,
    /**
     * One read of the head record gives authority for this long. Gateways of all releases must agree on this
     * share.
     */
    authorityMs: 0.3 * leaseDurationMs,
    /** The slowest change of coordinator is over by then. */
    recoveryMs: 2 * leaseDurationMs,
  }
}
