/** One step of the self-check: compares samples at a few replicas and at all healthy nodes, and adds up the cost. */
import { covers, type NeededPart } from '#ethereum/chain/part.ts'
import type { Block } from '#ethereum/rpc/compare/example-calls.ts'
import { partReadBy } from '#ethereum/rpc/methods/need.ts'
import { type EndpointLimits, withEndpointLimits } from '#ethereum/rpc/node-load/endpoint-limits.ts'
import { workloadOf } from '#ethereum/rpc/node-load/workload.ts'
import { isListed } from '#gateway/forward/prefer-node.ts'
import type { Head } from '#gateway/head/head.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import type { Links } from '#gateway/routing/links.ts'
import { clientOf, fetchesState } from '#gateway/routing/members.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Prng } from '#base/lib/prng.ts'
import type { Link } from '#cluster/link/client.ts'
import type { NodeOutcome, Recurrence } from '#cluster/link/findings/recurrence.ts'
import { Check, type Mismatch, type Sides } from './check.ts'
import { type Example, isTooOld, type Read, type Sample } from './examples.ts'

/**
 * The most replicas that get each call. A few are enough to tell whether one is faulty or all differ from the
 * node.
 */
const REPLICAS_MAX = 3
/**
 * The methods that a node other than geth computes in its own way (docs/reference/differences-from-geth.md).
 */
const CLIENT_SPECIFIC = [
  'eth_estimateGas',
  'eth_createAccessList',
  'eth_simulateV1',
  'eth_fillTransaction',
  'eth_blobBaseFee',
  'debug_trace*',
]
/**
 * The only methods that are checked at a dev node such as anvil, which has fields of its own, and changes its
 * state without a block.
 */
const AT_DEV_NODE = ['eth_getRawTransaction*', 'eth_getBlockTransactionCount*']

export interface ComparisonDeps {
  readonly head: Pick<Head, 'served' | 'holders'>
  readonly links: Pick<Links, 'all' | 'get' | 'members' | 'nameOf'>
  readonly settings: () => EndpointLimits
  readonly recurrence: Pick<Recurrence<unknown>, 'judge'>
  readonly prng: Prng
  readonly clock: Clock
  readonly metrics: GatewayMetrics
}

/** A sample that has differed at some node. */
export interface Observation {
  readonly example: Example
  /** The sample, with a number in place of `latest`. */
  readonly sample: Sample
  readonly mismatch: Mismatch
  /** The name of that node's master, and the node's version. */
  readonly node: string
  /** True if the nodes disagree. */
  readonly isDisputed: boolean
  /** The names of the replicas that differ from all nodes, if other replicas do not. */
  readonly replicas: readonly string[]
}

/**
 * The outcome of a sample. `retry` means that some node has differed, but that this proves nothing yet, because the
 * head has moved or another node has not responded. Undefined means that nothing was learnt.
 */
export type Outcome = Observation | 'same' | 'retry' | undefined

/** Returns true if a node's answer to an example should equal the replicas'. */
export function isComparable(example: Example, master: Link): boolean {
  if (master.member.isDevNode) return isListed(example, AT_DEV_NODE)
  return !(clientOf(master)?.profile?.isOtherClient && isListed(example, CLIENT_SPECIFIC))
}

export class Comparison {
  /** One check for each healthy node. */
  readonly checks: readonly Check[]
  /** The number of samples that have had a clear outcome. */
  compared = 0
  readonly #deps: ComparisonDeps

  constructor(masters: readonly Link[], deps: ComparisonDeps, signal: AbortSignal) {
    this.checks = masters.map((master) => new Check(master, deps.clock, signal))
    this.#deps = deps
  }

  /** Reads chain data from one replica, at the served head. */
  readonly read: Read = async (method, ...params) => {
    const [replica] = this.#pickReplicas('index', [])
    const head = this.#deps.head.served()
    return replica && head && (await this.checks[0]?.askReplica(replica, { method, params }, head))?.result
  }

