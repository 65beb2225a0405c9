/**
 * The differential test's matrix. For each set of geth's flags it attaches one cluster after the other, each with
 * options that change who answers, and compares the gateway with geth: in requests at the node's limits, in random
 * requests, and in sequences of calls with side effects.
 */
import { createPrng } from '#base/lib/prng.ts'
import { accountsAtHead, exitLogs } from '#test/differential/chain.ts'
import { WITH_UPSTREAM, WITHOUT_REPLICAS } from '#test/differential/deviations.ts'
import { readFacts } from '#test/differential/facts.ts'
import { createNodePair } from '#test/differential/node-pair.ts'
import { batchText, type Request } from '#test/differential/requests.ts'
import { type DifferentialOptions, runDifferential } from '#test/differential/run.ts'
import type { DevnetFork } from '#test/e2e/geth/devnet.ts'
import { attachCluster, type Bed, startBed } from './bed.ts'
import { limitRequests } from './limits.ts'
import { compareSequence } from './sequences.ts'
import { type NodeName, NODES, type Setup, type SetupName, SETUPS } from './setups.ts'

export interface MatrixOptions extends Pick<DifferentialOptions, 'draw'> {
  /** The number of random requests, which are divided among the cells. */
  readonly requests: number
  readonly seed: number | string
  readonly fork: DevnetFork
  readonly nodes: readonly NodeName[]
  readonly setups: readonly SetupName[]
  /** Restricts the run to random requests whose method contains this text. */
  readonly only?: string
  /** The number of sequences in each cell. Default: one for 250 random requests. */
  readonly sequences?: number
  /** Called before a cell's cluster stops, with the URLs of geth and the gateway. */
  readonly inspect?: (urls: object) => Promise<unknown>
}

export interface MatrixReport {
  requested: number
  different: number
  /** The number of intended differences, by name. */
  readonly allowed: Map<string, number>
}

const REQUESTS_PER_SEQUENCE = 250
/** Loading the KZG setup takes each node several seconds, so short runs send no blobs. */
const BLOBS_FROM_SEQUENCES = 10
const SHOWN_CHARACTERS = 300

/** Runs every cell. It logs each difference, and one line for each cell. */
export async function runMatrix(options: MatrixOptions, log: (line: string) => void): Promise<MatrixReport> {
  const { nodes, setups, only = '' } = options
  const requests = Math.ceil(options.requests / (nodes.length * setups.length))
  const { sequences = only === '' ? Math.ceil(requests / REQUESTS_PER_SEQUENCE) : 0 } = options
  const total: MatrixReport = { requested: 0, different: 0, allowed: new Map() }
  for (const node of nodes) {
    const bed = await startBed(NODES[node], { ...options, wallets: sequences * setups.length })
    try {
      for (const setup of setups) {
        const { requested, different } = total
        const cell = { ...options, requests, sequences, only, seed: `${options.seed}/${node}/${setup}` }
        await runCell(bed, SETUPS[setup], cell, total, log)
        const counts = `${total.requested - requested} requests, ${total.different - different} differences`
        log(`--node ${node} --setup ${setup}: ${counts}`)
      }
    } finally {
      await bed.net.stop()
    }
  }
  return total
}

async function runCell(
  bed: Bed,
  setup: Setup,
  cell: MatrixOptions & { readonly sequences: number; readonly only: string },
  report: MatrixReport,
  log: (line: string) => void,
): Promise<void> {
  const allow = (name: string, count: number): void => {
    if (count > 0) report.allowed.set(name, (report.allowed.get(name) ?? 0) + count)
  }
  const beforeFeed = bed.mixed.chain.length - 1
  const cluster = await attachCluster(bed, setup)
  const { url } = cluster.gateway
  const urls = { geth: bed.client.http, replica: url, gateway: url }
  const attached = { archive: bed.twin.http }
  const deviations = { ...(setup.hasUpstream && WITH_UPSTREAM), ...(setup.losesReplicas && WITHOUT_REPLICAS) }
  try {
    const pair = createNodePair(urls, bed.sides, { attached, deviations })
    for (const request of cell.only === '' ? limitRequests(beforeFeed) : []) {
      const batch = [request].flat()
      const outcome = await (Array.isArray(request)
        ? pair.compareBatch(batch, 'gateway')
        : pair.compare(request as Request, 'gateway'))
      report.requested++
      if (outcome.kind === 'allowed') allow(outcome.deviation, 1)
      if (outcome.kind !== 'different') continue
      report.different++
      log(`${batchText(batch).slice(0, SHOWN_CHARACTERS)} (${batch.length} calls): ${outcome.what}\n`)
    }

    const read = await readFacts(bed.twin.http, bed.mixed.chain.length, {
      addresses: await accountsAtHead(bed.twin),
      sides: bed.sides,
    })
    const forwards = setup.forwardsAll ? 'all' : 'default'
    const facts = { ...read, forwards, gasCap: bed.profile.gasCap } as const
    const random = await runDifferential({ ...cell, urls, facts, attached, deviations }, (line) =>
      log(`${line}\n`),
    )
    report.requested += random.requested
    report.different += random.different
    for (const [name, count] of random.allowed) allow(name, count)

    for (let i = 0; i < cell.sequences; i++) {
      const prng = createPrng(`${cell.seed}/sequence ${i}`)
      const options = { hasBlobs: cell.sequences >= BLOBS_FROM_SEQUENCES, mines: !setup.losesReplicas }
      const { requested, difference } = await compareSequence(bed, cluster, prng, options)
      report.requested += requested
      if (difference === undefined) continue
      report.different++
      log(`sequence ${i} of the seed: ${difference}\n`)
    }
    await cell.inspect?.(urls)
  } catch (error) {
    const { masters, gateway, feed, replicas } = cluster
    const processes = [...masters, gateway.process, feed, ...replicas.map(({ process }) => process)]
    throw new Error(`${cell.seed} did not complete\n${exitLogs(processes)}`, { cause: error })
  } finally {
    await cluster.stop()
  }
}
