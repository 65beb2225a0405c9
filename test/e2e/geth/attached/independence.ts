/**
 * State sync from end to end: a cluster becomes independent of a default geth that has no free peer slot. The
 * steps run in order on one chain, and each throws on failure. A test runs them at a small size, and `npm run
 * test:chaos -- state-sync` at full size.
 */
import assert from 'node:assert/strict'
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fetchMasterPlaces } from '#cli/feed/master-place.ts'
import { fetchStatus } from '#cli/dashboard/status.ts'
import { createPrng } from '#lib/prng.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { waitFor } from '#test/support/wait.ts'
import { summary } from '#test/differential/attached/command.ts'
import type { Question } from '#test/differential/attached/question.ts'
import { createLivingJudge } from '#test/differential/attached/run.ts'
import { COPIED, type Pool, type PoolMember, startPool, TRIM_SECRET, untilWhole } from './pool.ts'
import { type LivingRig, startLivingRig } from './rig.ts'

const FINALITY_LAG = 9
const HISTORY = 20
/** More blocks than the execution client keeps states and witnesses for. */
const GAP_BLOCKS = 135
const BLOCKS_LEFT = 'drover_replica_backfill_remaining_blocks'
const WAIT_MS = 180_000

export interface Sizes {
  readonly accounts: number
  /** How often the syncing replica is killed. */
  readonly kills: number
  readonly requests: number
  /** How members discover each other and the replica with the full state. */
  readonly findsBy: 'options' | 'gossip'
}

/** Runs one step, which returns a one-line summary. */
export type Play = (name: string, scene: () => Promise<string>) => Promise<void>

interface Stage {
  readonly rig: LivingRig
  readonly pool: Pool
  readonly gateway: PoolMember
  /** The first replica syncs from the execution client. */
  readonly replicas: [PoolMember, ...PoolMember[]]
  /** The options that name the first replica as the state source. */
  readonly fromFirst: readonly string[]
  trimmedTo: number
}

export async function playIndependence(
  { accounts, kills, requests, findsBy }: Sizes,
  play: Play,
): Promise<void> {
  await using stack = new AsyncDisposableStack()
  const rig = await startLivingRig({
    ...{ accounts, slots: 3 * accounts, seed: 'whole', history: HISTORY, finalityLag: FINALITY_LAG },
    ...{ blockTimeMs: 400, payments: 1, args: ['--maxpeers', '0'] },
  })
  stack.defer(rig.stop)
  const fromFirst = (linkOf: Pool['linkOf']) => (findsBy === 'options' ? ['--state-from', linkOf('r1')] : [])
  const pool = await startPool(rig.socket, fromFirst, findsBy)
  stack.defer(pool.stop)
  const gateway = await pool.gateway(['r1', 'r2'])
  const r1 = await pool.replica(
    'r1',
    '--state-sync',
    '--sync-duty-cycle',
    '30',
    '--block-history',
    'all',
    '--join-point-interval',
    '1s',
  )
  const stage: Stage = { rig, pool, gateway, replicas: [r1], fromFirst: fromFirst(pool.linkOf), trimmedTo: 0 }
  const scenes = {
    'state sync completes despite kills and reorgs': () => copyInTrouble(stage, kills),
    'a new replica starts on a trimmed feed': () => joinTrimmed(stage),
    "a master fills a gap using a replica's state": () => fillGap(stage),
    'with the execution client stopped, responses match its archive node': () =>
      withoutClient(stage, requests),
    'each store and its synced state have the state root of the newest header': () => checkRoots(stage),
    'a lone replica that has lost its store starts at its own join point': () => loseStore(stage),
  }
  for (const [name, scene] of Object.entries(scenes))
    await play(name, () =>
      scene().catch((cause: unknown) => {
        throw new Error(`${String(cause)}\n${pool.logs()}`, { cause })
      }),
    )
}

async function copyInTrouble({ rig, pool, replicas: [r1] }: Stage, kills: number): Promise<string> {
  const prng = createPrng('kills')
  const shares: number[] = []
  const share = (isFar: (now: number) => boolean): Promise<number> =>
    waitFor('state sync to progress', WAIT_MS, () =>
      r1.metric(COPIED).then((now) => (isFar(now) ? now : undefined)),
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
    if (kill === 2) await outwaitState(rig, r1)
  }
  await untilWhole(r1)
  assert.match(pool.master.process.log, /added the syncing replica as a trusted peer/)
  assert.equal(
    r1.process.log.match(/starting state sync|resetting the store|read-ahead stopped early/g)?.length,
    1,
  )
  return `killed at ${shares.join(', ')} %`
}

/**
 * Pauses the replica in the middle of state sync, until the execution client has pruned every state that the
 * replica has seen.
 */
