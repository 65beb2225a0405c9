/**
 * Checker for masters with a local store:
 * - P2: whichever way a master proves a block, its frame has the delta and the previous values of the reference state.
 * - P5: a master whose proven store has the end of the feed never skips the feed ahead.
 * - A store is deleted only after a fault has hit it. Refilling one takes days on mainnet.
 */
import type { BlockRef } from '#chain/block/block-ref.ts'
import type { Genesis } from '#chain/fork/genesis.ts'
import { valuesBefore } from '#chain/delta/values-before.ts'
import { executeBlock } from '#evm/block/execute-block.ts'
import { decodeFrame } from '#feed/codec/frame.ts'
import { decodeRecord } from '#feed/codec/record.ts'
import { equalBytes } from '#lib/bytes.ts'
import type { EncodedFrame } from '#master/execute/messages.ts'
import { ancestorAt } from '#sim/client/consensus.ts'
import { type LocalStoreDisk, readLocalStore } from '#sim/cluster/local-store.ts'
import { noCompression } from '#sim/storage/no-compression.ts'
import { inSnapshot } from '#store/store.ts'
import type { Checker, CheckerDeps } from './checker.ts'

export function createLocalProvingChecker(
  { world, consensus, cluster }: CheckerDeps,
  { config }: Genesis,
): Checker & { blocks(): number } {
  let blocks = 0
  const checkFrame = (master: string, { block: ref, bytes }: EncodedFrame): void => {
    const frame = decodeFrame(bytes, noCompression)
    if (frame.source === 'execute') blocks++
    const { block, header, parent } = consensus.block(ref.hash) ?? {}
    if (!block || !header || !parent)
      return world.violate('P2', `${master} proved a block that was never built`)
    const expected = executeBlock(block, config.rulesAt(header.number, header.timestamp), parent.state)
    const before = valuesBefore(frame.delta, parent.state)
    const columns = Object.keys(before) as (keyof typeof before)[]
    const isRight =
      frame.level === 'root' &&
      expected.kind !== 'rejected' &&
      equalBytes(frame.deltaHash, expected.deltaHash) &&
      columns.every((column) => frame.before && equalBytes(frame.before[column], before[column]))
    if (!isRight)
      world.violate('P2', `${master} derived a wrong frame for block ${ref.number} (${frame.source})`)
  }
  const couldContinue = (local: LocalStoreDisk, { number, hash }: BlockRef): boolean => {
    const store = readLocalStore(local)
    const isCanonical = ancestorAt(consensus.canonical().head, number)?.hash === hash
    return isCanonical && !!store?.keepsTrie() && inSnapshot(store, ({ hashAt }) => hashAt(number) === hash)
  }
  for (const { process, local } of cluster.masters) {
    if (local === undefined) continue
    local.onFrame = (frame) => checkFrame(process.name, frame)
    local.onRemove = () => {
      if (!local.wasHit) world.violate('live', `${process.name} deleted a healthy local store`)
    }
    // If masters must agree, a rebase may be a vote for that of another master.
    if (cluster.dishonesty !== undefined) continue
    local.onAppend = (records) => {
      for (const { body } of records.map((bytes) => decodeRecord(bytes)))
        if (body.kind === 'rebase' && couldContinue(local, body.after))
          world.violate(
            'P5',
            `${process.name} skipped the feed ahead, although its store has block ${body.after.number}`,
          )
    }
  }
  return { blocks: () => blocks }
}
