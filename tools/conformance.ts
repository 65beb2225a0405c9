/**
 * `npm run conformance -- --suite DIR [--url URL]`: replays recorded JSON-RPC exchanges against a node, and
 * prints a line for each file whose responses differ (docs/internals/conformance.md). Without --url it starts a cluster
 * that follows a geth with the suite's chain, or a replica to which it publishes the chain if geth is not installed.
 *
 *   --schema DIR       the OpenRPC description, for files that only check the shape of a result
 *                      (default: execution-apis-schema next to the suite)
 *   --chain DIR        chain.rlp and genesis.json for that cluster (default: the suite's own, or else
 *                      those of execution-apis next to it or in DROVER_TEST_DATA)
 *   --only TEXT        runs only the files whose path contains TEXT
 *
 * These flags run another kind of suite instead:
 *
 *   --traces DIR       geth's tracer test vectors, in this process
 *   --blocks DIR       recorded blocks, executed in this process and compared with their headers
 *   --precompiles DIR  precompile vectors and --inputs N mutations of them, with and without native code
 *   --state-tests DIR  Ethereum's official tests, on both builds of the EVM or on --evm native|wasm;
 *                      --every N runs only every Nth test
 *   --raft DIR         the data-driven tests of etcd-io/raft, on the control store's state machine
 *   --streams DIR      recorded scenarios, played to a gateway that follows a geth;
 *                      --subject gateway|replica|geth selects the server under test
 */
