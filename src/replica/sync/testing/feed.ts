/** Test helpers for the applier: an in-memory feed of synthetic blocks, written as masters would write it. */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { type Frame, type Level, refOf } from '#ethereum/chain/block/frame.ts'
import { toHex } from '#base/lib/bytes.ts'
import type { Compressor } from '#base/io/compress.ts'
import { createMemoryRecordLog } from '#base/io/testing/memory-record-log.ts'
import type { FramePart, StartBlock, RecordBody } from '#cluster/feed/records/records.ts'
import { type ChainBuilder, createChainBuilder } from '#store/testing/frame-builder.ts'
import { encodeFrame, splitFrame } from '#cluster/feed/codec/frame.ts'
import { encodeRecord } from '#cluster/feed/codec/record.ts'
import { RECORD_VERSIONS_WRITTEN } from '#cluster/net/versions.ts'

/** A codec that does not compress. */
export const stored: Compressor = {
  codec: 'stored',
  compress: (raw) => raw,
  decompress: (_codec, bytes) => bytes,
}

export const word = (n: number): Uint8Array => Uint8Array.from({ length: 32 }, (_, i) => (i === 31 ? n : 0))
export const address = (n: number): Uint8Array => new Uint8Array(20).fill(n)

/** A feed in memory, and the builder of its blocks. */
export class Feed {
  readonly log = createMemoryRecordLog()
  readonly chain: ChainBuilder
  /** The schema of the records that are published from now on. */
  schema = RECORD_VERSIONS_WRITTEN.to
  readonly #sequences = new Map<string, number>()

  constructor(
    chain = createChainBuilder({
      accounts: [{ address: address(9), after: { nonce: 0n, balance: 1n, codeHash: new Uint8Array(32) } }],
    }),
  ) {
    this.chain = chain
  }

  /**
   * Publishes the feed's first record, which defines its generation.
   *
   * @param allowRewind marks the feed as that of a dev node, whose head may move back
   * @param startBlock makes it an attached feed, whose replicas start without state
   */
  async begin(allowRewind = false, startBlock?: StartBlock): Promise<void> {
    const { header, config } = this.chain.genesis
    await this.publish('m1', {
      kind: 'generation',
      chainId: config.chainId,
      genesisHash: header.hash,
      generation: 1,
      base: refOf(header),
      baseHeader: header.rlp,
      baseStateRoot: toHex(header.stateRoot),
      settings: allowRewind ? { allowRewind } : {},
      ...(startBlock && { startBlock }),
    })
  }

  /** Appends records as the master with the ID `producer`. */
  async publish(producer: string, ...bodies: readonly RecordBody[]): Promise<void> {
    const records = bodies.map((body) => {
      const sequence = 1 + (this.#sequences.get(producer) ?? 0)
      this.#sequences.set(producer, sequence)
      const envelope = {
        schema: this.schema,
        cluster: 'test',
        producer,
        epoch: 1,
        incarnation: 1n,
        sequence,
      }
      return encodeRecord({ ...envelope, body })
    })

    await this.log.append(records)
  }

  /** Builds a block whose state changes depend on `seed`. */
  block(parent: Frame | undefined, extra: string, seed: number, level: Level = 'receipts'): Frame {
    const account = address(1 + (seed % 3))
    const isDeleted = seed % 5 === 0
    return this.chain.next({
      parent: parent ?? this.chain.genesis,
      extra,
      level,
      accounts: [
        {
          address: account,
          after: isDeleted ? undefined : { nonce: BigInt(seed), balance: 1n, codeHash: word(0) },
        },
      ],
      slots: isDeleted ? [] : [{ address: account, key: word(seed % 4), value: word(seed % 7) }],
      cleared: isDeleted ? [account] : [],
      logs: [[{ address: address(2), topics: [word(seed % 5)], data: word(seed % 3) }]],
    })
  }

  /** Builds a chain of `length` blocks on top of `parent`. */
  branch(parent: Frame | undefined, extra: string, length: number): Frame[] {
    const frames: Frame[] = []
    for (let i = 0; i < length; i++) frames.push(this.block(frames.at(-1) ?? parent, extra, i + 1))
    return frames
  }
}

/** Splits a frame into `count` records. */
export function partsOf(frame: Frame, count = 1): FramePart[] {
  const { header } = frame.block
  const bytes = encodeFrame(frame, stored)
  const deltaHash = toHex(frame.deltaHash)
  const [whole] = splitFrame({
    block: refOf(header),
    parent: header.parentHash,
    deltaHash,
    level: frame.level,
    bytes,
  })

  const size = Math.ceil(bytes.length / count)
  return Array.from({ length: count }, (_, index) => ({
    ...(whole as FramePart),
    index,
    count,
    bytes: bytes.subarray(index * size, (index + 1) * size),
  }))
}

/** Returns the same records with one byte changed. */
export function damaged(parts: readonly FramePart[]): FramePart[] {
  return parts.map((part) => ({ ...part, bytes: part.bytes.map((byte, i) => (i === 40 ? byte ^ 1 : byte)) }))
}

/**
 * Returns the record with which a master reports a frame's block as its head, and optionally a safe and
 * finalized block.
 */
export function headAt(frame: Frame, finalized?: Frame): RecordBody {
  const mark = finalized && refOf(finalized.block.header)
  const marks = mark && { safe: mark, finalized: mark }
  return { kind: 'headEvent', head: refOf(frame.block.header), ...marks }
}

export function heartbeatAt(head: BlockRef): RecordBody {
  return { kind: 'heartbeat', phase: 'serving', head, client: { id: 'c', version: 'v' } }
}