  /**
   * Compares one sample. Nothing is learnt if its block is too old, or was reorged out.
   *
   * @param suspects the names of replicas that must be among those asked
   */
  async compare(example: Example, sample: Sample, suspects: readonly string[] = []): Promise<Outcome> {
    const { call, block } = sample
    const sides = this.#sidesOf(sample, suspects)
    if (sides === undefined) return undefined

    const limited = { method: call.method, params: withEndpointLimits(call, this.#deps.settings()) }
    const results = await Promise.all(
      this.checks.map(async (check) => ({
        master: check.master,
        result: isComparable(example, check.master) ? await check.compare(limited, sides) : 'abstains',
      })),
    )

    // Discard the results if the block was reorged out, because the replicas and the node delete it at
    // different times.
    const header = (await this.read('eth_getHeaderByNumber', block.number)) as Block | null | undefined
    if (header?.hash !== block.hash) return undefined

    const outcomes = results.map(({ master, result }) => [master.address, toNodeOutcome(result)] as const)
    const verdict = this.#deps.recurrence.judge(new Map(outcomes))
    const mismatches = results.flatMap(({ master, result }) =>
      typeof result === 'object' ? { master, mismatch: result } : [],
    )
    const [first] = mismatches
    if (verdict === 'unclear')
      return first || results.some(({ result }) => result === 'moved') ? 'retry' : undefined

    this.compared++
    this.#deps.metrics.selfChecks.add(1, { outcome: first === undefined ? 'same' : 'different' })
    if (first === undefined) return 'same'

    // The nodes also disagree if each sides with other replicas.
    const { master, mismatch } = first
    const blamesOthers = (one: typeof first): boolean =>
      one.mismatch.replicas.join() !== mismatch.replicas.join()
    const isDisputed = verdict === 'disputed' || mismatches.some(blamesOthers)
    return {
      example,
      sample: { call: mismatch.call, block },
      mismatch,
      node: `${master.member.name} (${clientOf(master)?.profile?.version || 'unknown version'})`,
      isDisputed,
      replicas: isDisputed ? [] : mismatch.replicas,
    }
  }

  #sidesOf({ call, block }: Sample, suspects: readonly string[]): Sides | undefined {
    const head = this.#deps.head.served()
    if (head === undefined || isTooOld(call, head.head.number - Number(block.number))) return undefined

    // Have at most one replica without the full state execute the call, because each would fetch the same
    // proofs.
    const drawn = this.#pickReplicas(partReadBy(call.method, call.params), suspects)
    const fetching = workloadOf(call) === 'read' ? [] : drawn.filter(fetchesState)
    return { head, replicas: drawn.filter((replica) => fetching.indexOf(replica) < 1), suspects }
  }

  /**
   * Picks a few replicas that store `part` (the state, or the index of transactions and logs), and that have the
   * served head or are `suspects`, which may be out of routing. Returns a link to one RPC thread of each. A complete
   * replica comes first if there is one, then the suspects, and then others at random.
   */
  #pickReplicas(part: NeededPart, suspects: readonly string[]): Link[] {
    const { head, links, prng } = this.#deps
    const isSuspect = ({ member }: Link): boolean => suspects.includes(member.name)
    const holders = head.holders().flatMap((address) => links.get(address) ?? [])
    const streams = [...holders, ...links.all('replica').filter(isSuspect)]
    const able = streams.filter(({ member }) => covers(member.holds ?? 'all', part))

    const drawn = [...Map.groupBy(able, ({ group }) => group).values()]
      .map((ofReplica) => prng.pick(ofReplica))
      .map((link) => ({ link, rank: isSuspect(link) ? -1 : prng.unit() }))
      .sort((a, b) => a.rank - b.rank)
      .map(({ link }) => link)

    const complete = drawn.filter((link) => !fetchesState(link)).slice(0, 1)
    return [...new Set([...complete, ...drawn])].slice(0, REPLICAS_MAX)
  }
}

function toNodeOutcome(result: Awaited<ReturnType<Check['compare']>>): NodeOutcome {
  if (typeof result === 'object') return 'different'
  return result === 'same' || result === 'abstains' ? result : 'unclear'
}
