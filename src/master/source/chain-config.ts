/**
 * Fetches the chain config from the execution client and keeps it current, because an upgraded client may
 * schedule a new fork. The client's own config is preferred. Without it, forks reported by `eth_config` are
 * added to the config of the feed, the genesis file or a public chain's preset.
 */
import type { BlockHash } from '#chain/block/block-ref.ts'
import { jsonObject, type JsonObject } from '#chain/codec/json-fields.ts'
import { checkEip170 } from '#chain/ethereum/schedule.ts'
import { parseChainConfig } from '#chain/fork/fork-schedule.ts'
import { configText, forksAfter, withForks } from '#chain/fork/later-forks.ts'
import { presetOf } from '#chain/fork/presets.ts'
import { reportedConfig, reportedForks } from '#chain/fork/reported-rules.ts'
import type { ChainConfig, ScheduledFork } from '#chain/fork/rules.ts'
import type { Header } from '#chain/header/header.ts'
import { systemTypeOf } from '#chain/transaction/system-types.ts'
import { Fault, faultCode, messageOf } from '#lib/fault.ts'
import { type Logger, createProblemLog } from '#io/logger.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { inferConfig } from './dev-node.ts'

export interface ClientRules {
  readonly config: ChainConfig
  /** The config as JSON, for the executor. */
  readonly text: string
  /** False while this is still the initial config. */
  readonly isChanged: boolean
  /** The forks after the feed's first block, for heartbeats. */
  readonly forks: readonly ScheduledFork[]
}

export interface RulesTracker {
  now(): ClientRules
  /**
   * Fetches the current rules from the client.
   *
   * @throws the errors of ExecutionClient.request
   */
  refresh(): Promise<ClientRules>
}

interface Start {
  /** Valid at `base`, the feed's first block. */
  readonly config: ChainConfig
  readonly base: Header
  /**
   * What to adopt from the client's own config. A genesis file only gains forks, and a dev node schedules
   * none.
   */
  readonly takes: 'config' | 'forks' | 'nothing'
}

export function trackRules(
  client: Pick<ExecutionClient, 'request'>,
  start: Start,
  log: Logger,
): RulesTracker {
  const { config, base, takes } = start
  const problem = createProblemLog(log, {
    message: 'cannot read fork schedule from execution client; a new fork would activate without warning',
    resolved: 'fork schedule of execution client is readable again',
  })
  const isReported = !config.rulesAt(base.number, base.timestamp).set.forwarded.includes('eth_config')
  // Other chains schedule more than forks, such as the contracts that bor replaces.
  const read = createReader(isReported ? start : { ...start, takes: 'config' })
  let rules = read(undefined, undefined)
  let lastResponse = ''
  return {
    now: () => rules,
    async refresh() {
      if (takes === 'nothing') return rules
      try {
        const own = await ownConfig(client)
        const report = own === undefined && isReported ? await objectFrom(client, 'eth_config') : undefined
        const text = JSON.stringify(own ?? report) ?? lastResponse
        if (text !== lastResponse) rules = read(own, report)
        lastResponse = text
        if (own ?? report) problem.resolved()
        else problem.report({ reason: 'the client does not expose it: connect over IPC (--client ipc:PATH)' })
      } catch (error) {
        if (!faultCode(error)?.startsWith('chain/')) throw error
        problem.report({ reason: messageOf(error) })
      }
      return rules
    },
  }
}

function createReader({ config, base, takes }: Start) {
  /** Forks that have activated. `eth_config` omits a fork once the next one is active. */
  const activated = forksAfter(config.json, base)
  const reported = (...entries: unknown[]) =>
    reportedForks(entries, withForks(config, activated), base.timestamp)
  return (own: JsonObject | undefined, report: JsonObject | undefined): ClientRules => {
    if (own) checkEip170(own) // with a genesis file, nothing else validates these keys
    activated.push(...reported(report?.['current']))
    const forks = own
      ? forksAfter(own, base)
      : [...activated, ...reported(report?.['next'], report?.['last'])]
    const merged = own && takes === 'config' ? parseChainConfig(own) : withForks(config, forks)
    return { config: merged, text: configText(merged.json), isChanged: merged !== config, forks }
  }
}

/**
 * Determines the chain config without a genesis file.
 *
 * @param chain.isDev whether the client is a dev node (dev-node.ts)
 * @throws Fault master/no-chain-config, chain/unsupported-rules, chain/malformed, and the errors of
 *   ExecutionClient.request
 */
export async function fetchChainConfig(
  client: ExecutionClient,
  chain: { readonly chainId: bigint; readonly genesisHash: BlockHash; readonly isDev: boolean },
): Promise<ChainConfig> {
  const { chainId, genesisHash, isDev } = chain
  const known = (await ownConfig(client)) ?? presetOf(genesisHash) ?? (await currentConfig(client))
  const json = known ?? (isDev ? await inferConfig(client, chainId) : undefined)
  const config = json && parseChainConfig(json)
  if (config?.chainId === chainId) return config
  throw new Fault(
    'master/no-chain-config',
    `cannot read the config of chain ${chainId} with genesis ${genesisHash} from the execution client: connect over IPC (--client ipc:PATH), or pass the chain's genesis file (--genesis FILE)`,
    { chainId: String(chainId), genesis: genesisHash },
  )
}

/**
 * Fetches the client's own config. geth and bor expose it in the `admin` namespace, and op-geth also in
 * `debug`.
 */
async function ownConfig(client: Pick<ExecutionClient, 'request'>): Promise<JsonObject | undefined> {
  const info = (await objectFrom(client, 'admin_nodeInfo')) as
    | { protocols?: { eth?: { config?: unknown } } }
    | undefined
  const config = info?.protocols?.eth?.config
  return config === undefined ? objectFrom(client, 'debug_chainConfig') : jsonObject(config, 'config')
}

/**
 * Derives a config from `eth_config`, which clients serve with default flags. It can describe only Ethereum's
 * rules.
 */
async function currentConfig(client: ExecutionClient): Promise<JsonObject | undefined> {
  const head = await objectFrom(client, 'eth_getBlockByNumber', ['latest', true])
  const [first] = Array.isArray(head?.['transactions']) ? (head['transactions'] as JsonObject[]) : []
  const isSealed = String(head?.['extraData']).length > EXTRA_DIGITS_MAX && Number(head?.['difficulty']) > 0
  if (isSealed || systemTypeOf(Number(first?.['type']))) return undefined
  const report = await objectFrom(client, 'eth_config')
  return report && reportedConfig(report)
}
/** The length of `0x` plus Ethereum's maximum of 32 bytes of extra data. */
const EXTRA_DIGITS_MAX = 66

async function objectFrom(
  client: Pick<ExecutionClient, 'request'>,
  method: string,
  params: readonly unknown[] = [],
): Promise<JsonObject | undefined> {
  const outcome = await client.request(method, params)
  return 'error' in outcome || outcome.result === null ? undefined : jsonObject(outcome.result, method)
}
