/**
 * Damages the files of one of two replicas, and of a master's local store, beside a running geth.
 *
 * Throughout, reads through the gateway must equal the archive node's, and reads at the damaged replica must be right or
 * fail. A peer that copies from it must get the right state. Each file must heal with no help but a restart of a process
 * that has exited, and no other store may be replaced.
 */
import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { hash } from 'node:crypto'
import { readdirSync, readFileSync, rmSync, statSync, writeSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import { reading, type ReadTx, type Table } from '#base/io/storage/key-value.ts'
import { concatBytes, fromHex, type Hex } from '#base/lib/bytes.ts'
import { faultCode, messageOf } from '#base/lib/fault.ts'
import { createPrng, type Prng } from '#base/lib/prng.ts'
import { fetchStatus } from '#service/dashboard/gateway-status.ts'
import { scanStore } from '#service/repair/scrub.ts'
import { packNumber } from '#store/base-state/pack-index.ts'
import { u32 } from '#store/codec/bytes.ts'
import { dataFile, readAt, readLastCommit, withFile } from '#store/lmdb/data-file.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import { repairReason } from '#store/lmdb/set-aside.ts'
import type { Context, FaultTable, Rig } from '#test/chaos/chaos.ts'
import { type Pool, type PoolMember, startPool, untilStateSynced } from '#test/e2e/geth/attached/pool.ts'
import { type AttachedRig, startAttachedRig } from '#test/e2e/geth/attached/rig.ts'
import { drover } from '#test/e2e/snapshot/commands.ts'
import { type JsonRpcResponse, result } from '#test/support/json-rpc.ts'
import { postText } from '#test/support/post-text.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { damageFile, FAULTS, restoreOldPage } from './damage-file.ts'

const FAST = ['--sync-duty-cycle', '100', '--compute-threads', '0']
/** Longer than the scrub's pause between two passes. */
const HEAL_MS = 150_000
const LAST_KEY = new Uint8Array(100).fill(0xff)

/** Where the damaged member gets its state from, which decides the files that it has. */
type Setup = 'copy' | 'snapshot' | 'on-demand' | 'master'

interface Trial {
  readonly name: string
  readonly setup: Setup
  readonly folder: string
  readonly isStopped: boolean
  /** Set if `damage` needs the file as it was three blocks earlier. */
  readonly looksBack?: true
  damage(file: string, random: Prng, rig: AttachedRig, earlier: Buffer): unknown
}

function drawn(setup: Setup, folder: string, count: number): Trial[] {
  return Array.from({ length: count }, (_, i) => {
    const fault = FAULTS[i % FAULTS.length] ?? assert.fail()
    const isStopped = i % 2 === 1
    const name = `${fault} in ${folder}, ${isStopped ? 'stopped' : 'running'}`
    return {
      name,
      setup,
      folder,
      isStopped,
      damage: (file, random) => damageFile(file, fault, random, contentOf(file)),
    }
  })
}

/** Flips one bit in each copy of a row, including those in free pages. */
function aimed(
  what: string,
  folder: string,
  find: (tx: ReadTx, rig: AttachedRig) => Uint8Array | undefined,
): Trial {
  const damage: Trial['damage'] = async (path, _, rig) => {
    const kv = openLmdb({ path: dirname(path), mode: 'reader', durable: false })
    const row = reading(kv, (tx) => Buffer.from(find(tx, rig) ?? assert.fail(`${what} is not stored`)))
    await kv.close()
    withFile(path, 'r+', (file) => {
      const bytes = contentOf(path)
      const middle = row.length >> 1
      for (let at = bytes.indexOf(row); at >= 0; at = bytes.indexOf(row, at + 1))
        writeSync(file, Uint8Array.of(row.readUInt8(middle) ^ 1), 0, 1, at + middle)
    })
  }
  return { name: `flipped bit in ${what}`, setup: 'copy', folder, isStopped: true, damage }
}

const LOST_WRITE: Trial = {
  name: 'old page in store, stopped',
  setup: 'copy',
  folder: 'store',
  isStopped: true,
  looksBack: true,
  damage: (file, random, _, earlier) => restoreOldPage(file, earlier, random, contentOf(file)),
}

const lastRow = (table: Table) => (tx: ReadTx) => tx.seekBefore(table, LAST_KEY)?.value
const packOf = (tx: ReadTx, ...keys: Hex[]) =>
  tx.get('storage', u32(packNumber(tx, concatBytes(...keys.map((key) => keccak256(fromHex(key))))) ?? -1))

const TRIALS: readonly Trial[] = [
  aimed('a synced balance', 'synced-state', (tx, { world }) => packOf(tx, world.holder(499))),
  aimed('a synced slot', 'synced-state', (tx, { world }) =>
    packOf(tx, world.storageContract(8), world.storageSlot(3)),
  ),
  aimed('the state that a block wrote', 'store', lastRow('changes')),
  aimed('a log', 'store', lastRow('receipts')),
  aimed('a transaction', 'store', lastRow('bodies')),
  aimed('a header', 'store', lastRow('headers')),
  ...drawn('copy', 'store', 6),
  ...drawn('copy', 'synced-state', 6),
  ...drawn('on-demand', 'base', 3),
  ...drawn('snapshot', 'snapshot/chunks', 3),
  ...drawn('snapshot', 'snapshot/manifests', 2),
  ...drawn('snapshot', 'store', 1),
  ...drawn('master', 'local-store/store', 2),
  ...drawn('master', 'local-store/synced-state', 3),
  ...Array<Trial>(4).fill(LOST_WRITE),
]
const NAMES = TRIALS.map(({ name }, i) => `${i + 1}-${name.replaceAll(/\W+/g, '-')}`)

export const repairTable: FaultTable = {
  name: 'repair',
  faults: NAMES,
  minutes: 16,
  missing: () => needs('geth').skip,
  start: (_, context) => startRig(context),
}

async function startRig({ seed, ends, log }: Context): Promise<Rig> {
  const rig = await startAttachedRig({
    accounts: 500,
    slots: 1_500,
    seed: 'corruption',
    history: 4,
    finalityLag: 3,
    blockTimeMs: 2_000,
  })
  ends.defer(rig.stop)
  const pool = await startPool(rig.socket, (linkOf) => [
    '--local-proving',
    'auto',
    '--state-from',
    linkOf('r1'),
  ])
  ends.defer(pool.stop)
  rig.network.begin()
  const [r1, gateway] = await Promise.all([
    pool.replica('r1', '--state=sync', ...FAST),
    pool.gateway(['r1', 'r2']),
  ])
  await untilStateSynced(r1)
  await waitFor('the gateway', HEAL_MS, async () => (await fetch(`${gateway.url}/ready`)).ok || undefined)
  const cluster = new Cluster(rig, pool, { r1, gateway })
  const { violations, counts } = cluster
  ends.defer(cluster.startReading())
  return {
    async inject(name) {
      await cluster
        .run(TRIALS[NAMES.indexOf(name)] as Trial, createPrng(`${seed} ${name}`))
        .catch((error) => violations.push(messageOf(error)))
      log(JSON.stringify(counts))
      return violations.length === 0 ? [] : [...violations, cluster.victimLog()]
    },
  }
}

class Cluster {
  readonly violations: string[] = []
  readonly counts = { healedFiles: 0, gatewayReads: 0, directReads: 0, verifiedPeers: 0, exits: 0 }
  readonly #rig: AttachedRig
  readonly #pool: Pool
  readonly #others: Record<'r1' | 'gateway', PoolMember>
  #r2: (PoolMember & { readonly setup: Setup }) | undefined
  #victim: PoolMember | undefined
  /** The head at the last fault, whose rows the aimed faults hit. */
  #damagedAt: Hex | undefined

  constructor(rig: AttachedRig, pool: Pool, others: Record<'r1' | 'gateway', PoolMember>) {
    this.#rig = rig
    this.#pool = pool
    this.#others = others
  }

  victimLog(): string {
    return this.#victim?.process.log.slice(-5_000) ?? ''
  }

  /** Returns the function that stops the reads. */
  startReading(): () => Promise<void> {
    const stop = new AbortController()
    const loop = (async () => {
      for (; !stop.signal.aborted && this.violations.length < 10; await sleep(300))
        await this.#read().catch((error) => this.violations.push(`a read failed: ${messageOf(error)}`))
    })()
    return () => (stop.abort(), loop)
  }

  async run({ setup, folder, isStopped, looksBack, damage }: Trial, random: Prng): Promise<void> {
    const victim = (this.#victim = await this.#prepare(setup))
    const directory = join(victim.dataPath, folder)
    const isObject = folder.startsWith('snapshot/')
    const file = isObject ? join(directory, random.pick(readdirSync(directory))) : dataFile(directory)
    const digest = (): string => hash('sha256', readFileSync(file))
    const original = isObject && digest()
    const isIntact = async () => (isObject ? digest() === original : isStoreIntact(directory))
    const root = setup === 'master' ? dirname(directory) : victim.dataPath
    const othersNow = () =>
      ['store', 'synced-state', 'base']
        .map((name) => dataFile(join(root, name)))
        .filter((one) => one !== file)
        .map(identityOf)
    const others = othersNow()
    const identity = identityOf(file)
    const earlier = looksBack ? await this.#outdatedCopy(victim, file) : Buffer.of()
    this.#damagedAt = (await result(this.#others.gateway.url, 'eth_blockNumber', [])) as Hex
    if (isStopped) await victim.process.stop()
    // A fault in a free page is harmless, so another one is drawn.
    const drawFault = async (): Promise<void> => {
      for (let draws = 0; identityOf(file) === identity && (await isIntact()); draws++) {
        assert.ok(draws < 200, 'the damage must be detectable')
        await damage(file, random, this.#rig, earlier)
      }
    }
    await drawFault()
    if (isStopped) await victim.process.start().catch(() => {})
    const until = (what: string, check: () => Promise<boolean> | boolean) =>
      waitFor(what, HEAL_MS, async () => {
        if (!victim.process.isRunning) {
          this.counts.exits++
          await victim.process.start()
        }
        return (await check()) || sleep(250)
      })
    const source = isObject ? ['--snapshots', `peer:${victim.link}`] : ['--state-from', victim.link]
    const hasPeer = isObject || folder === 'synced-state'
    const startPeer = () => this.#pool.replica('peer', '--trie', ...source, ...FAST)
    // It may exit while its only source is damaged, and then starts again with the same files.
    const peer = hasPeer ? await startPeer().catch(() => {}) : undefined
    await until('a new file', async () => {
      // A commit can replace a damaged page without reading it, as it does with the older meta page.
      if (!isObject && !isStopped) await drawFault()
      return ![identity, undefined].includes(identityOf(file))
    })
    await until('the condition', () => this.#showsDamage(victim))
    await until(
      'the repair',
      async () => repairReason(directory, 'refilling') === undefined && (await isIntact()),
    )
    await until('the member to serve', () => this.#isServing(victim, setup))
    assert.deepEqual(othersNow(), others, 'healthy stores must be kept')
    if (hasPeer) await this.#verify(peer ?? (await startPeer()))
    this.counts.healedFiles++
  }

  /** Copies a store between two runs, the second of which reuses the pages that the first has freed. */
  async #outdatedCopy({ url, process }: PoolMember, file: string): Promise<Buffer> {
    const waitForBlocks = async (): Promise<void> => {
      const from = Number(await result(this.#others.gateway.url, 'eth_blockNumber', []))
      const hasMoved = async () => Number(await result(url, 'eth_blockNumber', [])) >= from + 3
      await waitFor('three blocks', HEAL_MS, async () => (await hasMoved()) || sleep(250))
    }
    await waitForBlocks()
    await process.stop()
    const copy = contentOf(file)
    await process.start()
    await waitForBlocks()
    return copy
  }

  async #prepare(setup: Setup): Promise<PoolMember> {
    const { r1 } = this.#others
    if (setup !== 'master' && this.#r2?.setup !== setup) {
      if (this.#r2) await remove(this.#r2)
      const snapshots = ['--snapshots', join(dirname(r1.dataPath), 'snapshots')]
      if (setup === 'snapshot')
        await drover('snapshot', 'create', '--datadir', r1.dataPath, ...snapshots, '--duty-cycle=100')
      const source = { copy: ['--state-from', r1.link], snapshot: snapshots, 'on-demand': [] }[setup]
      this.#r2 = { ...(await this.#pool.replica('r2', ...source, ...FAST)), setup }
    }
    const member = setup === 'master' ? this.#pool.master : (this.#r2 as PoolMember)
    await waitFor(
      'the member to serve',
      HEAL_MS,
      async () => (await this.#isServing(member, setup)) || sleep(250),
    )
    return member
  }

  async #isServing({ url, metric }: PoolMember, setup: Setup): Promise<boolean> {
    if (setup === 'master') return (await metric('drover_master_local_proving')) === 1
    await result(url, 'eth_getBalance', [this.#rig.world.holder(499), 'latest'])
    const isFilled = setup === 'on-demand' || (await metric('drover_replica_state_sync_progress_ratio')) === 1
    return isFilled && (await fetch(`${url}/ready`)).ok
  }

  async #showsDamage(member: PoolMember): Promise<boolean> {
    if (member === this.#pool.master)
      return (await member.metric('drover_master_condition{code="master/local-store"}')) === 1
    const { replicas } = await fetchStatus(this.#others.gateway.url)
    const isListed = replicas.some(({ conditions }) => conditions.includes('store/damaged'))
    return isListed && (await member.metric('drover_replica_condition{code="store/damaged"}')) === 1
  }

  /** The root of the peer's trie verifies all that it has copied. */
  async #verify(peer: PoolMember): Promise<void> {
    await waitFor("the peer's trie", HEAL_MS, async () => {
      if (!peer.process.isRunning) await peer.process.start()
      return peer.process.log.includes('state trie complete') || undefined
    })
    assert.doesNotMatch(peer.process.log, /is wrong/)
    this.counts.verifiedPeers++
    await remove(peer)
  }

  async #read(): Promise<void> {
    const { world, twin } = this.#rig
    const { url } = this.#others.gateway
    const damagedAt = this.#damagedAt
    const at = (await result(url, 'eth_blockNumber', [])) as Hex
    const holder = world.holder(this.counts.gatewayReads % world.holders)
    const calls = [
      ['eth_getBalance', [holder, at]],
      ['eth_getBalance', [world.holder(499), at]],
      ['eth_getStorageAt', [world.storageContract(8), world.storageSlot(3), at]],
      ['eth_call', [{ to: world.token, data: `0x70a08231${holder.slice(2).padStart(64, '0')}` }, at]],
      ['eth_getBlockByNumber', [at, true]],
      ['eth_getBlockReceipts', [at]],
      ['eth_getBlockByNumber', [damagedAt ?? at, true]],
      ['eth_getBlockReceipts', [damagedAt ?? at]],
      [
        'eth_getLogs',
        [{ address: world.token, fromBlock: `0x${Math.max(0, Number(at) - 20).toString(16)}`, toBlock: at }],
      ],
    ] as const
    const [expected, served, direct] = await Promise.all([
      postBatch(twin, calls),
      postBatch(url, calls),
      this.#r2 && postBatch(this.#r2.url, [['eth_blockNumber', []], ...calls]).catch(() => []),
    ])
    assert.deepEqual(served, expected)
    this.counts.gatewayReads += calls.length
    const [head, ...responses] = Array.from(direct ?? [])
    for (const [i, { result: found }] of responses.entries()) {
      // A replica that is catching up does not know the block yet.
      if (found === undefined || (found === null && Number(head?.result) < Number(at))) continue
      assert.ok(
        isDeepStrictEqual(found, expected[i]?.result),
        `the damaged replica served a wrong ${calls[i]?.[0]}`,
      )
      this.counts.directReads++
    }
  }
}

async function postBatch(
  url: string,
  calls: readonly (readonly [string, unknown])[],
): Promise<JsonRpcResponse[]> {
  const batch = calls.map(([method, params], id) => ({ jsonrpc: '2.0', id, method, params }))
  return JSON.parse(await postText(url, JSON.stringify(batch)))
}

/** Reads a store without marking it, so that the member has to find the damage itself. */
async function isStoreIntact(path: string): Promise<boolean> {
  await using stack = new AsyncDisposableStack()
  try {
    const kv = stack.adopt(openLmdb({ path, mode: 'reader', durable: false }), (open) => open.close())
    return Array.from(scanStore(kv)).length > 0
  } catch (error) {
    if (faultCode(error) === undefined) throw error
    return false
  }
}

/** Reads the part of a file that is in use. That of a store is sparse, and may be as long as its map. */
function contentOf(path: string): Buffer {
  if (!path.endsWith('.mdb')) return readFileSync(path)
  return withFile(path, 'r', (file) => readAt(file, 0, readLastCommit(path, file).usedBytes))
}

function identityOf(file: string): string | undefined {
  const found = statSync(file, { throwIfNoEntry: false })
  return found && `${found.ino} ${found.birthtimeMs}`
}

async function remove({ process, dataPath }: PoolMember): Promise<void> {
  await process.stop()
  rmSync(dataPath, { recursive: true })
}