import { existsSync, readFileSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { methodOf } from '#ethereum/rpc/methods/method-table.ts'
import { addon, withNewInstances } from '#test/support/evm-builds.ts'
import { needs, type Suite, testData } from '#test/support/prerequisites.ts'
import { runBlocks } from '#test/conformance/runner/blocks.ts'
import { startSuiteCluster, startSuiteClusterOnGeth } from '#test/conformance/runner/cluster.ts'
import { httpEndpoint } from '#test/conformance/runner/http-endpoint.ts'
import { comparePrecompiles, vectorFiles } from '#test/conformance/runner/precompiles.ts'
import { blockFiles } from '#test/conformance/runner/recorded-block.ts'
import { judgeRaftFile, raftFiles } from '#test/conformance/runner/raft/run.ts'
import { readResultSchemas } from '#test/conformance/runner/result-schemas.ts'
import { type Counts, runSuite, type Verdict } from '#test/conformance/runner/run.ts'
import { fixtureFiles, readFixtures } from '#test/conformance/runner/state-tests/fixtures.ts'
import { runStateTests } from '#test/conformance/runner/state-tests/run.ts'
import { suiteFiles } from '#test/conformance/runner/suite.ts'
import { playScenario, scenarioFiles, SUBJECTS } from '#test/conformance/runner/streams/run.ts'
import { runTraces, traceFiles } from '#test/conformance/runner/traces.ts'
import { readFlags, exitWithError, integerFlag, choiceFlag } from './lib/flags.ts'

const values = readFlags('conformance', {
  suite: { type: 'string' },
  url: { type: 'string' },
  schema: { type: 'string' },
  chain: { type: 'string' },
  only: { type: 'string', default: '' },
  traces: { type: 'string' },
  blocks: { type: 'string' },
  precompiles: { type: 'string' },
  inputs: { type: 'string' },
  'state-tests': { type: 'string' },
  evm: { type: 'string' },
  every: { type: 'string' },
  raft: { type: 'string' },
  streams: { type: 'string' },
  subject: { type: 'string' },
})

if (values.streams !== undefined) {
  await playStreams(values.streams)
  process.exit()
}
if (values.traces !== undefined) {
  report(runTraces(selectFiles('traces', values.traces, traceFiles, '.json'), printVerdict))
  process.exit()
}
if (values.blocks !== undefined) {
  report(runBlocks(selectFiles('blocks', values.blocks, blockFiles, 'NUMBER.json.br'), printVerdict))
  process.exit()
}
if (values.precompiles !== undefined) {
  const vectors = selectFiles('precompiles', values.precompiles, vectorFiles, '.json')
  report(
    comparePrecompiles(
      { ...vectors, vectors: 'all', inputs: integerFlag(values, 'inputs', 100_000) },
      printVerdict,
    ),
  )
  process.exit()
}
if (values['state-tests'] !== undefined) {
  runOnEvmBuilds(selectFiles('state-tests', values['state-tests'], fixtureFiles, '.jsonl.zst'))
  process.exit()
}
if (values.raft !== undefined) {
  runRaft(selectFiles('raft', values.raft, raftFiles, '.txt'))
  process.exit()
}
const suite =
  values.suite === undefined ? exitWithError('conformance', '--suite DIR is required') : resolve(values.suite)
if (!existsSync(suite)) exitWithError('conformance', `--suite: directory ${suite} does not exist`)
const files = suiteFiles(suite).filter((file) => file.includes(values.only))
if (files.length === 0) exitWithError('conformance', `--suite: no .io file in ${suite}`)

const schemas = readResultSchemas(schemaDir())
const noGeth = needs('geth').skip
const start = noGeth === undefined ? startSuiteClusterOnGeth : startSuiteCluster
const cluster = values.url === undefined ? await start(chainDir()) : undefined
try {
  const endpoint = httpEndpoint(values.url ?? cluster?.url ?? '')
  report(
    await runSuite(
      { dir: suite, files },
      { endpoint, schemas, skipReason: cluster && skipReason },
      printVerdict,
    ),
  )
} finally {
  await cluster?.stop()
}

function skipReason(method: string): string | undefined {
  if (method.startsWith('testing_'))
    return 'Drover does not build blocks, and does not let callers build them on a node'
  const needsClient = methodOf(method)?.where === 'master'
  return needsClient && noGeth !== undefined ? `it needs a node, and ${noGeth}` : undefined
}

function selectFiles(flag: string, folder: string, list: (dir: string) => readonly string[], kind: string) {
  const dir = resolve(folder)
  if (!existsSync(dir)) exitWithError('conformance', `--${flag}: directory ${dir} does not exist`)
  const files = list(dir).filter((file) => file.includes(values.only))
  if (files.length === 0) exitWithError('conformance', `--${flag}: no ${kind} file in ${dir}`)
  return { dir, files }
}

function runOnEvmBuilds(selected: ReturnType<typeof selectFiles>): void {
  const every = integerFlag(values, 'every', 1)
  const builds = ['native', 'wasm'] as const
  const chosen = choiceFlag(values, 'evm', builds)
  if (chosen !== 'wasm' && addon === undefined)
    exitWithError('conformance', 'this platform has no native addon: pass --evm wasm')
  const counts = { passed: 0, failed: 0, skipped: 0 }
  for (const build of chosen === undefined ? builds : [chosen])
    withNewInstances(build === 'native' ? addon : undefined, () =>
      runStateTests(readFixtures({ ...selected, every }), (name, verdict) => {
        counts[verdict.kind]++
        printVerdict(`${name} (${build})`, verdict)
      }),
    )
  report(counts)
}

function runRaft({ dir, files }: ReturnType<typeof selectFiles>): void {
  const counts = { passed: 0, failed: 0, skipped: 0 }
  for (const file of files) {
    const verdict = judgeRaftFile(readFileSync(join(dir, file), 'utf8'))
    counts[verdict.kind]++
    printVerdict(file, verdict)
  }
  report(counts)
}

function printVerdict(file: string, verdict: Verdict): void {
  if (verdict.kind !== 'passed') console.log(`${verdict.kind} ${file}: ${verdict.reason}`)
}

function report({ passed, failed, skipped }: Counts): void {
  console.log(`${passed} passed, ${failed} failed, ${skipped} skipped`)
  process.exitCode = failed > 0 || passed === 0 ? 1 : 0
}

/** Finds another suite next to the one that is running, or else in DROVER_TEST_DATA. */
function siblingSuite(name: Suite): string {
  const sibling = join(dirname(suite), name)
  return existsSync(sibling) ? sibling : testData(name)
}

function schemaDir(): string {
  return values.schema ?? siblingSuite('execution-apis-schema')
}

function chainDir(): string {
  if (values.chain !== undefined) return values.chain
  const dir = existsSync(join(suite, 'chain.rlp')) ? suite : siblingSuite('execution-apis')
  if (existsSync(dir)) return dir
  return exitWithError('conformance', 'the suite has no chain.rlp: pass --chain DIR, or set DROVER_TEST_DATA')
}

async function playStreams(dir: string): Promise<void> {
  const subject = choiceFlag(values, 'subject', SUBJECTS) ?? 'gateway'
  const { skip } = needs('geth')
  if (skip !== undefined) exitWithError('conformance', `--streams: ${skip}`)
  const files = scenarioFiles(dir).filter((file) => file.includes(values.only))
  if (files.length === 0) exitWithError('conformance', `--streams: no scenario in ${dir}`)
  const counts = { passed: 0, failed: 0, skipped: 0 }
  for (const file of files) {
    const { name, kind, reason } = await playScenario(resolve(dir), file, subject)
    counts[kind]++
    if (reason !== undefined) console.log(`${kind} ${name}: ${reason}`)
  }
  report(counts)
}
