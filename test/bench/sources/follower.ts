/** A master with a feed of its own, which follows a node through a proxy and so has to use one source. */
import assert from 'node:assert/strict'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Source } from '#chain/block/frame.ts'
import { FrameReader, type ReadFrame } from '#test/bench/workload/frame-reader.ts'
import { startCpuMeter, untilIdle } from '#test/bench/workload/meter.ts'
import type { BuiltBlock } from '#test/e2e/geth/devnet.ts'
import type { GethNode } from '#test/e2e/geth/node.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { ClientProxy, type Offer } from './client-proxy.ts'

/** An unoptimised reth takes minutes for a large block. */
export const WAIT_MS = 600_000
const POLL_MS = 20

/** One way to prove blocks. */
export interface Path extends Offer {
  readonly name: string
  /** The source that every frame must have. */
  readonly source: Source
  readonly usesEngineApi?: boolean
}

export interface Sample {
  readonly frame: ReadFrame
  readonly masterMs: number
  readonly nodeMs: number
}

interface Parts {
  readonly node: GethNode
  readonly proxy: ClientProxy
  readonly master: DroverProcess
  readonly feed: FrameReader
}

export class Follower {
  readonly path: Path
  readonly #parts: Parts

  private constructor(path: Path, parts: Parts) {
    this.path = path
    this.#parts = parts
  }

  /** Starts the proxy, the feed host and the master in the new directory `dir`. `stack` stops them. */
  static async start(
    path: Path,
    { node, dir }: { readonly node: GethNode; readonly dir: string },
    stack: AsyncDisposableStack,
  ): Promise<Follower> {
    mkdirSync(dir)
    const start = async (name: string, ...args: readonly string[]): Promise<DroverProcess> => {
      const process = new DroverProcess(...args, '--datadir', join(dir, name), '--log-format', 'text')
      stack.defer(async () => {
        await process.stop()
        writeFileSync(join(dir, `${name}.log`), process.log)
      })
      await process.start(WAIT_MS)
      return process
    }
    const [client, feedAddress] = [join(dir, 'client.ipc'), `unix:${join(dir, 'feed.sock')}`]
    const proxy = stack.use(await ClientProxy.start({ own: client, node: node.ipc }, path))
    await start('feed', 'feed', 'serve', '--listen', feedAddress, '--metrics-port', '0')
    const engine = ['--engine', `http://127.0.0.1:${node.ports.auth}`, '--engine-jwt', node.settings.jwtFile]
    const master = await start(
      'master',
      ...[
        'master',
        '--client',
        `ipc:${client}`,
        '--feed',
        feedAddress,
        '--listen',
        `unix:${join(dir, 'link.sock')}`,
      ],
      ...[
        '--port',
        '0',
        '--local-proving',
        'off',
        '--client-timeout',
        '120s',
        ...(path.usesEngineApi ? engine : []),
      ],
    )
    return new Follower(path, { node, proxy, master, feed: stack.use(await FrameReader.open(feedAddress)) })
  }

  /** Hides a block from the master until `follow`. Call it before the node imports the block. */
  hide(block: BuiltBlock): void {
    this.#parts.proxy.hold(block.number - 1)
  }

  /** Shows the node's head to the master, and measures both processes until they are idle after its frame. */
  async follow({ number }: BuiltBlock): Promise<Sample> {
    const { node, proxy, master, feed } = this.#parts
    const readFrame = async () => (await feed.read()).find((frame) => frame.number === number)
    assert.equal(
      await readFrame(),
      undefined,
      `${this.path.name}: block ${number} was published before its turn`,
    )
    const pids = [node.pid as number, master.pid as number] as const
    await untilIdle(pids, WAIT_MS)
    const [nodeMs, masterMs] = [startCpuMeter([pids[0]]), startCpuMeter([pids[1]])]
    proxy.release()
    for (const endMs = performance.now() + WAIT_MS; performance.now() < endMs; await sleep(POLL_MS)) {
      if (!master.isRunning || master.log.includes('cannot prove block')) break
      const frame = await readFrame()
      if (frame === undefined) continue
      await untilIdle(pids)
      return { frame, masterMs: masterMs(), nodeMs: nodeMs() }
    }
    throw new Error(
      `${this.path.name}: the master did not publish block ${number}:\n${master.log.slice(-3_000)}`,
    )
  }
}
