/**
 * Checker for P2 (proven) on masters that have more than one way to prove a block. Whichever they take, the frame has
 * the block's own bytes, and the delta and the previous values of the reference model.
 */
import { encodeBlock } from '#ethereum/chain/block/block-rlp.ts'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import { deltaHash } from '#ethereum/chain/delta/delta-hash.ts'
import { valuesBefore } from '#ethereum/chain/delta/values-before.ts'
import { encodeReceipt } from '#ethereum/chain/transaction/receipt-rlp.ts'
import { concatBytes, equalBytes } from '#base/lib/bytes.ts'
import type { BuiltBlock } from '#sim/client/block-builder.ts'
import type { Checker, CheckerDeps } from './checker.ts'

export function createExactFramesChecker({ world }: CheckerDeps): Checker {
  return {
    onFrame({ master: { process }, frame, block }) {
      const wrong = frame.level !== 'root' ? 'level' : (wrongPart(frame, block) ?? wrongBefore(frame, block))
      if (wrong !== undefined)
        world.violate(
          'P2',
          `${process.name} derived the wrong ${wrong} for block ${block.number} (${frame.source})`,
        )
    },
  }
}

function wrongPart(frame: Frame, { block, receipts, delta }: BuiltBlock): string | undefined {
  const parts = {
    body: [encodeBlock(frame.block), encodeBlock(block)],
    senders: [concatBytes(...frame.block.senders), concatBytes(...block.senders)],
    receipts: [
      concatBytes(...frame.receipts.map(encodeReceipt)),
      concatBytes(...receipts.map(encodeReceipt)),
    ],
    delta: [frame.deltaHash, deltaHash(delta)],
  } as const
  return Object.entries(parts).find(([, [actual, expected]]) => !equalBytes(actual, expected))?.[0]
}

function wrongBefore({ before }: Frame, { delta, parent }: BuiltBlock): string | undefined {
  const expected = valuesBefore(delta, (parent as BuiltBlock).state)
  const columns = Object.keys(expected) as (keyof typeof expected)[]
  return columns.every((name) => before && equalBytes(before[name], expected[name]))
    ? undefined
    : 'previous values'
}
