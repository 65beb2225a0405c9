/**
 * Holds the complete frames that have arrived on the feed but are not applied yet, and verifies each once.
 * Frames received since the last commit are cached in decoded form for the next commit. Older ones are read
 * from the *side-chain store*, which keeps encoded frames until their block is canonical.
 */
import { type BlockRef, describeBlock } from '#ethereum/chain/block/block-ref.ts'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import { assertStored } from '#base/lib/assert.ts'
import type { Compressor } from '#base/io/compress.ts'
import type { Logger } from '#base/io/logger.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import type { CompleteFrame } from '#cluster/feed/fork-choice/effects.ts'
import type { ApplierMetrics } from '#replica/sync/metrics.ts'
import type { Store, StoreWriter } from '#store/store.ts'
import { decodeFrame } from '#cluster/feed/codec/frame.ts'
import type { VerifyMode } from '#cluster/feed/codec/frame-check.ts'
import { verifyFrameForStore } from './verify-frame.ts'
import type { SideChainStore } from './side-chain-store.ts'

interface UnappliedFramesDeps {
  readonly store: Pick<Store, 'hasPartialState'>
  readonly compress: Compressor
  readonly log: Logger
  readonly metrics: Pick<ApplierMetrics, 'framesRejected'>
}

export class UnappliedFrames {
  readonly #sideChain: SideChainStore
  readonly #verify: VerifyMode
  readonly #deps: UnappliedFramesDeps
  readonly #decoded = new Map<string, Frame>()

  constructor(sideChain: SideChainStore, verify: VerifyMode, deps: UnappliedFramesDeps) {
    this.#sideChain = sideChain
    this.#verify = verify
    this.#deps = deps
  }

  /**
   * Assembles a frame from the records (*parts*) in which it was published, once the last has arrived, and
   * verifies it. A bad frame is logged, and the reason is kept in the side-chain store.
   */
  add(named: CompleteFrame): void {
    const { store, compress, log, metrics } = this.#deps
    const { block, producer } = named
    const bytes = this.#sideChain.takeParts(producer)
    const checked = verifyFrameForStore(
      bytes,
      named,
      { verify: this.#verify, hasPartialState: store.hasPartialState() },
      compress,
    )
    if (checked.kind === 'good') {
      this.#sideChain.putFrame(block.hash, bytes)
      this.#decoded.set(block.hash, checked.frame)
      return
    }

    this.#sideChain.reject(block.hash, checked.reason)
    metrics.framesRejected.add(1)
    const facts = {
      code: 'replica/bad-frame' satisfies FaultCode,
      block: describeBlock(block),
      producer,
      reason: checked.reason,
    }
    log.error('frame failed verification and will not be applied', facts)
  }

  /**
   * Rejects a descendant of a bad frame, and discards its bytes. Keeping such frames would pile them up in
   * memory, because only a commit writes them to disk, and the applier commits nothing while it is halted at
   * the bad frame.
   */
  skip({ block, producer }: CompleteFrame): void {
    this.#sideChain.dropParts(producer)
    this.#sideChain.reject(block.hash, 'an ancestor failed verification')
  }

  /** Returns the cached frame, or undefined if it arrived before the last commit. */
  decoded({ hash }: BlockRef): Frame | undefined {
    return this.#decoded.get(hash)
  }

  /** Returns the frame of a block, from the cache or else from the side-chain store. */
  read(block: BlockRef, stored: Pick<StoreWriter, 'side'>): Frame {
    const decoded = this.decoded(block)
    if (decoded !== undefined) return decoded

    const bytes = this.#sideChain.frame(block.hash, stored)
    assertStored(bytes !== undefined, 'every complete frame is kept until it is applied or dropped')
    return decodeFrame(bytes, this.#deps.compress)
  }

  /** Clears the cache after a commit. */
  committed(): void {
    this.#decoded.clear()
  }
}
