/**
 * The phases of the scale benchmark for one size. Each starts a new process under the memory limit, with none of its
 * files in the page cache. Replicas and snapshots run as the shipped commands, and a master's block runs on its prover.
 *
 * Files are deleted as soon as no later phase needs them, so the disk holds at most one trie and two copies of the state.
 */
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import { feedOpener } from '#service/runtime/feed.ts'
import { decodeFrame } from '#cluster/feed/codec/frame.ts'
import { toHex } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import { CHAIN_ID } from '#test/bench/m1/preload.ts'
import { recordsOf } from '#test/bench/m1/replica.ts'
import { NO_SECURITY } from '#test/support/cluster.ts'
import { childrenOf, type DroverProcess } from '#test/support/drover-process.ts'
import { freePort } from '#test/support/free-port.ts'
import { result, resultsOf } from '#test/support/json-rpc.ts'
import type { Bed } from './bed.ts'
import { drawSlot, firstRecords } from './chain.ts'
import { addressOf, drawContract, keyOfSlot, type Shape, valueOfSlot } from './state.ts'
import { measure, type Usage } from './usage.ts'

/**
 * Reads before and during the measurement, for each entry. The first bring the index into memory. They grow with the
 * state, so that at every size about 2 % of the measured reads find their page in the cache.
 */
const WARM_UP_READS = 1 / 4_000
const MEASURED_READS = 1 / 10_000
const READS_MIN = 100
const READS_AT_ONCE = 100
/** A master holds the blocks that its store lacks in memory, which are never many. */
const MASTER_BLOCKS_MAX = 16
const POLL_INTERVAL_MS = 50
/** A phase fails after this long for each entry, which is far more than any needs on a busy machine. */
const TIMEOUT_MS_PER_ENTRY = 0.2
const TIMEOUT_MS_MIN = 300_000

export interface Measured extends Usage {
  readonly phase: string
  /** What the phase's costs are divided by, and how many of them it handled. */
  readonly unit: 'entry' | 'read' | 'block'
  readonly count: number
  /** The size of what the phase leaves on the disk. */
  readonly diskBytes?: number
  readonly firstResponseSeconds?: number
}

interface Replica {
  readonly process: DroverProcess
  readonly url: string
}

/** Runs the phases in turn, and yields the result of each. Throws if a response is wrong or a process exits. */
export async function* runPhases(bed: Bed, shape: Shape, blocks: number): AsyncGenerator<Measured> {
  const run = new Run(bed, shape)
  const root = await bed.job('unlimited', 'generate', { dataPath: join(bed.dir, 'peer'), shape })
  const feed = await run.startFeed()
  try {
    await feed.append(firstRecords(root))
    yield await run.sync()
    yield await run.read('read of synced state', await run.serving('synced'))
    yield await run.buildTrie()

    const dataPath = join(bed.dir, 'synced')
    const encoded = await bed.job('unlimited', 'build', { dataPath, shape, count: 2 * blocks })
    const proven = encoded.slice(0, Math.min(blocks, MASTER_BLOCKS_MAX))
    const warmUp = Math.floor(proven.length / 2)
    bed.evict('synced')
    const usage = await bed.job('limited', 'prove', { dataPath, frames: proven, warmUp })
    yield { ...usage, phase: 'block at a master', unit: 'block', count: proven.length - warmUp }

    const frames = encoded.map((bytes) => decodeFrame(bytes, createZstd()))
    const withTrie = await run.serving('synced', '--trie')
    yield await run.apply('block at a replica with a trie', withTrie, {
      feed,
      frames: frames.slice(0, blocks),
    })
    yield await run.snapshot()
    yield await run.restore()
    yield await run.read('read of a snapshot', await run.serving('restored'))
    yield await run.apply('block at a replica', await run.serving('restored'), {
      feed,
      frames: frames.slice(blocks),
    })
  } finally {
    await feed.close()
  }
}

