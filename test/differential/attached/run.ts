/**
 * Sends many random queries to a cluster while its chain grows, and counts the responses that are equal,
 * different, or forwarded to a node.
 */
import assert from 'node:assert/strict'
import type { Hex } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import type { AttachedRig } from '#test/e2e/geth/attached/rig.ts'
import type { Deviations } from '#test/differential/deviations.ts'
import { requestText } from '#test/differential/requests.ts'
import { queryCluster } from './query-cluster.ts'
import { type Judged, judge } from './judge.ts'
import { createCorpus, type Corpus } from './corpus.ts'
import { asSent, type Query } from './query.ts'
import { randomQuery } from './queries.ts'

export interface AttachedReport {
  readonly equal: number
  readonly different: number
  /** Intended differences, by name. */
  readonly allowed: ReadonlyMap<string, number>
  /** Queries whose block was no longer canonical on the archive in every attempt. */
  readonly moved: number
  /** The number of forwarded requests and of all requests, by method. */
  readonly forwarded: ReadonlyMap<string, number>
  readonly requested: ReadonlyMap<string, number>
  /** How often the cluster responded that a result is not available yet. */
  readonly waits: number
}

export interface AttachedRunOptions {
  readonly requests: number
  readonly seed: number | string
  readonly atOnce?: number
  /** A query for which this returns true is replaced by a new one. */
  readonly isLeftOut?: (query: Query) => Promise<boolean>
}

export interface AttachedRunner {
  run(options: AttachedRunOptions): Promise<AttachedReport>
}

const CONCURRENCY = 4
const SHOWN_MAX = 40
const FIRST: Query = { method: 'eth_getBlockByNumber', params: ['latest', false], about: 'block' }

/**
 * Creates a runner for one cluster. @param options.older how many blocks below the cluster's first head are
 * requested too
 */
export async function createAttachedRunner(
  {
    rig,
    url,
    older = 0,
    deviations = {},
  }: {
    readonly rig: AttachedRig
    readonly url: string
    readonly older?: number
    readonly deviations?: Deviations
  },
  log: (line: string) => void,
): Promise<AttachedRunner> {
  const { head: first } = await queryCluster(url, FIRST)
  if (first === undefined) throw new Error('the cluster does not report its head')
  const { twin, world } = rig
  const known = createCorpus({ world, twin, first, older, branches: rig })
  await known.learn(first)
  const tip = () => rig.network.chain.at(-1) ?? assert.fail('the chain has no blocks')
  const sideBlocks = () =>
    [...rig.network.blocks.values()]
      .filter((block) => !rig.network.chain.includes(block))
      .map(({ hash }) => hash)
  const sides = {
    cluster: url,
    twin,
    ancestor: rig.ancestor,
    finalityAt: rig.finalityAt,
    tip,
    deviations,
    sideBlocks,
    isBeforeFeed: (hash: Hex) => (rig.network.blocks.get(hash)?.number ?? Number.NaN) <= first.number,
  }
  return {
    async run({ requests, seed, atOnce = CONCURRENCY, isLeftOut }) {
      const tally = createTally(log, sides)
      let next = 0
      const worker = async (): Promise<void> => {
        while (next < requests) {
          const number = next++
          const prng = createPrng(`${seed}/${number}`)
          let query = randomQuery(prng, known)
          while (await isLeftOut?.(query)) query = randomQuery(prng, known)
          const judged = await judge(query, sides)
          tally.add(number, query, judged)
          await learn(known, judged)
        }
      }
      await Promise.all(Array.from({ length: atOnce }, worker))
      return tally.report
    },
  }
}

async function learn(known: Corpus, { own: { head } }: Judged): Promise<void> {
  if (head !== undefined && head.number > known.head.number) await known.learn(head)
}

function createTally(log: (line: string) => void, urls: { readonly cluster: string; readonly twin: string }) {
  const report = {
    equal: 0,
    different: 0,
    moved: 0,
    waits: 0,
    allowed: new Map<string, number>(),
    forwarded: new Map<string, number>(),
    requested: new Map<string, number>(),
  }
  const shown = new Map<string, number>()
  return {
    report,
    add(number: number, query: Query, { verdict, own, pinned }: Judged): void {
      const { method } = query
      count(report.requested, method)
      if (own.isForwarded) count(report.forwarded, method)
      report.waits += own.waits
      if (verdict.kind === 'allowed') count(report.allowed, verdict.deviation)
      else report[verdict.kind]++
      if (verdict.kind !== 'different') return
      const kind = `${method} ${verdict.what.replace(/\d+|0x[0-9a-f]+/gi, '#').slice(0, 60)}`
      const alike = shown.get(kind)
      if (alike !== undefined) log(`request ${number} differs as ${alike} does`)
      if (alike !== undefined || shown.size >= SHOWN_MAX) return
      shown.set(kind, number)
      const by = own.isForwarded ? 'a node' : 'the cluster itself'
      log(
        [
          `request ${number}, answered by ${by} at block ${own.head?.number} ${own.head?.hash}: ${verdict.what}`,
          `  ours  ${verdict.ours}`,
          `  twin  ${verdict.twins}`,
          `  ${curl(urls.cluster, requestText(asSent(query)))}`,
          `  ${curl(urls.twin, requestText(pinned))}`,
        ].join('\n'),
      )
    },
  }
}

function count(counts: Map<string, number>, name: string): void {
  counts.set(name, (counts.get(name) ?? 0) + 1)
}

function curl(url: string, text: string): string {
  return `curl -s ${url} -H 'content-type: application/json' -d '${text.replaceAll("'", String.raw`'\''`)}'`
}
