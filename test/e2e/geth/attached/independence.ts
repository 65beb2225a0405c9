/**
 * State sync from end to end: a cluster becomes independent of a default geth that has no free peer slot. The
 * steps run in order on one chain, and each throws on failure.
 */
import assert from 'node:assert/strict'
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fetchMasterPositions } from '#service/feed/master-positions.ts'
import { resolveSecret } from '#service/runtime/credentials/secret.ts'
import { fetchStatus } from '#service/dashboard/gateway-status.ts'
import { createPrng } from '#base/lib/prng.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { waitFor } from '#test/support/wait.ts'
import { summary } from '#test/differential/attached/command.ts'
import { asSent, type Query } from '#test/differential/attached/query.ts'
import { createAttachedRunner } from '#test/differential/attached/run.ts'
import { feedOpener } from '#service/runtime/feed.ts'
import { withFeed } from '#test/e2e/cluster/published.ts'
import { DEVNET_CHAIN_ID } from '#test/e2e/geth/devnet.ts'
import { NO_SECURITY } from '#test/support/cluster.ts'
import { jsonText } from '#test/differential/json-text.ts'
import {
  SYNC_PROGRESS_METRIC,
  type Pool,
  type PoolMember,
  startPool,
  TRIM_SECRET,
  untilStateSynced,
} from './pool.ts'
import { type AttachedRig, startAttachedRig } from './rig.ts'

const FINALITY_LAG = 9
const HISTORY = 20
/** More blocks than the node keeps states and witnesses for. */
const GAP_BLOCKS = 135
const BLOCKS_LEFT = 'drover_replica_backfill_remaining_blocks'
const WAIT_MS = 180_000

export interface Sizes {
  readonly accounts: number
  /** How often the syncing replica is killed. */
  readonly kills: number
  readonly requests: number
  /** How members discover each other and the replica with the full state. */
  readonly discovery: 'options' | 'gossip'
}

/** Runs one step, which returns a one-line summary. */
export type RunStep = (name: string, step: () => Promise<string>) => Promise<void>

interface Context {
  readonly rig: AttachedRig
  readonly pool: Pool
  readonly gateway: PoolMember
  /** The first replica syncs from the node. */
  readonly replicas: [PoolMember, ...PoolMember[]]
  /** The options that name the first replica as the state source. */
  readonly fromFirst: readonly string[]
  trimmedTo: number
}

export async function runStateSyncSteps(
  { accounts, kills, requests, discovery }: Sizes,
  runStep: RunStep,
): Promise<void> {
  await using stack = new AsyncDisposableStack()
  const rig = await startAttachedRig({
    accounts,
    slots: 3 * accounts,
    seed: 'whole',
    history: HISTORY,
    finalityLag: FINALITY_LAG,
    blockTimeMs: 400,
    payments: 1,
    args: ['--maxpeers', '0'],
  })
  stack.defer(rig.stop)
  const fromFirst = (linkOf: Pool['linkOf']) =>
    discovery === 'options' ? ['--state-from', linkOf('r1')] : []
  const pool = await startPool(rig.socket, fromFirst, discovery)
  stack.defer(pool.stop)
  const gateway = await pool.gateway(['r1', 'r2'])
  const r1 = await pool.replica('r1', '--state=sync', '--sync-duty-cycle', '30', '--block-history', 'all')
  const context: Context = {
    rig,
    pool,
    gateway,
    replicas: [r1],
    fromFirst: fromFirst(pool.linkOf),
    trimmedTo: 0,
  }
  const steps = {
    'state sync completes despite kills and reorgs': () => syncUnderFaults(context, kills),
    'a new replica starts on a trimmed feed': () => joinTrimmed(context),
    "a master fills a gap using a replica's state": () => fillGap(context),
    'with the node stopped, responses match an archive node': () => withoutClient(context, requests),
    'each store and its synced state have the state root of the newest header': () => checkRoots(context),
    'a lone replica that has lost its store starts at its own join point': () => loseStore(context),
  }
  for (const [name, step] of Object.entries(steps))
    await runStep(name, () =>
      step().catch((cause: unknown) => {
        throw new Error(`${String(cause)}\n${pool.logs()}`, { cause })
      }),
    )
}

async function syncUnderFaults({ rig, pool, replicas: [r1] }: Context, kills: number): Promise<string> {
  const prng = createPrng('kills')
  const shares: number[] = []
  const share = (isFar: (now: number) => boolean): Promise<number> =>
    waitFor('state sync to progress', WAIT_MS, () =>
      r1.metric(SYNC_PROGRESS_METRIC).then((now) => (isFar(now) ? now : undefined)),
    )
  rig.network.begin()
  for (let kill = 1; kill <= kills; kill++) {
    const reached = await share((now) => now >= kill / (kills + 2))
    await sleep(prng.between(0, 50))
    await r1.process.kill('SIGKILL')
    await r1.process.start()
    assert.ok((await share((now) => now >= 0)) >= reached, 'state sync must resume where it stopped')
    shares.push(Math.floor(100 * reached))
    await rig.network.reorg(8 - ((kill - 1) % 8))
    if (kill === 2) await pauseUntilStatePruned(rig, r1)
  }
  await untilStateSynced(r1)
  assert.match(pool.master.process.log, /added the syncing replica as a trusted peer/)
  assert.equal(
    r1.process.log.match(/starting state sync|resetting the store|read-ahead stopped early/g)?.length,
    1,
  )
  return `killed at ${shares.join(', ')} %`
}

/**
 * Pauses the replica in the middle of state sync, until the node has pruned every state that the
 * replica has seen.
 */