class Run {
  readonly #bed: Bed
  readonly #shape: Shape
  readonly #feedAddress: string
  readonly #prng = createPrng('reads')
  /** Reads name it by number, because a new replica cannot serve `latest` before it has applied a block. */
  #head = 1

  constructor(bed: Bed, shape: Shape) {
    this.#bed = bed
    this.#shape = shape
    this.#feedAddress = this.#linkOf('feed')
  }

  async startFeed(): Promise<RecordLog> {
    const args = ['--datadir', join(this.#bed.dir, 'feed'), '--listen', this.#feedAddress]
    await this.#bed.drover('unlimited', 'feed', 'serve', ...args).start()
    return feedOpener(this.#feedAddress, NO_SECURITY, { chainId: CHAIN_ID, mayCreate: false })()
  }

  /** Starts a replica on an existing data directory, and waits until it serves. */
  async serving(id: string, ...more: readonly string[]): Promise<Replica> {
    this.#bed.evict(id)
    const replica = await this.#replica(id, ...more)
    await replica.process.start()
    await this.#until(replica.process, () => this.#isServing(replica))
    return replica
  }

  async sync(): Promise<Measured> {
    const peer = await this.#replica('peer')
    await peer.process.start()
    await this.#until(peer.process, () => this.#isServing(peer))
    const { process } = await this.#replica('synced', '--state-from', this.#linkOf('peer'))
    const usage = await this.#runUntil(process, 'state sync complete')
    await peer.process.stop()
    this.#bed.remove('peer')
    return this.#perEntry('sync from a peer', usage, 'synced/synced-state')
  }

  async buildTrie(): Promise<Measured> {
    this.#bed.evict('synced')
    const { process } = await this.#replica('synced', '--trie')
    return this.#perEntry('trie', await this.#runUntil(process, 'state trie complete'), 'synced/store')
  }

  /** Creates a snapshot without a trie, which includes reading it back and computing its state root. */
  async snapshot(): Promise<Measured> {
    const bed = this.#bed
    bed.evict('synced')
    const paths = ['--datadir', join(bed.dir, 'synced'), '--snapshots', join(bed.dir, 'snapshots')]
    // With an interval, the process and its counters outlive the snapshot.
    const creator = bed.drover(
      'limited',
      'snapshot',
      'create',
      ...paths,
      '--duty-cycle',
      '100',
      '--interval',
      '1d',
    )
    const usage = await this.#runUntil(creator, 'were read back')
    bed.remove('synced')
    return this.#perEntry('snapshot', usage, 'snapshots')
  }

  async restore(): Promise<Measured> {
    this.#bed.evict('snapshots')
    const replica = await this.#replica('restored', '--snapshots', join(this.#bed.dir, 'snapshots'))
    const startedMs = performance.now()
    let firstResponseSeconds = 0
    const usage = await this.#runUntil(replica.process, 'downloaded all chunks', async () => {
      await this.#until(replica.process, () => this.#isServing(replica))
      firstResponseSeconds = (performance.now() - startedMs) / 1_000
    })
    this.#bed.remove('snapshots')
    return { ...this.#perEntry('restore', usage, 'restored/snapshot'), firstResponseSeconds }
  }

  /** Reads slots from all over the state with `eth_getStorageAt`, and then stops the replica. */
  async read(phase: string, replica: Replica): Promise<Measured> {
    const countOf = (share: number): number => Math.max(READS_MIN, Math.round(share * this.#shape.entries))
    await this.#readSlots(replica, countOf(WARM_UP_READS))
    const count = countOf(MEASURED_READS)
    const usage = await measure(replica.process.pid ?? 0, () => this.#readSlots(replica, count))
    await replica.process.stop()
    return { ...usage, phase, unit: 'read', count }
  }

  /** Publishes each block, as finalized, once the replica serves its parent. Then it stops the replica. */
  async apply(
    phase: string,
    { process, url }: Replica,
    { feed, frames }: { readonly feed: RecordLog; readonly frames: readonly Frame[] },
  ): Promise<Measured> {
    const records = frames.map((frame) => recordsOf(frame, frame, createZstd()))
    const usage = await measure(process.pid ?? 0, async () => {
      for (const [i, { block }] of frames.entries()) {
        await feed.append(records[i] as Uint8Array[])
        this.#head = block.header.number
        await this.#until(process, async () => Number(await result(url, 'eth_blockNumber')) === this.#head)
      }
    })
    await process.kill('SIGTERM')
    return { ...usage, phase, unit: 'block', count: frames.length }
  }

  async #replica(id: string, ...more: readonly string[]): Promise<Replica> {
    const port = await freePort()
    const process = this.#bed.drover(
      id === 'peer' ? 'unlimited' : 'limited',
      ...['replica', '--id', id, '--datadir', join(this.#bed.dir, id), '--port', `${port}`],
      ...['--listen', this.#linkOf(id), '--feed', this.#feedAddress, '--rpc-threads', '1'],
      ...['--sync-duty-cycle', '100', '--min-free-disk', '0', '--stale-after', '7d', ...more],
    )
    return { process, url: `http://127.0.0.1:${port}` }
  }

  /** Starts a process, measures it until it has logged `line`, and stops it. */
  async #runUntil(process: DroverProcess, line: string, first = async () => {}): Promise<Usage> {
    process.start().catch(() => {}) // an exit is reported below, and a snapshot never reports that it is ready
    const work = (): Promise<void> =>
      first().then(() =>
        this.#until(process, async () => process.log.includes(line) && childrenOf(process.pid).length === 0),
      )
    const usage = await measure(process.pid ?? 0, work, 'start')
    await process.kill('SIGTERM')
    return usage
  }

  async #until(process: DroverProcess, condition: () => Promise<boolean>): Promise<void> {
    const fail = (status: string): never => {
      throw new Error(`drover ${process.args.join(' ')} ${status}:\n${process.log}`)
    }
    const endMs = performance.now() + Math.max(TIMEOUT_MS_MIN, TIMEOUT_MS_PER_ENTRY * this.#shape.entries)
    for (; process.isRunning && performance.now() < endMs; await sleep(POLL_INTERVAL_MS)) {
      if (await condition().catch((error: Error) => fail(`failed (${error.message})`))) return
      if (/"level":"error"/.test(process.log)) break
    }
    fail(process.isRunning ? 'did not finish' : `exited (${process.exitStatus})`)
  }

  #isServing(replica: Replica): Promise<boolean> {
    return this.#readSlots(replica, 1).then(
      () => true,
      (error: unknown) => (error instanceof WrongValue ? Promise.reject(error) : false),
    )
  }

  async #readSlots({ url }: Replica, count: number): Promise<void> {
    const wanted = Array.from({ length: count }, () => {
      const { account, slots } = drawContract(this.#shape, this.#prng)
      return { account, slot: drawSlot(slots, 'odd', this.#prng) }
    })
    const calls = wanted.map(
      ({ account, slot }) =>
        [
          'eth_getStorageAt',
          [toHex(addressOf(account)), toHex(keyOfSlot(slot)), `0x${this.#head.toString(16)}`],
        ] as const,
    )
    const values = await resultsOf(url, calls, READS_AT_ONCE)
    const wrong = wanted.find(({ slot }, i) => values[i] !== toHex(valueOfSlot(slot)))
    if (wrong) throw new WrongValue(`slot ${wrong.slot} of account ${wrong.account} has a wrong value`)
  }

  #perEntry(phase: string, usage: Usage, output: string): Measured {
    return {
      ...usage,
      phase,
      unit: 'entry',
      count: this.#shape.entries,
      diskBytes: this.#bed.bytesIn(output),
    }
  }

  #linkOf(id: string): string {
    return `unix:${join(this.#bed.dir, `${id}.link`)}`
  }
}

class WrongValue extends Error {}
