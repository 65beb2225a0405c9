/**
 * The limits that a gateway enforces itself, because it splits batches, runs subscriptions and forwards calls. They
 * are the strictest that any ready replica reports, and stay in effect while no replica is connected.
 */
import { lowestLimit } from '#ethereum/chain/client-settings.ts'
import type { Link, Status } from '#cluster/link/client.ts'
import { DEFAULT_SETTINGS, type RpcSettings } from '#ethereum/rpc/server/settings.ts'
import { type TraceFormat, traceFormatField } from '#ethereum/chain/trace-format.ts'

const LIMITS = [
  'batchRequestLimit',
  'batchResponseBytesMax',
  'callGasMax',
  'callTimeMaxMs',
  'feeHistoryBlocksMax',
  'filterBlocksMax',
  'logQueryLimit',
  'logRangeLimit',
  'logsMax',
  'traceFilterBlocksMax',
] as const

export type GatewayEnforced = Pick<
  RpcSettings,
  (typeof LIMITS)[number] | 'minPriorityFee' | 'isGasCapLowered' | 'dialect'
> & {
  /**
   * The variant of the `trace_*` API, geth's or reth's. It is undefined until a member has reported one, and
   * changes only when no replica uses it any more.
   */
  readonly traceFormat: TraceFormat | undefined
}

export class EndpointSettings {
  /** The text that each replica last reported, by link address. */
  readonly #reported = new Map<string, string>()
  #settings: GatewayEnforced = { ...DEFAULT_SETTINGS, traceFormat: undefined }

  /** Returns the settings that are in effect. */
  readonly now = (): GatewayEnforced => this.#settings

  onStatus({ address }: Link, status: Status): void {
    // Use a master's trace format until a replica has reported its own.
    if (status.kind === 'masterStatus' && status.traceFormat && this.#settings.traceFormat === undefined)
      this.#settings = { ...this.#settings, traceFormat: status.traceFormat }

    if (status.kind !== 'status' || status.phase !== 'ready') return
    const { settings = '' } = status
    if (this.#reported.get(address) === settings) return
    this.#reported.set(address, settings)
    this.#combine()
  }

  lost({ address }: Link): void {
    if (this.#reported.delete(address)) this.#combine()
  }

  /**
   * Derives the settings from the replicas' reports, which are lists of `name=value`. It takes the lowest of
   * each limit, the traits that all have, and the highest minimum tip. `isGasCapLowered` is set if any replica reports that a node's
   * gas cap is higher than its own, so that forwarded calls must state the lower one.
   */
  #combine(): void {
    const all = [...this.#reported.values()].map((text) => new Map(text.split(' ').map(toEntry)))
    if (all.length === 0) return

    const valuesOf = (name: keyof GatewayEnforced): number[] =>
      all.flatMap((one) => one.get(name) ?? []).filter(Number.isSafeInteger)
    const limits = LIMITS.map((name) => [name, lowestLimit(valuesOf(name)) ?? this.#settings[name]])
    const formats = [...this.#reported.values()].map(traceFormatIn)

    this.#settings = {
      ...Object.fromEntries(limits),
      traceFormat: formats.find((format) => format === this.#settings.traceFormat) ?? formats[0],
      dialect: all.map((one) => one.get('dialect') ?? 0).reduce((common, bits) => common & bits),
      minPriorityFee: Math.max(0, ...valuesOf('minPriorityFee')),
      isGasCapLowered: valuesOf('isGasCapLowered').includes(1),
    }
  }
}

/** Returns the format of trace_* in the settings that a replica has reported. */
export function traceFormatIn(settings = ''): TraceFormat {
  return traceFormatField(/\btraceFormat=(\w+)/.exec(settings)?.[1]).traceFormat ?? 'reth'
}

function toEntry(pair: string): [string, number] {
  const [name = '', value] = pair.split('=')
  return [name, Number(value)]
}
