/** Reads the frames that masters have published, from the feed host. That costs the masters nothing. */
import { readAll } from '#service/feed/read-all.ts'
import { feedOpener } from '#service/runtime/feed.ts'
import { decodeFrame } from '#cluster/feed/codec/frame.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import { concatBytes, type Hex, toHex } from '#base/lib/bytes.ts'
import { DEVNET_CHAIN_ID } from '#test/e2e/geth/devnet.ts'
import { NO_SECURITY } from '#test/support/cluster.ts'
import type { PublishedFrame } from './compare.ts'

export interface ReadFrame extends PublishedFrame {
  readonly deltaHash: Hex
  readonly withoutRules: boolean
}

export class FrameReader {
  readonly #log: RecordLog
  /** The parts of each producer's latest frame. */
  readonly #partsOf = new Map<string, Uint8Array[]>()
  #next: number | undefined

  private constructor(log: RecordLog) {
    this.#log = log
  }

  static async open(feed: string): Promise<FrameReader> {
    const open = feedOpener(feed, NO_SECURITY, { chainId: DEVNET_CHAIN_ID, mayCreate: false })
    return new FrameReader(await open())
  }

  /** Returns the frames that have been completed since the last call. */
  async read(): Promise<ReadFrame[]> {
    const frames: ReadFrame[] = []
    const onRecords: Parameters<typeof readAll>[2] = (records) => {
      this.#next = (this.#next ?? 0) + records.length
      for (const { producer, body } of records.map(({ bytes }) => decodeRecord(bytes))) {
        if (body.kind !== 'framePart') continue
        const parts = [...(body.index === 0 ? [] : (this.#partsOf.get(producer) ?? [])), body.bytes]
        this.#partsOf.set(producer, parts)
        if (parts.length < body.count) continue
        const {
          level,
          source,
          deltaHash,
          withoutRules = false,
        } = decodeFrame(concatBytes(...parts), createZstd())
        frames.push({ number: body.block.number, level, source, deltaHash: toHex(deltaHash), withoutRules })
      }
    }
    this.#next ??= (await this.#log.bounds()).first
    await readAll(this.#log, 'records checked', onRecords, this.#next)
    return frames
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#log.close()
  }
}