async function pauseUntilStatePruned(rig: AttachedRig, { metric, process }: PoolMember): Promise<void> {
  assert.ok((await metric(SYNC_PROGRESS_METRIC)) < 1, 'state sync must still be in progress')
  process.signal('SIGSTOP')
  for (const until = rig.network.chain.length + GAP_BLOCKS; rig.network.chain.length < until;)
    await sleep(100)
  process.signal('SIGCONT')
}

async function joinTrimmed(context: Context): Promise<string> {
  const { rig, pool, gateway, replicas } = context
  const rights = { chainId: DEVNET_CHAIN_ID, mayCreate: false, trimSecret: TRIM_SECRET }
  const openFeed = feedOpener(pool.feed, NO_SECURITY, rights)
  const dropped = await waitFor('the feed to drop its oldest records', WAIT_MS, async () => {
    await sleep(1_000)
    context.trimmedTo = (await fetchStatus(gateway.url)).replicas[0]?.joinFrom ?? 0
    if (context.trimmedTo === 0) return undefined
    const { first } = await withFeed({ openFeed }, (log) => log.trim(context.trimmedTo))
    return first > 0 ? `${first} records deleted` : undefined
  })
  const r2 = await pool.replica(
    'r2',
    ...context.fromFirst,
    '--block-history',
    'all',
    '--sync-duty-cycle',
    '100',
  )
  replicas.push(r2)
  await rig.network.reorg(8)
  await untilStateSynced(r2)
  await waitFor('older blocks from r1', WAIT_MS, () => /fromReplicas\W+[1-9]/.exec(r2.process.log)?.[0])
  return dropped
}

async function fillGap(context: Context): Promise<string> {
  const { rig, pool } = context
  await rig.network.quiet()
  await waitForSync(context)
  await waitFor("the master's next checkpoint, which the trimmed feed has", WAIT_MS, async () => {
    const [checkpoint] = await fetchMasterPositions([pool.master.url], resolveSecret({}))
    return (checkpoint?.kind === 'ok' && checkpoint.needsFrom >= context.trimmedTo) || undefined
  })
  await pool.master.process.kill('SIGKILL')
  await rig.network.reorg(3)
  for (let i = 0; i < GAP_BLOCKS; i++) await rig.network.block()
  await rig.waitForSync()
  await pool.master.process.start()
  await waitForSync(context)
  assert.match(pool.master.process.log, /executing them on a replica's/)
  assert.doesNotMatch(pool.master.process.log, /skipping the feed ahead to a newer block/)
  for (const { process } of context.replicas)
    await waitFor(
      'the check of the state root after the gap',
      WAIT_MS,
      () => /the state matches its root.*untrusted/.test(process.log) || undefined,
    )
  return `the master was down for a reorg and ${GAP_BLOCKS} blocks`
}

async function waitForSync({ rig, gateway, replicas }: Context): Promise<void> {
  for (const tag of ['latest', 'safe', 'finalized']) {
    const hashAt = async (url: string) =>
      ((await result(url, 'eth_getHeaderByNumber', [tag])) as { hash: string }).hash
    const wanted = await hashAt(rig.twin)
    for (const { url } of [...replicas, gateway])
      await waitFor(`the ${tag} block`, WAIT_MS, async () => (await hashAt(url)) === wanted || undefined)
  }
}

async function withoutClient({ rig, gateway, replicas }: Context, requests: number): Promise<string> {
  for (const { metric } of replicas)
    await waitFor('the older blocks', WAIT_MS, async () => (await metric(BLOCKS_LEFT)) === 0 || undefined)
  await rig.client.node.stop('SIGINT')
  const lines: string[] = []
  const older = rig.network.chain.length
  const judge = await createAttachedRunner({ rig, url: gateway.url, older }, (line) => lines.push(line))
  const startedMs = performance.now()
  const report = await judge.run({
    requests,
    seed: 'whole',
    isLeftOut: (question) => needsClient(question, rig),
  })
  assert.deepEqual([report.different, report.moved], [0, 0], lines.join('\n'))
  return summary(report, requests, performance.now() - startedMs)
}

/**
 * Returns true if a request needs the node: proofs and state roots need a trie, and a transaction
 * that is in no block may be in the node's pool.
 */
async function needsClient(query: Query, { twin }: AttachedRig): Promise<boolean> {
  const { method, params } = query
  if (method === 'eth_getProof' || method === 'eth_simulateV1') return true
  if (hasOversizedOverride(query)) return true
  return (
    method.endsWith('TransactionByHash') && (await result(twin, 'eth_getTransactionReceipt', params)) === null
  )
}

/** Replicas leave a block override to the node if its value needs more bits than this. */
const OVERRIDE_BITS = { number: 53n, time: 53n, baseFeePerGas: 64n, blobBaseFee: 128n }

function hasOversizedOverride(query: Query): boolean {
  return Object.entries(OVERRIDE_BITS).some(([name, bits]) => {
    const [, value = '0'] = new RegExp(`"${name}":"(0x[\\da-f]+)"`).exec(jsonText(asSent(query).params)) ?? []
    return BigInt(value) >= 1n << bits
  })
}

async function checkRoots({ rig, replicas }: Context): Promise<string> {
  const { stateRoot } = (await result(rig.twin, 'eth_getHeaderByNumber', ['latest'])) as { stateRoot: string }
  let line = ''
  for (const { process, dataPath } of replicas) {
    assert.equal(await process.kill('SIGTERM'), 0)
    line = (await DroverProcess.run('check', '--datadir', dataPath)).output.trim()
    assert.match(line, new RegExp(`match the header's state root ${stateRoot}`))
  }
  return line
}

async function loseStore(context: Context): Promise<string> {
  const [r1] = context.replicas
  rmSync(join(r1.dataPath, 'store'), { recursive: true })
  await r1.process.start()
  await waitForSync({ ...context, replicas: [r1] })
  return 'the replica reached the head'
}