async function outwaitState(rig: LivingRig, { metric, process }: PoolMember): Promise<void> {
  assert.ok((await metric(COPIED)) < 1, 'state sync must still be in progress')
  process.signal('SIGSTOP')
  for (const until = rig.network.chain.length + GAP_BLOCKS; rig.network.chain.length < until; )
    await sleep(100)
  process.signal('SIGCONT')
}

async function joinTrimmed(stage: Stage): Promise<string> {
  const { rig, pool, gateway, replicas } = stage
  const trim = ['feed', 'trim', '--feed', pool.feed, '--trim-secret', TRIM_SECRET, '--accept-history-loss']
  const dropped = await waitFor('the feed to drop its oldest records', WAIT_MS, async () => {
    await sleep(1_000)
    stage.trimmedTo = (await fetchStatus(gateway.url)).replicas[0]?.joinFrom ?? 0
    if (stage.trimmedTo === 0) return undefined
    const before = ['--before', `${stage.trimmedTo}`, '--ignore-replicas', '--ignore-masters']
    const { output } = await DroverProcess.run(...trim, ...before)
    return /^[1-9].*/.exec(output)?.[0]
  })
  const r2 = await pool.replica(
    'r2',
    ...stage.fromFirst,
    '--block-history',
    'all',
    '--sync-duty-cycle',
    '100',
  )
  replicas.push(r2)
  await rig.network.reorg(8)
  await untilWhole(r2)
  await waitFor('older blocks from r1', WAIT_MS, () => /fromReplicas\W+[1-9]/.exec(r2.process.log)?.[0])
  return dropped
}

async function fillGap(stage: Stage): Promise<string> {
  const { rig, pool } = stage
  await rig.network.quiet()
  await untilLevel(stage)
  await waitFor("the master's next checkpoint, which the trimmed feed has", WAIT_MS, async () => {
    const [place] = await fetchMasterPlaces([pool.master.url], undefined)
    return (place?.kind === 'kept' && place.needsFrom >= stage.trimmedTo) || undefined
  })
  await pool.master.process.kill('SIGKILL')
  await rig.network.reorg(3)
  for (let i = 0; i < GAP_BLOCKS; i++) await rig.network.block()
  await rig.inStep()
  await pool.master.process.start()
  await untilLevel(stage)
  assert.match(pool.master.process.log, /executing them on a replica's/)
  assert.doesNotMatch(pool.master.process.log, /skipping the feed ahead to a newer block/)
  return `the master was down for a reorg and ${GAP_BLOCKS} blocks`
}

async function untilLevel({ rig, gateway, replicas }: Stage): Promise<void> {
  for (const tag of ['latest', 'safe', 'finalized']) {
    const hashAt = async (url: string) =>
      ((await result(url, 'eth_getHeaderByNumber', [tag])) as { hash: string }).hash
    const wanted = await hashAt(rig.twin)
    for (const { url } of [...replicas, gateway])
      await waitFor(`the ${tag} block`, WAIT_MS, async () => (await hashAt(url)) === wanted || undefined)
  }
}

async function withoutClient({ rig, gateway, replicas }: Stage, requests: number): Promise<string> {
  for (const { metric } of replicas)
    await waitFor('the older blocks', WAIT_MS, async () => (await metric(BLOCKS_LEFT)) === 0 || undefined)
  await rig.client.node.stop('SIGINT')
  const said: string[] = []
  const older = rig.network.chain.length
  const judge = await createLivingJudge({ rig, url: gateway.url, older }, (line) => said.push(line))
  const startedMs = performance.now()
  const report = await judge.run({
    requests,
    seed: 'whole',
    isLeftOut: (question) => needsClient(question, rig),
  })
  assert.deepEqual([report.different, report.moved], [0, 0], said.join('\n'))
  return summary(report, requests, performance.now() - startedMs)
}

/**
 * Returns true if a request needs the execution client: proofs and state roots need a trie, and a transaction
 * that is in no block may be in the client's pool.
 */
async function needsClient({ method, params }: Question, { twin }: LivingRig): Promise<boolean> {
  if (method === 'eth_getProof' || method === 'eth_simulateV1') return true
  return (
    method.endsWith('TransactionByHash') && (await result(twin, 'eth_getTransactionReceipt', params)) === null
  )
}

async function checkRoots({ rig, replicas }: Stage): Promise<string> {
  const { stateRoot } = (await result(rig.twin, 'eth_getHeaderByNumber', ['latest'])) as { stateRoot: string }
  let line = ''
  for (const { process, dataPath } of replicas) {
    assert.equal(await process.kill('SIGTERM'), 0)
    line = (await DroverProcess.run('check', '--datadir', dataPath)).output.trim()
    assert.match(line, new RegExp(`have the state root of the header, ${stateRoot}`))
  }
  return line
}

async function loseStore(stage: Stage): Promise<string> {
  const [r1] = stage.replicas
  rmSync(join(r1.dataPath, 'store'), { recursive: true })
  await r1.process.start()
  await untilLevel({ ...stage, replicas: [r1] })
  return 'the replica reached the head'
}
