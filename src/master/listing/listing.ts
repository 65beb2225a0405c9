/**
 * Looks a node up in the table of known chains (`ethereum/chain/fork/known-chains.ts`). A block is *listed* if an
 * entry has the node's chain, its software, and every fork that is active at that block according to the node's
 * config, its `eth_config` or the config in use.
 */
import type { JsonObject } from '#ethereum/chain/codec/json-fields.ts'
import { forksIn } from '#ethereum/chain/fork/fork-keys.ts'
import { isEthereumConfig } from '#ethereum/chain/fork/fork-schedule.ts'
import type { KnownChain } from '#ethereum/chain/fork/known-chains.ts'
import { UNNAMED_FORK_KEYS } from '#ethereum/chain/fork/later-forks.ts'
import { presetOf } from '#ethereum/chain/fork/presets.ts'
import type { Report } from '#ethereum/chain/fork/reported-rules.ts'
import { describeFork, hasReached, isTimeFork, type ScheduledFork } from '#ethereum/chain/fork/rules.ts'
import type { ChainPoint } from '#ethereum/chain/fork/trust.ts'
import type { Hex } from '#base/lib/bytes.ts'

/** What a node has reported about itself. */
export interface ReportedNode {
  readonly chainId: bigint
  readonly genesis: { readonly hash: string; readonly timestamp: number }
  /** The result of `web3_clientVersion`. */
  readonly version: string | undefined
  readonly ownConfig: JsonObject | undefined
  /** The result of `eth_config`. */
  readonly report: Report | undefined
  /** The config in use, which names the forks of a node that does not. */
  readonly config: JsonObject
}

/** Whether the rules at a node's head are trusted, and the coming forks that would end that. */
export interface TrustAtHead {
  readonly isTrusted: boolean
  readonly untrustedAhead: readonly ScheduledFork[]
}

/** What the table says about one node. */
export class Listing {
  /** All forks that the node is known to schedule. */
  readonly forks: readonly ScheduledFork[]
  /** The accounts that the chain refuses. They apply with any client, and at any fork. */
  readonly refusedAccounts: readonly Hex[]
  /** True if `forks` will show each fork before it begins. */
  readonly areForksVisible: boolean

  /** The node's entry, or why it has none. */
  readonly #entry: KnownChain | string

  constructor(node: ReportedNode, table: readonly KnownChain[]) {
    const entries = table.filter(
      ({ chainId, genesisHash }) => chainId === String(node.chainId) && genesisHash === node.genesis.hash,
    )

    this.forks = forksOf(node)
    this.refusedAccounts = [...new Set(entries.flatMap(({ refusedAccounts }) => refusedAccounts))]
    const hasHiddenForks = entries.some((entry) => hidesForks(node, entry))
    this.areForksVisible = reportsForks(node) && !hasHiddenForks && hasAllForksInConfig(node, entries)
    this.#entry = entryOf(node, entries)
  }

  /** Returns why a block is not listed, as a clause for the operator, or undefined if it is. */
  objection(block: ChainPoint): string | undefined {
    const entry = this.#entry
    if (typeof entry === 'string') return entry

    const active = this.forks.filter((fork) => hasReached(block, fork))
    const unlisted = active.findLast(
      ({ key }) => !entry.forks.includes(key) && !entry.otherForks.includes(key),
    )
    if (unlisted !== undefined)
      return `this release does not know the fork ${describeFork(unlisted)} of ${entry.name}`

    const hasBegun = active.some(({ key }) => entry.forks.includes(key))
    return hasBegun ? undefined : `this release knows ${entry.name} only from its fork ${entry.forks[0]} on`
  }

  /**
   * Returns the coming fork from which on blocks have no trusted rules and are not listed either, so that `auto` sends
   * all calls to the nodes. Returns undefined if none is scheduled, or if that is so already at `head`.
   */
  unservedFork(head: ChainPoint, { isTrusted, untrustedAhead }: TrustAtHead): ScheduledFork | undefined {
    const isServed = (block: ChainPoint): boolean =>
      (isTrusted && !untrustedAhead.some((fork) => hasReached(block, fork))) ||
      this.objection(block) === undefined
    if (!isServed(head)) return undefined

    return [...this.forks, ...untrustedAhead]
      .filter((fork) => !hasReached(head, fork))
      .sort((a, b) => a.at - b.at)
      .find((fork) => !isServed({ ...head, [isTimeFork(fork) ? 'timestamp' : 'number']: fork.at }))
  }
}

/** Returns the entry of the node's execution client, or why the node has none. */
function entryOf(node: ReportedNode, entries: readonly KnownChain[]): KnownChain | string {
  const [first] = entries
  if (first === undefined) return 'this release does not know the chain'

  const [name = ''] = (node.version ?? '').toLowerCase().split('/')
  const entry = entries.find(({ client }) => client === name)
  if (entry === undefined)
    return `this release knows ${first.name} only with ${entries.map(({ client }) => client).join(' or ')}`

  if (!reportsForks(node)) return 'the node serves neither eth_config nor its chain config'
  if (hidesForks(node, entry))
    return 'the node does not serve eth_config, and its chain config lacks the newest forks'
  return entry
}

/** Returns true if only a preset names the entry's forks, as on Base. The node's config would then lack a later one too. */
function hidesForks({ config, ownConfig = {}, report }: ReportedNode, { forks }: KnownChain): boolean {
  const namesFork = (json: JsonObject): boolean => forksIn(json).some(({ key }) => forks.includes(key))
  return report === undefined && namesFork(config) && !namesFork(ownConfig)
}

function reportsForks({ ownConfig, report }: ReportedNode): boolean {
  return ownConfig !== undefined || report !== undefined
}

/**
 * Lists the forks of both configs, and those of `eth_config` at whose time no config has one. That method does not
 * name forks, so no entry can have such a fork.
 */
function forksOf({ config, ownConfig = {}, report, genesis }: ReportedNode): ScheduledFork[] {
  const named = [...forksIn(ownConfig), ...forksIn(config)]
  const isNamed = (at: number): boolean => named.some((fork) => isTimeFork(fork) && fork.at === at)
  const unnamed = (report === undefined ? [] : [report.current, ...report.upcoming])
    .filter(({ at }) => at > genesis.timestamp && !isNamed(at))
    .map(({ at }) => ({ key: UNNAMED_FORK_KEYS.unknown, at }))

  const distinct = new Map([...named, ...unnamed].map((fork) => [describeFork(fork), fork]))
  return [...distinct.values()].sort((a, b) => a.at - b.at)
}

/**
 * Returns whether a chain is known to schedule every fork in its config. Outside the table that is known of the
 * presets, and of the families with a rule set of their own. Any other chain may keep its rules in its state.
 */
function hasAllForksInConfig({ genesis, config }: ReportedNode, entries: readonly KnownChain[]): boolean {
  if (entries.length > 0) return entries.every((entry) => entry.hasAllForksInConfig)
  return presetOf(genesis.hash) !== undefined || !isEthereumConfig(config)
}
