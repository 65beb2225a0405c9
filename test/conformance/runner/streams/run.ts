/**
 * Plays recorded scenarios from genesis against a cluster that follows geth, and compares every message
 * (docs/internals/conformance.md).
 *
 * The notifications of each subscription must be in order, and so must the responses on each connection.
 * Their interleaving is not checked, because it varies in geth too.
 */
import { randomBytes } from 'node:crypto'
import { globSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { GethNode } from '#test/e2e/geth/node.ts'
import { type Cluster, startCluster } from '#test/support/cluster.ts'
import { result } from '#test/support/json-rpc.ts'
import { GETH } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import { Player, type Server } from './player.ts'
import { type Message, readScenario } from './scenario.ts'

/** The servers that can be tested. `geth` validates the runner itself. */
export const SUBJECTS = ['gateway', 'replica', 'geth'] as const
export type Subject = (typeof SUBJECTS)[number]

const GAS_LIMIT = 60_000_000
/** The default of the geth from which the scenarios were recorded. */
const GAS_CAP = 50_000_000
const SHOWN_CHARACTERS = 600
/** A gateway starts listening before any replica has a head that it can serve. */
const RESPONSE_WAIT_MS = 60_000

const REWINDS = "the head of Drover's feed never moves back to an ancestor"
const OF_GATEWAYS = 'only gateways receive pending transactions and keep filters'
const SKIPPED: Readonly<Record<Subject, Readonly<Record<string, string>>>> = {
  geth: {},
  gateway: {
    'rewind-to-ancestor': REWINDS,
    'rewind-below-finalized': REWINDS,
    'filter-reorg': REWINDS,
  },
  replica: {
    'rewind-to-ancestor': REWINDS,
    'rewind-below-finalized': REWINDS,
    'pending-transactions': OF_GATEWAYS,
    'trace-errors': 'it traces the pending block, which only a node has',
    'filter-errors': OF_GATEWAYS,
    'filter-kinds': OF_GATEWAYS,
    'filter-logs-again': OF_GATEWAYS,
    'filter-reorg': OF_GATEWAYS,
  },
}

/**
 * Requests whose responses differ on purpose (docs/reference/differences-from-geth.md), by scenario and id. They are sent but not
 * compared.
 */
const INTENDED: Readonly<Record<string, { readonly ids: readonly number[]; readonly reason: string }>> = {
  'pending-transactions': {
    ids: [5],
    reason: 'a gateway accepts a transaction that the node already has',
  },
  'trace-tracer-config': { ids: [19, 20, 21], reason: 'JavaScript tracers are off by default' },
}

export interface StreamsVerdict {
  readonly name: string
  readonly kind: 'passed' | 'failed' | 'skipped'
  readonly reason?: string
}

export function scenarioFiles(dir: string): readonly string[] {
  return globSync(join(dir, '*', '*.json')).toSorted()
}

export async function playScenario(dir: string, file: string, subject: Subject): Promise<StreamsVerdict> {
  const name = basename(file, '.json')
  const skipped = SKIPPED[subject][name]
  if (skipped !== undefined) return { name, kind: 'skipped', reason: skipped }
  const work = mkdtempSync(join(tmpdir(), 'drover-streams-'))
  const genesisFile = join(dir, 'genesis.json')
  const node = await startClient(work, genesisFile)
  let cluster: Cluster | undefined
  try {
    if (subject !== 'geth')
      cluster = await startCluster({
        client: node.webSocket,
        genesisFile,
        isFromGenesis: true,
        replicas: 1,
        replicaOptions: ['--trie'],
        gatewayOptions: ['--forward-methods', 'unboundedCalls'],
      })
    const intended = subject === 'geth' ? undefined : INTENDED[name]
    const server = serverOf(subject, node, cluster)
    await waitFor('the server answers', RESPONSE_WAIT_MS, () => result(server.http, 'eth_blockNumber'))
    const player = new Player(server, node)
    const reason = await firstDifference(file, player, intended?.ids ?? [])
    if (reason !== undefined) return { name, kind: 'failed', reason }
    return {
      name,
      kind: 'passed',
      ...(intended && { reason: `without id ${intended.ids.join(', ')}: ${intended.reason}` }),
    }
  } finally {
    await cluster?.stop()
    await node.stop('SIGKILL')
    rmSync(work, { recursive: true, force: true })
  }
}

/** Each geth adds an exit listener that stops it with this process. */
process.setMaxListeners(0)

async function startClient(dir: string, genesisFile: string): Promise<GethNode> {
  const jwtSecret = randomBytes(32).toString('hex')
  const jwtFile = join(dir, 'jwt.hex')
  writeFileSync(jwtFile, jwtSecret)
  const nodeOptions = { geth: GETH, dir: join(dir, 'geth'), genesisFile, jwtSecret, jwtFile }
  const node = new GethNode({ ...nodeOptions, gasLimit: GAS_LIMIT, args: ['--rpc.gascap', String(GAS_CAP)] })
  await node.init()
  await node.start()
  return node
}

function serverOf(subject: Subject, node: GethNode, cluster: Cluster | undefined): Server {
  if (cluster === undefined) return node
  const http = subject === 'gateway' ? cluster.gateway.url : (cluster.replicas[0]?.url ?? '')
  return { http, webSocket: http.replace('http', 'ws') }
}

async function firstDifference(
  file: string,
  player: Player,
  intended: readonly unknown[],
): Promise<string | undefined> {
  try {
    for (const [i, step] of readScenario(file).steps.entries()) {
      const reason = difference(step.got ?? [], await player.play(step))
      const id = (step.send as { readonly id?: unknown } | undefined)?.id
      if (reason !== undefined && !intended.includes(id)) return `step ${i + 1}: ${reason}`
    }
    return undefined
  } finally {
    player.end()
  }
}

/** Describes the first stream of messages that differs, or returns undefined if all are equal. */
export function difference(wanted: readonly Message[], got: readonly Message[]): string | undefined {
  const ours = streamsOf(got)
  const theirs = streamsOf(wanted)
  for (const name of new Set([...theirs.keys(), ...ours.keys()]))
    if (!isDeepStrictEqual(theirs.get(name), ours.get(name)))
      return `${name}\n  wanted ${shown(theirs.get(name))}\n  got    ${shown(ours.get(name))}`
  return undefined
}

function streamsOf(messages: readonly Message[]): ReadonlyMap<string, readonly Message[]> {
  return Map.groupBy(messages, ([on, body]) => {
    const { params } = body as { readonly params?: { readonly subscription: string } }
    return params === undefined ? `answers on ${on}` : `notifications of ${params.subscription} on ${on}`
  })
}

function shown(messages: readonly Message[] | undefined): string {
  return messages === undefined ? 'nothing' : JSON.stringify(messages).slice(0, SHOWN_CHARACTERS)
}
