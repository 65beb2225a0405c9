/**
 * Chaos scenario: a replica whose state is five times the memory limit of its cgroup. The state comes from a
 * real geth and is padded with synthetic slots between the real ones, so responses can still be compared.
 * Full blocks arrive while slots are read.
 */
import { execFileSync } from 'node:child_process'
import { readFileSync, renameSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { createPrng } from '#lib/prng.ts'
import { bytesOnDisk, dataFile, PAGE_BYTES } from '#store/lmdb/data-file.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import { reading } from '#io/storage/key-value.ts'
import { addRange, resetSyncedState, readPacks, decodeRange } from '#store/base-state/synced-state.ts'
import { type StateSyncMarker, readSyncMarker } from '#store/base-state/sync-marker.ts'
import { type Entry, isEnd, nextHash } from '#store/base-state/entries.ts'
import { type PoolMember, startPool, untilStateSynced } from '#test/e2e/geth/attached/pool.ts'
import { type AttachedRig, startAttachedRig } from '#test/e2e/geth/attached/rig.ts'
import { result, resultsOf } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import type { ChaosScenario } from './chaos.ts'
import { cgroupsMissing, openMemoryCgroup } from './memory-cgroup.ts'

const MEMORY_BYTES = 512 << 20
const ACCOUNTS = 100_000
const SLOTS = 3 * ACCOUNTS
const BLOCK_TIME_MS = 12_000
/** A slot value of the length of an address. */
const VALUE = new Uint8Array(20).fill(1)
const SLOT_BYTES = 58
const BATCH = 100

export const scenario: ChaosScenario = {
  name: 'large-state',
  summary: 'a replica with a state of five times its memory applies full blocks and serves reads from disk',
  flags: [],
  missing: () => needs('geth').skip ?? cgroupsMissing(),
  async run({ quick, log }) {
    await using stack = new AsyncDisposableStack()
    const group = openMemoryCgroup('large-state', MEMORY_BYTES)
    stack.defer(group.remove)
    const rig = await startAttachedRig({
      accounts: ACCOUNTS,
      slots: SLOTS,
      seed: 1,
      history: 4,
      finalityLag: 2,
      payments: 150,
    })
    stack.defer(rig.stop)
    const pool = await startPool(rig.socket)
    stack.defer(pool.stop)
    const replica = await pool.replica('r1', '--state-sync', '--sync-duty-cycle', '100')
    await untilStateSynced(replica)
    await replica.process.stop()
    const path = join(replica.dataPath, 'synced-state')
    const slots = await inflate(path, Math.ceil((5 * MEMORY_BYTES) / SLOT_BYTES / SLOTS))
    log(`${slots} slots in ${Math.round(bytesOnDisk(path) / 2 ** 20)} MiB`)
    await replica.process.inCgroup(group.procs).start()

    const rounds = []
    for (let round = 0; round < (quick ? 2 : 10); round++) {
      const [servedMs, read] = await Promise.all([serveBlock(rig, replica), readSlots(rig, replica, round)])
      rounds.push({ servedMs, ...read })
      log(JSON.stringify(rounds.at(-1)))
    }
    const counts = {
      storeToMemory: bytesOnDisk(path) / MEMORY_BYTES,
      bytesPerSlot: bytesOnDisk(path) / slots,
      slowestBlockMs: Math.max(...rounds.map(({ servedMs }) => servedMs)),
      // The first round also reads the index.
      pagesPerSlot:
        rounds.slice(1).reduce((sum, { pagesPerSlot }) => sum + pagesPerSlot, 0) / (rounds.length - 1),
      wrong: rounds.reduce((sum, { wrong }) => sum + wrong, 0),
      kills: group.kills(),
    }
    const checks = {
      'the state is too small': counts.storeToMemory < 5,
      'a slot read took more than one page from disk': !quick && counts.pagesPerSlot > 1.1,
      'a slot read returned a wrong value': counts.wrong > 0,
      'the kernel killed the replica': counts.kills > 0,
    }
    const violations = Object.entries(checks).flatMap(([what, isSo]) => (isSo ? what : []))
    return { verdict: `${slots} slots in ${MEMORY_BYTES >> 20} MiB of memory`, violations, counts }
  },
}

/**
 * Adds `times` synthetic neighbours to each slot, and evicts the store from the page cache. Returns the
 * number of slots.
 */
async function inflate(path: string, times: number): Promise<number> {
  const small = openLmdb({ path, mode: 'reader', durable: true })
  const large = openLmdb({ path: `${path}.large`, mode: 'writer', durable: true })
  const mark = reading(small, readSyncMarker) as StateSyncMarker
  let slots = 0
  for (let from = resetSyncedState(large, mark.since).next; !isEnd(from); ) {
    const range = decodeRange(
      reading(small, (tx) => readPacks(tx, mark, { from, packsMax: 8 })),
      from,
    )
    const entries = range.entries.flatMap((entry) =>
      entry.slot.length === 0 ? entry : withNeighbours(entry, times),
    )
    addRange(large, { ...range, entries }, mark)
    slots += entries.filter(({ slot }) => slot.length > 0).length
    from = range.to
  }
  await Promise.all([small.close(), large.close()])
  rmSync(path, { recursive: true })
  renameSync(`${path}.large`, path)
  execFileSync('dd', [`if=${dataFile(path)}`, 'iflag=nocache', 'count=0', 'status=none'])
  return slots
}

/** Returns the entry with its synthetic neighbours, whose hashes directly follow its own. */
function withNeighbours(entry: Entry, times: number): Entry[] {
  const all = [entry]
  for (let { slot } = entry; all.length <= times; )
    all.push({ account: entry.account, slot: (slot = nextHash(slot)), value: VALUE })
  return all
}

/**
 * Adds a block, and returns the milliseconds from its announcement to the execution client until the replica
 * serves it.
 */
async function serveBlock({ network }: AttachedRig, { url }: PoolMember): Promise<number> {
  await network.block()
  const startMs = performance.now()
  const isServed = async () =>
    Number(await result(url, 'eth_blockNumber')) === network.chain.length || undefined
  await waitFor('the block', 10 * BLOCK_TIME_MS, isServed)
  return Math.round(performance.now() - startMs)
}

/**
 * Reads a tenth of the storage contracts' slots in random order. No slot is read in two rounds, so none comes
 * from a cache.
 */
async function readSlots({ world, twin }: AttachedRig, { url, process }: PoolMember, round: number) {
  const prng = createPrng(round)
  const calls = Array.from({ length: (world.storageContracts * world.slotsEach) / 10 }, (_, i) => {
    const slot = world.storageSlot(10 * Math.floor(i / world.storageContracts) + round)
    return {
      order: prng.unit(),
      call: ['eth_getStorageAt', [world.storageContract(i % world.storageContracts), slot, '0x4']] as const,
    }
  })
    .sort((a, b) => a.order - b.order)
    .map(({ call }) => call)
  const diskBytes = (): number =>
    Number(/^read_bytes: (\d+)/m.exec(readFileSync(`/proc/${process.pid}/io`, 'utf8'))?.[1])
  await waitFor('the replica', 60_000, async () => (await fetch(`${url}/ready`)).ok || undefined)
  const before = diskBytes()
  let wrong = 0
  for (let at = 0; at < calls.length; at += BATCH) {
    const batch = calls.slice(at, at + BATCH)
    const [ours, theirs] = await Promise.all([resultsOf(url, batch), resultsOf(twin, batch)])
    wrong += ours.filter((value, i) => value !== theirs[i]).length
  }
  return { wrong, pagesPerSlot: (diskBytes() - before) / PAGE_BYTES / calls.length }
}
