/** Records the data directories of a release, with the values that it serves from them. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { copyFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { constants, zstdCompressSync } from 'node:zlib'
import { type AttachedRig, startAttachedRig } from '#test/e2e/geth/attached/rig.ts'
import { toHex } from '#test/e2e/geth/devnet.ts'
import { untilLogged } from '#test/e2e/snapshot/commands.ts'
import { result, rpcCall } from '#test/support/json-rpc.ts'
import { waitFor } from '#test/support/wait.ts'
import {
  type Call,
  CONTENTS_FILE,
  type Contents,
  CONTROL,
  FEED,
  type MemberId,
  NODE_SOCKET,
  SECRET,
  SNAPSHOTS,
  StoredCluster,
} from './cluster.ts'

const REPLICAS = ['r1', 'r2', 'r3', 'r4'] as const
const SECRET_FILES = ['secret', 'token']
const WAIT_MS = 120_000
/** The blocks that follow the snapshot, and so have state history in every replica. */
const LAST_BLOCKS = 5
/** The number of senders whose nonces are read. */
const SENDERS = 8

/** Runs `build` in the working directory, which must be empty, and returns its archive. */
export async function recordStoredData(build: string): Promise<Uint8Array> {
  await using ends = new AsyncDisposableStack()
  const rig = await startRecordedChain(ends)
  const cluster = new StoredCluster(build)
  ends.defer(() => cluster.stop())

  await cluster.start('feed', 'c1')
  await cluster.run('control', 'set', 'colour', 'blue', ...CONTROL)
  const added = await cluster.run('key', 'add', 'shop', '--rate=100000', '--deny=eth_getCode', ...CONTROL)
  const key = /^[\w-]{16,}$/m.exec(added)?.[0] ?? assert.fail('drover key add printed no key')

  // Keep the chain moving while the members get their state.
  rig.network.begin()
  await cluster.start('m1')
  await cluster.start('r1', 'r4', 'g1')
  await untilLogged(cluster.member('r1').process, 'state trie complete')
  await untilLogged(cluster.member('r1').process, 'backfill complete')
  await cluster.run(
    'snapshot',
    'create',
    '--datadir=r1',
    '--trie',
    '--duty-cycle=100',
    SNAPSHOTS,
    FEED,
    SECRET,
  )
  await cluster.start('r2', 'r3')
  await untilLogged(cluster.member('r2').process, 'state sync complete')
  await untilLogged(cluster.member('m1').process, 'state trie complete')
  await rig.network.quiet()

  const calls = await finishChain(
    rig,
    REPLICAS.map((id) => cluster.member(id).url),
  )
  await resultsAt(cluster.member('r4').url, calls)

  // Stop the master, so that every value comes from stored data.
  await cluster.member('m1').process.stop()
  const served: Contents['served'] = {}
  for (const id of REPLICAS) served[id] = await resultsAt(cluster.member(id).url, calls)

  const commands = [
    ['key', ...CONTROL],
    ['control', 'get', 'colour', ...CONTROL],
  ]
  const printed = await Promise.all(
    commands.map(async (words) => [words, await cluster.run(...words)] as const),
  )
  await cluster.stop()

  const members: MemberId[] = ['feed', 'c1', ...REPLICAS, 'g1', 'm1']
  return archive({ members, chain: rig.network.chain, served, printed, key }, ['snapshots'])
}

/** Starts a node with a few blocks, and puts the files that a cluster needs into the working directory. */
export async function startRecordedChain(ends: AsyncDisposableStack): Promise<AttachedRig> {
  const world = { accounts: 20, slots: 100, seed: 'stored data', payments: 1 }
  const rig = await startAttachedRig({ ...world, history: 4, finalityLag: 3, blockTimeMs: 3_000 })
  ends.defer(rig.stop)

  symlinkSync(rig.socket, NODE_SOCKET)
  copyFileSync(rig.genesisFile, 'genesis.json')
  for (const name of SECRET_FILES) writeFileSync(name, randomBytes(16).toString('hex'), { mode: 0o600 })
  return rig
}

/** Adds the last blocks and a reorg, waits until the replicas have them, and returns calls that read all of the data. */
export async function finishChain(rig: AttachedRig, urls: readonly string[]): Promise<Call[]> {
  const { network, world, twin } = rig
  const untilApplied = async (): Promise<void> => {
    const { hash } = network.chain.at(-1) ?? assert.fail()
    for (const url of urls)
      await waitFor('the head', WAIT_MS, () =>
        result(url, 'eth_getBlockByHash', [hash, false]).then((one) => one ?? undefined),
      )
  }

  for (let i = 0; i < LAST_BLOCKS; i++) await network.block()
  await untilApplied()
  const logs = { address: world.token, fromBlock: toHex(network.chain.length - LAST_BLOCKS) }
  const page = await rpcCall(urls[0] as string, 'drover_getLogs', [logs, null])
  await network.reorg(1)
  await untilApplied()

  // A cursor on the removed block needs that block, which only a replica has kept.
  const { cursor } = (page.result ?? {}) as { cursor?: string }
  const calls: Call[] = cursor === undefined ? [] : [['drover_getLogs', [logs, cursor]]]

  for (const { number, hash } of network.chain) {
    const at = toHex(number)
    const { transactions } = (await result(twin, 'eth_getBlockByHash', [hash, false])) as {
      transactions: string[]
    }
    calls.push(
      ['eth_getBlockByNumber', [at, true]],
      ['eth_getBlockReceipts', [at]],
      ['eth_getLogs', [{ address: world.token, fromBlock: at, toBlock: at }]],
      ['drover_getBlockDelta', [at]],
      ['debug_traceBlockByNumber', [at, { tracer: 'callTracer' }]],
      ['eth_getCode', [world.token, at]],
      ['eth_getProof', [world.token, [world.balanceSlot(world.holder(0))], at]],
      ...transactions.map((one): Call => ['eth_getTransactionReceipt', [one]]),
      ...network.accounts.slice(0, SENDERS).map((one): Call => ['eth_getTransactionCount', [one, at]]),
    )
    for (let i = 0; i < world.holders; i++)
      calls.push(
        ['eth_getBalance', [world.holder(i), at]],
        ['eth_getStorageAt', [world.token, world.balanceSlot(world.holder(i)), at]],
      )
  }
  return calls
}

/** Returns the calls for which a replica has the data, with their results. */
export async function resultsAt(url: string, calls: readonly Call[]): Promise<[Call, unknown][]> {
  const served: [Call, unknown][] = []
  for (const call of calls) {
    const response = await rpcCall(url, ...call)
    if (response.result !== undefined && response.result !== null) served.push([call, response.result])
  }
  return served
}

/** Packs the members' directories without their locks and sockets, which name this machine. */
export function archive(contents: Contents, more: readonly string[] = []): Uint8Array {
  writeFileSync(CONTENTS_FILE, JSON.stringify(contents))

  const paths = [CONTENTS_FILE, 'genesis.json', ...SECRET_FILES, ...contents.members, ...more]
  const flags = [
    '--sparse',
    '--numeric-owner',
    '--exclude=*.lock',
    '--exclude=lock.mdb',
    '--exclude=*.socket',
  ]
  const tar = execFileSync('tar', ['-c', ...flags, ...paths], { maxBuffer: 2 ** 30 })

  // The window spans the whole archive, because the stores have much in common.
  const params = { [constants.ZSTD_c_compressionLevel]: 19, [constants.ZSTD_c_windowLog]: 27 }
  return zstdCompressSync(tar, { params })
}
