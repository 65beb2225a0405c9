/**
 * `npm run differential -- --requests N [--seed N]`: sends random valid and invalid requests to geth and
 * Drover at the same block. It prints every difference in results, error codes, messages and data, with a
 * command that repeats the request (docs/internals/conformance.md). By default it attaches clusters to geth, and goes
 * through a matrix of their options and geth's flags.
 *   --node NAME         only this set of geth's flags: default or provider
 *   --setup NAME        only this set of Drover's options (test/differential/matrix/setups.ts)
 *   --sequences N       sequences of sends, filters and lookups in each cell; default: one for 250 requests
 *   --fork FORK         osaka or a later one
 *   --only TEXT         only methods whose name contains it
 *   --overrides         only calls on states that only overrides can build, instead of random requests
 *   --keep              leaves the nodes running until ctrl-C, to inspect differences
 *   --from-genesis      instead compares a replica that has executed the whole chain, directly and through a
 *                       gateway, and adds envelopes, single instructions and events. These flags imply it:
 *     --blocks N        length of the generated chain
 *     --moves N         changes of head under subscriptions and filters; default: one for 1,000 requests
 *     --fork op-stack   op-geth, on a chain with all forks from Bedrock to Jovian
 *       --without-rules   the cluster attaches at Jovian and has no rule set. All requests go through its gateway
 *     --young           the chain was never told what is safe or final
 *     --suite DIR       uses the chain of a conformance suite instead, which covers all forks
 *     --from N          number of the first request of the seed
 *     --url GETH --replica URL [--gateway URL]   compares running nodes
 *   --second-node       compares a cluster whose second node disagrees with one that has only the good node
 *   --attached          judges a cluster that is attached to a geth with a history, while blocks come:
 *     --accounts N      accounts at genesis, with three slots each
 *     --history N       blocks before the cluster starts
 *     --finality N      blocks between the node's finalized block and its head
 *     --older N         blocks below the cluster's first head that are asked for too
 *     --subject WHO     attached; state-sync, which also syncs the full state; on-demand, a replica without state whose peer is killed every 25 blocks; genesis, for a cluster that reads the whole chain; client, for geth itself
 *     --client NAME     geth; or reth, which is the binary in DROVER_RETH, or else geth behind the reth profile
 *     --reorg-every N   blocks between reorganisations of depth 1 to 8; 0: none
 *     --kill-every N    blocks between kills of a master or replica, or restarts of the node; 0: none
 */
import { spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { resolve } from 'node:path'
import { result } from '#test/support/json-rpc.ts'
import { checkGethVersion } from '#test/support/prerequisites.ts'
import { compareStorage, type Judged } from '#test/differential/extended/storage.ts'
import { compareEvents } from '#test/differential/extended/events.ts'
import {
  type JudgedCluster,
  exitLogs,
  startJudgedCluster,
  startJudgedSuite,
} from '#test/differential/chain.ts'
import { compareEnvelopes } from '#test/differential/envelopes.ts'
import { readFacts } from '#test/differential/facts.ts'
import { runAttached, SUBJECTS } from '#test/differential/attached/command.ts'
import { runMatrix } from '#test/differential/matrix/run.ts'
import { type NodeName, NODES, type SetupName, SETUPS } from '#test/differential/matrix/setups.ts'
import { overriddenRequest } from '#test/differential/overridden-states.ts'
import { compareWithAnvil } from '#test/differential/parity/anvil.ts'
import { runDifferential } from '#test/differential/run.ts'
import { compareStackEdges } from '#test/differential/stack-edges.ts'
import { compareTraceEdges } from '#test/differential/trace-edges.ts'
import { DEVNET_FORKS } from '#test/e2e/geth/devnet.ts'
import { readFlags, exitWithError, integerFlag, choiceFlag } from './lib/flags.ts'

process.env['DROVER_FOLLOW_NODE'] ??= 'never' // a node must not answer for the replicas

const values = readFlags('differential', {
  requests: { type: 'string', default: '2000' },
  seed: { type: 'string', default: '1' },
  node: { type: 'string' },
  setup: { type: 'string' },
  sequences: { type: 'string' },
  'from-genesis': { type: 'boolean', default: false },
  from: { type: 'string' },
  only: { type: 'string', default: '' },
  blocks: { type: 'string' },
  moves: { type: 'string' },
  fork: { type: 'string', default: 'osaka' },
  suite: { type: 'string' },
  url: { type: 'string' },
  replica: { type: 'string' },
  gateway: { type: 'string' },
  'without-rules': { type: 'boolean', default: false },
  young: { type: 'boolean', default: false },
  overrides: { type: 'boolean', default: false },
  keep: { type: 'boolean', default: false },
  'second-node': { type: 'boolean', default: false },
  attached: { type: 'boolean', default: false },
  accounts: { type: 'string', default: '2000' },
  history: { type: 'string', default: '150' },
  finality: { type: 'string', default: '32' },
  older: { type: 'string', default: '0' },
  subject: { type: 'string', default: 'attached' },
  client: { type: 'string', default: 'geth' },
  'reorg-every': { type: 'string', default: '20' },
  'kill-every': { type: 'string' },
})

const requests = integerFlag(values, 'requests', 2_000)
const from = integerFlag(values, 'from', 0, 0)
const blocks = integerFlag(values, 'blocks', 60)
/**
 * Checks of events and of methods that geth lacks need a chain that this command built. They are skipped when
 * requests are replayed.
 */
const isFullRun =
  values.fork !== 'op-stack' &&
  values.suite === undefined &&
  values.url === undefined &&
  values.only === '' &&
  !values.overrides &&
  from === 0
const moves = integerFlag(values, 'moves', isFullRun ? Math.ceil(requests / 1_000) : 0, 0)

if (values.url === undefined && values.fork !== 'op-stack') checkGethVersion()

if (values['without-rules'] && values.fork !== 'op-stack')
  exitWithError('differential', '--without-rules requires --fork op-stack')

if (values['second-node']) {
  const test = ['test.ts', '../test/differential/second-node'].map((path) =>
    resolve(import.meta.dirname, path),
  )
  process.exit(spawnSync(process.execPath, [...test, '--full'], { stdio: 'inherit' }).status ?? 1)
}

if (values.attached) {
  const subject = choiceFlag(values, 'subject', SUBJECTS) ?? 'attached'
  const code = await runAttached({
    requests,
    subject,
    client: choiceFlag(values, 'client', ['geth', 'reth'] as const) ?? 'geth',
    seed: values.seed,
    accounts: integerFlag(values, 'accounts', 2_000),
    history: integerFlag(values, 'history', 150),
    older: integerFlag(values, 'older', 0, 0),
    finality: integerFlag(values, 'finality', 32, 0),
    reorgEvery: integerFlag(values, 'reorg-every', 20, 0),
    killEvery: integerFlag(values, 'kill-every', subject === 'on-demand' ? 25 : 0, 0),
  })
  process.exit(code)
}

const started = performance.now()
const ofGenesisRun = [values.blocks, values.moves, values.suite, values.from, values.url]
const isFromGenesis = values['from-genesis'] || values.young || values.fork === 'op-stack'
if (!isFromGenesis && ofGenesisRun.every((flag) => flag === undefined)) process.exit(await compareMatrix())

const cluster = await openCluster()
try {
  const ready = performance.now()
  // Skip op-geth: envelopes do not depend on the chain, and its older server ignores bytes after a body.
  const envelopes = cluster.facts.isOpGeth
    ? 0
    : await compareEnvelopes(cluster.urls, (text) => console.log(`${text}\n`))
  const { requested, different, allowed } = await runDifferential(
    {
      requests,
      seed: values.seed,
      from,
      only: values.only,
      ...(values.overrides && { draw: overriddenRequest }),
      urls: cluster.urls,
      facts: cluster.facts,
      attached: values['without-rules'] ? { archive: cluster.urls.geth } : undefined,
    },
    (line) => console.log(`${line}\n`),
  )
  for (const [name, count] of allowed) console.log(`${count} differ on purpose: ${name}`)
  const seconds = (ms: number): string => `${(ms / 1_000).toFixed(1)} s`
  console.log(
    `${requested} requests of seed ${values.seed} from ${from}, ${different} differences (${seconds(performance.now() - ready)} after ${seconds(ready - started)} of preparation)`,
  )
  if (envelopes > 0) console.log(`${envelopes} envelopes differ`)
  process.exitCode = different + envelopes > 0 ? 1 : 0
  if (isFullRun) {
    report(
      [await compareStackEdges(cluster.urls), await compareTraceEdges(cluster.urls)],
      'of single instructions',
    )
    await compareStoragePages(cluster)
  }
  if (values.keep) {
    console.log(JSON.stringify(cluster.urls))
    await once(process, 'SIGINT')
  }
} catch (error) {
  throw new Error(`the run did not complete\n${exitLogs(cluster.processes)}`, { cause: error })
} finally {
  await cluster.stop()
}
if (isFullRun && values.fork === 'osaka')
  report([await compareWithAnvil(values.seed, Math.ceil(requests / 100))], 'of trace_…, compared with anvil')
if (moves > 0) {
  const outcome = await compareEvents(values.seed, moves)
  report([outcome], `about subscriptions and filters, ${outcome.events} events of ${moves} changes of head`)
}

/** Runs the matrix, or the cells that the flags select. Returns the exit code. */
async function compareMatrix(): Promise<number> {
  const selected = <N extends string>(flag: string, names: readonly N[]): readonly N[] => {
    const name = choiceFlag(values, flag, names)
    return name === undefined ? names : [name]
  }
  const inspect = (urls: object): Promise<unknown> => {
    console.log(JSON.stringify(urls))
    return once(process, 'SIGINT')
  }
  const { requested, different, allowed } = await runMatrix(
    {
      requests,
      seed: values.seed,
      only: values.only,
      ...(values.overrides && { draw: overriddenRequest, sequences: 0 }),
      fork: choiceFlag(values, 'fork', DEVNET_FORKS) ?? 'osaka',
      nodes: selected('node', Object.keys(NODES) as NodeName[]),
      setups: selected('setup', Object.keys(SETUPS) as SetupName[]),
      ...(values.sequences !== undefined && { sequences: integerFlag(values, 'sequences', 0, 0) }),
      ...(values.keep && { inspect }),
    },
    console.log,
  )
  for (const [name, count] of allowed) console.log(`${count} differ on purpose: ${name}`)
  const seconds = ((performance.now() - started) / 1_000).toFixed(1)
  console.log(`${requested} requests of seed ${values.seed}, ${different} differences (${seconds} s)`)
  return different > 0 ? 1 : 0
}

/** Compares `drover_getStorageRange` at the newest blocks, using one block per 500 requests. */
async function compareStoragePages({ urls, facts }: JudgedCluster): Promise<void> {
  const pair = { geth: urls.geth, ours: urls.gateway }
  const all: Judged[] = []
  for (const [number, hash] of [...facts.blocks.entries()].slice(1).slice(-Math.ceil(requests / 500)))
    all.push(await compareStorage(pair, number, hash))
  report(all, 'of drover_getStorageRange')
}

function report(all: readonly Judged[], what: string): void {
  const differences = all.flatMap((each) => each.differences)
  for (const line of differences) console.log(`${line}\n`)
  console.log(
    `${all.reduce((sum, { requested }) => sum + requested, 0)} requests ${what}, ${differences.length} differences`,
  )
  if (differences.length > 0) process.exitCode = 1
}

async function openCluster(): Promise<JudgedCluster> {
  const { url, replica, gateway = replica } = values
  const fork = choiceFlag(values, 'fork', [...DEVNET_FORKS, 'op-stack']) ?? 'osaka'
  if (values.suite !== undefined) return startJudgedSuite(resolve(values.suite))
  if (url === undefined)
    return startJudgedCluster({
      seed: values.seed,
      blocks,
      fork,
      isYoung: values.young,
      isWithoutRules: values['without-rules'],
    })
  if (replica === undefined || gateway === undefined)
    return exitWithError(
      'differential',
      '--url GETH requires --replica URL, a replica that follows that geth',
    )
  const head = Number(await result(url, 'eth_blockNumber'))
  return {
    urls: { geth: url, replica, gateway },
    facts: await readFacts(url, head, { addresses: [], sides: [] }),
    processes: [],
    stop: async () => {},
  }
}
